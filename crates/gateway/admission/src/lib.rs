//! Decides which clients and nodes a node admits. The rules themselves are in `sinew-access`.
//!
//! * [`AccessControl`] is what listeners and the mesh consult. It holds the [`Admissions`] of clients, the admitted
//!   [`nodes`] and the table of [`denials`].
//! * [`tokens`] verifies the tokens of identity providers.
//! * [`AccessClient`] asks a node for its list, or hands in a new one. [`AccessStore`] keeps the list over a restart.
//!
//! `sinew-peers` has the tasks that keep the list current, because they need the links to the members.

#![warn(missing_docs)]

mod admission;
mod client;
mod control;
pub mod denials;
pub mod message;
pub mod nodes;
mod store;
pub mod tokens;
mod usage;

pub use admission::{Admission, Admissions, Admitted};
pub use client::AccessClient;
pub use control::{AccessControl, Inbox, origin_of_link, origin_of_socket};
pub use store::{AccessStore, KnownNode, StoredAccess};
pub use usage::Seat;

/// One filter, `sinew_peers`, selects all lines about clients and other nodes.
const LOG_TARGET: &str = "sinew_peers::access";
