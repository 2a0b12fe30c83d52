use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use super::histogram::Histogram;

/// Metrics whose values a component already tracks, read through a callback at each scrape.
///
/// Like [`Queues`](super::Queues), this is separate from [`Metrics`](super::Metrics) to avoid a reference cycle.
#[derive(Debug, Clone)]
pub struct Readings(Arc<Mutex<Vec<Family>>>);

/// A label value and its current number.
pub type Reading = (&'static str, u64);

/// The label value of a metric with a single series.
const UNLABELLED: &str = "";

type Read = Box<dyn Fn() -> Vec<Reading> + Send + Sync>;

enum Source {
    Named(Read),
    Labelled(Box<dyn Fn() -> Vec<(Labels, u64)> + Send + Sync>),
    Histogram(Histogram),
}

/// The names and values of one series' labels.
type Labels = Vec<(&'static str, String)>;

struct Family {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    source: Source,
}

impl Readings {
    /// Registers the collector. Call it once per registry.
    pub fn new(registry: &mut Registry) -> Self {
        let readings = Self(Arc::default());
        registry.sub_registry_with_prefix(super::PREFIX).register_collector(Box::new(readings.clone()));
        readings
    }

    /// Adds counters: `sinew_<name>_total{count="..."}`. `read` must not block.
    pub fn counters(
        &self,
        name: &'static str,
        help: &'static str,
        read: impl Fn() -> Vec<Reading> + Send + Sync + 'static,
    ) {
        self.add(name, help, MetricType::Counter, Box::new(read));
    }

    /// Adds gauges: `sinew_<name>{count="..."}`. `read` must not block.
    pub fn gauges(
        &self,
        name: &'static str,
        help: &'static str,
        read: impl Fn() -> Vec<Reading> + Send + Sync + 'static,
    ) {
        self.add(name, help, MetricType::Gauge, Box::new(read));
    }

    /// Adds one counter: `sinew_<name>_total`. `read` must not block.
    pub fn counter(&self, name: &'static str, help: &'static str, read: impl Fn() -> u64 + Send + Sync + 'static) {
        self.add(name, help, MetricType::Counter, Box::new(move || vec![(UNLABELLED, read())]));
    }

    /// Adds one gauge: `sinew_<name>`. `read` must not block.
    pub fn gauge(&self, name: &'static str, help: &'static str, read: impl Fn() -> u64 + Send + Sync + 'static) {
        self.add(name, help, MetricType::Gauge, Box::new(move || vec![(UNLABELLED, read())]));
    }

    /// Adds counters with the given labels. `read` must not block, and must bound the number of its rows.
    pub fn counters_by<const N: usize>(
        &self,
        name: &'static str,
        help: &'static str,
        labels: [&'static str; N],
        read: impl Fn() -> Vec<([String; N], u64)> + Send + Sync + 'static,
    ) {
        self.0.lock().push(Family { name, help, kind: MetricType::Counter, source: Source::labelled(labels, read) });
    }

    /// Adds gauges with the given labels. `read` must not block, and must bound the number of its rows.
    pub fn gauges_by<const N: usize>(
        &self,
        name: &'static str,
        help: &'static str,
        labels: [&'static str; N],
        read: impl Fn() -> Vec<([String; N], u64)> + Send + Sync + 'static,
    ) {
        self.0.lock().push(Family { name, help, kind: MetricType::Gauge, source: Source::labelled(labels, read) });
    }

    /// Adds a histogram: `sinew_<name>_seconds`.
    pub fn histogram(&self, name: &'static str, help: &'static str, histogram: Histogram) {
        self.0.lock().push(Family { name, help, kind: MetricType::Histogram, source: Source::Histogram(histogram) });
    }

    fn add(&self, name: &'static str, help: &'static str, kind: MetricType, read: Read) {
        self.0.lock().push(Family { name, help, kind, source: Source::Named(read) });
    }
}

impl Source {
    fn labelled<const N: usize>(
        labels: [&'static str; N],
        read: impl Fn() -> Vec<([String; N], u64)> + Send + Sync + 'static,
    ) -> Self {
        let row = move |(values, n): ([String; N], u64)| (labels.into_iter().zip(values).collect(), n);
        Self::Labelled(Box::new(move || read().into_iter().map(row).collect()))
    }
}

impl Collector for Readings {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for family in self.0.lock().iter() {
            let unit = matches!(family.source, Source::Histogram(_)).then_some(&Unit::Seconds);
            let mut rows = encoder.encode_descriptor(family.name, family.help, unit, family.kind)?;
            let encode = |row: MetricEncoder<'_>, value: u64| match family.kind {
                MetricType::Counter => ConstCounter::new(value).encode(row),
                _ => ConstGauge::new(value).encode(row),
            };
            match &family.source {
                Source::Histogram(histogram) => histogram.encode(rows)?,
                Source::Labelled(read) => {
                    for (labels, value) in read() {
                        encode(rows.encode_family(&labels)?, value)?;
                    }
                }
                Source::Named(read) => match read()[..] {
                    // Omit the empty braces, like every other metric without labels.
                    [(UNLABELLED, value)] => encode(rows, value)?,
                    ref named => {
                        for (name, value) in named {
                            encode(rows.encode_family(&[("count", *name)])?, *value)?;
                        }
                    }
                },
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Family").field("name", &self.name).finish_non_exhaustive()
    }
}
