//! The server side of the core NATS client protocol, without I/O.
//!
//! A connection starts with the node's [`Info`] and the client's [`Connect`]. From then on a [`NatsCodec`] translates
//! between the client's operations and its [session](sinew_core::session). `docs/moving/nats.md` lists what differs
//! from nats-server.

#![warn(missing_docs)]

mod codec;
mod encode;
mod error;
mod fuzzing;
mod handshake;
mod headers;
mod parse;
mod subjects;
mod subscriptions;
#[cfg(test)]
mod tests;
mod traffic;

pub use codec::NatsCodec;
pub use error::{Violation, write_goodbye};
#[doc(hidden)]
pub use fuzzing::fuzz;
pub use handshake::{API_LEVEL, Connect, Info, VERSION};
pub use headers::{SUBJECT, header_block, read_header_block};
pub use subjects::{as_jetstream_key, escape as escape_subject, is_too_long, to_nats as subject_of};
pub use traffic::{Traffic, TrafficMeter};
