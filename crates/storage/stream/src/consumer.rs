//! A consumer: a position in a stream, and the unacknowledged messages before it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sinew_topic::Pattern;
use sinew_wire::stream::{Acks, ConsumerConfig, ConsumerInfo, JETSTREAM_WORKERS, OrderBy};

use crate::common::Common;
use crate::given_up::GivenUp;
use crate::index::Index;
use crate::key::Section;
use crate::lease_notes::{LeaseNote, TIMED_OUT};
use crate::lines::Lines;
use crate::open::{MAX_OPEN, Open, OpenMessages, Phase};
use crate::pairs::Pairs;
use crate::run::Run;
use crate::tables::Tables;
use crate::tally::{Failure, Tally};

/// Unacknowledged messages per worker. At the limit its pulls wait.
const MAX_PER_WORKER: usize = 1_000;

/// The pause after the first, second and later failed deliveries.
const BACKOFF_MS: [u64; 5] = [0, 1_000, 5_000, 30_000, 120_000];

/// A pull jumps over this many delayed jobs in a row, and walks through fewer.
const MIN_GAP: u64 = 64;

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The first message that was never considered for delivery.
    pub(crate) next: u64,
    /// The matching messages from `next` on, unless they are open or not counted yet.
    pub(crate) backlog: u64,
    pub(crate) dead: u64,
    pub(crate) missed: u64,
}

/// When a consumer was last used, in milliseconds since 1970; 0 unless this replica has applied that since its start.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Activity {
    /// The last delivery.
    pub delivered_ms: u64,
    /// The last acknowledgement.
    pub acknowledged_ms: u64,
}

/// The delayed jobs of a queue are open from the start, so that no pull has to get past them. A part of the snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SetAside {
    /// The first job to which this applies.
    from: u64,
    /// The delayed jobs since the last other one.
    in_a_row: u64,
    pub(crate) gaps: Pairs,
}

#[derive(Debug)]
pub(crate) struct Consumer {
    pub(crate) config: ConsumerConfig,
    pub(crate) filter: Vec<Pattern>,
    /// The login against whose quotas it counts.
    pub(crate) login: Option<String>,
    pub(crate) progress: Progress,
    /// How many of the stored runs `progress` accounts for. See [`crate::consumers::Consumers`].
    pub(crate) seen_runs: u64,
    pub(crate) open: OpenMessages,
    /// The numbers whose runs a new consumer has yet to add to its backlog.
    pub(crate) uncounted: Option<(u64, u64)>,
    pub(crate) aside: Option<SetAside>,
    /// Only a consumer with rules has one.
    pub(crate) tally: Option<Box<Tally>>,
    /// Only a consumer with an order per key has them.
    pub(crate) lines: Option<Lines>,
    /// By the number of a leased message.
    pub(crate) notes: BTreeMap<u64, LeaseNote>,
    /// The open messages that have come back from the dead letters, while there are any.
    pub(crate) requeued: Option<Box<Index>>,
    /// After a pause of the log was confirmed: the next of its delays that may have to be shortened.
    pub(crate) review: Option<(u64, u64)>,
    /// Not a part of the snapshot, so no rule may depend on it.
    pub(crate) activity: Activity,
}

impl Consumer {
    pub(crate) fn new(config: ConsumerConfig, filter: Vec<Pattern>, progress: Progress, owner: u64) -> Self {
        Self {
            config,
            filter,
            progress,
            seen_runs: 0,
            open: OpenMessages::new(owner),
            uncounted: None,
            aside: None,
            tally: None,
            login: None,
            lines: None,
            notes: BTreeMap::new(),
            requeued: None,
            review: None,
            activity: Activity::default(),
        }
    }

    pub(crate) fn set_delayed_aside(&mut self, from: u64) {
        self.aside = Some(SetAside { from, in_a_row: 0, gaps: Pairs::new(Section::Gaps, self.open.owner) });
    }

    pub(crate) fn info(&self) -> ConsumerInfo {
        let mut info = ConsumerInfo::new(self.config.clone());
        info.pending = self.pending();
        info.in_progress = self.open.leased.len() as u64;
        info.retrying = self.open.waiting() - self.open.blocked;
        (info.dead, info.missed) = (self.progress.dead, self.progress.missed);
        info
    }

    pub(crate) fn pending(&self) -> u64 {
        self.progress.backlog + self.open.len()
    }

    pub(crate) fn pushes(&self) -> bool {
        self.tally.as_ref().is_some_and(|tally| tally.rules.push.is_some())
    }

    pub(crate) fn order(&self) -> OrderBy {
        self.lines.as_ref().map(|lines| lines.by.clone()).unwrap_or_default()
    }

    pub(crate) fn wants(&self, run: &Run) -> bool {
        self.wants_topic(&run.label.topic)
    }

    pub(crate) fn wants_topic(&self, topic: &str) -> bool {
        self.filter.is_empty() || self.filter.iter().any(|pattern| pattern.matches(topic))
    }

    pub(crate) fn is_aside(&self, run: &Run) -> bool {
        run.label.delay_ms > 0 && self.aside.as_ref().is_some_and(|aside| run.last >= aside.from)
    }

    pub(crate) fn is_counted(&self, run: &Run) -> bool {
        self.uncounted.is_none_or(|(from, through)| !(from..=through).contains(&run.last))
    }

    pub(crate) const fn has_no_backlog(&self) -> bool {
        self.progress.backlog == 0 && self.uncounted.is_none()
    }

    /// Call it with the runs that it wants.
    pub(crate) fn on_stored(&mut self, run: &Run, common: &mut Common) {
        let is_aside = self.is_aside(run);
        let until = common.due_time_of(run);
        let tables = &mut *common.tables;
        if let Some(aside) = &mut self.aside {
            if !is_aside && aside.in_a_row >= MIN_GAP && self.progress.backlog > 0 {
                aside.gaps.insert((run.last, run.last - aside.in_a_row), tables);
            }
            aside.in_a_row = if is_aside { aside.in_a_row + 1 } else { 0 };
        }
        if is_aside {
            let phase = Phase::Delayed { until };
            self.open.insert(run.last, Open { deliveries: 0, phase }, tables);
        }
        if self.has_no_backlog() && self.aside.is_some() {
            self.progress.next = self.progress.next.max(if is_aside { run.last + 1 } else { run.first() });
        }
        self.progress.backlog += if is_aside { 0 } else { run.messages_from(self.progress.next) };
    }

    /// Call it with the runs that it wants.
    pub(crate) fn on_removed(&mut self, run: &Run, common: &mut Common) {
        let tables = &mut *common.tables;
        let unseen = if self.is_aside(run) { 0 } else { run.messages_from(self.progress.next) };
        if self.is_counted(run) {
            self.progress.backlog = self.progress.backlog.saturating_sub(unseen);
        }
        let mut open =
            if unseen < run.messages() { self.open.between(run.first(), run.last, tables) } else { Vec::new() };
        open.retain(|(seq, _)| self.requeued_run(*seq, tables).is_none());

        // Its worker is still busy with it, and it may hold up its key. JetStream no longer counts it as pending.
        let is_kept = |open: &Open| match open.phase {
            Phase::Leased { worker, .. } => self.lines.is_some() || (common.has_leases && worker < JETSTREAM_WORKERS),
            _ => false,
        };
        for (seq, _) in open.iter().filter(|(_, open)| common.has_leases && is_kept(open)) {
            self.notes.entry(*seq).or_default().is_removed = true;
        }
        open.retain(|(_, open)| !is_kept(open));

        self.progress.missed += unseen + open.len() as u64;
        open.into_iter().for_each(|(seq, open)| self.close(seq, open, tables));
    }

    /// Ends an open message for good.
    pub(crate) fn close(&mut self, seq: u64, open: Open, tables: &mut dyn Tables) {
        // The caller may have listed it before it closed the message in front of it.
        let open = if open.phase == Phase::Blocked { self.open.get(seq, tables).unwrap_or(open) } else { open };
        self.open.remove(seq, open, tables);
        self.open.forget_error(seq, open, tables);
        self.notes.remove(&seq);
        self.forget_requeued(seq, tables);
        if open.has_failed() {
            self.lapses().remove(seq, tables);
        }
        if let Some(tally) = &mut self.tally {
            tally.unacknowledged.remove(&seq);
        }

        if let Some(next) = self.lines.as_mut().and_then(|lines| lines.leave(seq, tables))
            && let Some(blocked @ Open { phase: Phase::Blocked, .. }) = self.open.get(next, tables)
        {
            self.open.change(next, blocked, Open { phase: Phase::Ready, ..blocked }, tables);
        }
    }

    /// Whether it has yet to deliver this message of a run, or waits for its acknowledgement.
    pub(crate) fn needs(&self, run: &Run, seq: u64, tables: &dyn Tables) -> bool {
        let unseen_from = self.picking().map_or(self.progress.next, |(from, _)| from);
        let is_given_up = || self.given_up().is_some_and(|given_up| given_up.contains(seq, tables));
        self.wants(run) && (seq >= unseen_from || self.open.get(seq, tables).is_some() || is_given_up())
    }

    /// `None` if it has never given up a message.
    pub(crate) fn given_up(&self) -> Option<GivenUp> {
        (self.progress.dead > 0).then_some(GivenUp(self.open.owner))
    }

    pub(crate) fn needs_acks(&self) -> bool {
        self.tally.as_ref().is_none_or(|tally| tally.rules.acks != Acks::None)
    }

    /// The messages that it has never delivered.
    pub(crate) fn undelivered(&self) -> u64 {
        self.progress.backlog + self.open.len().saturating_sub(self.unacknowledged())
    }

    pub(crate) fn unacknowledged(&self) -> u64 {
        self.tally
            .as_ref()
            .map_or_else(|| self.open.len() - self.open.blocked, |tally| tally.unacknowledged.len() as u64)
    }

    /// The first `limit` open messages that a pull considers.
    pub(crate) fn ready(&self, limit: usize, tables: &dyn Tables) -> Vec<u64> {
        let is_ready = |seq: &u64| self.open.get(*seq, tables).is_some_and(|open| open.phase == Phase::Ready);
        let is_mixed = self.lines.is_some() || self.requeued.is_some();
        match &self.tally {
            // Only a redelivery can make room, and it may be behind messages that were never delivered.
            Some(tally) if is_mixed && tally.room() == 0 && self.open.ready.len > 0 => {
                tally.unacknowledged.keys().copied().filter(is_ready).take(limit).collect()
            }
            _ => self.open.ready.take(u64::MAX, limit, tables).into_iter().map(|(seq, _)| seq).collect(),
        }
    }

    pub(crate) fn paused_until(&self) -> Option<u64> {
        self.tally.as_ref()?.paused_until
    }

    pub(crate) fn picking(&self) -> Option<(u64, u64)> {
        self.tally.as_ref()?.picking
    }

    fn idle_at(&self) -> Option<u64> {
        self.tally.as_ref()?.idle_at(self.open.deadlines.last().map(|(until, _)| *until))
    }

    /// Whether it is to be removed, because nobody uses it.
    pub(crate) fn is_idle(&mut self, now: u64) -> bool {
        let Some((due, tally)) = self.idle_at().filter(|due| *due <= now).zip(self.tally.as_mut()) else {
            return false;
        };
        // The log has stood still, so nobody could use the consumer.
        if now - due > 1_000 {
            tally.active = now;
        }
        tally.active != now
    }

    pub(crate) fn room_of(&self, worker: u64) -> usize {
        if self.tally.is_some() { MAX_OPEN } else { MAX_PER_WORKER.saturating_sub(self.open.held_by(worker).count()) }
    }

    pub(crate) fn is_full(&self, common: &Common) -> bool {
        if let Some(tally) = &self.tally {
            return tally.room() == 0;
        }
        (if common.is_unbounded { self.open.leased.len() as u64 } else { self.open.len() }) >= MAX_OPEN as u64
    }

    /// An upper bound of the messages that pulls would get now. Those in the backlog may turn out to be delayed.
    pub(crate) fn available(&self, common: &Common) -> u64 {
        let Some(tally) = &self.tally else {
            return self.open.ready.len + if self.is_full(common) { 0 } else { self.progress.backlog };
        };
        if tally.paused_until.is_some() {
            return 0;
        }

        let new = if tally.picking.is_some() { 0 } else { self.progress.backlog };
        let oldest = self.ready(1, &*common.tables).pop();
        if oldest.is_some_and(|seq| tally.unacknowledged.contains_key(&seq)) {
            self.open.ready.len + new.min(tally.room())
        } else {
            (self.open.ready.len + new).min(tally.room())
        }
    }

    pub(crate) fn next_due(&mut self, tables: &dyn Tables) -> Option<u64> {
        let timers = self.open.deadlines.first().copied().into_iter().chain(self.open.delays.first(tables));
        timers
            .map(|(due, _)| due)
            .chain(self.uncounted.or(self.review).or_else(|| self.picking()).map(|_| 0))
            .chain(self.idle_at())
            .min()
    }

    /// Schedules the redelivery of an open message, or adds it to `dead` if that was its last delivery.
    pub(crate) fn fail(
        &mut self,
        seq: u64,
        open: Open,
        delay: Option<u64>,
        error: &str,
        common: &mut Common,
        dead: &mut Vec<Failure>,
    ) {
        if self.close_if_removed(seq, open, &mut *common.tables) {
            return;
        }
        if open.deliveries >= self.config.max_deliveries {
            return dead.push(self.give_up(seq, open, false, error, &mut *common.tables));
        }
        if common.has_jobs {
            self.open.set_error(seq, error, &mut *common.tables);
        }

        let backoff = BACKOFF_MS[(open.deliveries as usize).clamp(1, BACKOFF_MS.len()) - 1];
        let phase = match delay.unwrap_or_else(|| if self.tally.is_some() { 0 } else { backoff }) {
            0 => Phase::Ready,
            delay => Phase::Delayed { until: common.now.saturating_add(delay) },
        };
        self.open.change(seq, open, Open { phase, ..open }, &mut *common.tables);
    }

    pub(crate) fn give_up(
        &mut self,
        seq: u64,
        open: Open,
        was_refused: bool,
        error: &str,
        tables: &mut dyn Tables,
    ) -> Failure {
        let delivery =
            self.tally.as_ref().and_then(|tally| tally.unacknowledged.get(&seq)).map_or(0, |(_, last)| *last);
        let requeued = self.requeued_run(seq, tables);
        self.close(seq, open, tables);
        self.progress.dead += 1;
        Failure { seq, delivery, deliveries: open.deliveries, was_refused, error: error.to_owned(), requeued }
    }

    /// Ends the leases and delays that are over. Returns the new dead letters, and adds finished messages to `done`.
    pub(crate) fn expire(&mut self, steps: usize, common: &mut Common, done: &mut Vec<u64>) -> Vec<Failure> {
        if let Some(tally) = &mut self.tally
            && tally.paused_until.take_if(|until| *until <= common.date()).is_some()
        {
            tally.active = common.now;
        }

        let mut dead = Vec::new();
        let ended: Vec<_> = self.open.deadlines.range(..=(common.now, u64::MAX)).take(steps).copied().collect();
        for (_, seq) in ended {
            let open = self.open.leased[&seq];
            if common.has_jobs && !self.needs_acks() {
                self.close(seq, open, &mut *common.tables);
                done.push(seq);
            } else if !self.extend_after_outage(seq, open, common) {
                self.lapse(seq, TIMED_OUT, common, &mut dead);
            }
        }

        let tables = &mut *common.tables;
        for (_, seq) in self.open.delays.take(common.now, steps, tables) {
            if let Some(open) = self.open.get(seq, tables) {
                self.open.change(seq, open, Open { phase: Phase::Ready, ..open }, tables);
            }
        }
        dead
    }
}
