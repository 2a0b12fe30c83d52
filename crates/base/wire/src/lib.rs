//! Frames of the Sinew protocol: layout, codec, limits.
//!
//! A link is one ordered byte stream in each direction. It carries *frames*: a five byte header ([`FrameHeader`])
//! and a body. Three bodies are laid out by hand, because millions of messages a second pass through them:
//!
//! * [`publish`]: a *run* of messages from a client to its node,
//! * [`forward`]: the same run, from that node to another one,
//! * [`deliver`]: the same run, from a node to a subscriber.
//!
//! A **run** is one or more messages of one topic, with the same options and consecutive sequence numbers. Its
//! messages are one block of [`entry`] records. A node validates that block once and hands the very same bytes to
//! every subscriber: only the small header in front of it differs.
//!
//! Remote calls use the frames of [`call`], and durable streams those of [`stream`]. Everything else is a [`Control`]
//! frame or, between nodes, a [`MeshControl`] frame. These two are size-limited serde types, encoded by [`codec`].
//!
//! This crate uses no sockets, clock or randomness. All input is untrusted, so every decoder checks sizes before it
//! allocates and returns a [`DecodeError`] instead of panicking.
//!
//! All integers are little endian.

#![warn(missing_docs)]

pub mod arrays;
mod bits;
pub mod call;
pub mod cause;
pub mod channel;
pub mod codec;
mod control;
mod cursor;
pub mod deliver;
pub mod entry;
mod error;
mod features;
pub mod find;
pub mod forward;
mod frame;
mod frame_limits;
#[cfg(test)]
mod golden;
mod handshake;
mod hash;
mod headers;
mod label;
mod limit;
pub mod live;
mod mark;
pub mod mesh;
mod nodes;
pub mod pack;
mod peer;
pub mod piece;
mod procedure;
pub mod publish;
mod publish_result;
mod quota;
mod refusal;
pub mod retained;
pub mod rollout;
pub mod round_trip;
mod service;
pub mod spread;
pub mod stamps;
pub mod stream;
mod subscribe;
mod timing;
mod trace;
pub mod ttl;
pub mod view;

pub use cause::Cause;
pub use control::Control;
pub use error::DecodeError;
pub use features::Features;
pub use frame::{Frame, FrameHeader, FrameKind, HEADER_LEN, encode_control};
pub use frame_limits::FrameLimits;
pub use handshake::{Goodbye, Hello, Role, SecretLogin, TooOld, Welcome};
pub use hash::stable_hash;
pub use headers::{HeaderIter, Headers, encode_call_header, encode_header};
pub use label::{check_group, check_name, check_realm, check_region};
pub use limit::Limit;
pub use mark::Mark;
pub use mesh::{MeshControl, encode_mesh};
pub use nodes::NodeAddresses;
pub use peer::{ParsePeerIdError, PeerId};
pub use procedure::{CachePolicy, Procedure, ProviderHealth, Serve};
pub use publish_result::{PublishResult, RefusedRun};
pub use quota::{OverQuota, Quota};
pub use refusal::{Refusal, USE_AN_OBJECT};
pub use service::{Announce, LookupOutcome, LookupReport, ServiceInstance, ServiceSummaryRow};
pub use subscribe::{Policy, Subscribe};
pub use timing::Timing;
pub use trace::{TRACEPARENT, TraceContext};

/// Version of the protocol this crate speaks, sent in [`Hello`] and [`Welcome`].
pub const PROTOCOL_VERSION: u16 = 1;

/// Largest payload of one message by default, and in any case for a stream or a peer without
/// [`Features::LARGE_PAYLOADS`]: 1 MiB.
pub const MAX_PAYLOAD: usize = 1 << 20;

/// Largest payload that a node can be configured to accept: 64 MiB.
pub const MAX_LARGE_PAYLOAD: usize = 64 << 20;

/// Largest payload that a stream stores: 16 MiB. Before format 6 of the log it is [`MAX_PAYLOAD`].
pub const MAX_STORED_PAYLOAD: usize = 16 << 20;

/// Largest encoded headers of one message, in bytes: 32 KiB.
pub const MAX_HEADERS: usize = 32 << 10;

/// Largest encoded headers of a call, and of a message for a peer without [`Features::LARGE_HEADERS`]: 4 KiB.
pub const MAX_SMALL_HEADERS: usize = 4 << 10;

/// Longest message id, in bytes.
pub const MAX_ID: usize = u8::MAX as usize;

/// Maximum messages in one run. Bounds a node's work per frame.
pub const MAX_RUN_MESSAGES: usize = 65_536;

/// Maximum entry bytes that a sender batches into one run: 256 KiB. A single message may be larger. Receivers enforce
/// only [`FrameLimits::run`].
pub const MAX_RUN_BYTES: usize = 256 << 10;

/// Largest body of a control frame, in bytes: 16 KiB.
pub const MAX_CONTROL: usize = 16 << 10;

/// Longest name of a realm, in bytes.
pub const MAX_REALM: usize = 64;

/// Longest display name of a client or node, in bytes.
pub const MAX_NAME: usize = 128;

/// Longest name of a queue group, in bytes.
pub const MAX_GROUP: usize = 128;

/// Longest topic, in bytes.
pub const MAX_TOPIC: usize = 512;

/// Longest name of a service, in bytes: it is a topic.
pub const MAX_SERVICE: usize = MAX_TOPIC;

/// Maximum pairs in the metadata of a service.
pub const MAX_METADATA: usize = 16;

/// Maximum total size of the keys and values in the metadata of a service: 4 KiB.
pub const MAX_METADATA_BYTES: usize = 4 << 10;

/// Maximum headers in the cache key of a procedure.
pub const MAX_VARY: usize = 8;

/// Longest text in a [`Refusal`], in bytes. Longer texts are truncated when sent.
pub const MAX_TEXT: usize = 1024;
