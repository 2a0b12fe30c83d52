//! Sends probes, and suspects the members that don't answer.

use std::time::Instant;

use sinew_wire::PeerId;

use super::Detector;
use super::contacts::Probe;
use super::state::{MISSES, OpenProbe};
use crate::packet::Message;
use crate::sample::sample;

/// The members that are asked to probe one that does not answer.
const HELPERS: usize = 3;

/// The most misses between two suspicions of a neighbour that only this node fails to reach.
const MAX_TOLERATED: u32 = 60;

impl Detector {
    pub(super) fn probe(&mut self, peer: PeerId, now: Instant) {
        let Some(member) = self.members.get_mut(&peer).filter(|_| !self.probes.contains_key(&peer)) else { return };
        let id = member.id;
        member.probed = Some((now, member.probed.map_or(1, |(_, count)| count.saturating_add(1))));

        self.probe_number = self.probe_number.wrapping_add(1);
        let number = self.probe_number;

        // On the rings several misses make a suspect, so these share the round trips that a far member gets.
        let tries = if !self.is_large() || !self.contacts.is_measured(&peer) { 1 } else { MISSES };
        let timeout = self.patience(self.config.probe_period * tries, &peer) / tries;
        let direct = timeout.mul_f64(self.config.probe_rtt.div_duration_f64(self.config.probe_period));

        // On the rings a helper would need a handshake. There the gossip of a suspicion takes the other paths.
        let indirect_at = (!self.is_large()).then(|| now + direct);
        self.probes.insert(peer, OpenProbe { number, indirect_at, deadline: now + timeout, is_postponed: false });
        self.contacts.probed(Probe { peer, number, sent: now });
        self.send(id, Message::Ping(number));
    }

    pub(super) fn end_probes(&mut self, now: Instant) {
        let mut late = Vec::new();
        let mut missed = Vec::new();
        for (peer, probe) in &mut self.probes {
            if probe.deadline <= now {
                missed.push(*peer);
            } else if probe.indirect_at.take_if(|at| *at <= now).is_some() {
                late.push((*peer, probe.number));
            }
        }

        for (peer, number) in late {
            self.probe_indirectly(peer, number);
        }
        for peer in missed {
            self.probes.remove(&peer);
            self.missed(peer, now);
        }
    }

    fn probe_indirectly(&mut self, peer: PeerId, number: u8) {
        let Some(target) = self.members.get(&peer).map(|member| member.id) else { return };
        if self.suspicions.contains_key(&peer) {
            // Its refutation is wanted, and the others are probing it already.
            return self.send(target, Message::Ping(number));
        }

        let mut helpers = if self.is_large() { self.neighbours() } else { self.talking_to_all() };
        helpers.retain(|helper| *helper != peer);
        for helper in sample(&helpers, HELPERS, &mut self.rng) {
            if let Some(helper) = self.members.get(&helper) {
                self.send(helper.id, Message::PingReq { target, number });
            }
        }
    }

    fn missed(&mut self, peer: PeerId, now: Instant) {
        if !self.is_large() {
            return self.accuse(peer, now);
        }

        let Some(member) = self.members.get_mut(&peer) else { return };
        member.misses = member.misses.saturating_add(1);
        let misses = member.misses;
        if misses >= member.tolerated {
            member.tolerated = misses.saturating_add((misses - MISSES).clamp(1, MAX_TOLERATED));
            self.accuse(peer, now);
        }

        if misses <= MISSES {
            self.probe(peer, now);
        }
    }
}
