//! The failure detector: SWIM, with Lifeguard's regard for the node's own health.
//!
//! A node probes its neighbours on the `rings`, and in a small realm also the other members. `schedule` says when,
//! `probes` finds silent members, and `verdicts` spreads, refutes and ends the suspicions. `absence` takes back the
//! verdicts of a node that was cut off.

mod absence;
mod contacts;
mod lag;
mod probes;
pub(crate) mod rings;
mod schedule;
mod state;
mod verdicts;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use chacha20::ChaCha8Rng;
use sinew_wire::PeerId;
use sinew_wire::round_trip::patience;

use self::contacts::Contacts;
use self::lag::Lag;
use self::rings::Rings;
pub(crate) use self::state::Verdict;
use self::state::{MISSES, OpenProbe, Rumour, Suspicion, Watched};
use crate::MembershipConfig;
use crate::packet::{Header, Message, Packet, State, SwimId, Update};

/// Largest packet of the detector, in bytes.
pub(crate) const MAX_PACKET: usize = 8 << 10;

/// The updates that fit into a packet.
pub(crate) const MAX_UPDATES: usize = 160;

/// The updates that ride on a probe or its answer.
const PIGGYBACKED: usize = 16;

/// The lag that adds 1 to the slowness. In a large realm, a refutation meets such a lag at each of many hops.
const LAG_UNIT: Duration = Duration::from_millis(150);
const LAG_UNIT_IF_LARGE: Duration = Duration::from_millis(25);

/// An event from the detector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DetectorEvent {
    Up(SwimId),
    Down(SwimId),
    /// This node was declared down, and continues under the given identity.
    Renewed(SwimId),
}

/// Tracks which members are alive. Each table has at most one entry for each member.
pub(crate) struct Detector {
    me: SwimId,
    incarnation: u16,
    config: MembershipConfig,
    rng: ChaCha8Rng,
    members: BTreeMap<PeerId, Watched>,
    rings: Rings,
    is_large: bool,
    /// See [`crate::Membership::set_partners`].
    partners: BTreeSet<PeerId>,
    /// See [`Self::alert`].
    alert_until: Instant,
    probes: BTreeMap<PeerId, OpenProbe>,
    probe_number: u8,
    suspicions: BTreeMap<PeerId, Suspicion>,
    rumours: BTreeMap<PeerId, Rumour>,
    /// The updates that have not been gossiped yet.
    news: BTreeMap<PeerId, Update>,
    contacts: Contacts,
    /// See [`crate::Membership::take_late`].
    late: BTreeSet<PeerId>,
    lag: Lag,
    tick_at: Instant,
    verdict_at: Option<Instant>,
    sends: Vec<Packet>,
    events: Vec<DetectorEvent>,
    stalls: u64,
}

impl Detector {
    pub(crate) fn new(me: SwimId, config: &MembershipConfig, rng: ChaCha8Rng, now: Instant) -> Self {
        Self {
            me,
            incarnation: 0,
            config: config.clone(),
            rng,
            members: BTreeMap::new(),
            rings: Rings::new(me.peer),
            is_large: false,
            partners: BTreeSet::new(),
            alert_until: now,
            probes: BTreeMap::new(),
            probe_number: 0,
            suspicions: BTreeMap::new(),
            rumours: BTreeMap::new(),
            news: BTreeMap::new(),
            contacts: Contacts::default(),
            late: BTreeSet::new(),
            lag: Lag::new(now),
            tick_at: now + config.probe_period,
            verdict_at: None,
            sends: Vec::new(),
            events: Vec::new(),
            stalls: 0,
        }
    }

    pub(crate) const fn stalls(&self) -> u64 {
        self.stalls
    }

    /// Whether the realm has too many members to stay in contact with all.
    pub(crate) const fn is_large(&self) -> bool {
        self.is_large
    }

    /// Members that are likely to return keep a realm large. Otherwise a few dropouts would make all others connect to each
    /// other, and a node that was cut off would dial every member when it returns.
    fn review_size(&mut self, now: Instant) {
        let is_enough = |members: usize| members >= self.config.small_realm;
        self.is_large =
            is_enough(self.rings.len()) || (self.is_large && is_enough(self.rings.len() + self.expected_back(now)));
    }

    /// The neighbours on the rings, sorted.
    pub(crate) fn neighbours(&self) -> Vec<PeerId> {
        // A slow node takes many for silent, and more handshakes would slow it further.
        let is_prompt = self.slowness() <= 2;
        self.rings.neighbours(|peer| {
            // The probes of a member whose bytes still arrive only wait in a queue.
            is_prompt
                && self.suspicions.get(peer).is_some_and(|one| self.contacts.last_heard(peer) <= Some(one.since))
                && self.members.get(peer).is_some_and(|member| member.misses > MISSES)
        })
    }

    /// Whether it is up to this node to look for a member that has failed.
    pub(crate) fn looks_for(&self, peer: PeerId) -> bool {
        !self.is_large() || self.rings.would_adjoin(peer)
    }

    /// The factor by which this node stretches its timeouts, because it is short of CPU.
    pub(crate) fn slowness(&self) -> u32 {
        self.lag.slowness(if self.is_large() { LAG_UNIT_IF_LARGE } else { LAG_UNIT })
    }

    /// `timeout`, stretched to this node's slowness and to the round trip of a member.
    pub(crate) fn patience(&self, timeout: Duration, peer: &PeerId) -> Duration {
        patience(timeout.saturating_mul(self.slowness()), self.contacts.round_trip(peer))
    }

    /// Marks a new identity as alive. That needs no gossip: every member receives its record and does the same.
    pub(crate) fn alive(&mut self, id: SwimId) {
        if self.members.get(&id.peer).is_some_and(|held| held.id.order() >= id.order()) {
            return;
        }

        self.stop_watching(id.peer);
        self.rumours.remove(&id.peer);
        self.news.remove(&id.peer);
        self.rings.insert(id.peer);
        self.is_large |= self.rings.len() >= self.config.small_realm;

        if self.members.insert(id.peer, Watched::new(id)).is_none_or(|before| !before.is_up) {
            self.events.push(DetectorEvent::Up(id));
        }
    }

    /// Marks a member as down, without gossip.
    pub(crate) fn down(&mut self, id: SwimId) {
        if let Some(member) = self.members.get_mut(&id.peer).filter(|member| member.id == id && member.is_up) {
            member.is_up = false;
            self.stop_watching(id.peer);
            self.events.push(DetectorEvent::Down(id));
        }
    }

    fn stop_watching(&mut self, peer: PeerId) {
        self.rings.remove(peer);
        self.probes.remove(&peer);
        self.suspicions.remove(&peer);
    }

    /// Forgets a member that is down.
    pub(crate) fn forget(&mut self, peer: &PeerId) {
        self.contacts.forget(peer);
        self.late.remove(peer);
        self.members.remove(peer);
    }

    /// Contacts a member that is marked down. If it is alive, it refutes a firm verdict, and otherwise only answers.
    pub(crate) fn announce(&mut self, id: SwimId) {
        if !self.doubts_verdict(&id.peer) {
            return self.send(id, Message::Announce);
        }

        self.probe_number = self.probe_number.wrapping_add(1);
        self.sends.push(self.compose(id, Message::Ping(self.probe_number), Vec::new()));
    }

    /// Changes this node's identity.
    pub(crate) fn rename(&mut self, id: SwimId) {
        self.me = id;
        self.incarnation = 0;
        // Their answers would be addressed to the old one.
        self.probes.clear();
    }

    /// Records a sign of life of a member.
    pub(crate) fn heard(&mut self, peer: PeerId, at: Instant) {
        self.contacts.heard(peer, at);
    }

    pub(crate) fn estimated(&mut self, peer: PeerId, round_trip: Duration) {
        if let Some(suspicion) = self.suspicions.get_mut(&peer) {
            suspicion.round_trip = round_trip;
        }
    }

    pub(crate) fn expect_slow_answer(&mut self, peer: PeerId) {
        if self.members.contains_key(&peer) {
            self.contacts.expect_slow_answer(peer);
        }
    }

    pub(crate) fn expect_usual_answer(&mut self, peer: &PeerId) {
        self.contacts.expect_usual_answer(peer);
    }

    pub(crate) fn set_connecting(&mut self, peer: PeerId, is_connecting: bool) {
        if self.members.contains_key(&peer) {
            self.contacts.set_connecting(peer, is_connecting);
        }
    }

    /// Handles a packet whose sender and receiver have been checked.
    pub(crate) fn packet(&mut self, packet: &Packet, may_renew: bool, now: Instant) {
        let Header { src, src_incarnation, dst, message } = packet.header;
        let is_verdict = matches!(message, Message::TurnUndead | Message::Announce);
        if is_verdict && dst == self.me && may_renew {
            self.renew(now);
        }

        if self.doubts_verdict(&src.peer) {
            // The answer carries the new identity. Other packets get none, or two such nodes would never stop.
            if is_verdict {
                self.sends.push(self.compose(src, Message::Feed, Vec::new()));
            }
            return;
        }
        if !self.members.get(&src.peer).is_some_and(|member| member.is_up) {
            return self.send(src, Message::TurnUndead);
        }

        for update in &packet.updates {
            if update.id == self.me {
                self.refute(*update, may_renew, now);
            } else {
                self.apply(*update, now);
            }
        }
        self.apply(Update { id: src, incarnation: src_incarnation, state: State::Alive }, now);

        // If it takes this node for failed, perhaps nothing that we send reaches it.
        if !is_verdict {
            self.spoke(src.peer, now);
        }

        match message {
            Message::Ping(number) => self.send(src, Message::Ack(number)),
            Message::Ack(number) => {
                if self.contacts.answered(src.peer, number, now) {
                    self.late.insert(src.peer);
                }
                self.probes.remove(&src.peer);
            }
            Message::PingReq { target, number } => self.send(target, Message::IndirectPing { origin: src, number }),
            Message::IndirectPing { origin, number } => self.send(src, Message::IndirectAck { target: origin, number }),
            Message::IndirectAck { target, number } => self.send(target, Message::ForwardedAck { origin: src, number }),
            Message::ForwardedAck { origin, number } => {
                self.probes.retain(|peer, probe| *peer != origin.peer || probe.number != number);
            }
            Message::Announce | Message::TurnUndead => self.send(src, Message::Feed),
            Message::Feed | Message::Gossip => {}
        }
    }

    fn spoke(&mut self, peer: PeerId, now: Instant) {
        self.heard(peer, now);
        if let Some(member) = self.members.get_mut(&peer) {
            member.spoke = Some(now);
            member.misses = 0;
            member.tolerated = MISSES;
        }
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        let probes = self.probes.values().map(|probe| probe.indirect_at.unwrap_or(probe.deadline));
        probes.chain(self.verdict_at).fold(self.tick_at, Instant::min)
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        let Some(late) = now.checked_duration_since(self.next_deadline()) else { return };
        self.lag.measured(late, now);
        if late > self.config.probe_rtt {
            self.postpone(late, now);
        }

        self.rumours.retain(|_, rumour| now < rumour.until);
        self.end_probes(now);
        self.judge(now);
        self.review_size(now);
        if self.tick_at <= now {
            self.start_probes(now);
        }
    }

    /// Lets this node read the replies that queued up during its stall. Each deadline is postponed at most once.
    fn postpone(&mut self, stall: Duration, now: Instant) {
        const LONGEST: Duration = Duration::from_secs(3);
        self.stalls += 1;

        for probe in self.probes.values_mut().filter(|probe| !probe.is_postponed) {
            probe.deadline = probe.deadline.max(now + self.config.probe_rtt);
            probe.is_postponed = true;
        }
        for suspicion in self.suspicions.values_mut() {
            suspicion.postponed.get_or_insert_with(|| now + stall.min(LONGEST));
        }
    }

    /// Members that any node suspects, and that have not refuted it yet.
    pub(crate) fn suspects(&self) -> impl Iterator<Item = PeerId> {
        self.suspicions.keys().copied()
    }

    /// How many of the suspects have missed this node's own probes.
    pub(crate) fn silent(&self) -> usize {
        self.suspicions.values().filter(|suspicion| suspicion.is_own).count()
    }

    fn send(&mut self, to: SwimId, message: Message) {
        // A suspect hears of it in each packet, because gossip might reach every member but that one.
        let suspect = self.members.get(&to.peer).filter(|_| self.suspicions.contains_key(&to.peer));
        let accusation = suspect.map(|member| member.update(State::Suspect));
        let rumours = self.rumours.values().map(|rumour| rumour.update).take(PIGGYBACKED);

        let packet = self.compose(to, message, accusation.into_iter().chain(rumours).collect());
        self.sends.push(packet);
    }

    /// A packet that only carries updates, at most [`MAX_UPDATES`].
    pub(crate) fn gossip(&self, to: &PeerId, updates: &[Update]) -> Bytes {
        self.members
            .get(to)
            .map(|to| self.compose(to.id, Message::Gossip, updates.to_vec()).write())
            .unwrap_or_default()
    }

    fn compose(&self, dst: SwimId, message: Message, updates: Vec<Update>) -> Packet {
        Packet { header: Header { src: self.me, src_incarnation: self.incarnation, dst, message }, updates }
    }

    pub(crate) fn has_news(&self) -> bool {
        !self.news.is_empty()
    }

    pub(crate) fn take_news(&mut self) -> Vec<Update> {
        std::mem::take(&mut self.news).into_values().collect()
    }

    pub(crate) fn take_late(&mut self) -> BTreeSet<PeerId> {
        std::mem::take(&mut self.late)
    }

    pub(crate) fn take_events(&mut self) -> Vec<DetectorEvent> {
        std::mem::take(&mut self.events)
    }

    pub(crate) fn take_sends(&mut self) -> Vec<Packet> {
        std::mem::take(&mut self.sends)
    }
}

#[cfg(test)]
mod tests {
    use rand_core::SeedableRng;

    use super::*;

    fn id(key: u8) -> SwimId {
        SwimId { peer: PeerId::from_public_key([key; 32]), epoch: 1, life: 0 }
    }

    /// How long a node whose timers are `late` takes to declare the first of its silent members down.
    #[expect(clippy::disallowed_methods, reason = "time has to begin somewhere")]
    fn time_to_verdict(members: u8, late: Duration, prepare: impl FnOnce(&mut Detector)) -> Duration {
        let start = Instant::now();
        let mut detector = Detector::new(id(0), &MembershipConfig::new("default"), ChaCha8Rng::seed_from_u64(1), start);
        for key in 1..=members {
            detector.alive(id(key));
        }
        prepare(&mut detector);

        loop {
            let now = detector.next_deadline() + late;
            assert!(now < start + Duration::from_secs(90), "no verdict");
            detector.handle_timeout(now);
            if detector.take_events().iter().any(|event| matches!(event, DetectorEvent::Down(_))) {
                return now - start;
            }
        }
    }

    #[test]
    fn a_node_that_hears_nothing_after_changing_its_identity_still_detects_failures() {
        assert!(
            time_to_verdict(1, Duration::ZERO, |detector| detector.renew(detector.next_deadline()))
                < Duration::from_secs(10)
        );
    }

    #[test]
    fn a_member_of_a_small_realm_that_is_still_connecting_gets_the_time_of_a_thin_path() {
        let verdict = time_to_verdict(1, Duration::ZERO, |detector| detector.set_connecting(id(1).peer, true));
        assert!((15..18).contains(&verdict.as_secs()), "{verdict:?}");
    }

    #[test]
    fn a_far_suspect_that_has_never_answered_gets_eighteen_estimated_round_trips() {
        let verdict = time_to_verdict(1, Duration::ZERO, |detector| {
            detector.accuse(id(1).peer, detector.next_deadline());
            detector.estimated(id(1).peer, Duration::from_millis(700));
        });
        assert!((12..14).contains(&verdict.as_secs()), "{verdict:?}");
    }

    #[test]
    fn a_slow_node_judges_later() {
        let prompt = time_to_verdict(50, Duration::ZERO, |_| {});
        let slow = time_to_verdict(50, Duration::from_millis(300), |_| {});
        assert!(prompt < Duration::from_secs(7) && slow > 3 * prompt, "{prompt:?} and {slow:?}");
    }
}
