//! The state of unfinished work: requests, gossip, settles, joins and periodic jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use crate::MembershipConfig;
use crate::packet::SwimId;
use crate::replica::PageCursor;
use crate::wire::{Holds, Note};

/// A request in flight.
#[derive(Debug)]
pub(super) struct PendingRequest {
    pub(super) to: PeerId,
    pub(super) purpose: Purpose,
    pub(super) deadline: Instant,
}

/// The purpose of a request. Each peer can have one request of each kind in flight.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Purpose {
    Compare {
        /// The number of buckets, or 0 if this node knew no members.
        buckets: usize,
        /// This node has just joined or returned, so the answer may name any number of members that it lacks.
        is_arriving: bool,
        /// The peer was up when it was asked. Otherwise its verdicts may be those of a node that was cut off.
        is_member: bool,
    },
    /// Fetches the records of `asked`. Those of `rest` follow in later requests.
    Records {
        asked: Vec<PeerId>,
        rest: Vec<PeerId>,
        /// They are the part of the first comparison's answer that has not fitted into it.
        is_introduction: bool,
    },
    Pull {
        id: SwimId,
        asked: PageCursor,
    },
    Confirm,
    Copies {
        asked: Vec<PeerId>,
    },
}

/// Records and notes that wait to be gossiped.
#[derive(Debug, Default)]
pub(super) struct Rumours {
    /// Key: the node that a record describes. Value: the peer that sent us the record, if any.
    pub(super) news: BTreeMap<PeerId, Option<PeerId>>,
    /// Requests for receipts by their origin, each with the peer that brought it.
    pub(super) requests: BTreeMap<PeerId, (PeerId, Note)>,
    pub(super) receipts: BTreeMap<(PeerId, Holds), Vec<u64>>,
    /// The version for which this node last requested receipts, and when.
    pub(super) requested: Option<(u64, Instant)>,
    pub(super) flush_at: Option<Instant>,
    pub(super) flushed_at: Option<Instant>,
}

impl Rumours {
    pub(super) fn add(&mut self, subject: PeerId, source: Option<PeerId>) {
        self.news.insert(subject, source);
    }
}

/// The notes that shape the trees of the gossip. Each table has at most one entry for each origin and neighbour.
#[derive(Debug, Default)]
pub(super) struct Trees {
    /// The neighbours that have declined a record, each with its origin.
    pub(super) offers: BTreeSet<(PeerId, PeerId)>,
    /// The neighbours that have sent a record that was here already, each with its origin.
    pub(super) duplicates: BTreeSet<(PeerId, PeerId)>,
    /// The records that this node has asked for, and until when it waits for them.
    pub(super) asked: BTreeMap<PeerId, ((u64, u64), Instant)>,
    pub(super) flush_at: Option<Instant>,
}

/// A pending call of `Membership::settle`.
#[derive(Debug)]
pub(super) struct Settle {
    pub(super) token: u64,
    pub(super) version: u64,
    pub(super) deadline: Instant,
    /// The only members that it waits for.
    pub(super) among: Option<Vec<PeerId>>,
}

/// A connected node that is not a member yet.
#[derive(Debug)]
pub(super) struct Join {
    pub(super) tries: u32,
    pub(super) again_at: Instant,
}

/// The comparisons that follow a pause of this node.
#[derive(Debug, Default)]
pub(super) struct Recheck {
    /// The neighbours, each with the records that are being fetched because of its answer. `None` until it has answered.
    pub(super) open: BTreeMap<PeerId, Option<Vec<PeerId>>>,
    pub(super) has_answer: bool,
}

/// When each periodic job is due.
#[derive(Debug)]
pub(super) struct Schedule {
    pub(super) busy_at: Instant,
    pub(super) compare_at: Instant,
    pub(super) retry_at: Instant,
    /// Until then, a node of a large realm leaves it to the gossip to end a difference.
    pub(super) trust_gossip_until: Instant,
    /// The last hash of the member table, and when it changed.
    known: (u64, Instant),
}

impl Schedule {
    pub(super) fn new(config: &MembershipConfig, now: Instant) -> Self {
        Self {
            busy_at: now,
            compare_at: now + config.anti_entropy,
            retry_at: now + config.retry_down,
            trust_gossip_until: now,
            known: (0, now),
        }
    }

    /// For how long the member table has had this hash.
    pub(super) fn unchanged_for(&mut self, summary: u64, now: Instant) -> Duration {
        if self.known.0 != summary {
            self.known = (summary, now);
        }
        now.saturating_duration_since(self.known.1)
    }
}
