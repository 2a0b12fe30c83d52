//! The peers of a node: its clients, and the other nodes of its realm.
//!
//! ```text
//! listener ─► accept ─┬─► client: one session per client ──────────► pubsub, services
//!                     └─► node: one session per link to a member ──► pubsub, services
//!                           ▲ dials, closes
//! overlay ─► realm ─────► pool
//! ```
//!
//! * `accept` runs the handshake of each new link and admits its peer.
//! * `client` and `node` handle the frames of the two roles. Both run on [`sinew_connection::Connection`].
//! * `realm` runs the membership protocol over the overlay. It publishes this node's subscriptions and services, and
//!   passes those of the other members to pub/sub and discovery.
//! * `pool` decides which members have a link: it dials on demand, closes idle links and moves to better paths.
//!
//! [`Gateway`] is the handle for listeners and clients, [`Mesh`] the one for the realm. `docs/paths/peer-links.md`
//! follows a link between two nodes from the dial to its end.

#![warn(missing_docs)]

mod accept;
mod client;
mod gateway;
mod mesh;
mod node;
pub mod pool;
mod realm;

pub use accept::limiter::most_pending;
pub use client::config::GatewayConfig;
pub use client::context::Services;
pub use client::table::{ClientInfo, SlowSubscription};
pub use gateway::Gateway;
pub use mesh::{Mesh, MeshParts};
pub use realm::config::MeshConfig;
pub use realm::driver::ClientAddresses;
pub use realm::info::{Blocked, LinkInfo, LostPeer, Path, PeerInfo, PoolInfo, Settled};
pub use sinew_membership::{NodeInfo, Signer};
