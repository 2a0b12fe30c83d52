//! A consumer: a position in a stream, and the unacknowledged messages before it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sinew_topic::Pattern;
use sinew_wire::stream::{ConsumerConfig, ConsumerInfo, PAGE_BYTES, Pull};

use crate::index::{Index, Piece, Run};

/// Unacknowledged messages per worker. At the limit its pulls wait.
const MAX_PER_WORKER: usize = 1_000;

/// Leased, delayed and failed messages per consumer. At the limit it delivers no new ones.
const MAX_OPEN: usize = 1_000_000;

/// The pause after the first, second and later failed deliveries.
const BACKOFF_MS: [u64; 5] = [0, 1_000, 5_000, 30_000, 120_000];

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// An unacknowledged message before the consumer's position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Open {
    pub(crate) deliveries: u32,
    pub(crate) phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    Ready,
    Delayed { until: u64 },
    Leased { until: u64, worker: u64, pull: u64 },
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The first message that was never considered for delivery.
    pub(crate) next: u64,
    /// The matching messages from `next` on.
    pub(crate) backlog: u64,
    pub(crate) dead: u64,
    pub(crate) missed: u64,
}

#[derive(Debug)]
pub(crate) struct Consumer {
    pub(crate) config: ConsumerConfig,
    filter: Vec<Pattern>,
    pub(crate) progress: Progress,
    /// Changed only by `set` and `close`, which maintain the three indexes below.
    pub(crate) open: BTreeMap<u64, Open>,
    ready: BTreeSet<u64>,
    /// Deadline and sequence number.
    timers: BTreeSet<(u64, u64)>,
    /// The pull number for each worker and sequence number.
    leases: BTreeMap<(u64, u64), u64>,
}

impl Consumer {
    pub(crate) fn new(config: ConsumerConfig, filter: Vec<Pattern>, progress: Progress) -> Self {
        let (open, ready, timers, leases) = Default::default();
        Self { config, filter, progress, open, ready, timers, leases }
    }

    pub(crate) fn info(&self) -> ConsumerInfo {
        let mut info = ConsumerInfo::new(self.config.clone());
        info.pending = self.progress.backlog + self.open.len() as u64;
        info.in_progress = self.leases.len() as u64;
        info.retrying = self.open.len() as u64 - info.in_progress;
        (info.dead, info.missed) = (self.progress.dead, self.progress.missed);
        info
    }

    fn wants(&self, run: &Run) -> bool {
        self.filter.is_empty() || self.filter.iter().any(|pattern| pattern.matches(&run.label.topic))
    }

    pub(crate) fn on_stored(&mut self, run: &Run) {
        if self.wants(run) {
            self.progress.backlog += run.messages_from(self.progress.next);
        } else if self.progress.backlog == 0 {
            self.progress.next = self.progress.next.max(run.last + 1);
        }
    }

    pub(crate) fn on_removed(&mut self, run: &Run) {
        if self.wants(run) {
            let (unseen, open) = (run.messages_from(self.progress.next), self.open_in(run.first(), run.last));
            self.progress.backlog = self.progress.backlog.saturating_sub(unseen);
            self.progress.missed += unseen + open.len() as u64;
            open.into_iter().for_each(|(seq, _)| self.close(seq));
        }
    }

    pub(crate) fn open_in(&self, first: u64, last: u64) -> Vec<(u64, Open)> {
        self.open.range(first..).take_while(|(seq, _)| **seq <= last).map(|(seq, open)| (*seq, *open)).collect()
    }

    /// The sequence and pull numbers of the messages that a worker holds.
    pub(crate) fn held_by(&self, worker: u64) -> impl Iterator<Item = (u64, u64)> {
        self.leases.range((worker, 0)..=(worker, u64::MAX)).map(|((_, seq), pull)| (*seq, *pull))
    }

    pub(crate) fn room_of(&self, worker: u64) -> usize {
        MAX_PER_WORKER.saturating_sub(self.held_by(worker).count())
    }

    /// An upper bound of the messages that pulls would get now. Those in the backlog may turn out to be delayed.
    pub(crate) fn available(&self) -> u64 {
        self.ready.len() as u64 + if self.open.len() < MAX_OPEN { self.progress.backlog } else { 0 }
    }

    pub(crate) fn next_due(&self) -> Option<u64> {
        self.timers.first().map(|(due, _)| *due)
    }

    pub(crate) fn set(&mut self, seq: u64, deliveries: u32, phase: Phase) {
        self.close(seq);
        self.open.insert(seq, Open { deliveries, phase });
        match phase {
            Phase::Ready => self.ready.insert(seq),
            Phase::Delayed { until } => self.timers.insert((until, seq)),
            Phase::Leased { until, worker, pull } => {
                self.leases.insert((worker, seq), pull);
                self.timers.insert((until, seq))
            }
        };
    }

    pub(crate) fn close(&mut self, seq: u64) {
        let Some(open) = self.open.remove(&seq) else { return };
        match open.phase {
            Phase::Ready => self.ready.remove(&seq),
            Phase::Delayed { until } => self.timers.remove(&(until, seq)),
            Phase::Leased { until, worker, .. } => {
                self.leases.remove(&(worker, seq));
                self.timers.remove(&(until, seq))
            }
        };
    }

    pub(crate) fn lease(&mut self, seq: u64, deliveries: u32, worker: u64, pull: u64, now: u64) {
        let until = now.saturating_add(millis(self.config.ack_wait));
        self.set(seq, deliveries, Phase::Leased { until, worker, pull });
    }

    /// Schedules the redelivery of an open message, or adds it to `dead` if that was its last delivery.
    pub(crate) fn fail(&mut self, seq: u64, delay: Option<u64>, now: u64, dead: &mut Vec<u64>) {
        let deliveries = self.open[&seq].deliveries;
        if deliveries >= self.config.max_deliveries {
            return self.give_up(seq, dead);
        }
        let backoff = BACKOFF_MS[(deliveries as usize).clamp(1, BACKOFF_MS.len()) - 1];
        let phase = match delay.unwrap_or(backoff) {
            0 => Phase::Ready,
            delay => Phase::Delayed { until: now.saturating_add(delay) },
        };
        self.set(seq, deliveries, phase);
    }

    pub(crate) fn give_up(&mut self, seq: u64, dead: &mut Vec<u64>) {
        self.close(seq);
        self.progress.dead += 1;
        dead.push(seq);
    }

    /// Ends the leases and delays that are over. Returns the new dead letters.
    pub(crate) fn expire(&mut self, now: u64) -> Vec<u64> {
        let mut dead = Vec::new();
        while let Some(&(due, seq)) = self.timers.first()
            && due <= now
        {
            match self.open[&seq] {
                Open { phase: Phase::Leased { .. }, .. } => self.fail(seq, None, now, &mut dead),
                Open { deliveries, .. } => self.set(seq, deliveries, Phase::Ready),
            }
        }
        dead
    }

    /// Leases messages to a worker, redeliveries first. A repeated pull gets the messages of the original.
    pub(crate) fn pull(&mut self, pull: &Pull, index: &Index, now: u64) -> Vec<Piece> {
        let earlier: Vec<u64> =
            self.held_by(pull.worker).filter(|held| held.1 == pull.number).map(|held| held.0).collect();
        let repeat = !earlier.is_empty();
        let room = if repeat { earlier.len() } else { self.room_of(pull.worker).min(pull.max as usize) };
        let mut taken = Taken { pieces: Vec::new(), bytes: 0, room };
        for seq in if repeat { earlier } else { self.ready.iter().copied().take(room).collect() } {
            let deliveries = self.open[&seq].deliveries.saturating_add(u32::from(!repeat));
            if !index.get(seq).is_some_and(|run| taken.add(run, seq, deliveries)) {
                return taken.pieces;
            }
            self.lease(seq, deliveries, pull.worker, pull.number, now);
        }
        self.pull_backlog(pull, index, now, &mut taken);
        taken.pieces
    }

    fn pull_backlog(&mut self, pull: &Pull, index: &Index, now: u64, taken: &mut Taken) {
        for run in index.from(self.progress.next) {
            if !self.wants(run) {
                self.progress.next = run.last + 1;
                continue;
            }
            let until = run.time.saturating_add(run.label.delay_ms);
            for seq in run.first().max(self.progress.next)..=run.last {
                if self.open.len() >= MAX_OPEN {
                    return;
                } else if until > now {
                    self.set(seq, 0, Phase::Delayed { until });
                } else if taken.add(run, seq, 1) {
                    self.lease(seq, 1, pull.worker, pull.number, now);
                } else {
                    return;
                }
                self.progress.next = seq + 1;
                self.progress.backlog = self.progress.backlog.saturating_sub(1);
            }
        }
    }
}

/// The messages of one pull.
struct Taken {
    pieces: Vec<Piece>,
    bytes: usize,
    room: usize,
}

impl Taken {
    /// Returns `false` if the response is full.
    fn add(&mut self, run: &Run, seq: u64, deliveries: u32) -> bool {
        match self.pieces.last_mut() {
            _ if self.room == 0 => return false,
            Some(piece) if piece.run.last + 1 == seq && seq > run.first() && piece.deliveries == deliveries => {
                piece.run.last = seq;
                piece.run.span.messages += 1;
            }
            Some(_) if self.bytes + run.response_bytes() > PAGE_BYTES => return false,
            _ => {
                self.bytes += run.response_bytes();
                self.pieces.push(Piece { run: run.part(seq, seq), deliveries });
            }
        }
        self.room -= 1;
        true
    }
}
