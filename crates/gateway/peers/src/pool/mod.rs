//! The links to other nodes, opened on demand and bounded in number.
//!
//! [`Table`] holds the rules and is pure: it takes the time as an argument. The pool task asks for and closes links as
//! the table says. [The overlay](sinew_overlay::Links) finds their paths, and says when a member may be dialled again.

mod config;
mod dial;
pub(crate) mod handle;
mod rules;
mod table;
pub(crate) mod task;

pub use config::{Closed, Counters, PoolConfig};
pub use table::{Admitted, Dial, LinkId, PoolFull, State, Table};
