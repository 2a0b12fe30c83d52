//! The state of durable streams, consumers and buckets.
//!
//! Every replica applies the same batches of [`Item`]s to a [`State`], with the time that each batch carries, and so
//! reaches the same state. This crate decides on conditional writes, limits and retention, and on which worker gets
//! which message.
//!
//! The state holds no payloads. For each run it keeps the sequence numbers and a [`Location`] in the log.
//!
//! This crate uses no sockets, files or clock. No result depends on the order of a hash table.

#![warn(missing_docs)]

mod append;
mod apply;
mod clients;
mod consumer;
mod expire;
mod ids;
mod index;
mod item;
mod manage;
mod read;
mod snapshot;
mod state;
mod stream;
mod work;

pub use apply::{Effects, Outcome};
pub use index::{Location, Piece};
pub use item::{ClientId, FormatError, Item};
pub use read::Selection;
pub use state::State;
pub use stream::parse_patterns;
pub use work::Supply;
