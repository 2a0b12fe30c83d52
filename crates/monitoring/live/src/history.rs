//! The last 15 minutes of traffic: each node records its own, and a viewer's node adds them up.

use std::collections::VecDeque;
use std::time::Duration;

use serde::Serialize;
use sinew_wire::live::{DELIVER_BUCKETS, History, Step, Totals};

use crate::histogram::histogram_quantile;

/// A node's counters and its histogram of call latencies, both since its start.
pub type Counters = (Totals, [u64; DELIVER_BUCKETS]);

/// Records one node's history. Keeps the newest [`History::MAX_STEPS`] steps.
#[derive(Debug, Default)]
pub struct Recorder {
    /// Newest first.
    steps: VecDeque<Step>,
    /// Steps completed since the node started.
    completed: u64,
    previous: Counters,
}

impl Recorder {
    /// Completes the steps that have ended by `uptime`. Calls `read` only if there are any.
    pub fn advance(&mut self, uptime: Duration, read: impl FnOnce() -> Counters) {
        let ended = (uptime.as_secs() / History::STEP_SECS).saturating_sub(self.completed);
        if ended == 0 {
            return;
        }
        self.completed += ended;
        let (totals, latencies) = read();
        let (old, old_latencies) = std::mem::replace(&mut self.previous, (totals, latencies));
        let increase = |new: u64, old| u32::try_from(new.saturating_sub(old)).unwrap_or(u32::MAX);
        let mut step = Step {
            published: increase(totals.published, old.published),
            delivered: increase(totals.delivered, old.delivered),
            dropped: increase(totals.dropped, old.dropped),
            calls: increase(totals.calls, old.calls),
            latencies: std::array::from_fn(|bucket| increase(latencies[bucket], old_latencies[bucket])),
        };
        // Several steps end at once after the process was paused. The traffic belongs to the first of them.
        for _ in 0..ended.min(History::MAX_STEPS as u64 + 1) {
            self.steps.truncate(History::MAX_STEPS - 1);
            self.steps.push_front(std::mem::take(&mut step));
        }
    }

    /// The completed steps.
    pub fn history(&self) -> History {
        History { steps: self.steps.iter().copied().collect() }
    }
}

/// The sum of several nodes' histories. They are aligned at their newest step, so they differ by less than one step.
#[derive(Debug, Default)]
pub struct RealmHistory(Vec<Counters>);

/// One step of a [`RealmHistory`], as `/api/v1/history` shows it.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Point {
    /// The approximate middle of the step, as Unix time in milliseconds.
    pub time_ms: u64,
    /// Messages published per second.
    pub published: f64,
    /// Messages delivered per second.
    pub delivered: f64,
    /// Deliveries dropped per second.
    pub dropped: f64,
    /// Calls completed per second.
    pub calls: f64,
    /// Median call latency in microseconds, interpolated from a histogram; `None` without calls.
    pub p50_us: Option<u64>,
    /// The 95th percentile.
    pub p95_us: Option<u64>,
    /// The 99th percentile.
    pub p99_us: Option<u64>,
}

impl RealmHistory {
    /// Adds a node's history. Call it once per node.
    pub fn add(&mut self, history: &History) {
        self.0.resize(history.steps.len().clamp(self.0.len(), History::MAX_STEPS), Counters::default());
        for ((totals, latencies), step) in self.0.iter_mut().zip(&history.steps) {
            totals.published += u64::from(step.published);
            totals.delivered += u64::from(step.delivered);
            totals.dropped += u64::from(step.dropped);
            totals.calls += u64::from(step.calls);
            latencies.iter_mut().zip(step.latencies).for_each(|(sum, n)| *sum += u64::from(n));
        }
    }

    /// The steps, oldest first. `wall_ms` is when the histories were requested.
    pub fn points(&self, wall_ms: u64) -> Vec<Point> {
        let rate = |count: u64| count as f64 / History::STEP_SECS as f64;
        let point = |(age, (totals, latencies)): (usize, &Counters)| Point {
            time_ms: wall_ms.saturating_sub((age as u64 + 1) * History::STEP_SECS * 1_000),
            published: rate(totals.published),
            delivered: rate(totals.delivered),
            dropped: rate(totals.dropped),
            calls: rate(totals.calls),
            p50_us: histogram_quantile(latencies, 0.5),
            p95_us: histogram_quantile(latencies, 0.95),
            p99_us: histogram_quantile(latencies, 0.99),
        };
        self.0.iter().enumerate().rev().map(point).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node that publishes ten messages and completes one call of 50 to 100 us each second.
    fn run_for(seconds: u64) -> Recorder {
        let mut recorder = Recorder::default();
        (0..=seconds).for_each(|second| recorder.advance(Duration::from_secs(second), || counters(second)));
        recorder
    }

    fn counters(second: u64) -> Counters {
        let latencies = std::array::from_fn(|bucket| if bucket == 1 { second } else { 0 });
        (Totals { published: 10 * second, calls: second, ..Totals::default() }, latencies)
    }

    #[test]
    fn a_short_history_is_aligned_at_the_newest_step() {
        let mut realm = RealmHistory::default();
        realm.add(&run_for(3_600).history());
        realm.add(&run_for(12).history());
        let points = realm.points(1_000_000);
        assert_eq!((points.len(), points[0].time_ms), (180, 100_000));
        assert_eq!([0, 177, 178, 179].map(|n| points[n].published), [10.0, 10.0, 20.0, 20.0]);
        assert_eq!((points[179].calls, points[179].p50_us), (2.0, Some(75)));
    }

    #[test]
    fn a_pause_leaves_empty_steps() {
        let mut recorder = run_for(7);
        recorder.advance(Duration::from_secs(9), || panic!("no step has ended"));
        recorder.advance(Duration::from_secs(21), || counters(9));
        assert_eq!(recorder.history().steps.iter().map(|step| step.published).collect::<Vec<_>>(), [0, 0, 40, 50]);
        recorder.advance(Duration::MAX, || counters(10));
        assert_eq!(recorder.history().steps, [Step::default(); 180]);
    }
}
