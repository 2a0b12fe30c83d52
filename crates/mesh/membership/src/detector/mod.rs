//! The failure detector: foca (SWIM) and its timers.
//!
//! foca trusts every update that it receives. So each [`Packet`] is first stripped of updates about nodes whose signed
//! record is unknown.
//!
//! foca has one set of timeouts for all members. Here they are the shortest: the timers of a probe and of a suspicion
//! are stretched to the round trip of the member, and a suspicion lasts until the member has been silent for that long.

use std::collections::BTreeMap;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::{Duration, Instant};

use bytes::Bytes;
use chacha20::ChaCha8Rng;
use foca::{
    Config, Foca, Header, Member, Message, NoCustomBroadcast, Notification, PeriodicParams, ProbeNumber, Runtime,
    State, Timer,
};
use sinew_wire::PeerId;
use sinew_wire::round_trip::patience;

use crate::MembershipConfig;
use crate::contacts::{Contacts, Probe};
use crate::packet::{Packet, PacketCodec, SwimId};

/// Largest packet of the detector, in bytes. It carries some 170 updates.
pub(crate) const MAX_PACKET: usize = 8 << 10;

/// An event from the detector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DetectorEvent {
    Up(SwimId),
    Down(SwimId),
    /// This node was declared down, and continues under the given identity.
    Renewed(SwimId),
}

#[derive(Debug, Default)]
struct Effects {
    sends: Vec<(SwimId, Bytes)>,
    events: Vec<DetectorEvent>,
    timers: Vec<(Timer<SwimId>, Duration)>,
}

impl Runtime<SwimId> for Effects {
    fn notify(&mut self, notification: Notification<'_, SwimId>) {
        self.events.extend(match notification {
            Notification::MemberUp(id) => Some(DetectorEvent::Up(*id)),
            Notification::MemberDown(id) => Some(DetectorEvent::Down(*id)),
            Notification::Rejoin(id) => Some(DetectorEvent::Renewed(*id)),
            _ => None,
        });
    }

    fn send_to(&mut self, to: SwimId, data: &[u8]) {
        self.sends.push((to, Bytes::copy_from_slice(data)));
    }

    fn submit_after(&mut self, timer: Timer<SwimId>, after: Duration) {
        // The member table decides when to forget a member: see `Detector::forget`.
        if !matches!(timer, Timer::RemoveDown(_)) {
            self.timers.push((timer, after));
        }
    }
}

#[derive(Debug)]
struct PendingTimer {
    set_at: Instant,
    deferred: bool,
    timer: Timer<SwimId>,
}

/// Tracks which members are alive, with SWIM.
pub(crate) struct Detector {
    foca: Foca<SwimId, PacketCodec, ChaCha8Rng, NoCustomBroadcast>,
    config: Config,
    /// By deadline and sequence number, so that timers with the same deadline fire in the order they were set.
    timers: BTreeMap<(Instant, u64), PendingTimer>,
    number: u64,
    effects: Effects,
    /// Members that failed this node's own probes and have not refuted the suspicion yet.
    own_suspects: Vec<SwimId>,
    contacts: Contacts,
    /// The latest probe.
    probe: Option<Probe>,
    stall: Duration,
    errors: u64,
    stalls: u64,
}

/// The longest stall of this node for which deadlines are postponed.
const LONGEST_STALL: Duration = Duration::from_secs(3);

impl Detector {
    pub(crate) fn new(me: SwimId, config: &MembershipConfig, rng: ChaCha8Rng) -> Self {
        let fan_out = NonZeroUsize::MIN;
        let detection = Config {
            probe_period: config.probe_period,
            probe_rtt: config.probe_rtt,
            num_indirect_probes: NonZeroUsize::MIN.saturating_add(2),
            max_transmissions: NonZeroU8::MIN.saturating_add(4),
            suspect_to_down_after: config.suspicion,
            remove_down_after: None,
            max_packet_size: NonZeroUsize::MIN.saturating_add(MAX_PACKET - 1),
            notify_down_members: true,
            periodic_announce: None,
            periodic_announce_to_down_members: None,
            periodic_gossip: Some(PeriodicParams { frequency: config.probe_period / 2, num_members: fan_out }),
        };
        Self {
            foca: Foca::new(me, detection.clone(), rng, PacketCodec),
            config: detection,
            timers: BTreeMap::new(),
            number: 0,
            effects: Effects::default(),
            own_suspects: Vec::new(),
            contacts: Contacts::default(),
            probe: None,
            stall: config.probe_rtt,
            errors: 0,
            stalls: 0,
        }
    }

    pub(crate) const fn errors(&self) -> u64 {
        self.errors
    }

    pub(crate) const fn stalls(&self) -> u64 {
        self.stalls
    }

    /// Adapts the fan-out and the number of retransmissions to the size of the realm.
    pub(crate) fn set_size(&mut self, members: usize, fan_out: usize) {
        let often = 4 * (members.max(1).ilog10() as usize + 1);
        self.config.max_transmissions = NonZeroU8::new(often as u8).unwrap_or(NonZeroU8::MAX);
        if let Some(gossip) = &mut self.config.periodic_gossip {
            gossip.num_members = NonZeroUsize::new(fan_out).unwrap_or(NonZeroUsize::MIN);
        }
        self.errors += u64::from(self.foca.set_config(self.config.clone()).is_err());
    }

    /// Marks a node as alive after its record has arrived.
    pub(crate) fn alive(&mut self, id: SwimId, now: Instant) {
        // No gossip is needed: every member receives the record and does the same.
        self.apply(id, State::Alive, false, now);
    }

    /// Marks a node as down, and gossips that if `spread` is set.
    pub(crate) fn down(&mut self, id: SwimId, spread: bool, now: Instant) {
        self.apply(id, State::Down, spread, now);
    }

    fn apply(&mut self, id: SwimId, state: State, spread: bool, now: Instant) {
        // The highest SWIM incarnation wins, so 0 never overrides a refutation.
        let update = Member::new(id, 0, state);
        let done = self.foca.apply_many(std::iter::once(update), spread, &mut self.effects);
        self.collect_timers(done, now);
    }

    /// Contacts a member that is marked down. If it is alive, it learns of the verdict and refutes it.
    pub(crate) fn announce(&mut self, id: SwimId, now: Instant) {
        let done = self.foca.announce(id, &mut self.effects);
        self.collect_timers(done, now);
    }

    /// Handles a validated packet.
    pub(crate) fn packet(&mut self, bytes: &[u8], now: Instant) {
        let done = self.foca.handle_data(bytes, &mut self.effects);
        self.collect_timers(done, now);
        self.resume_probing(now);
    }

    /// Notes what a validated header says about its sender.
    pub(crate) fn header(&mut self, header: &Header<SwimId>, now: Instant) {
        let from = header.src.peer;
        match header.message {
            // It takes this node for failed, so perhaps nothing that we send reaches it.
            Message::Announce => return,
            Message::Ack(number) => {
                self.contacts.answered(from, number, now);
                self.end_probe(from, number, now);
            }
            Message::ForwardedAck { origin, probe_number } => self.end_probe(origin.peer, probe_number, now),
            _ => {}
        }
        self.heard(from, now);
    }

    /// Records a sign of life of a member.
    pub(crate) fn heard(&mut self, peer: PeerId, at: Instant) {
        self.contacts.heard(peer, at);
    }

    /// `timeout`, stretched to the round trip of a member.
    pub(crate) fn patience(&self, timeout: Duration, peer: &PeerId) -> Duration {
        patience(timeout, self.contacts.round_trip(peer))
    }

    /// Takes back the extra time of a probe that was answered, so that the probes of other members need not wait.
    fn end_probe(&mut self, peer: PeerId, number: ProbeNumber, now: Instant) {
        let Some(probe) = self.probe.take_if(|probe| (probe.peer, probe.number) == (peer, number)) else { return };
        for ((at, number), due) in std::mem::take(&mut self.timers) {
            let shortest = match due.timer {
                Timer::SendIndirectProbe { .. } => Some(self.config.probe_rtt),
                Timer::ProbeRandomMember(_) => Some(self.config.probe_period),
                _ => None,
            };
            let at = shortest.map_or(at, |after| at.min(now.max(probe.sent + after)));
            self.timers.insert((at, number), due);
        }
    }

    /// Changes this node's identity.
    pub(crate) fn rename(&mut self, id: SwimId, now: Instant) {
        let done = self.foca.change_identity(id, &mut self.effects);
        self.collect_timers(done, now);
        self.resume_probing(now);
    }

    /// After a change of identity, foca stops probing until it applies the next updates. A node that is cut off
    /// gets none, and would keep all members as up for ever. An empty list of updates restarts the probes.
    fn resume_probing(&mut self, now: Instant) {
        let done = self.foca.apply_many(std::iter::empty(), false, &mut self.effects);
        self.collect_timers(done, now);
    }

    /// Forgets a member that is down.
    pub(crate) fn forget(&mut self, id: SwimId, now: Instant) {
        self.contacts.forget(&id.peer);
        let done = self.foca.handle_timer(Timer::RemoveDown(id), &mut self.effects);
        self.collect_timers(done, now);
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.timers.first_key_value().map(|((at, _), _)| *at)
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.postpone_after_stall(now);
        while let Some(due) = self.timers.first_entry().filter(|due| due.key().0 <= now) {
            let ((_, number), due) = due.remove_entry();
            if let Timer::ChangeSuspectToDown { member_id, incarnation, .. } = &due.timer {
                // foca would tell a member that it is down even if it has refuted the suspicion.
                let suspect = Member::new(*member_id, *incarnation, State::Suspect);
                if !self.foca.iter_members().any(|member| *member == suspect) {
                    continue;
                }
                let verdict_at = self.verdict_at(&member_id.peer, due.set_at);
                if verdict_at > now {
                    self.timers.insert((verdict_at, number), PendingTimer { deferred: false, ..due });
                    continue;
                }
            }
            let sent = self.effects.sends.len();
            let starts_probe = matches!(due.timer, Timer::ProbeRandomMember(_));
            let done = self.foca.handle_timer(due.timer, &mut self.effects);
            if starts_probe {
                self.note_probe(sent, now);
            }
            self.collect_timers(done, now);
        }
    }

    /// When a suspected member has failed, unless it is heard again.
    fn verdict_at(&self, peer: &PeerId, suspected: Instant) -> Instant {
        let silent_since = self.contacts.last_heard(peer).map_or(suspected, |heard| heard.max(suspected));
        silent_since + self.patience(self.config.suspect_to_down_after, peer)
    }

    /// Finds the ping among the packets after the first `sent`, and stretches the timers that foca has set for it.
    fn note_probe(&mut self, sent: usize, now: Instant) {
        let ping = self.effects.sends.iter().skip(sent).find_map(|(to, packet)| {
            let Message::Ping(number) = Packet::read(packet).ok()?.header.message else { return None };
            Some(Probe { peer: to.peer, number, sent: now })
        });
        let Some(probe) = ping else { return };
        self.probe = ping;
        self.contacts.probed(probe);
        let period = self.patience(self.config.probe_period, &probe.peer);
        for (timer, after) in &mut self.effects.timers {
            if matches!(timer, Timer::SendIndirectProbe { .. } | Timer::ProbeRandomMember(_)) {
                *after = after.mul_f64(period.div_duration_f64(self.config.probe_period));
            }
        }
    }

    /// Postpones the timers after a stall of this node, so that it reads the queued replies before it suspects their
    /// senders. Each timer is postponed at most once.
    fn postpone_after_stall(&mut self, now: Instant) {
        let Some(first) = self.next_deadline() else { return };
        let late = now.saturating_duration_since(first);
        if late <= self.stall || self.timers.first_key_value().is_some_and(|(_, due)| due.deferred) {
            return;
        }
        self.stalls += 1;
        let longer = late.min(LONGEST_STALL) + self.stall;
        for ((at, number), due) in std::mem::take(&mut self.timers) {
            self.timers
                .insert((if due.deferred { at } else { at + longer }, number), PendingTimer { deferred: true, ..due });
        }
    }

    fn collect_timers(&mut self, done: Result<(), foca::Error>, now: Instant) {
        self.errors += u64::from(done.is_err());
        for (timer, after) in self.effects.timers.drain(..) {
            self.number += 1;
            if let Timer::ChangeSuspectToDown { member_id, .. } = &timer {
                if !self.own_suspects.contains(member_id) {
                    self.own_suspects.push(*member_id);
                }
                // Each failed probe repeats the suspicion.
                if self.timers.values().any(|pending| pending.timer == timer) {
                    continue;
                }
            }
            self.timers.insert((now + after, self.number), PendingTimer { set_at: now, deferred: false, timer });
        }
    }

    /// Members that any node suspects, and that have not refuted it yet.
    pub(crate) fn suspects(&self) -> impl Iterator<Item = PeerId> {
        self.foca.iter_members().filter(|member| member.state() == State::Suspect).map(|member| member.id().peer)
    }

    /// Whether [`Self::ping_suspects`] has work to do.
    pub(crate) fn has_own_suspects(&self) -> bool {
        !self.own_suspects.is_empty()
    }

    /// Sends each suspicion of this node directly to the suspect, whose reply refutes it. foca's gossip alone might
    /// reach every member except the suspect.
    pub(crate) fn ping_suspects(&mut self) {
        let suspects: Vec<Member<SwimId>> =
            self.foca.iter_members().filter(|member| member.state() == State::Suspect).cloned().collect();
        self.own_suspects.retain(|own_suspects| suspects.iter().any(|suspect| suspect.id() == own_suspects));
        let src = *self.foca.identity();
        for suspect in suspects.into_iter().filter(|suspect| self.own_suspects.contains(suspect.id())) {
            let dst = *suspect.id();
            // foca does not expose our SWIM incarnation. 0 is safe, because it overrides nothing.
            let header = Header { src, src_incarnation: 0, dst, message: Message::Ping(0) };
            match (Packet { header, updates: vec![suspect] }).write() {
                Ok(packet) => self.effects.sends.push((dst, packet)),
                Err(_) => self.errors += 1,
            }
        }
    }

    pub(crate) fn take_events(&mut self) -> Vec<DetectorEvent> {
        std::mem::take(&mut self.effects.events)
    }

    pub(crate) fn take_sends(&mut self) -> Vec<(SwimId, Bytes)> {
        std::mem::take(&mut self.effects.sends)
    }
}

#[cfg(test)]
mod tests {
    use rand_core::SeedableRng;

    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "time has to begin somewhere")]
    fn a_node_that_hears_nothing_after_changing_its_identity_still_detects_failures() {
        let [me, other] = [1, 2].map(|key| SwimId { peer: PeerId::from_public_key([key; 32]), epoch: 1, life: 0 });
        let header = Header { src: other, src_incarnation: 0, dst: me, message: Message::TurnUndead };
        let verdict = Packet { header, updates: Vec::new() }.write().expect("is small");
        for is_declared_down in [true, false] {
            let start = Instant::now();
            let mut detector = Detector::new(me, &MembershipConfig::new("default"), ChaCha8Rng::seed_from_u64(1));
            detector.alive(other, start);
            if is_declared_down {
                detector.packet(&verdict, start);
            } else {
                detector.rename(SwimId { epoch: 2, ..me }, start);
            }
            while let Some(now) = detector.next_deadline().filter(|at| *at < start + Duration::from_secs(10)) {
                detector.handle_timeout(now);
            }
            assert!(detector.take_events().contains(&DetectorEvent::Down(other)), "{is_declared_down}");
        }
    }
}
