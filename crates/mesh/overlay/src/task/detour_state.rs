//! What the task keeps about detours: the searches for one, and the steps that are under way.

use std::time::Instant;

use hashbrown::HashMap;
use libp2p::swarm::Stream;
use sinew_wire::PeerId;

use super::messages::Slot;
use crate::detour::offers::Offers;
use crate::detour::{Entrance, Header};

pub(super) struct Detours {
    pub(super) entrance: Entrance,
    pub(super) searches: HashMap<PeerId, Search>,
}

pub(super) struct Search {
    pub(super) start: Instant,
    /// Those yet to be asked, the best last. `None` before the start.
    pub(super) candidates: Option<Vec<PeerId>>,
    /// The end of the handshake over a detour that was granted.
    pub(super) paused_until: Option<Instant>,
}

/// The comparisons of the carriers to one peer. See `carriers`.
pub(super) struct Review {
    /// When the next comparison may begin.
    pub(super) next: Instant,
    pub(super) rounds: u32,
    /// What this node offers, while the stream for it is being opened.
    pub(super) offers: Option<Offers>,
    /// When the carrier last changed.
    pub(super) changed: Instant,
    /// The carrier that was asked for a detour after the last comparison.
    pub(super) asked: Option<PeerId>,
    /// The carriers that were asked in vain, and until when they are left out. At most one is added in each round.
    pub(super) refusals: Vec<(PeerId, Instant)>,
}

impl Review {
    pub(super) const fn new(now: Instant) -> Self {
        Self { next: now, rounds: 0, offers: None, changed: now, asked: None, refusals: Vec::new() }
    }
}

/// A detour that this node was asked to carry.
pub(super) struct Request {
    pub(super) from: PeerId,
    pub(super) to: PeerId,
    pub(super) stream: Stream,
    pub(super) slot: Slot,
}

/// A finished step in the life of a detour.
pub(super) enum Step {
    /// A carrier has joined our stream to the peer that we look for.
    Granted { carrier: PeerId, to: PeerId, stream: Stream },
    /// A peer has said what its stream is for.
    Announced { by: PeerId, header: Header, stream: Stream, slot: Slot },
    /// The other end of a relayed link has offered carriers.
    Offered { by: PeerId, current: PeerId, offers: Offers, stream: Stream },
    /// The other end has chosen among the carriers that we offered.
    Chosen { by: PeerId, carrier: PeerId },
    /// A request has waited for a shorter detour to come first.
    Waited(Request),
    /// A request waits, at most until then, while this node dials its destination.
    Dialling(Request, Instant),
    /// A detour that we carried has ended.
    Ended([PeerId; 2]),
    /// Nothing is left to do: the other end has its answer, has refused, or went away.
    Over,
}

impl Detours {
    pub(super) fn new(entrance: Entrance) -> Self {
        Self { entrance, searches: HashMap::new() }
    }
}
