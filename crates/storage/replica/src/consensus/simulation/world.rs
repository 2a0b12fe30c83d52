//! The event loop: processes, disks and the network.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use raft::eraftpb::MessageType;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use sinew_store::{Directory, Disk, Kind, Label, Vote};

use super::checks::Checks;
use super::node::{Node, Process, number_of};
use crate::bugs::Bug;
use crate::consensus::checkpoint::{compaction, for_each_record};
use crate::consensus::core::{Core, Limits, Stop, TICK_MS};
use crate::consensus::files;
use crate::consensus::members::{FORMAT, Members};
use crate::consensus::message::Envelope;
use crate::error::LogError;

pub(super) const NODES: usize = 6;
/// The correct wall clock at virtual time 0.
pub(super) const EPOCH: u64 = 1_000_000;

/// Something that happens to a node. The numbers name the process that it is meant for.
pub(super) enum Event {
    Start,
    Crash,
    Copy { source: usize, at_least: u64 },
    Deliver(usize, Box<Envelope>),
    Tick(u64),
    Written(u64),
    Fetched(u64, RangeInclusive<u64>),
}

/// A moment at which a fault is most likely to expose a mistake.
#[derive(Clone, Copy)]
pub(super) enum Moment {
    Voted,
    Elected,
    Committed,
    ChangedMembers,
}

pub(super) struct World {
    pub(super) random: SmallRng,
    pub(super) now: u64,
    pub(super) nodes: Vec<Node>,
    pub(super) checks: Checks,
    pub(super) moments: Vec<(usize, Moment)>,
    /// Until when messages from one node to another are dropped.
    pub(super) cut_until: [[u64; NODES]; NODES],
    /// The probability that a message is lost, and also that a late copy arrives.
    pub(super) loss: f64,
    /// The replica whose files were damaged last.
    pub(super) damaged: Option<u64>,
    /// If set, appends stay in line on a link of one kilobyte per millisecond, which is taken until then.
    pub(super) link_free_at: Option<u64>,
    pub(super) link_bytes: usize,
    elected: BTreeSet<(u64, u64)>,
    events: BTreeMap<(u64, u64), (usize, Event)>,
    counter: u64,
    limits: Limits,
    write_ms: u64,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let usual = Limits::new(sinew_store::CACHE_BYTES);
        let tiny = Limits { message_bytes: 1, messages_in_flight: 2, probe_bytes: 0, tail_bytes: 1_000, ..usual };
        let file_bytes = random.random_range(300..3_000);
        let mut world = Self {
            now: 0,
            nodes: (0..NODES).map(|number| Node::new(number, file_bytes)).collect(),
            checks: Checks::default(),
            moments: Vec::new(),
            cut_until: Default::default(),
            loss: 0.0,
            damaged: None,
            link_free_at: None,
            link_bytes: 0,
            elected: BTreeSet::new(),
            events: BTreeMap::new(),
            counter: 0,
            limits: if random.random() { tiny } else { usual },
            write_ms: random.random_range(2..40),
            random,
        };
        let (vote, format) = (world.fresh_vote(), if world.random.random() { FORMAT } else { 0 });
        let members = Members { format, ..Members::single(vote.replica, world.nodes[0].placement()) };
        files::create(&world.nodes[0].directory, vote, members).unwrap();
        world.start(0);
        world
    }

    fn fresh_vote(&mut self) -> Vote {
        self.counter += 1;
        Vote::new(Label::new("simulation", 1), 1, self.counter)
    }

    pub(super) fn schedule(&mut self, delay: RangeInclusive<u64>, node: usize, event: Event) {
        self.counter += 1;
        self.events.insert((self.now + self.random.random_range(delay), self.counter), (node, event));
    }

    /// Handles the next event, unless it comes after `until`.
    pub(super) fn step(&mut self, until: u64) -> bool {
        let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= until) else {
            self.now = until;
            return false;
        };
        let ((now, _), (number, event)) = next.remove_entry();
        self.now = now;
        let current = self.nodes[number].process.as_ref().map(|process| process.run);
        match event {
            Event::Start => self.start(number),
            Event::Crash => self.crash(number),
            Event::Copy { source, at_least } => {
                let fresh = self.fresh_vote();
                let _repeated_later = self.nodes[number].copy_from(&self.nodes[source], fresh, at_least);
                self.restart(number, 0..=5);
            }
            Event::Deliver(from, envelope) => self.deliver(from, number, *envelope),
            Event::Tick(run) | Event::Written(run) | Event::Fetched(run, _) if Some(run) != current => {}
            Event::Tick(run) => {
                self.drive(number, |process| process.core.tick(process.files.store.first_complete()));
                self.schedule(TICK_MS..=TICK_MS, number, Event::Tick(run));
            }
            Event::Written(_) => self.write(number),
            Event::Fetched(_, range) => {
                self.checks.count("fetches");
                self.drive(number, |process| {
                    process.core.fetched(process.files.store.batches(range, 400).unwrap_or_default())
                });
            }
        }
        true
    }

    fn start(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if Bug::LostTailTakenForTornWrite.is_planted() {
            let _absent = node.disk.remove("synced");
        }
        // Each process has a salt of its own.
        let file_bytes = node.directory.file_bytes;
        node.directory = Directory::new(node.disk.clone(), self.random.random());
        node.directory.file_bytes = file_bytes;
        let vote = sinew_store::inspect(&node.directory);
        node.vacant = matches!(vote, Ok(None));
        let Ok(Some(vote)) = vote else {
            return if !node.vacant {
                self.restart(number, 1..=50)
            };
        };
        let (loaded, files) = match files::load(&node.directory, &node.keys, self.random.random_range(300..2_000)) {
            Ok(opened) => opened,
            Err(LogError::Damaged(cause)) if files::mark_damaged(&node.directory).is_ok() => {
                let was_known = vote.condition == sinew_store::Condition::Damaged;
                assert!(was_known || self.damaged == Some(vote.replica), "a crash was taken for damage: {cause}");
                node.vacant = true;
                return;
            }
            Err(_) => return self.restart(number, 1..=50),
        };
        self.damaged.take_if(|damaged| *damaged == vote.replica);
        // A batch can be committed, and recorded as such, before any replica has applied it.
        let replayed = |record| {
            self.checks.on_commit(&record);
            Ok(())
        };
        for_each_record(&files.store, files.store.state_index() + 1..=loaded.applied.index, replayed).unwrap();
        self.checks.on_start(&loaded, node.keys.keys());
        let run = self.random.random();
        let core = Core::new(loaded, self.limits, run).unwrap();
        self.checks.on_sync(core.id(), core.term(), files.writer.last());
        let (compaction, flushes) = (compaction(&files.store), Default::default());
        node.process = Some(Process { run, core, files, compaction, flushes, writing: None, reads: Vec::new() });
        self.schedule(0..=0, number, Event::Tick(run));
    }

    /// Kills the process, perhaps in the middle of a write.
    pub(super) fn crash(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        let Some(mut process) = node.process.take() else { return };
        if let Some(write) = process.writing.filter(|_| self.random.random()) {
            node.disk.fail_sync_after(Some(self.random.random_range(0..3)));
            let _interrupted = process.files.writer.write(&write);
            node.disk.fail_sync_after(None);
        }
        self.checks.count("crashes");
        let longest = if self.random.random() { 30 } else { 2_500 };
        self.restart(number, 1..=longest);
    }

    fn restart(&mut self, number: usize, delay: RangeInclusive<u64>) {
        if self.random.random() {
            let survival = [0.0, 0.5, 0.9][self.random.random_range(0..3)];
            self.nodes[number].disk.cut_power(|| self.random.random_bool(survival));
        }
        self.schedule(delay, number, Event::Start);
    }

    fn write(&mut self, number: usize) {
        let process = self.nodes[number].process.as_mut().unwrap();
        let write = process.writing.take().unwrap();
        if process.files.writer.write(&write).is_err() {
            return self.crash(number);
        }
        self.checks.on_sync(process.core.id(), write.vote.unwrap_or_default().0, process.files.writer.last());
        self.drive(number, |process| process.core.written());
    }

    fn deliver(&mut self, from: usize, to: usize, envelope: Envelope) {
        let peer = self.nodes[from].peer;
        match self.drive(to, |process| process.core.receive(peer, envelope)) {
            Some(Err(Stop::Behind { source, index })) => {
                self.checks.count("catch-ups");
                self.nodes[to].process = None;
                self.schedule(1..=200, to, Event::Copy { source: number_of(source), at_least: index });
            }
            Some(Err(Stop::Failed(error))) => panic!("a replica has stopped: {error}"),
            _ => {}
        }
    }

    /// Gives an input to a node's core, if it runs, and carries out the output.
    pub(super) fn drive<T>(&mut self, number: usize, input: impl FnOnce(&mut Process) -> T) -> Option<T> {
        let (node, now) = (&mut self.nodes[number], self.now);
        let process = node.process.as_mut()?;
        (process.core.now, process.core.report.clock) = (now, EPOCH + now + node.clock_ahead);
        (process.core.report.full, process.core.report.draining) = (now < node.full_until, now < node.draining_until);
        let result = input(process);
        let output = process.core.output().unwrap();
        process.apply(&output.committed, &node.keys);
        let (core, run) = (&process.core, process.run);
        assert!(
            self.checks.suspended || core.differences().next().is_none(),
            "two replicas report different histories"
        );
        if core.is_leader() {
            self.checks.check_leader(core);
            if self.elected.insert((run, core.term())) {
                self.checks.count("leaders");
                self.moments.push((number, Moment::Elected));
            }
        }
        for record in &output.committed {
            if record.index > self.checks.committed() {
                let moment = if record.kind == Kind::Members { Moment::ChangedMembers } else { Moment::Committed };
                self.moments.push((number, moment));
            }
            self.checks.on_commit(record);
        }
        if let Some(ticket) = output.readable.filter(|_| !self.checks.suspended) {
            assert!(core.applied().index >= process.reads[ticket as usize - 1], "a read misses a committed batch");
            self.checks.count("reads");
        }
        if let Some(write) = output.write {
            assert!(process.writing.replace(write).is_none(), "two writes are in progress");
            let longest = if now < node.slow_until { 1_500 } else { self.write_ms };
            self.schedule(1..=longest, number, Event::Written(run));
        }
        if let Some(range) = output.fetch {
            self.schedule(1..=10, number, Event::Fetched(run, range));
        }
        for (to, envelope) in output.messages {
            self.checks.on_send(run, &envelope);
            self.send(number, number_of(to), &envelope);
        }
        Some(result)
    }

    fn send(&mut self, from: usize, to: usize, envelope: &Envelope) {
        if envelope.message.as_ref().is_some_and(|message| message.msg_type == MessageType::MsgRequestVoteResponse) {
            self.moments.push((from, Moment::Voted));
        }
        if self.now < self.cut_until[from][to] || self.random.random_bool(self.loss) {
            return;
        }
        let received = Box::new(Envelope::decode(envelope.encode()).unwrap());
        if let Some(free_at) = self.link_free_at.filter(|_| envelope.is_append()) {
            let bytes = envelope.encode().len();
            let delay = free_at.saturating_sub(self.now) + 1 + bytes as u64 / 1_000;
            self.link_free_at = Some(self.now + delay);
            self.link_bytes += bytes;
            return self.schedule(delay..=delay, to, Event::Deliver(from, received));
        }
        if self.random.random_bool(self.loss) {
            self.schedule(1..=2_000, to, Event::Deliver(from, received.clone()));
        }
        self.schedule(1..=5, to, Event::Deliver(from, received));
    }
}
