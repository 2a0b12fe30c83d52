//! The reports that nodes send for the live view: routing events and node state.
//!
//! They are messages on reserved topics and go only to nodes with viewers: a [`Batch`] of [`Event`]s ten times a second
//! on [`EVENTS_TOPIC`], a [`State`] twice a second on [`STATE_TOPIC`]. Decoding checks the size before allocating and
//! then validates the contents, so every index in a decoded batch is in range.
//!
//! [`Inventory`] and [`History`] have topics outside `$live.>`, because nodes count every unknown message there as forged.

mod bounds;
mod history;
mod inventory;
mod storage;
mod usage;

use serde::{Deserialize, Serialize};

pub use self::history::{History, Step};
pub use self::inventory::{Client, Inventory, Thinned, Unheard};
pub use self::storage::{Consumer, Replica, Storage, Stream};
pub use self::usage::Usage;

use self::bounds::{at_most, bounded, clean};
use crate::call::Status;
use crate::label::{check_name, check_region, check_text, check_topic};
use crate::{DecodeError, MAX_TOPIC, PeerId, codec};

/// Where nodes publish their [`Batch`]es.
pub const EVENTS_TOPIC: &str = "$live.events";

/// Where nodes publish their [`State`]s.
pub const STATE_TOPIC: &str = "$live.state";

/// Maximum events in a batch.
pub const MAX_EVENTS: usize = 4096;

/// Maximum size of an encoded batch: 256 KiB.
pub const MAX_BATCH_BYTES: usize = 256 << 10;

/// Maximum size of an encoded state: 64 KiB.
pub const MAX_STATE_BYTES: usize = 64 << 10;

/// Maximum length of each of a state's lists of drop reasons, queues, failing checks and links.
pub const MAX_LIST: usize = 64;

/// Maximum slow subscriptions in a state.
pub const MAX_SLOW: usize = 10;

/// Upper bounds of the buckets of [`State::deliver`], in microseconds. A last, unbounded bucket follows.
pub const DELIVER_BOUNDS_US: [u64; 16] = [
    50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000, 1_000_000, 5_000_000,
    10_000_000,
];

/// Buckets of [`State::deliver`].
pub const DELIVER_BUCKETS: usize = DELIVER_BOUNDS_US.len() + 1;

/// What was routed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "u8", try_from = "u8")]
#[repr(u8)]
pub enum Kind {
    /// A run that a client of the node has published.
    Publish = 0,
    /// A completed call by one of the node's clients.
    Call = 1,
}

impl From<Kind> for u8 {
    fn from(kind: Kind) -> Self {
        kind as Self
    }
}

impl TryFrom<u8> for Kind {
    type Error = DecodeError;

    fn try_from(byte: u8) -> Result<Self, DecodeError> {
        match byte {
            0 => Ok(Self::Publish),
            1 => Ok(Self::Call),
            _ => Err(DecodeError::invalid("event kind", "is unknown")),
        }
    }
}

/// The result of a publish or call. Encoded as one byte: 0 to 2 in declaration order, or 16 + a failed call's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "u8", try_from = "u8")]
pub enum Outcome {
    /// Delivered, or answered.
    Ok,
    /// A publish that matched nobody. Not a failure.
    Unheard,
    /// At least one delivery was dropped or has an unknown result.
    Dropped,
    /// The call failed with this status, which is never [`Status::Ok`].
    Failed(Status),
}

impl Outcome {
    const FAILED: u8 = 16;

    /// Whether it counts as a success.
    pub const fn is_ok(self) -> bool {
        matches!(self, Self::Ok | Self::Unheard)
    }

    /// The outcome of a call with this status.
    pub fn of_call(status: Status) -> Self {
        if status == Status::Ok { Self::Ok } else { Self::Failed(status) }
    }

    /// The name that viewers see: `ok`, `unheard`, `dropped`, or for a failed call its status, such as `no-provider`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Unheard => "unheard",
            Self::Dropped => "dropped",
            Self::Failed(status) => match status {
                Status::NoProvider => "no-provider",
                Status::NoPeers => "no-peers",
                Status::NotSent => "not-sent",
                Status::TimedOut => "timed-out",
                single_word => single_word.as_str(),
            },
        }
    }
}

impl From<Outcome> for u8 {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Ok => 0,
            Outcome::Unheard => 1,
            Outcome::Dropped => 2,
            Outcome::Failed(status) => Outcome::FAILED + status as Self,
        }
    }
}

impl TryFrom<u8> for Outcome {
    type Error = DecodeError;

    fn try_from(byte: u8) -> Result<Self, DecodeError> {
        match byte {
            0 => Ok(Self::Ok),
            1 => Ok(Self::Unheard),
            2 => Ok(Self::Dropped),
            _ => match byte.checked_sub(Self::FAILED).map(Status::try_from) {
                Some(Ok(status)) if status != Status::Ok => Ok(Self::Failed(status)),
                _ => Err(DecodeError::invalid("event outcome", "is unknown")),
            },
        }
    }
}

/// One run or call that a node routed for one of its clients.
///
/// Its id is the node, the [epoch](Batch::epoch) of the node and [`Event::seq`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Sequence number, counted from the node's start.
    pub seq: u64,
    /// The node's Unix time in milliseconds, for display only.
    pub at_ms: u64,
    /// Publish or call.
    pub kind: Kind,
    /// The topic or procedure, as an index into [`Batch::names`].
    pub name: u16,
    /// The node that answered the call, as an index into [`Batch::peers`].
    pub provider: Option<u16>,
    /// Messages of the run; 1 for a call.
    pub messages: u32,
    /// Other nodes that it went to.
    pub nodes: u16,
    /// The result.
    pub outcome: Outcome,
    /// Microseconds from request to result, for calls and acknowledged publishes.
    pub latency_us: Option<u32>,
}

/// Consecutive events of one node, except those that its ring buffer dropped.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Batch {
    /// The node's start as Unix time in milliseconds. Distinguishes its incarnations.
    pub epoch: u64,
    /// Region label of the node; may be empty.
    pub region: String,
    /// Events since the node started, including this batch.
    pub emitted: u64,
    /// How many of those its ring buffer dropped.
    pub dropped: u64,
    /// The topics and procedures of the events, each once.
    pub names: Vec<String>,
    /// The providers of the events, each once.
    pub peers: Vec<PeerId>,
    /// At most [`MAX_EVENTS`].
    pub events: Vec<Event>,
}

impl Batch {
    /// Maximum encoded size of an event.
    pub const EVENT_BYTES: usize = 8 + 8 + 1 + 2 + 3 + 4 + 2 + 1 + 5;

    /// Bytes of a batch with this region and without names, peers and events.
    pub const fn empty_bytes(region: &str) -> usize {
        8 + 8 + region.len() + 8 + 8 + 8 + 8 + 8
    }

    /// Bytes that a name takes in a batch.
    pub const fn name_bytes(name: &str) -> usize {
        8 + name.len()
    }

    /// Encodes the batch, which must be within the bounds that [`Batch::decode`] checks.
    pub fn encode(&self) -> Vec<u8> {
        let bytes = codec::encode(self);
        debug_assert!(bytes.len() <= MAX_BATCH_BYTES && self.validate().is_ok(), "the batch exceeds its bounds");
        bytes
    }

    /// Decodes and checks a batch.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        bounded(bytes, MAX_BATCH_BYTES)?;
        let batch: Self = codec::decode(bytes)?;
        batch.validate()?;
        Ok(batch)
    }

    /// Checks list lengths, string lengths and indices.
    fn validate(&self) -> Result<(), DecodeError> {
        check_region(&self.region)?;
        at_most("events", self.events.len(), MAX_EVENTS)?;
        at_most("names of events", self.names.len(), MAX_EVENTS)?;
        at_most("providers of events", self.peers.len(), MAX_EVENTS)?;
        self.names.iter().try_for_each(|name| check_topic(name))?;
        if self.dropped > self.emitted {
            return Err(DecodeError::invalid("dropped events", "exceed the number of emitted events"));
        }
        self.events.iter().try_for_each(|event| {
            let provider = event.provider.unwrap_or(0);
            let in_place = usize::from(event.name) < self.names.len()
                && (event.provider.is_none() || usize::from(provider) < self.peers.len());
            if !in_place {
                return Err(DecodeError::invalid("event", "has a name or provider index out of range"));
            }
            if event.seq >= self.emitted {
                return Err(DecodeError::invalid("event number", "exceeds the node's count of events"));
            }
            Ok(())
        })
    }
}

/// Counters of a node since it started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Totals {
    /// Messages accepted from publishers.
    pub published: u64,
    /// Messages written towards subscribers.
    pub delivered: u64,
    /// Messages written towards other nodes.
    pub forwarded: u64,
    /// Deliveries that did not happen, for any reason.
    pub dropped: u64,
    /// Calls of the node's clients that have ended.
    pub calls: u64,
    /// Bytes read from client links.
    pub bytes_in: u64,
    /// Bytes written to client links.
    pub bytes_out: u64,
}

/// How full a queue is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Queue {
    /// Its name in metrics.
    pub queue: String,
    /// Current depth: in bytes if the queue's name ends in `_bytes`, and otherwise in items.
    pub depth: u64,
    /// Maximum depth.
    pub capacity: u64,
}

/// A subscription that does not keep up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slow {
    /// The client's session on the node.
    pub client: u64,
    /// The client's id.
    pub peer: PeerId,
    /// The client's name; may be empty.
    pub name: String,
    /// What it subscribed to.
    pub pattern: String,
    /// Messages queued for it.
    pub queued: u64,
    /// Capacity of its queue, in messages.
    pub capacity: u64,
    /// Messages it has missed.
    pub missed: u64,
}

/// A link to another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkState {
    /// The other node.
    pub to: PeerId,
    /// What the link runs over: `quic`, `tls`, `relay`...
    pub path: String,
    /// Round trip in microseconds, where it was measured.
    pub rtt_us: Option<u32>,
    /// Messages written to it since it came up.
    pub sent: u64,
    /// Messages read from it since it came up.
    pub received: u64,
}

/// A snapshot of a node's health and counters.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct State {
    /// As in [`Batch::epoch`].
    pub epoch: u64,
    /// Milliseconds since it started, by its monotonic clock. The time base for rates.
    pub uptime_ms: u64,
    /// Its region label; may be empty.
    pub region: String,
    /// It is draining.
    pub leaving: bool,
    /// It is ready for clients.
    pub ready: bool,
    /// Its failing health checks: at most [`MAX_LIST`].
    pub failing: Vec<String>,
    /// Events sent in batches or dropped since it started. Excludes events still in its ring buffer.
    pub emitted: u64,
    /// Clients connected.
    pub clients: u32,
    /// Subscriptions in place.
    pub subscriptions: u32,
    /// Resident memory of its process, in bytes.
    pub memory: u64,
    /// Its counters.
    pub totals: Totals,
    /// Histogram of all delivery times since the node started, with the bounds [`DELIVER_BOUNDS_US`]. Each delivery
    /// is counted in one bucket only. Empty, or [`DELIVER_BUCKETS`] long.
    pub deliver: Vec<u64>,
    /// Non-zero drop counts by reason: at most [`MAX_LIST`].
    pub dropped: Vec<(String, u64)>,
    /// Its queues: at most [`MAX_LIST`].
    pub queues: Vec<Queue>,
    /// Its subscriptions that do not keep up: at most [`MAX_SLOW`].
    pub slow: Vec<Slow>,
    /// Its links to other nodes: at most [`MAX_LIST`].
    pub links: Vec<LinkState>,
}

impl State {
    /// Encodes the state. Lists and texts longer than their bounds are cut to them.
    pub fn encode(mut self) -> Vec<u8> {
        self.clip();
        let bytes = codec::encode(&self);
        debug_assert!(bytes.len() <= MAX_STATE_BYTES, "a clipped state exceeds MAX_STATE_BYTES");
        bytes
    }

    /// Decodes and checks a state.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        bounded(bytes, MAX_STATE_BYTES)?;
        let state: Self = codec::decode(bytes)?;
        state.validate()?;
        Ok(state)
    }

    fn clip(&mut self) {
        self.failing.truncate(MAX_LIST);
        self.dropped.truncate(MAX_LIST);
        self.queues.truncate(MAX_LIST);
        self.slow.truncate(MAX_SLOW);
        self.links.truncate(MAX_LIST);
        if self.deliver.len() != DELIVER_BUCKETS {
            self.deliver.clear();
        }
        let labels = self.failing.iter_mut().chain(self.dropped.iter_mut().map(|(reason, _)| reason));
        let labels = labels.chain(self.queues.iter_mut().map(|queue| &mut queue.queue));
        let labels = labels.chain(self.links.iter_mut().map(|link| &mut link.path));
        let labels = labels.chain(self.slow.iter_mut().map(|slow| &mut slow.name));
        labels.chain([&mut self.region]).for_each(|label| clean(label, crate::MAX_NAME));
        self.slow.iter_mut().for_each(|slow| clean(&mut slow.pattern, MAX_TOPIC));
    }

    fn validate(&self) -> Result<(), DecodeError> {
        check_region(&self.region)?;
        at_most("failing checks", self.failing.len(), MAX_LIST)?;
        at_most("drop reasons", self.dropped.len(), MAX_LIST)?;
        at_most("queues", self.queues.len(), MAX_LIST)?;
        at_most("slow subscriptions", self.slow.len(), MAX_SLOW)?;
        at_most("links", self.links.len(), MAX_LIST)?;
        if !self.deliver.is_empty() && self.deliver.len() != DELIVER_BUCKETS {
            return Err(DecodeError::invalid("delivery times", "have the wrong number of buckets"));
        }
        self.failing.iter().try_for_each(|check| check_name(check))?;
        self.dropped.iter().try_for_each(|(reason, _)| check_name(reason))?;
        self.queues.iter().try_for_each(|queue| check_name(&queue.queue))?;
        self.links.iter().try_for_each(|link| check_name(&link.path))?;
        self.slow.iter().try_for_each(|slow| {
            check_name(&slow.name)?;
            check_text("pattern", &slow.pattern, MAX_TOPIC)
        })
    }
}
