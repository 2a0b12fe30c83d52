//! Keeps the verdicts of a node that was cut off from harming the members that it had lost.
//!
//! Such a node declares healthy members down. If it told them so on its return, each would take a new identity, and
//! flood the realm with a new record. So only the node that was away does that.

use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use super::state::{MISSES, Verdict, Watched};
use super::{Detector, DetectorEvent};
use crate::packet::State;

/// A node of a large realm loses its members a few at a time. Those of this time count as lost together.
const EPISODE: Duration = Duration::from_secs(60);

impl Detector {
    /// `None` unless the member has failed.
    pub(crate) fn verdict(&self, peer: &PeerId) -> Option<Verdict> {
        Some(self.members.get(peer)?.failure?.0)
    }

    /// Whether the member has failed while this node was cut off.
    pub(crate) fn doubts_verdict(&self, peer: &PeerId) -> bool {
        self.verdict(peer).is_some_and(|verdict| verdict != Verdict::Firm)
    }

    /// Whether this node is more likely to be cut off than its silent members are to have failed.
    pub(super) fn is_outnumbered(&self, now: Instant) -> bool {
        let is_heard = |peer| self.contacts.last_heard(peer).is_some_and(|at| now < at + self.config.suspicion);
        let heard = self.members.iter().filter(|(peer, member)| member.is_up && is_heard(peer)).count();
        let failures = self.members.values().filter_map(|member| member.failure);
        let failed = failures.filter(|(_, at)| now < *at + EPISODE).count();

        // This node counts for its own side.
        let suspects = self.suspicions.len();
        self.silent() > heard + 1 || failed + suspects > self.rings.len().saturating_sub(suspects) + 1
    }

    /// How many members have failed a moment ago, or while this node was cut off.
    pub(super) fn expected_back(&self, now: Instant) -> usize {
        let failures = self.members.values().filter_map(|member| member.failure);
        failures.filter(|(verdict, at)| *verdict != Verdict::Firm || now < *at + EPISODE).count()
    }

    /// Returns whether any verdict has changed.
    pub(super) fn change_verdicts(&mut self, from: Verdict, to: Verdict) -> bool {
        let failures = self.members.values_mut().filter_map(|member| member.failure.as_mut());
        failures.filter(|(verdict, _)| *verdict == from).map(|(verdict, _)| *verdict = to).count() > 0
    }

    /// Continues under a new identity, unless this node has no verdict that a return would put in doubt.
    pub(crate) fn renew_if_away(&mut self, now: Instant) {
        if self.members.values().any(|member| matches!(member.failure, Some((Verdict::Local, _)))) {
            self.renew(now);
        }
    }

    /// Stops spreading what this node has concluded while it was cut off, if it was.
    pub(super) fn note_return(&mut self, now: Instant) {
        if !self.change_verdicts(Verdict::Local, Verdict::Void) && !self.is_outnumbered(now) {
            return;
        }

        self.rumours.retain(|_, rumour| rumour.update.state == State::Alive);
        self.news.retain(|_, update| update.state == State::Alive);

        // They stay open, because it may be that nothing of this node arrives.
        for suspicion in self.suspicions.values_mut() {
            suspicion.postponed.get_or_insert(now + self.config.suspicion);
        }
    }

    /// A member has answered a request, so that the silence of the others has been this node's own.
    pub(crate) fn drop_suspicions(&mut self) {
        for (peer, _) in std::mem::take(&mut self.suspicions) {
            self.rumours.remove(&peer);
            self.news.remove(&peer);
        }
        self.probes.clear();

        for member in self.members.values_mut() {
            member.misses = 0;
            member.tolerated = MISSES;
        }
    }

    /// Takes a member back under the identity that it had, if the verdict on it is void.
    pub(crate) fn lift(&mut self, peer: PeerId) {
        let is_void = |member: &&mut Watched| matches!(member.failure, Some((Verdict::Void, _)));
        let Some(member) = self.members.get_mut(&peer).filter(is_void) else { return };

        *member = Watched { incarnation: member.incarnation, ..Watched::new(member.id) };
        self.rings.insert(peer);
        self.events.push(DetectorEvent::Up(member.id));
    }
}
