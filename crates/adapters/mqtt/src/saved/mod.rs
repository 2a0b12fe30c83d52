//! Sessions in the form in which a node saves them and sends them to other nodes. `docs/internals/mqtt-sessions.md`
//! describes the format.
//!
//! A [`Table`] holds one [`Record`] per session. A [`Follower`] encodes what has changed in a table, and
//! [`Table::apply`] repeats these changes in another one.

pub(crate) mod fields;
mod past;
pub(crate) mod record;
mod table;

pub use fields::{Clock, Malformed};
pub use past::{Past, Seen};
pub use record::{Link, Rank, Record, Status};
pub use table::{Follower, Table};
