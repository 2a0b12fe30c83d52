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
//! * `access` holds the access list, exchanges it with other nodes, and applies it to open connections.
//! * `client` and `node` handle the frames of the two roles. Both run on [`sinew_connection::Connection`].
//! * `realm` runs the membership protocol over the overlay. It publishes this node's subscriptions and services, and
//!   passes those of the other members to pub/sub and discovery.
//!   `sinew-join` decides when the node has joined.
//! * `ask` puts questions to other nodes, and answers theirs.
//! * `pool` decides which members have a link: it has the overlay dial on demand or for a better path, and closes idle links.
//!
//! [`Gateway`] is the handle for listeners and clients, [`Mesh`] the one for the realm.
//! `docs/internals/paths/peer-links.md` follows a link between two nodes from the dial to its end.

#![warn(missing_docs)]

mod accept;
mod access;
mod ask;
mod client;
mod clocks;
mod gateway;
mod mesh;
mod node;
pub mod pool;
mod realm;
mod settling;
mod web;

pub use accept::arrival::WebClient;
pub use accept::limiter::{HandshakeLimiter, HandshakePermit, Queued, most_pending};
pub use accept::{OnLeaf, UPLINK_CHANNEL};
pub use access::service::{AccessService, AccessStatus};
pub use access::state::AccessParts;
pub use ask::{AskError, Effort, Exchange, Subject};
pub use client::config::GatewayConfig;
pub use client::context::Services;
pub use client::entry::{ClientEntry, ClientEvent, LoginError, NewClient};
pub use client::table::{ClientInfo, Dismissal, SlowSubscription};
pub use gateway::Gateway;
pub use mesh::closing::Closing;
pub use mesh::places::Place;
pub use mesh::{Mesh, MeshParts};
pub use node::channel::ChannelError;
pub use realm::config::{LocalSockets, MeshConfig};
pub use realm::driver::ClientAddresses;
pub use realm::info::{Blocked, LinkInfo, LostPeer, PeerInfo, PoolInfo, Settled, Tagged};
pub use settling::{Released, Settling};
pub use sinew_membership::knowledge::{KeyStorage, Knowledge, Memory, MissingMember, Traits};
pub use sinew_membership::view::RealmView;
pub use sinew_membership::{NodeInfo, Signer, Tag};
pub use sinew_overlay::Path;
pub use web::{WebEntrance, WebPass, WebRefusal};
