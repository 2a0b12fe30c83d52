//! The *roster*: every leaf that any node of this realm has seen.
//!
//! Each node remembers its own leaves in a file, and asks the others for theirs. So it needs no store, works in any part
//! of a split realm, and costs a leaf nothing.

mod book;
mod file;
mod nodes;
mod presence;

pub use book::{CopyRow, LinkRow};
pub(crate) use nodes::{Roster, RosterParts};
