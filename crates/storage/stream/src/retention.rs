//! Stores runs, and removes what a stream's limits no longer allow.

use std::sync::Arc;

use sinew_wire::stream::{CopyDirection, Label, Retention, StreamKind, WhenFull};

use crate::cause::Cause;
use crate::common::Common;
use crate::consumer::millis;
use crate::pairs::Pair;
use crate::run::{Location, Run, Span};
use crate::stream::Stream;

/// A deleted key keeps its marker and its history for this long.
pub(crate) const MARKER_TTL_MS: u64 = 3_600_000;

/// Messages expire in steps of this length, so that they cause few batches in an otherwise idle log.
const STEP_MS: u64 = 100;

/// Storing a run may remove this many more runs than it has messages. The rest waits for the end of the batch.
const EXTRA_STEPS: usize = 8;

impl Stream {
    /// The time to live of a deletion that asks for `ttl_ms`. The hub must learn of it, however long the outage.
    pub(crate) fn marker_ttl(&self, ttl_ms: u64) -> u64 {
        if self.ruled.is_none() && self.copy.is_none() { MARKER_TTL_MS } else { ttl_ms }
    }

    /// Numbers and stores messages, and applies retention. Returns the first sequence number.
    pub(crate) fn store(&mut self, span: Span, label: &Arc<Label>, common: &mut Common) -> u64 {
        self.store_at(common.now, span, label, common)
    }

    pub(crate) fn store_at(&mut self, time: u64, span: Span, label: &Arc<Label>, common: &mut Common) -> u64 {
        self.store_with(None, time, span, label, common)
    }

    pub(crate) fn store_with(
        &mut self,
        cause: Option<Arc<Cause>>,
        time: u64,
        span: Span,
        label: &Arc<Label>,
        common: &mut Common,
    ) -> u64 {
        // Only the last message on a topic can be a schedule.
        if let Some(timetable) = self.timetable.as_mut().filter(|_| self.config.kind != StreamKind::Queue) {
            timetable.remove(&label.topic, &mut *common.tables);
        }

        let first = self.last_seq + 1;
        self.last_seq += u64::from(span.messages);
        self.note_numbers(first, false, common);
        common.stored = (common.stored.0 + u64::from(span.messages), common.stored.1 + 1);
        let mark = common.mark.filter(|_| common.has_marks);
        let run = Run { last: self.last_seq, time, span, label: Arc::clone(label), cause, mark };
        self.consumers.on_stored(&run, common);
        if self.retention() == Retention::Interest && !self.is_needed(&run, first, &*common.tables) {
            common.remember(self.id, run, self.last_seq);
            return first;
        }
        let steps = common.steps(span.messages as usize + EXTRA_STEPS);
        if let Some(key) = self.insert_unsaved(run, common) {
            self.trim_key(&label.topic, key, &mut { steps }, common);
        }
        self.trim_to_size(steps, common);
        first
    }

    /// Goes on applying a new `keep_last`, topic by topic.
    fn sweep_keys(&mut self, mut steps: usize, common: &mut Common) {
        while steps > 0
            && let Some(done) = &self.sweep
        {
            let topic = self.index.topic_after(done, &*common.tables);
            if let Some(topic) = &topic
                && let Some(key) = self.key(topic, &*common.tables)
                && !self.trim_key(topic, key, &mut steps, common)
            {
                return;
            }
            // Finding a topic takes as long as removing several runs.
            (self.sweep, steps) = (topic, steps.saturating_sub(4));
        }
    }

    /// The messages and bytes beyond the limits, if the oldest ones have to go for that.
    fn excess(&self) -> Option<(u64, u64)> {
        let messages = self.index.messages.saturating_sub(self.config.keep_count.unwrap_or(u64::MAX));
        let bytes = self.index.bytes.saturating_sub(self.config.keep_bytes.unwrap_or(u64::MAX));
        // What the sweep removes makes room too.
        let drops = self.config.full == WhenFull::DropOldest && self.sweep.is_none();
        Some((messages, bytes)).filter(|excess| drops && *excess != (0, 0))
    }

    fn trim_to_size(&mut self, steps: usize, common: &mut Common) {
        for _ in 0..steps {
            let Some((messages, bytes)) = self.excess() else { return };
            let Some(oldest) = self.index.oldest().cloned() else { return };
            let average = oldest.span.bytes().div_ceil(oldest.messages()).max(1);
            self.trimmed = self.remove(&oldest, messages.max(bytes / average), common).last;
            self.dropped_time = oldest.time;
        }
    }

    /// Sets [`Stream::dropped_time`] after a snapshot was loaded.
    pub(crate) fn estimate_dropped(&mut self, common: &Common) {
        let config = &self.config;
        let limits_size = config.keep_count.or(config.keep_bytes).is_some();
        let drops_for_size = limits_size && (config.full == WhenFull::DropOldest || self.copy.is_some());
        let age = |keep| millis(keep).saturating_sub(common.calendar.paused_since(0));
        let latest = match config.keep {
            _ if self.trimmed == 0 => 0,
            _ if drops_for_size => common.now,
            Some(keep) => common.now.saturating_sub(age(keep)),
            None => 0,
        };
        self.dropped_time = self.index.oldest().map_or(latest, |oldest| oldest.time.min(latest));
    }

    /// Applies the limits of count and size to the stored messages.
    pub(crate) fn trim(&mut self, steps: usize, common: &mut Common) {
        self.do_chores(steps, common);
        self.sweep_keys(steps, common);
        self.trim_to_size(steps, common);
    }

    /// When [`Stream::trim`], [`Stream::expire`] or a consumer has something to do.
    pub(crate) fn next_due(&mut self, common: &Common) -> Option<u64> {
        let has_chores = self.ruled.as_ref().is_some_and(|ruled| !ruled.chores.is_empty());
        let unfinished =
            (has_chores || self.sweep.is_some() || self.review.is_some() || self.excess().is_some()).then_some(0);
        let expiry = self.expiries.first(&*common.tables).map(|(due, _)| due);
        let messages = self
            .oldest_expiry(common)
            .into_iter()
            .chain(expiry)
            .map(|due| due.div_ceil(STEP_MS).saturating_mul(STEP_MS));

        self.consumers.reschedule(&*common.tables);
        let resumes = self
            .consumers
            .first_pause_end()
            .map(|until| common.now.saturating_add(until.saturating_sub(common.date())));
        messages.chain(unfinished).chain(resumes).chain(self.consumers.next_due()).min()
    }

    /// When the oldest run becomes too old.
    fn oldest_expiry(&self, common: &Common) -> Option<u64> {
        let time = self.index.oldest()?.time;
        Some(time.saturating_add(millis(self.config.keep?)).saturating_sub(common.calendar.paused_since(time)))
    }

    /// Goes on applying a pause of the log to the times to live.
    fn review_expiries(&mut self, steps: usize, common: &mut Common) {
        let Some(next) = self.review else { return };
        let expiries = self.expiries.starting_at(next, steps, &*common.tables);
        self.review = expiries.last().map(|(due, last)| (*due, last + 1));

        for (due, last) in expiries {
            if common.has_codes {
                self.move_expiry((due, last), common);
            } else if let Some(run) = self.index.get(last, &*common.tables)
                && due.saturating_sub(common.calendar.paused_since(run.time)) <= common.now
            {
                self.expire_run(&run, common);
            }
        }
    }

    /// Lists a run under the time at which it really expires, or not at all if it is gone.
    fn move_expiry(&mut self, listed @ (due, last): Pair, common: &mut Common) {
        let run = self.index.get(last, &*common.tables).filter(|run| run.last == last);
        let real = run.and_then(|run| common.expiry_of(&run));
        if real == Some(due) || !self.expiries.contains(listed, &*common.tables) {
            return;
        }

        self.expiries.remove(listed, &mut *common.tables);
        if let Some(real) = real.filter(|real| !self.expiries.contains((*real, last), &*common.tables)) {
            self.expiries.insert((real, last), &mut *common.tables);
        }
    }

    pub(crate) fn expire(&mut self, mut steps: usize, common: &mut Common) {
        self.review_expiries(steps, common);
        while steps > 0
            && self.oldest_expiry(common).is_some_and(|due| due <= common.now)
            && let Some(oldest) = self.index.oldest().cloned()
        {
            (self.trimmed, self.dropped_time, steps) = (oldest.last, oldest.time, steps - 1);
            self.expire_run(&oldest, common);
        }
        for listed @ (_, last) in self.expiries.take(common.now, steps, &*common.tables) {
            if common.has_codes {
                self.move_expiry(listed, common);
            }
            // It may have gone with a later value of its key.
            if let Some(run) = self.index.get(last, &*common.tables)
                && (!common.has_codes || common.expiry_of(&run).is_some_and(|due| due <= common.now))
            {
                self.expire_run(&run, common);
            }
        }
    }

    fn expire_run(&mut self, run: &Run, common: &mut Common) {
        let mirrors_key = common.has_takeovers() && self.is_mirror() && run.label.topic.starts_with("$kv.");
        let is_bucket = self.config.kind == StreamKind::Bucket || mirrors_key;
        let was_current = is_bucket && self.is_current(run, &*common.tables);
        self.remove(run, u64::MAX, common);
        if is_bucket {
            self.remove_older(run, common);
        }
        let ttl_ms = match self.rules() {
            None if was_current => MARKER_TTL_MS,
            Some(rules) if !run.label.deleted && rules.marker_ttl_ms > 0 && !rules.importing => {
                self.index.next_on(&run.label.topic, 0, &*common.tables).map_or(rules.marker_ttl_ms, |_| 0)
            }
            _ => 0,
        };
        // A mirror gets the hub's marker, under the hub's number.
        if ttl_ms > 0 && self.direction() != Some(CopyDirection::FromHub) {
            self.store_marker(&run.label, ttl_ms, common);
        }
    }

    /// Tells the readers of a topic that its message is gone.
    pub(crate) fn store_marker(&mut self, removed: &Label, ttl_ms: u64, common: &mut Common) {
        let marker = Arc::new(Label { deleted: true, ttl_ms, ..removed.clone() });
        self.store(Span::whole(Location::default(), 1), &marker, common);
    }
}
