//! Chooses whom to probe, and when.
//!
//! Any packet is a sign of life, so a member is probed only after a silence, and one probe serves both ends. The silence
//! depends on what the member is to this node:
//!
//! - A *partner* in a small realm is probed almost at once.
//! - The probes of the *neighbours* on the rings find every crash in an idle realm.
//! - The other members of a small realm are probed just often enough to keep the way through a NAT open.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use super::Detector;
use super::state::Watched;
use crate::packet::Message;
use crate::sample::sample;

/// The silence of a member that is neither a partner nor a neighbour, in probe periods. Some NATs forget after 30 s.
const DISTANT_PERIODS: u32 = 40;

/// The silence of a member that is greeted, in probe periods.
const GREETING_PERIODS: u32 = 15;

/// Only a node's own probes measure the round trip. So it also probes a member that is never silent, at intervals that
/// begin with two periods and double this many times.
const DOUBLINGS: u32 = 7;

impl Detector {
    /// The live members that are in contact with all others: all in a small realm, and none in a large one.
    pub(super) fn talking_to_all(&self) -> Vec<PeerId> {
        if self.is_large() {
            return Vec::new();
        }
        self.members.values().filter(|member| member.is_up).map(|member| member.id.peer).collect()
    }

    pub(crate) fn set_partners(&mut self, partners: BTreeSet<PeerId>) {
        self.partners = partners;
    }

    pub(crate) fn greet(&mut self, peer: PeerId, now: Instant) {
        let silence = self.config.probe_period * GREETING_PERIODS;
        let is_silent = |member: &&Watched| member.spoke.is_none_or(|at| at + silence <= now);

        if let Some(member) = self.members.get(&peer).filter(is_silent) {
            let id = member.id;
            self.probe_number = self.probe_number.wrapping_add(1);
            self.send(id, Message::Ping(self.probe_number));
        }
    }

    /// In a small realm, watches all members like neighbours for a while. A failure seldom comes alone, and may have hit
    /// all neighbours of a member.
    pub(super) fn alert(&mut self, now: Instant) {
        if !self.is_large() && !self.is_alert(now) {
            self.tick_at = self.tick_at.min(now);
        }
        self.alert_until = now + 2 * self.config.suspicion;
    }

    fn is_alert(&self, now: Instant) -> bool {
        now < self.alert_until
    }

    pub(super) fn start_probes(&mut self, now: Instant) {
        let period = self.config.probe_period;
        let is_large = self.is_large();
        if !self.suspicions.is_empty() {
            self.alert(now);
        }

        let is_hurried = !is_large && (!self.partners.is_empty() || self.is_alert(now));
        self.tick_at = now + if is_hurried { period } else { 2 * period };

        let suspects = self.suspicions.iter().filter(|(_, one)| one.is_own || !is_large);
        let mut due: Vec<PeerId> = suspects.map(|(peer, _)| *peer).collect();

        let silence = period * 9 / 2 * self.slowness().div_ceil(2);
        let watched = if !is_large && self.is_alert(now) { self.talking_to_all() } else { self.neighbours() };
        due.extend(watched.into_iter().filter(|peer| {
            self.suspicions.contains_key(peer)
                || self.members.get(peer).is_some_and(|one| one.misses > 0 || self.due_at(one, silence) <= Some(now))
        }));

        for peer in due {
            self.probe(peer, now);
        }
        if let Some(peer) = self.most_overdue(now) {
            self.probe(peer, now);
        }
    }

    /// Of the members that talk to all, each tick probes only one, so that the cost does not grow with their number.
    fn most_overdue(&mut self, now: Instant) -> Option<PeerId> {
        let period = self.config.probe_period;
        let mut candidates = self.talking_to_all();
        candidates.retain(|peer| !self.probes.contains_key(peer));

        // A random member wins a tie, so that the nodes do not all begin with the same one.
        let first = sample(&candidates, 1, &mut self.rng);
        let times = first.into_iter().chain(candidates).filter_map(|peer| {
            let silence = if self.partners.contains(&peer) { period / 2 } else { period * DISTANT_PERIODS };
            Some((self.due_at(self.members.get(&peer)?, silence), peer))
        });

        times.filter(|(at, _)| *at <= Some(now)).min_by_key(|(at, _)| *at).map(|(_, peer)| peer)
    }

    /// When a member is to be probed that may be silent for so long. `None`, the earliest time, if it never was.
    fn due_at(&self, member: &Watched, silence: Duration) -> Option<Instant> {
        let (probed, count) = member.probed?;
        let contact = member.spoke.map_or(probed, |spoke| spoke.max(probed));
        let remeasure = self.config.probe_period * (2 << count.saturating_sub(1).min(DOUBLINGS));

        Some((contact + silence).min(probed + remeasure))
    }
}
