//! The frames with which a time to live covers the wait in a link. Clients and nodes use the same ones.

use std::time::{Duration, Instant};

use sinew_core::{KnownClock, PeerClock};
use sinew_link::Signs;
use sinew_wire::{Control, Timing, ttl};

use crate::clock::Stamp;

/// Finds out when the runs that arrive over one link expire.
#[derive(Debug)]
pub struct LinkClock {
    peer: PeerClock,
    /// `None` if the peer is a client that cannot be asked.
    signs: Option<Signs>,
    next_expiry: Option<Stamp>,
}

impl LinkClock {
    /// `is_supported` says whether the peer knows [`Control::Timing`].
    pub fn new(signs: Signs, is_supported: bool) -> Self {
        Self { peer: PeerClock::default(), signs: is_supported.then_some(signs), next_expiry: None }
    }

    /// Begins with what an earlier link has found out about the same process, if there was one. `round_trip` is that of
    /// this link's greeting.
    #[must_use]
    pub fn resume(mut self, known: Option<KnownClock>, round_trip: Option<Duration>) -> Self {
        if let Some(known) = known {
            let round_trip = round_trip.and_then(|round_trip| round_trip.as_millis().try_into().ok());
            self.peer = PeerClock::resume(known, round_trip);
        }
        self
    }

    /// What to keep for the next link, if the frame that has just been [handled](Self::handle) has changed it.
    pub fn known_after(&self, timing: Timing) -> Option<KnownClock> {
        self.peer.known().filter(|_| matches!(timing, Timing::Answer { .. }))
    }

    /// The question for the peer's time, if one is due. Call it when the link opens and after each read, so that a
    /// quiet link needs no timer beside its keep-alives.
    pub fn question(&mut self, now: Instant) -> Option<Control> {
        let received = self.signs.as_ref()?.bytes();
        let now = Stamp::quickly(now);
        self.peer.ask(now.0, received).then(|| Control::Timing(Timing::Ask { at_ms: now.millis() }))
    }

    /// Handles a frame of the peer. Returns the answer, if it needs one.
    pub fn handle(&mut self, timing: Timing, now: Instant) -> Option<Control> {
        let now = Stamp::at(now);
        match timing {
            Timing::Ask { at_ms } => {
                self.peer.observe(at_ms, now.0);
                return Some(Control::Timing(Timing::Answer { at_ms: now.millis() }));
            }
            Timing::Answer { at_ms } => self.peer.answered(at_ms, now.0, self.signs.as_ref()?.bytes()),
            Timing::Expires { from_ms, ttl_ms } => {
                self.next_expiry = Some(Stamp(self.peer.expiry(from_ms, ttl::widen(ttl_ms), now.0)));
            }
            Timing::ExpiresLate { from_ms, ttl_ms } => {
                self.next_expiry = Some(Stamp(self.peer.expiry(from_ms, ttl_ms.min(ttl::MAX), now.0)));
            }
        }
        None
    }

    /// When the run expires that has just arrived, if the peer has said so. Call it once for each run.
    #[inline]
    pub const fn take_expiry(&mut self) -> Option<Stamp> {
        self.next_expiry.take()
    }
}
