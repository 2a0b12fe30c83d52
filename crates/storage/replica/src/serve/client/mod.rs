//! The client of the store inside the node, which JetStream, HTTP and the leaves share.
//!
//! A [`Caller`](super::Caller) sends one request once. A [`StoreClient`] repeats it through an election, ends it at a
//! deadline, follows pages, and gives each response its type.

mod cursor;
mod dead;
mod leaf_time;
mod listings;
mod markers;
mod message;
mod reads;
mod requests;
mod schedules;
mod sources;
mod writes;

pub use cursor::{Cursor, Incarnation};
pub use dead::DeadLetter;
pub use listings::of_kind;
pub use message::{Found, StoredMessage};
pub use requests::StoreClient;
pub use writes::AppendError;
