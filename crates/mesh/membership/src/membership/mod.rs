//! One node's view of its realm. `own`, `member`, `table`, `lost` and `pending` hold state. The rest add operations.

mod beats;
mod broadcast;
mod compare;
mod copies;
mod detect;
#[cfg(test)]
mod hostile;
mod intake;
mod lost;
mod member;
mod outdated;
mod own;
mod pace;
mod pacing;
mod pause;
mod pending;
mod pull;
mod receipts;
mod requests;
mod returning;
mod rumours;
mod settle;
mod table;
mod tick;
mod trees;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chacha20::ChaCha8Rng;
use rand_core::SeedableRng;
use sinew_wire::PeerId;

use self::lost::Lost;
pub use self::member::Member;
use self::own::LocalNode;
use self::pace::Pace;
use self::pending::{Join, PendingRequest, Purpose, Recheck, Rumours, Schedule, Settle, Trees};
use self::table::MemberTable;
use crate::detector::Detector;
use crate::knowledge::Probes;
use crate::wire::{self, Blob, Holds, Message, Note};
use crate::{
    Counters, DownReason, Event, Key, MAX_MESSAGE, MembershipConfig, NodeInfo, Output, Record, RecordFilter, Refused,
    Signer, TooMany, Value,
};

/// One node's view of its realm. See the [crate] documentation.
///
/// After each call that takes `&mut self`, drain [`Self::poll_output`] and check [`Self::next_deadline`] again. Apply
/// the events of [`Self::handle_request`] before sending its response: the requester may take the response as proof
/// that its subscriptions are in effect here.
pub struct Membership {
    config: MembershipConfig,
    signer: Box<dyn Signer + Send>,
    filter: Option<Arc<dyn RecordFilter>>,
    own: LocalNode,
    table: MemberTable,
    lost: Lost,
    /// At most [`MembershipConfig::max_members`].
    outdated: BTreeMap<PeerId, OutdatedNode>,
    detector: Detector,
    rng: ChaCha8Rng,
    outputs: VecDeque<Output>,
    rumours: Rumours,
    trees: Trees,
    pace: Pace,
    requests: BTreeMap<u64, PendingRequest>,
    next_request: u64,
    joins: BTreeMap<PeerId, Join>,
    /// Whether a member has answered a comparison. A node that has only been contacted knows just that one member.
    has_compared: bool,
    recheck: Option<Recheck>,
    is_link_thin: bool,
    /// How often a member that was up here has taken a new identity.
    returns: u32,
    /// Lost members that are not in the table. The caller bounds their number.
    former: BTreeSet<PeerId>,
    /// Those of them that have left, and the outdated nodes that have.
    departed: Vec<PeerId>,
    /// Members whose latest message had another hash of the table than ours.
    differing: BTreeSet<PeerId>,
    /// Members whose changes are pulled when a request slot is free.
    pulls: VecDeque<PeerId>,
    /// At least one failed pull is waiting for its retry.
    pulls_paused: bool,
    settles: Vec<Settle>,
    schedule: Schedule,
    /// Estimated memory of all replicas.
    held_bytes: usize,
    held_entries: usize,
    counters: Counters,
}

/// A node whose record was refused as too old.
#[derive(Debug)]
struct OutdatedNode {
    record: Arc<Record>,
    /// The time of the last event.
    reported: Instant,
}

impl Membership {
    /// Creates a node that knows no members. `seed` determines all random choices, so keep it secret.
    pub fn new(
        config: MembershipConfig,
        info: NodeInfo,
        signer: Box<dyn Signer + Send>,
        seed: u64,
        now: Instant,
    ) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let own = LocalNode::new(&config, info, signer.as_ref(), now);
        let detector = Detector::new(own.identity(), &config, ChaCha8Rng::from_rng(&mut rng), now);
        let mut table = MemberTable::new();
        table.toggle(own.record());
        Self {
            schedule: Schedule::new(&config, now),
            pace: Pace::new(now),
            config,
            signer,
            filter: None,
            own,
            table,
            lost: Lost::default(),
            outdated: BTreeMap::new(),
            detector,
            rng,
            outputs: VecDeque::new(),
            rumours: Rumours::default(),
            trees: Trees::default(),
            requests: BTreeMap::new(),
            next_request: 0,
            joins: BTreeMap::new(),
            has_compared: false,
            recheck: None,
            is_link_thin: false,
            returns: 0,
            former: BTreeSet::new(),
            departed: Vec::new(),
            differing: BTreeSet::new(),
            pulls: VecDeque::new(),
            pulls_paused: false,
            settles: Vec::new(),
            held_bytes: 0,
            held_entries: 0,
            counters: Counters { signed: 1, ..Counters::default() },
        }
    }

    /// From now on, refuses the records that `filter` does not admit.
    pub fn set_filter(&mut self, filter: Arc<dyn RecordFilter>) {
        self.filter = Some(filter);
    }

    /// Forgets the members, live or not, that the filter no longer admits.
    pub fn apply_filter(&mut self, now: Instant) {
        let Some(filter) = self.filter.as_ref().filter(|_| !self.own.left) else { return };
        let refused = self.table.iter().filter(|member| !member.record.left && !filter.admits(&member.record.info));
        for id in refused.map(Member::identity).collect::<Vec<_>>() {
            self.set_down(id.peer, DownReason::Expelled, now);
            self.forget(id, now);
        }
        self.finish(now);
    }

    /// Reports that the overlay has connected to a node of the realm. Call it for each new connection.
    pub fn introduce(&mut self, peer: PeerId, now: Instant) {
        if !self.own.left {
            // Earlier messages may have been lost with their connection.
            self.table.get_mut(&peer).into_iter().for_each(|member| member.unconfirmed_messages = 0);
            self.heard(peer, now);
            self.join(peer, now);
            self.finish(now);
        }
    }

    /// Reports that the overlay's last connection to a node has ended. An unanswered introduction is not repeated.
    pub fn disconnected(&mut self, peer: PeerId) {
        self.joins.remove(&peer);
    }

    /// Whether this node is waiting for a list of members, or for their records.
    pub fn is_learning(&self) -> bool {
        let is_about_members =
            |purpose: &Purpose| matches!(purpose, Purpose::Compare { is_arriving: true, .. } | Purpose::Records { .. });
        self.lacks_first_comparison()
            || self.is_joining()
            || self.requests.values().any(|request| is_about_members(&request.purpose))
    }

    /// Watches for news that these members, of an earlier run or lost long ago, have left. Replaces the previous list.
    /// See [`Self::take_departed`].
    pub fn remember_former(&mut self, former: impl IntoIterator<Item = PeerId>) {
        self.former = former.into_iter().collect();
    }

    /// Gives up on a failed member now. It is still tried now and then, in case it is only cut off.
    pub fn give_up_on(&mut self, peer: &PeerId, now: Instant) {
        if let Some(id) = self.table.get(peer).filter(|member| member.has_failed()).map(Member::identity) {
            self.give_up(id, now);
            self.finish(now);
        }
    }

    /// The former members that the others have seen leave, each once, and the [refused](Event::TooOld) nodes that have left.
    pub fn take_departed(&mut self) -> Vec<PeerId> {
        std::mem::take(&mut self.departed)
    }

    /// The members that have answered a probe later than usual, since the last call.
    pub fn take_late(&mut self) -> impl Iterator<Item = PeerId> + use<> {
        self.detector.take_late().into_iter()
    }

    /// Rises with each sign that this node may have been declared down: it has taken a new identity, or a member has
    /// that was up here. A member that was cut off tells nobody of its verdicts.
    pub const fn verdicts(&self) -> u32 {
        self.own.life.saturating_add(self.returns)
    }

    /// Reports that any data of a member arrived at `at`. A member is not declared failed while its data arrives: on a
    /// slow link, its answers to probes wait behind that data.
    pub fn heard(&mut self, peer: PeerId, at: Instant) {
        if self.table.get(&peer).is_some() {
            self.detector.heard(peer, at);
        }
    }

    /// Reports the transport's estimate of the round trip to a suspect. It counts only if the member has answered
    /// few probes, as happens while a node joins over a thin link.
    pub fn estimated(&mut self, peer: PeerId, round_trip: Duration) {
        self.detector.estimated(peer, round_trip);
    }

    /// Gives a member more time until it answers its next probe, because its connection has to cross a thin link.
    pub fn expect_slow_answer(&mut self, peer: PeerId) {
        self.detector.expect_slow_answer(peer);
    }

    /// Takes [`Self::expect_slow_answer`] back. Most members of a large realm are never probed.
    pub fn expect_usual_answer(&mut self, peer: &PeerId) {
        self.detector.expect_usual_answer(peer);
    }

    /// Says whether this node still waits for its first connection to a member, and so cannot know how far away it is.
    pub fn set_connecting(&mut self, peer: PeerId, is_connecting: bool) {
        self.detector.set_connecting(peer, is_connecting);
    }

    /// Reports whether this node's own link is thin. Such a node spends fewer bytes on finding its members again.
    pub const fn set_link_thin(&mut self, is_thin: bool) {
        self.is_link_thin = is_thin;
    }

    /// How long the response to an [`Output::Request`] is still awaited.
    pub fn time_left(&self, request: u64, now: Instant) -> Duration {
        self.requests.get(&request).map_or(Duration::ZERO, |ask| ask.deadline.saturating_duration_since(now))
    }

    /// Updates this node's addresses. Omits those that other nodes would refuse, or that its record has no room for.
    /// The result of [`crate::Tags::after`] always fits.
    pub fn set_addresses(&mut self, data: Vec<String>, mesh: Vec<String>, now: Instant) {
        if self.own.set_addresses(data, mesh) {
            // The first member may be about to ask for the record.
            if self.table.up_len() == 0 {
                self.sign(now);
            }
            self.schedule_flush(now);
        }
    }

    /// Publishes a value, or removes the key if it is `None`, and returns the version of the change. Gossip starts
    /// within milliseconds.
    ///
    /// # Errors
    /// If other nodes would refuse the change. The state is then unchanged.
    pub fn set(&mut self, key: Key, value: Option<Value>, now: Instant) -> Result<u64, TooMany> {
        if !sinew_topic::is_reserved(key.name()) {
            self.own.stop_waiting(now);
        }

        let version = self.own.published.set(key, value, &self.config)?;
        if self.own.is_dirty() {
            self.schedule_flush(now);
        }
        Ok(version)
    }

    /// Handles a message from a node that the transport has authenticated.
    ///
    /// # Errors
    /// Why the message, or a part of it, was refused. Parts that were already accepted stay applied. If the reason [is
    /// hostile](Refused::is_hostile), the rest of the message is skipped. A record refused for any other reason does
    /// not stop the rest.
    pub fn handle_message(&mut self, from: PeerId, bytes: &[u8], now: Instant) -> Result<(), Refused> {
        self.counters.messages_in += 1;
        self.counters.bytes_in += bytes.len() as u64;
        let outcome = self.admit().and_then(|()| self.on_message(from, bytes, now));
        self.finish(now);
        self.counted(outcome)
    }

    /// Handles a request from a node that the transport has authenticated, and returns the response.
    ///
    /// # Errors
    /// Why the request was refused.
    pub fn handle_request(&mut self, from: PeerId, bytes: &[u8], now: Instant) -> Result<Vec<u8>, Refused> {
        self.counters.requests_in += 1;
        self.counters.request_bytes_in += bytes.len() as u64;
        let outcome = self.admit().and_then(|()| self.answer(from, bytes, now));
        self.finish(now);
        if let Ok(answer) = &outcome {
            self.counters.requests_out += 1;
            self.counters.request_bytes_out += answer.len() as u64;
        }
        self.counted(outcome)
    }

    /// Handles the response to one of our requests, or its failure.
    ///
    /// # Errors
    /// Why the response was refused. The request then counts as failed.
    pub fn handle_response(
        &mut self,
        from: PeerId,
        request: u64,
        outcome: Result<&[u8], ()>,
        now: Instant,
    ) -> Result<(), Refused> {
        if let Ok(bytes) = outcome {
            self.counters.requests_in += 1;
            self.counters.request_bytes_in += bytes.len() as u64;
            self.heard(from, now);
        }
        let outcome = self.on_response(from, request, outcome, now);
        self.finish(now);
        self.counted(outcome)
    }

    /// Runs the work that is due. Does nothing before [`Self::next_deadline`].
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.own.left {
            return;
        }
        self.detector.handle_timeout(now);
        self.apply_detector(now);
        self.tick(now);
        self.flush_due(now);
        self.finish(now);
    }

    /// When to call [`Self::handle_timeout`] next. `None` after [`Self::leave`].
    pub fn next_deadline(&self) -> Option<Instant> {
        if self.own.left {
            return None;
        }
        let work = [Some(self.detector.next_deadline()), self.rumours.flush_at, self.trees.flush_at, self.next_tick()];
        work.into_iter().flatten().min()
    }

    /// Takes the next message, request or event.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Requests an [`Event::Settled`] once all live members have confirmed this node's current state. Also waits for
    /// introduced nodes that have not answered yet. After [`MembershipConfig::settle_timeout`], the event reports how
    /// many members have not confirmed.
    pub fn settle(&mut self, token: u64, now: Instant) {
        self.settle_within(token, Duration::MAX, now);
    }

    /// Like [`Self::settle`], but reports after `limit` at the latest.
    pub fn settle_within(&mut self, token: u64, limit: Duration, now: Instant) {
        self.hurry(now);
        self.open_settle(token, None, limit, now);
        self.finish(now);
    }

    /// Like [`Self::settle_within`], but waits for and counts only those of `members` that are up.
    pub fn settle_among(&mut self, token: u64, members: Vec<PeerId>, limit: Duration, now: Instant) {
        self.open_settle(token, Some(members), limit, now);
        self.finish(now);
    }

    /// Queues a goodbye for all members and refuses further input. Drain [`Self::poll_output`] afterwards.
    pub fn leave(&mut self, now: Instant) {
        if !self.own.left {
            self.say_goodbye(now);
        }
    }

    /// The members that are up, without this node, in the order of their identities.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.table.iter_up()
    }

    /// The members that this node stays in contact with. `None` in a small realm, where these are all.
    pub fn neighbours(&self) -> Option<Vec<PeerId>> {
        self.detector.is_large().then(|| self.detector.neighbours())
    }

    /// The factor, from 1 to 8, by which this node stretches its timeouts because its own timers fire late.
    pub fn slowness(&self) -> u32 {
        self.detector.slowness()
    }

    /// Keeps the connection to a member in use, with a probe if the member has been silent for 15 probe periods. A
    /// missing answer raises no suspicion.
    pub fn greet(&mut self, peer: PeerId, now: Instant) {
        if !self.own.left {
            self.detector.greet(peer, now);
            self.apply_detector(now);
        }
    }

    /// Names the members whose failure this node has to notice soonest, such as those that it exchanges traffic with.
    /// In a small realm it probes one of them in each [`MembershipConfig::probe_period`]. Replaces the previous list.
    pub fn set_partners(&mut self, partners: impl IntoIterator<Item = PeerId>) {
        self.detector.set_partners(partners.into_iter().collect());
    }

    /// Looks up a member that is up, or one that is down but not yet forgotten.
    pub fn member(&self, peer: &PeerId) -> Option<&Member> {
        self.table.get(peer)
    }

    /// Whether this node may still send to a peer. That includes the few that failed long ago and are tried for ever.
    pub fn remembers(&self, peer: &PeerId) -> bool {
        self.table.get(peer).is_some() || self.lost.contains(peer)
    }

    /// Members that missed a probe. They are declared down unless they refute the suspicion before they have been
    /// silent for [`MembershipConfig::suspicion`].
    pub fn suspects(&self) -> impl Iterator<Item = PeerId> {
        self.detector.suspects()
    }

    /// What this node's own probes show now.
    pub fn probes(&self) -> Probes {
        Probes { silent: self.detector.silent(), is_large: self.detector.is_large() }
    }

    /// Failed members whose state is still kept ([`MembershipConfig::forget_down`]). [`Member::since`] is the time
    /// of the failure.
    pub fn failed(&self) -> impl Iterator<Item = &Member> {
        self.table.iter_down().filter(|member| member.has_failed())
    }

    /// Plain numbers for metrics.
    pub fn counters(&self) -> Counters {
        Counters {
            members: self.table.up_len(),
            remembered: self.table.down_len(),
            lost: self.lost.len(),
            entries: self.held_entries,
            entry_bytes: self.held_bytes,
            published: self.own.published.len(),
            tombstones: self.own.published.tombstones(),
            outputs: self.outputs.len(),
            requests: self.requests.len(),
            stalls: self.detector.stalls(),
            neighbours: self.neighbours().map_or_else(|| self.table.up_len(), |neighbours| neighbours.len()),
            slowness: self.slowness(),
            ..self.counters
        }
    }

    /// This node's own newest record.
    pub fn record(&self) -> &Arc<Record> {
        self.own.record()
    }

    /// Refuses input after leaving, or while the output queue is full.
    fn admit(&self) -> Result<(), Refused> {
        if self.own.left {
            return Err(Refused::Left);
        }
        if self.outputs.len() >= self.config.max_outputs { Err(Refused::Busy) } else { Ok(()) }
    }

    fn count(&mut self, refused: &Refused) {
        if let Some(count) = self.counters.refused.get_mut(refused.index()) {
            *count += 1;
        }
    }

    fn counted<T>(&mut self, outcome: Result<T, Refused>) -> Result<T, Refused> {
        outcome.inspect_err(|refused| self.count(refused))
    }

    /// Runs the follow-up work at the end of a public call.
    fn finish(&mut self, now: Instant) {
        if self.own.left {
            return;
        }
        self.apply_detector(now);
        self.start_pulls(now);
        self.check_settles(now);
        self.review_recheck();

        if self.own.set_digests(self.detector.is_large()) {
            self.sign(now);
            self.schedule_flush(now);
        }
        if self.detector.has_news() || !self.rumours.requests.is_empty() || !self.rumours.receipts.is_empty() {
            self.schedule_flush(now);
        }
    }

    /// ceil(log2 N) + 1, where N is the number of members including this node.
    fn fan_out(&self) -> usize {
        let members = self.table.up_len() + 1;
        members.next_power_of_two().trailing_zeros() as usize + 1
    }

    fn event(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }

    fn send(&mut self, to: PeerId, swim: Bytes, records: Vec<Blob>) {
        self.send_with_notes(to, swim, records, &[]);
    }

    /// Sends one message. Attaches our record if the receiver may lack it.
    fn send_with_notes(&mut self, to: PeerId, swim: Bytes, mut records: Vec<Blob>, notes: &[Note]) {
        let own = &self.own.record().signed;
        let may_lack = self.table.get_mut(&to).is_none_or(Member::take_need_for_record);
        if may_lack && !records.iter().any(|record| record.0 == *own) {
            records.insert(0, Blob(own.clone()));
        }
        let member = self.table.get(&to);
        let holds = member.map_or_else(Holds::default, |member| Holds {
            epoch: member.record.info.epoch,
            life: member.record.life,
            // This tells the member which version of its state we have applied. Send 0 to a failed member, because we
            // are not using our copy of its state.
            version: if member.away { 0 } else { member.replica.version() },
        });
        let message =
            wire::encode_message(&Message { summary: self.table.summary(), holds, swim: Blob(swim), records }, notes);
        self.queue(to, message);
    }

    fn queue(&mut self, to: PeerId, message: Vec<u8>) {
        debug_assert!(message.len() <= MAX_MESSAGE, "a message of {} bytes", message.len());
        if self.outputs.len() >= self.config.max_outputs {
            self.counters.messages_dropped += 1;
            return;
        }

        self.counters.messages_out += 1;
        self.counters.bytes_out += message.len() as u64;
        self.outputs.push_back(Output::Send { to, message: message.into() });
    }
}

impl fmt::Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Membership")
            .field("own", self.own.record())
            .field("counters", &self.counters())
            .finish_non_exhaustive()
    }
}
