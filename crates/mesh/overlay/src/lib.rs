//! The libp2p swarm of a node, in one task.
//!
//! The overlay is the control plane of a realm. It finds the other nodes and keeps connections to them. It carries
//! small messages, requests, and the records of the DHT. Between two nodes without a direct path, it also carries the
//! frames of the data plane. One state machine for each peer (`remote`) has its addresses, its best path and the times of
//! its dials, for both planes. [`Links`] dials the data plane's links by it.
//!
//! ```text
//!  Overlay (handle, Clone) ──commands (bounded)──► task: owns the Swarm ──events (bounded)──► membership
//!                                                   ├── one writer and one reader task per peer that gets messages
//!                                                   └── requests (bounded) ─────────────────► discovery
//! ```
//!
//! The task awaits only the swarm, its queues and its timers. When a queue is full, the item is refused or dropped and
//! counted in [`Counters`]. The API exposes no libp2p types: addresses are multiaddress strings, and peers are
//! [`sinew_wire::PeerId`]. `docs/internals/decisions/0005-overlay.md` lists which parts of libp2p are used.

#![warn(missing_docs)]

mod address;
mod agent;
mod backoff;
mod behaviour;
mod codec;
mod config;
mod detour;
mod ended_streams;
mod error;
mod event;
mod filter;
mod gate;
mod handle;
mod handshakes;
mod interfaces;
mod introductions;
mod kademlia;
mod lazy;
mod limits;
mod link_tests;
mod links;
mod listener;
mod mailbox;
mod names;
mod nat_tests;
mod path;
mod peer_id;
mod quic;
mod quic_first;
mod rank;
mod reach;
mod remote;
mod setup;
mod shared;
mod shortlist;
mod status;
mod store;
mod streams;
mod swarm;
mod task;
mod tcp;
mod web;

pub use address::{is_public_address, is_websocket, relay_in, socket_of, websocket_url};
pub use config::{DialConfig, OverlayConfig, Reserve};
pub use error::{DhtError, OverlayError, RequestError, SendError};
pub use event::{Ask, Event, Purpose};
pub use filter::{Introduction, PeerFilter};
pub use handle::{Overlay, Started};
pub use links::Links;
pub use path::{Goal, LinkNews, Path, SIMULTANEOUS, client_addresses};
pub use rank::{Approach, Rank};
pub use shared::Beat;
pub use status::{BootstrapStatus, Counters, Nat, OverlayPeer, Status, Unreached};
pub use task::check_mdns_port;

/// The port of the overlay, unless another is configured.
pub const DEFAULT_PORT: u16 = 4500;

/// Largest message of [`Overlay::send`], in bytes.
pub const MAX_MESSAGE: usize = 60 << 10;

/// Largest body of a request or of its reply, in bytes.
pub const MAX_REQUEST: usize = 512 << 10;

/// Length of a DHT key in bytes. Keys are hashes.
pub const KEY_LEN: usize = 32;
