use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::{MetricType, TypedMetric};
use sinew_wire::live::{DELIVER_BOUNDS_US, DELIVER_BUCKETS};

/// Upper bounds of the buckets in nanoseconds, from 50 us to 5,000 s in steps of 1, 2 and 5. A last, unbounded bucket
/// follows. A percentile is only as exact as its bucket, and a call to a model or for a report can take many minutes.
const BOUNDS: [u64; 25] = {
    let (mut bounds, mut bucket) = ([0; 25], 0);
    while bucket < bounds.len() {
        bounds[bucket] = [50_000, 100_000, 200_000][bucket % 3] * 10_u64.pow(bucket as u32 / 3);
        bucket += 1;
    }
    bounds
};

/// A latency histogram for hot paths: no lock, and one call for all messages of a run.
///
/// The histogram of prometheus-client takes a mutex for every observation.
#[derive(Debug, Clone, Default)]
pub struct Histogram(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    buckets: [AtomicU64; BOUNDS.len() + 1],
    sum_ns: AtomicU64,
}

impl Histogram {
    /// Records that `n` events took `elapsed` each.
    pub fn observe(&self, elapsed: Duration, n: u64) {
        let ns = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        let bucket = BOUNDS.partition_point(|bound| *bound < ns);
        self.0.buckets[bucket].fetch_add(n, Ordering::Relaxed);
        // Wraps after 584 years of latency added up.
        self.0.sum_ns.fetch_add(ns.saturating_mul(n), Ordering::Relaxed);
    }

    /// Events recorded so far in each bucket of the live view, the slowest in the last one. The bounds are
    /// [`DELIVER_BOUNDS_US`].
    pub fn buckets(&self) -> [u64; DELIVER_BUCKETS] {
        let mut counts = [0; DELIVER_BUCKETS];
        for (bound, count) in BOUNDS.into_iter().chain([u64::MAX]).zip(&self.0.buckets) {
            counts[DELIVER_BOUNDS_US.partition_point(|us| us * 1_000 < bound)] += count.load(Ordering::Relaxed);
        }
        counts
    }

    /// Events recorded so far.
    pub fn count(&self) -> u64 {
        self.0.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).sum()
    }
}

impl TypedMetric for Histogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Histogram {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let bounds = BOUNDS.iter().map(|ns| *ns as f64 / 1e9).chain([f64::INFINITY]);
        let counts = self.0.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed));
        let buckets: Vec<(f64, u64)> = bounds.zip(counts).collect();
        // The count is taken from the same reading as the buckets, so that the two agree in every scrape.
        let count = buckets.iter().map(|(_, count)| count).sum();
        let sum = self.0.sum_ns.load(Ordering::Relaxed) as f64 / 1e9;
        encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_live_view_gets_its_own_buckets() {
        let histogram = Histogram::default();
        for us in DELIVER_BOUNDS_US {
            histogram.observe(Duration::from_micros(us), 1);
            histogram.observe(Duration::from_micros(us + 1), 10);
        }

        let mut expected = [11; DELIVER_BUCKETS];
        (expected[0], expected[DELIVER_BUCKETS - 1]) = (1, 10);
        assert_eq!(histogram.buckets(), expected);
    }

    #[test]
    fn no_bucket_up_to_an_hour_spans_more_than_a_factor_of_two_and_a_half() {
        assert!(BOUNDS.windows(2).all(|pair| pair[0] < pair[1] && 2 * pair[1] <= 5 * pair[0]));
        assert!(Duration::from_nanos(BOUNDS[BOUNDS.len() - 1]).as_secs() > 3_600);
    }
}
