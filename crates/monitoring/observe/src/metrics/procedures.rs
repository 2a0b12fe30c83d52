//! The calls of this node's clients, by procedure and version.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Unit;
use sinew_wire::call::Status;
use sinew_wire::rollout::MAX_VERSION;

use super::histogram::Histogram;

/// The most pairs of a procedure and a version that have series of their own.
const MAX_PAIRS: usize = 256;

/// The procedure that stands for all further pairs. No procedure can have this name.
const OTHERS: &str = "*";

/// The series of one procedure and version. Recording takes no lock, and looks nothing up.
#[derive(Debug, Default)]
pub struct CallSeries {
    outcomes: [AtomicU64; Status::ALL.len()],
    seconds: Histogram,
}

impl CallSeries {
    /// Counts a call, and its time if that is a latency.
    pub fn record(&self, outcome: Status, latency: Option<Duration>) {
        self.outcomes[outcome as usize].fetch_add(1, Ordering::Relaxed);
        if let Some(latency) = latency {
            self.seconds.observe(latency, 1);
        }
    }
}

/// Hands out the [`CallSeries`]. When the table is full, a pair whose series nobody holds makes room. If there is none,
/// the new pair shares the series of the procedure `*`.
#[derive(Debug, Clone, Default)]
pub struct ProcedureMetrics(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    /// Each with the turn in which it was last handed out.
    pairs: BTreeMap<(String, String), (Arc<CallSeries>, u64)>,
    others: Option<Arc<CallSeries>>,
    turn: u64,
}

impl ProcedureMetrics {
    /// The series of a version that has a provider. The version may be empty.
    pub fn of_provider(&self, procedure: &str, version: &str) -> Arc<CallSeries> {
        self.0.lock().series(procedure, version, MAX_PAIRS)
    }

    /// The series of calls that have reached no provider. Callers can invent such names, so they leave half of the
    /// table to the others.
    pub fn without_provider(&self, procedure: &str, version: &str) -> Arc<CallSeries> {
        self.0.lock().series(procedure, version, MAX_PAIRS / 2)
    }
}

impl Table {
    fn series(&mut self, procedure: &str, version: &str, max: usize) -> Arc<CallSeries> {
        let end = (0..=MAX_VERSION).rfind(|end| version.is_char_boundary(*end)).unwrap_or(0);
        let key = (procedure.to_owned(), version[..end].to_owned());
        if !self.pairs.contains_key(&key) && self.pairs.len() >= max && !self.make_room() {
            return Arc::clone(self.others.get_or_insert_default());
        }

        self.turn += 1;
        let (series, turn) = self.pairs.entry(key).or_default();
        *turn = self.turn;
        Arc::clone(series)
    }

    fn make_room(&mut self) -> bool {
        let unused = self.pairs.iter().filter(|(_, (series, _))| Arc::strong_count(series) == 1);
        let oldest = unused.min_by_key(|(_, (_, turn))| *turn).map(|(key, _)| key.clone());
        oldest.is_some_and(|key| self.pairs.remove(&key).is_some())
    }
}

impl Collector for ProcedureMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // A copy, because a call may wait for this lock.
        let rows: Vec<_> = {
            let table = self.0.lock();
            let pairs = table.pairs.iter().map(|(key, (series, _))| (key.clone(), Arc::clone(series)));
            let others = table.others.iter().map(|series| ((OTHERS.to_owned(), String::new()), Arc::clone(series)));
            pairs.chain(others).collect()
        };

        let help = "Calls of this node's clients, by procedure, version and how they ended";
        let mut calls = encoder.encode_descriptor("procedure_calls", help, None, MetricType::Counter)?;
        for ((procedure, version), series) in &rows {
            for (outcome, count) in Status::ALL.into_iter().zip(&series.outcomes) {
                let labels = [("procedure", &**procedure), ("version", version), ("outcome", outcome.as_str())];
                ConstCounter::new(count.load(Ordering::Relaxed)).encode(calls.encode_family(&labels)?)?;
            }
        }

        let help = "Time from a client's request to its answer, by procedure and version";
        let mut times =
            encoder.encode_descriptor("procedure_call", help, Some(&Unit::Seconds), MetricType::Histogram)?;
        for ((procedure, version), series) in &rows {
            series.seconds.encode(times.encode_family(&[("procedure", &**procedure), ("version", version)])?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;

    use super::*;

    fn text(metrics: &ProcedureMetrics) -> String {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(metrics.clone()));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text
    }

    #[test]
    fn a_version_stays_text() {
        let metrics = ProcedureMetrics::default();
        metrics.of_provider("a", r#"2"} 7\"#).record(Status::Ok, Some(Duration::from_millis(1)));

        let text = text(&metrics);
        assert!(text.contains(r#"procedure_calls_total{procedure="a",version="2\"} 7\\",outcome="ok"} 1"#), "{text}");
        assert!(text.contains(r#"procedure_call_seconds_count{procedure="a",version="2\"} 7\\"} 1"#), "{text}");
    }

    #[test]
    fn the_series_are_bounded_and_lose_no_call() {
        let metrics = ProcedureMetrics::default();
        let invented: Vec<_> = (0..1_000).map(|n| metrics.without_provider(&format!("x{n}"), "")).collect();
        let mut real: Vec<_> = (0..1_000).map(|n| metrics.of_provider("a", &n.to_string())).collect();
        invented.iter().chain(&real).for_each(|series| series.record(Status::Ok, None));

        let full = text(&metrics);
        let counts = full.lines().filter_map(|line| line.split_once(r#"outcome="ok"} "#)?.1.parse::<u64>().ok());
        assert_eq!((counts.clone().count(), counts.sum()), (MAX_PAIRS + 1, 2_000));
        assert!(full.contains(r#"version="127""#));

        // A version that has gone makes room for the next one.
        real.remove(0);
        metrics.of_provider("a", "next");
        let later = text(&metrics);
        assert!(later.contains(r#"version="next""#) && !later.contains(r#"version="0""#));
    }
}
