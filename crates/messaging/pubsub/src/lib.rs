//! Publish and subscribe on one node: routes, subscriber queues, forwarding to other nodes, and retained values.
//!
//! The unit of work is the [`Run`]: consecutive messages of one publisher on one topic. A [`Publisher`] looks up the
//! topic's *route*, the list of its subscribers, and pushes a [`Slice`] (a reference to the run) into the queue of
//! each. A *subscriber* is a [`Subscription`] or another node ([`Remote`]). When it has something to send, it schedules
//! itself in the [outgoing queue](sinew_connection::Outgoing) of its connection.
//!
//! ```text
//! client ───────────┬─► Publisher ─► route ─┬─► Subscription ─► outgoing queue ─► client
//! node ─► Inbound ──┘                       └─► Remote ───────► outgoing queue ─► node
//! ```
//!
//! The subscriptions of a NATS, MQTT or HTTP client all feed one [`SessionQueue`] instead.
//!
//! A *direct* subscription is one outside of queue groups. A *share* is the part of a run that goes to one member of a
//! queue group. A *delivery* is one message for one direct subscription or one group. An *entry* is one encoded
//! message; queue limits and credit are measured in *entry bytes*.
//!
//! State is sharded by the first token of the topic. A shard is plain data behind locks that are never held across an
//! await; `docs/internals/decisions/0002-shards-are-locks.md` gives the reasons.

#![warn(missing_docs)]

mod access;
mod attention;
mod browse;
mod client;
mod config;
mod confirm;
mod copies;
mod dedup;
mod deliveries;
mod delivery;
mod departed;
mod facts;
mod failover;
mod fair_queue;
mod far;
mod fence;
mod flushes;
mod from_node;
mod group;
mod hub;
mod inbox;
mod interest;
mod last_published;
mod marks;
mod node;
mod node_queue;
mod open_requests;
mod overlooked;
mod oversized;
mod own_values;
mod persistent;
mod plans;
mod publisher;
mod reach;
mod realm;
mod realm_interest;
mod reassembly;
mod reply;
mod report;
mod retained;
mod roll_call;
mod route;
mod route_cache;
mod run;
mod session;
mod shard;
mod shared_queue;
mod shortfall;
mod siblings;
mod sightings;
mod stored;
mod subscribe;
mod subscriber;
mod subscription;
mod suspended;
mod tap;
mod time_slice;
mod trace;
mod verdict;
mod wants;
mod workers;

pub use browse::Recording;
pub use client::ClientState;
pub use config::{ForwardConfig, PubSubConfig, RunLimits};
pub use confirm::Ack;
pub use deliveries::{Matches, NodeMatch, QueuedTap};
pub use far::{Arrival, FAR_SIDES_SETTLE, FarSide, Listening};
pub use fence::{Fence, Post};
pub use from_node::Inbound;
pub use hub::{PubSub, TopicInfo};
pub use interest::{InterestFeed, MAX_ANNOUNCED_GROUPS};
pub use node::Remote;
pub use node::closing::Undelivered;
pub use node::congestion::Congestion;
pub use node::stats::RemoteStats;
pub use overlooked::Overlooked;
pub use persistent::digest::Digest;
pub use persistent::history::RetainedHistory;
pub use persistent::records::{RetainedMark, RetainedStats};
pub use persistent::spread::state::Replicas;
pub use persistent::unwritten::UnwrittenValues;
pub use publisher::{Publisher, Submission};
pub use reach::NodeInterest;
pub use realm_interest::{EarlyMessages, LostNode};
pub use retained::view::RetainedView;
pub use roll_call::{Attendance, RollCall};
pub use run::{ArrayMessages, Block, Origin, Priority, Run, Slice};
pub use session::SessionQueue;
pub use shared_queue::item::Queued;
pub use shortfall::RealmInterest;
pub use sightings::LastMessage;
pub use stored::capture::Acknowledge;
pub use stored::intake::{Intake, IntakeShare, Unstored, Withdrawal};
pub use stored::losses::{Loss, Losses};
pub use stored::topics::{Leader, StoredTopics};
pub use stored::wait::Patience;
pub use subscribe::SubscribeError;
pub use subscriber::Lagging;
pub use subscription::Subscription;
pub use subscription::spec::SubscriptionSpec;
pub use tap::{Announcer, Heard, Tap};
pub use wants::Wants;
