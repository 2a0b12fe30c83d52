//! What the detector keeps about a member, a probe and a suspicion.

use std::time::{Duration, Instant};

use crate::packet::{State, SwimId, Update};

/// Unanswered probes in a row that make a neighbour on a ring suspect. The first may have to wait for a handshake.
pub(super) const MISSES: u32 = 3;

/// How far this node trusts its verdict that a member has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The member has to refute it with a new identity.
    Firm,
    /// This node is cut off. It tells only the members that it still has.
    Local,
    /// This node has returned since. It tells nobody, and takes the member back once it has its current record.
    Void,
}

#[derive(Debug)]
pub(super) struct Watched {
    pub(super) id: SwimId,
    /// Rises each time it refutes a suspicion.
    pub(super) incarnation: u16,
    pub(super) is_up: bool,
    /// The verdict that it is down, and its time.
    pub(super) failure: Option<(Verdict, Instant)>,
    /// When its last packet arrived.
    pub(super) spoke: Option<Instant>,
    /// Probes that it has missed since.
    pub(super) misses: u32,
    /// When this node last probed it, and how often it has done so.
    pub(super) probed: Option<(Instant, u32)>,
    /// The misses that make it suspect. They rise while only this node fails to reach it.
    pub(super) tolerated: u32,
}

impl Watched {
    pub(super) const fn new(id: SwimId) -> Self {
        Self { id, incarnation: 0, is_up: true, failure: None, spoke: None, misses: 0, probed: None, tolerated: MISSES }
    }

    pub(super) const fn update(&self, state: State) -> Update {
        Update { id: self.id, incarnation: self.incarnation, state }
    }
}

/// A probe that awaits its answer.
#[derive(Debug)]
pub(super) struct OpenProbe {
    pub(super) number: u8,
    /// When to ask other members to try.
    pub(super) indirect_at: Option<Instant>,
    pub(super) deadline: Instant,
    pub(super) is_postponed: bool,
}

#[derive(Debug)]
pub(super) struct Suspicion {
    pub(super) since: Instant,
    /// The member has missed this node's own probes.
    pub(super) is_own: bool,
    /// Another node has declared it down.
    pub(super) is_declared: bool,
    /// The transport's estimate, or zero.
    pub(super) round_trip: Duration,
    /// No verdict falls before this time.
    pub(super) postponed: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Rumour {
    pub(super) update: Update,
    /// Until then it rides on probes and their answers.
    pub(super) until: Instant,
}
