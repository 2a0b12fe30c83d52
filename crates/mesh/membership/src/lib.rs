//! The members of a realm and their subscriptions and services, as a state machine without I/O.
//!
//! [`Membership`] is one node's view of its realm. It tracks which members are up and keeps a replica of each member's
//! **published state**: a map from [`Key`] to [`Value`] that lists the subscriptions and services of the member's
//! clients. The caller sends each [`Output`] to other nodes, passes in their messages, and calls
//! [`Membership::handle_timeout`] at [`Membership::next_deadline`].
//!
//! - *Failure detection* uses SWIM. Each node probes the members that have been silent for some time: its four
//!   neighbours after two to three seconds, and its [partners](Membership::set_partners) sooner. A suspect is declared
//!   down unless it answers within a timeout ([`MembershipConfig::suspicion`]).
//! - *Records* are signed by their nodes and spread by gossip. A node forwards each new record to ceil(log2 N) + 1
//!   members. A record carries small state changes inline.
//! - In a *large realm* ([`MembershipConfig::small_realm`]) a node exchanges all this only with a few
//!   [neighbours](Membership::neighbours), which also pass on confirmations and copies of the members' state.
//! - *Published state* has a version that increases with each change. A node that sees a newer version pulls the
//!   missing changes from their origin, in pages.
//! - *Anti-entropy* repairs lost messages. Each message carries a hash of the sender's member table, and a receiver
//!   with a different hash starts a comparison.
//!
//! [`MembershipConfig`] has all limits. Input that exceeds one is counted and rejected with a [`Refused`]. The crate is
//! deterministic: time is an argument, and randomness comes from a seed. `docs/internals/simulation.md` describes the
//! tests that rely on this.

#![warn(missing_docs)]

mod config;
mod counters;
mod detector;
mod error;
mod hash;
pub mod knowledge;
mod membership;
#[cfg(test)]
mod model;
mod output;
mod packet;
mod published;
mod record;
mod replica;
mod sample;
#[cfg(test)]
#[path = "../../../../tests/harness/size.rs"]
mod size;
mod state;
pub mod tags;
pub mod view;
mod wire;

pub use config::{Ed25519, MembershipConfig, Signer, Verifier, VerifierHandle};
pub use counters::Counters;
pub use detector::rings::neighbours_among;
pub use error::{Refused, TooMany};
pub use membership::{Member, Membership};
pub use output::{DownReason, Event, Output};
pub use record::{MAX_ADDRESS, MAX_ADDRESSES, MAX_LIFETIME, MAX_RECORD, MAX_REGION, NodeInfo, Record, RecordFilter};
pub use state::{Interest, Key, MAX_GROUPS, ServiceSummary, Value};
pub use tags::{Tag, Tags, Trait};
pub use wire::{MAX_MESSAGE, MAX_REQUEST};
