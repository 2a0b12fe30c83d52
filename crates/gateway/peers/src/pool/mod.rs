//! The links to other nodes, opened on demand and bounded in number.
//!
//! [`Table`] holds the rules and is pure: it takes the time as an argument, and its jitter is seeded. The pool task
//! dials and closes links as the table says.

mod backoff;
mod config;
pub(crate) mod dial;
pub(crate) mod handle;
mod rules;
mod table;
pub(crate) mod task;

pub use config::{Closed, Counters, PoolConfig};
pub use table::{Admitted, Dial, LinkId, PoolFull, State, Table};
