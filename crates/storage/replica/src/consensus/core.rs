//! The state of the consensus core, and its inputs.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use raft::eraftpb::{Message, MessageType};
use raft::{RawNode, StateRole};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use sinew_store::{Record, Write};
use sinew_wire::PeerId;

use super::checkpoint::{READ_BYTES, Summary};
use super::files::Loaded;
use super::history::Excerpt;
use super::lag::Sizes;
use super::members::{FORMAT, MAX_REPLICAS, Members};
use super::message::{Envelope, Report};
use super::reads::Reads;
use super::tail::Tail;
use super::writes::Writes;
use crate::error::{LogError, Result};

/// The interval of [`Core::tick`].
pub(crate) const TICK_MS: u64 = 20;
const HEARTBEAT_TICKS: usize = 5;
const ELECTION_TICKS: Range<usize> = 30..50;
/// A failed election, such as a split vote, is retried after this shorter timeout.
const QUICK_RETRY_TICKS: Range<usize> = 6..14;
/// After this many quick retries the full timeout applies, so that slow disks and distant replicas have time to vote.
const QUICK_RETRIES: usize = 3;
const REPORT_TICKS: usize = 25;
/// Replicas whose drains begin within this time learn of each other's before they act.
pub(crate) const JOINT_STOP_MS: u64 = 150;
/// A replica counts as down after this much silence.
const SILENCE_MS: u64 = 2_000;
/// A replica counts as failed while one write takes longer than this.
const STALL_MS: u64 = 5_000;
/// After this long without a write, the replica appends an empty *mark* to its log file. After a crash, the mark shows
/// that the last batch was synced.
const MARK_AFTER_MS: u64 = 200;
/// The `context` of an empty append that tests whether a lagging replica has the leader's last compacted batch. If it
/// has not, the replica must copy the leader's files, because the leader cannot send compacted batches.
pub(super) const OLDEST: &[u8] = b"oldest";

/// Limits that the simulation makes tiny.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(super) message_bytes: u64,
    pub(super) messages_in_flight: usize,
    pub(super) probe_bytes: usize,
    pub(super) tail_bytes: usize,
    pub(super) unwritten_bytes: usize,
}

impl Limits {
    pub(crate) const fn new(cache_bytes: usize) -> Self {
        Self {
            message_bytes: READ_BYTES,
            messages_in_flight: 16,
            probe_bytes: 4 << 10,
            tail_bytes: cache_bytes,
            unwritten_bytes: cache_bytes,
        }
    }
}

/// Why a replica cannot go on.
#[derive(Debug)]
pub(crate) enum Stop {
    /// It must copy the files of `source`, up to `index` at least.
    Behind {
        source: PeerId,
        index: u64,
    },
    Failed(LogError),
}

impl From<LogError> for Stop {
    fn from(error: LogError) -> Self {
        Self::Failed(error)
    }
}

/// What the caller must do.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pub(crate) messages: Vec<(PeerId, Envelope)>,
    /// Write this, then call [`Core::written`].
    pub(crate) write: Option<Write>,
    /// Read batches from the start of this range, then call [`Core::fetched`].
    pub(crate) fetch: Option<RangeInclusive<u64>>,
    pub(crate) committed: Vec<Record>,
    /// Each linearizable read has an increasing number, its *ticket*. Once `committed` is applied, the reads with
    /// tickets up to this one may proceed.
    pub(crate) readable: Option<u64>,
}

/// The last message from another replica.
#[derive(Debug, Clone, Copy)]
pub(super) struct Contact {
    pub(super) node: PeerId,
    pub(super) at: u64,
    pub(super) report: Report,
    pub(super) behind: u64,
    /// It had not caught up with this replica.
    pub(super) lags: bool,
    /// This replica had not caught up with it.
    pub(super) is_ahead: bool,
    format: u8,
    /// The first batch at which its history is known to differ. This replica then ignores its Raft messages.
    differs_from: Option<u64>,
}

/// The moment at which a new leader had applied everything from earlier terms.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LogClock {
    pub(super) term: u64,
    /// The moment in the log's time.
    pub(super) time: u64,
    /// The same moment as a value of [`Core::now`].
    pub(super) started: u64,
}

/// One replica's part in the consensus. Call [`Core::output`] after any number of inputs.
pub(crate) struct Core {
    /// Monotonic milliseconds. The caller keeps it current.
    pub(crate) now: u64,
    /// The status that this replica sends to the others. The core sets `report.applied`, and the caller keeps the other
    /// fields current.
    pub(crate) report: Report,
    /// Set by the caller while it cannot apply more. The replica then takes no batches from the leader.
    pub(crate) is_busy: bool,
    /// Whether a handover now would leave proposed items without an outcome.
    pub(crate) has_open_items: bool,
    /// Set by a caller that calls [`Core::lead_from`] in a log with a calendar.
    pub(crate) has_timekeeper: bool,
    pub(super) node: RawNode<Tail>,
    pub(super) limits: Limits,
    pub(super) writes: Writes,
    pub(super) reads: Reads,
    pub(super) sizes: Sizes,
    pub(super) contacts: BTreeMap<u64, Contact>,
    pub(super) output: Output,
    /// The term and vote that were last scheduled for writing.
    pub(super) vote: (u64, u64),
    pub(super) fetching: bool,
    /// Set when this replica starts to lead. New batches get their timestamps from it.
    pub(super) log_clock: LogClock,
    pub(super) next_handover: u64,
    /// Since when a handover waits for the open items.
    pub(super) handover_since: Option<u64>,
    random: SmallRng,
    election_ticks: usize,
    retry_ticks: usize,
    /// The quick retries since this replica last knew a leader.
    retries: usize,
    ticks: usize,
}

impl Core {
    /// `seed` must differ between runs.
    pub(crate) fn new(loaded: Loaded, limits: Limits, seed: u64) -> Result<Self> {
        let config = raft::Config {
            applied: loaded.applied.index,
            heartbeat_tick: HEARTBEAT_TICKS,
            election_tick: ELECTION_TICKS.start,
            max_election_tick: ELECTION_TICKS.end,
            max_size_per_msg: limits.message_bytes,
            max_inflight_msgs: limits.messages_in_flight,
            check_quorum: true,
            pre_vote: true,
            ..raft::Config::new(loaded.vote.replica)
        };
        let vote = (loaded.vote.term, loaded.vote.voted_for);
        let node = RawNode::new(&config, Tail::new(loaded), &slog::Logger::root(slog::Discard, slog::o!()))
            .map_err(|error| LogError::Refused(format!("invalid set of replicas: {error}")))?;
        Ok(Self {
            now: 0,
            report: Report::default(),
            is_busy: false,
            has_open_items: false,
            has_timekeeper: false,
            node,
            limits,
            writes: Writes::default(),
            reads: Reads::new(seed),
            sizes: Sizes::default(),
            contacts: BTreeMap::new(),
            output: Output::default(),
            vote,
            fetching: false,
            log_clock: LogClock::default(),
            next_handover: 0,
            handover_since: None,
            random: SmallRng::seed_from_u64(seed),
            election_ticks: ELECTION_TICKS.start,
            retry_ticks: QUICK_RETRY_TICKS.start,
            retries: 0,
            ticks: 0,
        })
    }

    pub(crate) fn id(&self) -> u64 {
        self.node.raft.id
    }

    pub(crate) fn term(&self) -> u64 {
        self.node.raft.term
    }

    pub(crate) fn applied(&self) -> &Summary {
        &self.node.store().applied
    }

    pub(crate) fn members(&self) -> &Members {
        &self.applied().members
    }

    pub(super) fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Whether this replica is the leader, and has applied everything from earlier terms.
    pub(crate) fn is_leading(&self) -> bool {
        self.is_leader() && self.log_clock.term == self.term()
    }

    pub(crate) fn leader(&self) -> Option<PeerId> {
        // In raft-rs a learner never clears `leader_id`, so ignore it after an election timeout.
        self.node_of(self.node.raft.leader_id).filter(|_| self.node.raft.election_elapsed <= ELECTION_TICKS.end)
    }

    /// The node of replica `id`. Falls back to `contacts`, because a replica that is behind may not have its leader in
    /// its list of members yet.
    fn node_of(&self, id: u64) -> Option<PeerId> {
        self.members().node_of(id).or_else(|| self.contacts.get(&id).map(|contact| contact.node))
    }

    /// The nodes of the running replicas whose history differs from this one's, each with the first such batch.
    pub(super) fn differences(&self) -> impl Iterator<Item = (PeerId, u64)> {
        let recent = self.contacts.values().filter(|contact| self.now - contact.at < SILENCE_MS);
        recent.filter_map(|contact| Some((contact.node, contact.differs_from?)))
    }

    /// The last report of a replica that is up and has the same history, with its clock advanced to now.
    pub(super) fn report_of(&self, id: u64) -> Option<Report> {
        if id == self.id() {
            return Some(self.report);
        }
        let counts = |contact: &&Contact| self.now - contact.at < SILENCE_MS && contact.differs_from.is_none();
        let Contact { at, report, .. } = *self.contacts.get(&id).filter(counts)?;
        Some(Report { clock: report.clock.saturating_add(self.now - at), ..report })
    }

    /// Tells the other replicas at once if this changes the report.
    pub(crate) fn set_draining(&mut self, draining: bool, finishing: bool) {
        if (draining, finishing) != (self.report.draining, self.report.finishing) {
            // The next leader may be about to drain too, and a change of leader costs plain publishes.
            self.next_handover = self.next_handover.max(self.now + JOINT_STOP_MS);
            (self.report.draining, self.report.finishing) = (draining, finishing);
            self.send_reports();
        }
    }

    /// Whether this replica drains, and the voters that go on are no majority.
    pub(crate) fn is_log_stopping(&self) -> bool {
        let voters = &self.members().voters;
        let goes_on = |id: &&u64| self.report_of(**id).is_some_and(|report| !report.draining);
        self.report.draining && 2 * voters.iter().filter(goes_on).count() <= voters.len()
    }

    /// Whether another draining replica could not store its last messages without this one.
    pub(crate) fn is_needed(&self) -> bool {
        let is_finishing = |id: &u64| self.report_of(*id).is_some_and(|report| report.finishing);
        self.is_log_stopping() && self.contacts.keys().any(is_finishing)
    }

    pub(crate) const fn is_disk_stalled(&self) -> bool {
        self.writes.is_writing() && self.now - self.writes.started >= STALL_MS
    }

    fn is_sole_voter(&self) -> bool {
        self.members().voters.iter().chain(&self.members().outgoing).all(|id| *id == self.id())
    }

    /// Call it every `TICK_MS`, with the current value of `Store::first_complete`.
    pub(crate) fn tick(&mut self, first_complete: u64) {
        self.node.mut_store().first_complete = first_complete;
        if self.leader().is_some() {
            self.retries = 0;
        }
        if self.is_leader() {
            self.node.tick();
        } else {
            self.tick_election();
        }
        if (self.ticks.is_multiple_of(HEARTBEAT_TICKS) || self.handover_since.is_some()) && self.is_leader() {
            self.supervise_replicas();
        }
        if self.ticks.is_multiple_of(REPORT_TICKS) {
            self.send_reports();
        }
        if self.now - self.writes.started >= MARK_AFTER_MS {
            self.flush();
        }
        self.ticks = self.ticks.wrapping_add(1);
    }

    /// How many ticks the caller may sleep through. On waking, it must run the missed ticks before any other input.
    pub(crate) fn idle_ticks(&self) -> usize {
        let raft = &self.node.raft;
        if self.now - self.writes.started <= MARK_AFTER_MS {
            0
        } else if self.is_leader() {
            HEARTBEAT_TICKS.saturating_sub(raft.heartbeat_elapsed() + 1)
        } else if raft.leader_id != raft::INVALID_ID {
            // A follower may sleep for two heartbeat intervals. Normally the next heartbeat wakes it earlier.
            (2 * HEARTBEAT_TICKS).saturating_sub(raft.election_elapsed)
        } else {
            0
        }
    }

    fn tick_election(&mut self) {
        if self.is_sole_voter() {
            // A sole voter wins at once. Wait for the writes, because raft-rs requires a new leader's log to be synced.
            if self.writes.is_idle() {
                self.campaign();
            }
            return;
        }
        // Pause the election timer until the vote is written. On a slow disk, the timer could otherwise expire before
        // the vote is even sent.
        if self.writes.has_vote() {
            return;
        }
        if self.node.raft.election_elapsed == 0 {
            self.election_ticks = self.random.random_range(ELECTION_TICKS);
            self.retry_ticks = self.random.random_range(QUICK_RETRY_TICKS);
        }
        let is_candidate = matches!(self.node.raft.state, StateRole::PreCandidate | StateRole::Candidate);
        if is_candidate && self.retries < QUICK_RETRIES && self.node.raft.election_elapsed >= self.retry_ticks {
            self.retries += 1;
            return self.campaign();
        }
        // raft-rs draws its timeout from the thread's generator, which no seed controls.
        self.node.raft.set_randomized_election_timeout(self.election_ticks);
        self.node.tick();
        // raft-rs never starts an election on a learner. But this replica may have been promoted to voter by a batch
        // that it has not applied yet, and may be the only one that can win. So it campaigns anyway after three
        // timeouts.
        if self.node.raft.election_elapsed >= 3 * self.election_ticks && self.members().node_of(self.id()).is_some() {
            self.campaign();
        }
    }

    pub(super) fn campaign(&mut self) {
        self.node.raft.election_elapsed = 0;
        let _never_fails = self.node.campaign();
        if self.node.raft.state == StateRole::Follower {
            self.node.raft.leader_id = raft::INVALID_ID;
        }
    }

    fn send_reports(&mut self) {
        let (members, now) = (&self.node.store().applied.members, self.now);
        self.contacts.retain(|id, contact| members.node_of(*id).is_some() || now - contact.at < SILENCE_MS);
        let own = members.node_of(self.id());
        for replica in members.replicas.clone().into_iter().filter(|replica| Some(replica.node) != own) {
            self.send(replica.id, None);
        }
    }

    pub(super) fn send(&mut self, to: u64, message: Option<Message>) {
        // A release that does not know the format would apply the batches by other rules.
        let known_format = self.contacts.get(&to).map_or(0, |contact| contact.format);
        let message = message
            .filter(|message| message.msg_type != MessageType::MsgAppend || known_format >= self.members().format);
        let history = self.contacts.get(&to).map(|contact| Excerpt::of(self.applied(), contact.report.applied));
        let is_ahead = self.contacts.get(&to).is_some_and(|contact| self.lags(to, contact.report.applied));
        let report = Report { busy: self.is_busy, ..self.report };
        let envelope = Envelope { format: FORMAT, from: self.id(), to, report, is_ahead, history, message };
        self.output.messages.extend(self.node_of(to).map(|node| (node, envelope)));
    }

    /// Whether a replica that has the batches up to `index` has not caught up. A leader may know that it has more.
    pub(super) fn lags(&self, id: u64, index: u64) -> bool {
        let progress = self.node.raft.prs().get(id).filter(|_| self.is_leader());
        let index = progress.map_or(index, |progress| progress.matched.max(index));
        self.sizes.is_far(self.applied().index.saturating_sub(index))
    }

    /// `node` is the authenticated sender.
    pub(crate) fn receive(&mut self, node: PeerId, envelope: Envelope) -> std::result::Result<(), Stop> {
        let Envelope { format, from, to, report, is_ahead, history, message } = envelope;
        let is_genuine = self.node_of(from).map_or(self.contacts.len() < 4 * MAX_REPLICAS, |known| known == node);
        if to != self.id() || from == raft::INVALID_ID || !is_genuine || format < self.members().format {
            return Ok(());
        }
        let behind = self.applied().index.saturating_sub(report.applied);
        let known = self.contacts.get(&from).and_then(|contact| contact.differs_from);
        let differs_from = known.or_else(|| history.as_ref()?.first_difference(self.applied()));
        let lags = self.lags(from, report.applied);
        self.contacts
            .insert(from, Contact { node, at: self.now, report, behind, lags, is_ahead, format, differs_from });
        let Some(history) = history else {
            // The sender has not heard from this replica yet. After this answer it sends its history.
            self.send(from, None);
            return Ok(());
        };
        let Some(message) = message.filter(|message| differs_from.is_none() && self.accepts(message)) else {
            return Ok(());
        };
        let is_compared = history.through >= self.applied().index;
        self.step(node, message, is_compared)
    }

    /// `is_compared` says that the sender has compared all batches that are applied here.
    fn step(&mut self, node: PeerId, message: Message, is_compared: bool) -> std::result::Result<(), Stop> {
        let log = &self.node.raft.raft_log;
        if message.msg_type == MessageType::MsgHeartbeat && message.commit > log.last_index() {
            // The leader sends only a commit index that this replica has acknowledged. So the replica has lost batches.
            let (commit, last) = (message.commit, log.last_index());
            let problem = format!("this replica once acknowledged batch {commit}, but its log now ends at {last}");
            return Err(LogError::Damaged(problem).into());
        }
        if message.context == OLDEST
            && message.index > log.committed
            && !log.match_term(message.index, message.log_term)
        {
            // A copy would overwrite a different history without a trace.
            return if is_compared { Err(Stop::Behind { source: node, index: message.index }) } else { Ok(()) };
        }
        self.step_raft(message);
        Ok(())
    }

    fn accepts(&self, message: &Message) -> bool {
        match message.msg_type {
            MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse => true,
            MessageType::MsgReadIndex => self.confirms_reads(),
            MessageType::MsgTimeoutNow => !self.is_sole_voter(),
            MessageType::MsgAppend if self.is_busy => false,
            _ => !self.writes.is_full(self.limits.unwritten_bytes),
        }
    }

    /// Only a leader that is itself a voter may confirm reads. With one voter, raft-rs skips the quorum check even if
    /// the leader is not that voter.
    pub(super) fn confirms_reads(&self) -> bool {
        self.is_leading() && self.members().votes(self.id())
    }

    /// Asks for a linearizable read for all tickets up to this one.
    pub(crate) const fn read(&mut self, ticket: u64) {
        self.reads.wanted = ticket;
    }

    /// Reports that an append could not be sent to replica `id`.
    pub(crate) fn unreachable(&mut self, id: u64) {
        self.node.report_unreachable(id);
    }

    /// Schedules a mark (see `MARK_AFTER_MS`), unless a write is pending or the last write was a mark with the current
    /// commit index. Returns whether nothing is left to write.
    pub(crate) fn flush(&mut self) -> bool {
        if self.writes.is_idle() && self.writes.marked != Some(self.node.raft.raft_log.committed) {
            self.writes.schedule();
        }
        self.writes.is_idle()
    }

    /// Closes the log file that is being written and starts a new one. A checkpoint covers only closed files.
    pub(crate) fn seal(&mut self) {
        self.writes.schedule().seal = true;
    }
}
