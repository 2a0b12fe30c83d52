//! Counts the backlog of a consumer, and chooses the messages for a pull.

use std::collections::VecDeque;

use sinew_wire::stream::{PAGE_BYTES, Pull};

use crate::common::{Common, MAX_SCAN};
use crate::consumer::Consumer;
use crate::index::Index;
use crate::open::{Open, Phase};
use crate::run::{Piece, Run};
use crate::seek::seek;
use crate::tables::Tables;

/// Setting a message aside takes as long as reading this many runs.
const ASIDE_STEPS: usize = 8;

/// The most messages that a pull looks for before it takes them. Its response may be full sooner.
const MAX_AHEAD: usize = 512;

/// The messages of one pull.
struct Taken<'a> {
    pull: &'a Pull,
    index: &'a Index,
    /// Open messages to deliver, ascending.
    again: VecDeque<u64>,
    is_repeat: bool,
    pieces: Vec<Piece>,
    bytes: usize,
    room: usize,
    /// The work that the pull may still do on messages that it does not deliver.
    steps: usize,
    /// From this delivery on a message is leased alone. A crash fails all that a worker holds, begun or not.
    alone_from: Option<u32>,
}

impl Consumer {
    fn skips(&self, common: &Common) -> bool {
        common.has_fast_filters && !self.filter.is_empty()
    }

    /// The runs from `seq` on that it has to look at.
    pub(crate) fn candidates<'a>(
        &'a self,
        index: &'a Index,
        seq: u64,
        common: &'a Common,
    ) -> impl Iterator<Item = Run> {
        let patterns = if self.skips(common) { self.filter.as_slice() } else { &[] };
        seek(patterns, index, seq, &*common.tables)
    }

    /// Goes on counting the stored messages that a new consumer has to deliver.
    pub(crate) fn count_backlog(&mut self, index: &Index, steps: usize, common: &Common) {
        let Some((from, through)) = self.uncounted else { return };
        let mut next = self.progress.next;
        let mut backlog = self.progress.backlog;
        let skipped_before = |seq: u64| {
            let last = self.skips(common).then(|| index.before(seq, &*common.tables)).flatten();
            last.map_or(0, |last| last + 1)
        };

        let mut runs = self.candidates(index, from.max(next), common).take_while(|run| run.last <= through).fuse();
        // Reading a run takes an eighth of the time that removing it does.
        for run in runs.by_ref().take(steps.saturating_mul(8)) {
            let is_wanted = self.wants(&run);
            if backlog == 0 {
                next = next.max(if is_wanted { skipped_before(run.first()) } else { run.last + 1 });
            }
            backlog += if is_wanted { run.messages_from(next) } else { 0 };
        }
        let rest = runs.next();
        drop(runs);

        if rest.is_none() && backlog == 0 {
            next = next.max(skipped_before(through + 1));
        }
        self.progress.next = next;
        self.progress.backlog = backlog;
        self.uncounted = rest.map(|run| (run.first(), through));
    }

    /// Goes on setting aside the last message of each topic, for a new consumer that starts with these.
    pub(crate) fn pick_last_messages(&mut self, index: &Index, steps: usize, common: &mut Common) {
        let Some((from, through)) = self.picking() else { return };
        let runs: Vec<_> =
            self.candidates(index, from, common).take_while(|run| run.last <= through).take(steps).collect();

        let tables = &mut *common.tables;
        for run in &runs {
            let is_last = || index.next_on(&run.label.topic, run.last + 1, tables).is_none_or(|later| later > through);
            if self.wants(run) && is_last() {
                self.open.insert(run.last, Open { deliveries: 0, phase: Phase::Ready }, tables);
            }
        }
        let rest = runs.last().filter(|_| runs.len() == steps).map(|run| (run.last + 1, through));
        self.tally.iter_mut().for_each(|tally| tally.picking = rest);
    }

    /// Leases messages to a worker, oldest first. A repeated pull gets the messages of the original.
    pub(crate) fn pull(&mut self, pull: &Pull, index: &Index, common: &mut Common) -> Vec<Piece> {
        let earlier = self.open.held_by(pull.worker).filter(|held| held.1 == pull.number);
        let mut again: VecDeque<u64> = earlier.map(|held| held.0).collect();
        let is_repeat = !again.is_empty();
        if !is_repeat && self.paused_until().is_some() {
            return Vec::new();
        }

        let room = if is_repeat { again.len() } else { self.room_of(pull.worker).min(pull.max as usize) };
        if !is_repeat {
            again.extend(self.ready(room, &*common.tables));
        }

        // JetStream's applications choose the size of their batches, and see all of them.
        let alone_from = (common.has_jobs && self.tally.is_none() && !is_repeat).then_some(self.config.max_deliveries);
        let steps = common.steps(MAX_SCAN);
        let mut taken = Taken { pull, index, again, is_repeat, pieces: Vec::new(), bytes: 0, room, steps, alone_from };
        let _is_full = self
            .take_open(self.progress.next, &mut taken, common)
            .and_then(|()| self.take_backlog(&mut taken, common))
            // A delayed job that is due must not get into its line before the rest of the backlog.
            .filter(|()| self.lines.is_none() || self.has_no_backlog())
            .and_then(|()| self.take_open(u64::MAX, &mut taken, common));

        if let Some(lines) = &mut self.lines {
            lines.flush(&mut *common.tables);
        }
        self.open.ready.first(&*common.tables);
        taken.pieces
    }

    /// Takes the open messages before `end`. Returns `None` if the response is full.
    fn take_open(&mut self, end: u64, taken: &mut Taken<'_>, common: &mut Common) -> Option<()> {
        let tables = &mut *common.tables;
        // A repeated pull takes its messages first, wherever they are.
        while let Some(&seq) = taken.again.front().filter(|seq| **seq < end || taken.is_repeat) {
            taken.again.pop_front();
            let open = self.open.get(seq, tables)?;
            if open.deliveries == 0 && self.tally.as_ref().is_some_and(|tally| tally.room() == 0) {
                return None;
            }

            let Some(run) = self.message(seq, taken.index, tables) else {
                // A removed message stays open only until its worker is done with it.
                if self.lines.is_none() && !common.has_leases {
                    return None;
                }
                if taken.is_repeat {
                    continue;
                }
                self.close(seq, open, tables);
                self.progress.missed += 1;
                return None;
            };
            if !taken.is_repeat && self.lines.as_mut().is_some_and(|lines| !lines.join(seq, &run.label.topic, tables)) {
                self.open.change(seq, open, Open { phase: Phase::Blocked, ..open }, tables);
                // The next ready message takes its place, so that the backlog overtakes none.
                let last = taken.again.back().copied().unwrap_or(seq);
                taken.again.extend(self.open.ready.after(last, tables).map(|(next, _)| next));
                taken.steps = taken.steps.checked_sub(ASIDE_STEPS)?;
                continue;
            }

            let deliveries = open.deliveries.saturating_add(u32::from(!taken.is_repeat));
            taken.add(&run, seq, deliveries)?;
            self.tally.iter_mut().filter(|_| !taken.is_repeat).for_each(|tally| tally.deliver(seq));
            self.open.change(
                seq,
                open,
                self.lease(deliveries, taken.pull.worker, taken.pull.number, common.now),
                tables,
            );
        }
        Some(())
    }

    /// Returns `None` if the response is full.
    fn take_backlog(&mut self, taken: &mut Taken<'_>, common: &mut Common) -> Option<()> {
        let mut limit = taken.room + 1;
        while taken.steps > 0 && self.picking().is_none() && !(common.is_unbounded && self.has_no_backlog()) {
            let runs = self.next_runs(limit, taken, common);
            if runs.is_empty() {
                break;
            }
            limit = limit.saturating_mul(2);
            // Each replica may get chunks of another size, so they must not decide where this ends.
            for run in runs {
                if taken.steps == 0 || (common.is_unbounded && self.has_no_backlog()) {
                    break;
                } else if run.last < self.progress.next {
                    continue;
                }
                taken.steps -= 1;
                if self.is_aside(&run) {
                    self.progress.next = self.end_of_gap(run.last, &mut *common.tables);
                } else if self.wants(&run) {
                    self.take_run(&run, taken, common)?;
                } else {
                    self.progress.next = run.last + 1;
                }
            }
        }
        Some(())
    }

    /// The start of the backlog, with up to `limit` runs that it wants.
    fn next_runs(&self, limit: usize, taken: &Taken<'_>, common: &Common) -> Vec<Run> {
        if !self.skips(common) {
            return taken.index.chunk(self.progress.next, limit, &*common.tables);
        }

        // A search for more than the backlog would go through the rest of the stream.
        let backlog = if self.uncounted.is_none() { self.progress.backlog } else { u64::MAX };
        let mut lacking = backlog.min(limit.min(MAX_AHEAD) as u64);
        let mut runs = Vec::new();
        for run in self.candidates(taken.index, self.progress.next, common).take(taken.steps) {
            if self.wants(&run) {
                lacking = lacking.saturating_sub(run.messages_from(self.progress.next));
            }
            runs.push(run);
            if lacking == 0 {
                break;
            }
        }
        runs
    }

    fn take_run(&mut self, run: &Run, taken: &mut Taken<'_>, common: &mut Common) -> Option<()> {
        let until = common.due_time_of(run);
        for seq in run.first().max(self.progress.next)..=run.last {
            self.take_open(seq, taken, common)?;
            // A delayed message joins its line when it is due.
            let lines = self.lines.as_ref().filter(|_| until <= common.now);
            let place = lines.and_then(|lines| lines.end_for(&run.label.topic, &*common.tables));

            let open = if self.is_full(common) {
                taken.steps = 0;
                break;
            } else if until > common.now {
                taken.steps = taken.steps.saturating_sub(ASIDE_STEPS);
                Open { deliveries: 0, phase: Phase::Delayed { until } }
            } else if taken.room > 0 && place.as_ref().is_some_and(|place| !place.is_first()) {
                taken.steps = taken.steps.checked_sub(ASIDE_STEPS)?;
                Open { deliveries: 0, phase: Phase::Blocked }
            } else {
                taken.add(run, seq, 1)?;
                self.tally.iter_mut().for_each(|tally| tally.deliver(seq));
                self.lease(1, taken.pull.worker, taken.pull.number, common.now)
            };

            if let Some((lines, place)) = self.lines.as_mut().zip(place) {
                lines.append(seq, place, &mut *common.tables);
            }
            self.open.insert(seq, open, &mut *common.tables);
            self.progress.next = seq + 1;
            self.progress.backlog = self.progress.backlog.saturating_sub(self.is_counted(run).into());
        }
        Some(())
    }

    /// Where the backlog goes on after the delayed job `seq`.
    fn end_of_gap(&mut self, seq: u64, tables: &mut dyn Tables) -> u64 {
        let mut next = seq + 1;
        while let Some(aside) = &mut self.aside
            && let Some(gap @ (end, _)) = aside.gaps.first(tables).filter(|(_, start)| *start <= seq)
        {
            aside.gaps.remove(gap, tables);
            next = next.max(end);
        }
        next
    }
}

impl Taken<'_> {
    /// Returns `None` if the response is full.
    fn add(&mut self, run: &Run, seq: u64, deliveries: u32) -> Option<()> {
        let is_alone = self.alone_from.is_some_and(|last| deliveries >= last);
        let is_continued =
            |piece: &Piece| piece.run.last + 1 == seq && seq > run.first() && piece.run.span.block == run.span.block;
        match self.pieces.last_mut() {
            _ if self.room == 0 => return None,
            Some(_) if is_alone => return None,
            Some(piece) if is_continued(piece) && piece.deliveries == deliveries => {
                piece.run.last = seq;
                piece.run.span.messages += 1;
            }
            Some(_) if self.bytes + run.response_bytes() > PAGE_BYTES => return None,
            _ => {
                self.bytes += run.response_bytes();
                self.pieces.push(Piece { run: run.part(seq, seq), deliveries });
            }
        }
        self.room = if is_alone { 0 } else { self.room - 1 };
        Some(())
    }
}
