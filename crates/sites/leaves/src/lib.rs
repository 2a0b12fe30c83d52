//! Connects realms: the uplink of a leaf, and the leaves of a hub. `sinew-uplink` has the protocol and its rules.
//!
//! ```text
//!  uplink ─ dial ──────── connection ──────── hub
//!     │                                        │
//!  session ◄─ board                  board ─► session
//!     ├─ outflow   what the other realm wants: subscriptions, and their backlog
//!     ├─ calls     its services, as providers here
//!     ├─ jetstream in a hub: answers the leaf's JetStream publishes
//!     ├─ retained  persistent values
//!     └─ copies    streams: the leaf asks, and the hub answers
//! ```
//!
//! A *session* is one end of one link, with a task of its own. The node's *board* follows the realm's subscriptions,
//! services and retained values, and tells each session what concerns it. Its *roster* remembers the leaves.

#![warn(missing_docs)]

mod board;
mod calls;
mod claim;
mod connection;
mod context;
mod copies;
mod declared;
mod dial;
mod held_calls;
mod hub;
mod jetstream;
mod leaves;
mod new_wants;
mod outflow;
mod refusals;
mod retained;
mod roster;
mod session;
mod status;
mod uplink;

pub use declared::DeclaredCopy;
pub use dial::{UplinkConfig, UplinkError};
pub use leaves::{Leaves, LeavesConfig};
pub use roster::{CopyRow, LinkRow};
