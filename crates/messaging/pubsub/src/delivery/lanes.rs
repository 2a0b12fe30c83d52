//! The parked parts of one publisher, in one queue for each subscriber that they wait for.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_core::Batch;
use sinew_topic::Pattern;
use sinew_wire::Control;

use super::blocked::Blocked;
use crate::node::Remote;
use crate::run::{Origin, Slice};
use crate::subscriber::Shared;
use crate::subscription::Subscription;

/// A paused publisher gets credit at most this often. The short pauses for a fast subscriber end without any.
const CREDIT_EVERY: Duration = Duration::from_millis(100);

/// A paused publisher gets one byte of credit for this many that leave a lane, so that the lane still shrinks.
const DRAINED_PER_CREDIT: usize = 2;

#[derive(Debug, Default)]
pub(super) struct Lanes {
    /// The bytes in one lane from which the publisher is blocked. `None` if it cannot be paused, and so parks nothing.
    pub(super) limit: Option<usize>,
    pub(super) by_key: HashMap<Key, Lane>,
    /// The other nodes whose holds are passed on to the publisher.
    pub(super) holders: Vec<Arc<Remote>>,
    /// The number of runs that were ever parked.
    runs: u64,
    /// The bytes of the parked runs. One that waits in several lanes counts once.
    bytes: Arc<AtomicUsize>,
    are_full: bool,
    due: Option<Instant>,
    paused: Vec<Pattern>,
    /// During a pause, the earliest time for the next credit.
    credit_at: Option<Instant>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Key {
    Queue(u64),
    /// The members of a queue group that have this pattern.
    Group(Arc<str>, Pattern),
}

#[derive(Debug)]
pub(super) struct Lane {
    pub(super) pattern: Pattern,
    /// The number of the run that has opened it.
    opened: u64,
    parts: VecDeque<(Blocked, Arc<ParkedRun>)>,
    bytes: usize,
    /// When the subscriber last made room.
    pub(super) progressed: Instant,
    /// Set while it pauses its pattern: the bytes that have left it, and have not been turned into credit.
    drained: Option<usize>,
}

/// Counts a run's bytes until its last part has left.
#[derive(Debug)]
pub(super) struct ParkedRun {
    number: u64,
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl Lanes {
    pub(super) const fn are_full(&self) -> bool {
        self.are_full
    }

    /// When the first part times out.
    pub(super) const fn due(&self) -> Option<Instant> {
        self.due
    }

    pub(super) fn paused(&self) -> &[Pattern] {
        &self.paused
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) const fn runs(&self) -> u64 {
        self.runs
    }

    /// Whether one of the first `runs` is still parked.
    pub(super) fn has_any_of(&self, runs: u64) -> bool {
        self.by_key.values().filter_map(|lane| lane.parts.front()).any(|(_, run)| run.number <= runs)
    }

    #[inline]
    pub(super) fn has_queue(&self, subscription: &Subscription) -> bool {
        !self.by_key.is_empty() && self.by_key.contains_key(&Key::Queue(subscription.key))
    }

    /// The lane behind whose parts this share has to wait. If several match, the earlier shares on its topic are in
    /// the oldest.
    #[inline]
    pub(super) fn of_share(&self, name: &str, share: &Slice) -> Option<&Key> {
        if self.by_key.is_empty() {
            return None;
        }

        let matches = |key: &Key| matches!(key, Key::Group(group, pattern) if **group == *name && pattern.matches(share.first_topic()));
        self.by_key.iter().filter(|(key, _)| matches(key)).min_by_key(|(_, lane)| lane.opened).map(|(key, _)| key)
    }

    /// Call it once for all parts of a run.
    pub(super) fn count_run(&mut self, part: &Blocked) -> Arc<ParkedRun> {
        let bytes = part.slice().map_or(0, |slice| slice.run().entries.len());
        self.runs += 1;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Arc::new(ParkedRun { number: self.runs, bytes, total: Arc::clone(&self.bytes) })
    }

    pub(super) fn push(&mut self, key: Key, pattern: Pattern, part: Blocked, run: Arc<ParkedRun>, now: Instant) {
        let opened = run.number;
        let new = || Lane { pattern, opened, parts: VecDeque::new(), bytes: 0, progressed: now, drained: None };
        self.by_key.entry(key).or_insert_with(new).push_back(part, run);
    }

    /// Call it after each change, with the patterns that other nodes hold. Returns whether the paused patterns have changed.
    pub(super) fn review(&mut self, mut paused: Vec<Pattern>, shared: &Shared) -> bool {
        self.by_key.retain(|_, lane| !lane.parts.is_empty());
        for lane in self.by_key.values_mut() {
            let least = shared.forwarding.hold_bytes / if lane.drained.is_some() { 2 } else { 1 };
            lane.drained = (lane.bytes >= least).then_some(lane.drained.unwrap_or(0));
            paused.extend(lane.drained.map(|_| lane.pattern.clone()));
        }

        // Like every queue, the lanes may not use more memory than remains free.
        let is_over_limit = self.by_key.values().any(|lane| Some(lane.bytes) > self.limit);
        self.are_full = is_over_limit || self.bytes() > shared.budget.free();
        self.due = self.by_key.values().filter_map(|lane| lane.deadline(shared.config.block_timeout)).min();

        // A pattern that is left out reaches the limit of its lane.
        paused.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
        paused.dedup();
        paused.truncate(Control::MAX_PAUSED);
        self.credit_at = self.credit_at.filter(|_| !paused.is_empty());
        std::mem::replace(&mut self.paused, paused) != self.paused
    }

    /// The credit that is due on the paused patterns. On each, the slowest of the lanes and the other nodes decides.
    pub(super) fn take_credit(&mut self, origin: &Origin, now: Instant) -> Vec<(String, u64)> {
        let mut credit = Vec::new();
        if self.paused.is_empty() || now < *self.credit_at.get_or_insert(now + CREDIT_EVERY) {
            return credit;
        }

        for pattern in &self.paused {
            let lanes = self.by_key.values_mut().filter(|lane| lane.pattern == *pattern);
            let drained: Vec<_> = lanes.filter_map(|lane| lane.drained.as_mut()).collect();
            let here = drained.iter().map(|bytes| **bytes / DRAINED_PER_CREDIT);
            let elsewhere = self.holders.iter().filter_map(|remote| remote.take_hold_credit(origin, pattern, 0));
            let Some(bytes @ 1..) = here.chain(elsewhere).min() else { continue };

            drained.into_iter().for_each(|drained| *drained -= bytes * DRAINED_PER_CREDIT);
            self.holders.iter().for_each(|remote| _ = remote.take_hold_credit(origin, pattern, bytes));
            credit.push((pattern.to_string(), bytes as u64));
            self.credit_at = Some(now + CREDIT_EVERY);
        }
        credit
    }
}

impl Lane {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Notes that the subscriber has made room for `bytes`.
    pub(super) fn note_progress(&mut self, bytes: usize, now: Instant) {
        self.progressed = now;
        self.drained = self.drained.map(|drained| drained.saturating_add(bytes));
    }

    /// When the first part times out.
    pub(super) fn deadline(&self, block_timeout: Duration) -> Option<Instant> {
        let slice = self.parts.front()?.0.slice()?;
        match slice.awaited().filter(|_| slice.is_acked()) {
            Some(ack) => Some(ack.deadline),
            None => self.progressed.checked_add(block_timeout),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.parts.len()
    }

    pub(super) fn pop_front(&mut self) -> Option<(Blocked, Arc<ParkedRun>)> {
        self.parts.pop_front().inspect(|(part, _)| self.bytes -= bytes_of(part))
    }

    pub(super) fn push_front(&mut self, part: Blocked, run: Arc<ParkedRun>) {
        self.bytes += bytes_of(&part);
        self.parts.push_front((part, run));
    }

    pub(super) fn push_back(&mut self, part: Blocked, run: Arc<ParkedRun>) {
        self.bytes += bytes_of(&part);
        self.parts.push_back((part, run));
    }
}

impl Drop for ParkedRun {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

fn bytes_of(part: &Blocked) -> usize {
    part.slice().map_or(0, Slice::bytes)
}
