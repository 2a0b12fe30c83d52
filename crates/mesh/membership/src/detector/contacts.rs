//! How far away each member is, and when it last gave a sign of life.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use sinew_wire::PeerId;
use sinew_wire::round_trip::RoundTrip;

/// Unanswered probes that are remembered. The answer of a far member arrives after later probes have begun.
const MAX_PROBES: usize = 128;

/// The measurements that must agree before a member counts as far away.
const DISTANCE_SAMPLES: usize = 8;

/// The round trip of a member whose connection may have to wait for others on a thin link.
pub(super) const SLOW_ROUND_TRIP: Duration = Duration::from_millis(2_500);

/// An answer that needs this much more than twice the usual time is late. At 128 kbit/s, one large packet ahead does that.
const QUEUED: Duration = Duration::from_millis(75);

/// One probe of one member.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Probe {
    pub(crate) peer: PeerId,
    pub(crate) number: u8,
    pub(crate) sent: Instant,
}

#[derive(Debug, Default)]
struct Contact {
    round_trip: RoundTrip,
    /// The last measurements.
    recent: [Option<Duration>; DISTANCE_SAMPLES],
    heard: Option<Instant>,
    /// The round trip to assume until the next measurement.
    assumed: Option<Duration>,
    is_connecting: bool,
}

/// Has at most one entry for each member of the table.
#[derive(Debug, Default)]
pub(crate) struct Contacts {
    members: BTreeMap<PeerId, Contact>,
    probes: VecDeque<Probe>,
    /// Over the answers of all members. If this node is the far one, it also holds for those that were never probed.
    any: RoundTrip,
}

impl Contacts {
    pub(crate) fn probed(&mut self, probe: Probe) {
        if self.probes.len() == MAX_PROBES {
            self.probes.pop_front();
        }
        self.probes.push_back(probe);
    }

    /// Measures the round trip, however late the answer is. Returns whether it has probably waited in a queue.
    pub(crate) fn answered(&mut self, peer: PeerId, number: u8, now: Instant) -> bool {
        let found = self.probes.iter().rposition(|probe| (probe.peer, probe.number) == (peer, number));
        let Some(probe) = found.and_then(|at| self.probes.remove(at)) else { return false };
        let took = now.saturating_duration_since(probe.sent);
        self.any.measured(took);

        let contact = self.members.entry(peer).or_default();
        contact.round_trip.measured(took);
        contact.recent.rotate_right(1);
        contact.recent[0] = Some(took);
        contact.recent.into_iter().flatten().any(|earlier| took > 2 * earlier + QUEUED)
    }

    pub(crate) fn expect_slow_answer(&mut self, peer: PeerId) {
        let contact = self.members.entry(peer).or_default();
        contact.round_trip = RoundTrip::default();
        contact.assumed = Some(SLOW_ROUND_TRIP);
    }

    pub(crate) fn expect_usual_answer(&mut self, peer: &PeerId) {
        if let Some(contact) = self.members.get_mut(peer) {
            contact.assumed = None;
        }
    }

    pub(crate) fn set_connecting(&mut self, peer: PeerId, is_connecting: bool) {
        self.members.entry(peer).or_default().is_connecting = is_connecting;
    }

    pub(crate) fn is_connecting(&self, peer: &PeerId) -> bool {
        self.members.get(peer).is_some_and(|contact| contact.is_connecting)
    }

    pub(crate) fn heard(&mut self, peer: PeerId, at: Instant) {
        let contact = self.members.entry(peer).or_default();
        contact.heard = contact.heard.max(Some(at));
    }

    pub(crate) fn last_heard(&self, peer: &PeerId) -> Option<Instant> {
        self.members.get(peer)?.heard
    }

    pub(crate) fn is_measured(&self, peer: &PeerId) -> bool {
        self.members.get(peer).is_some_and(|contact| contact.round_trip.get().is_some())
    }

    pub(crate) fn round_trip(&self, peer: &PeerId) -> Duration {
        let measured = self.members.get(peer).and_then(|contact| contact.round_trip.get().or(contact.assumed));
        measured.or_else(|| self.any.get()).unwrap_or_default()
    }

    /// The least of the recent round trips. Unlike [`Self::round_trip`], a pause of either process does not raise it.
    /// The `estimate` stands in for the measurements that a new member lacks.
    pub(crate) fn distance(&self, peer: &PeerId, estimate: Duration) -> Duration {
        let recent = self.members.get(peer).map(|contact| contact.recent).unwrap_or_default();
        recent.into_iter().map(|took| took.unwrap_or(estimate)).min().unwrap_or(estimate)
    }

    pub(crate) fn forget(&mut self, peer: &PeerId) {
        self.members.remove(peer);
    }
}
