use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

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

struct Family {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    read: Read,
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

    fn add(&self, name: &'static str, help: &'static str, kind: MetricType, read: Read) {
        self.0.lock().push(Family { name, help, kind, read });
    }
}

impl Collector for Readings {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for family in self.0.lock().iter() {
            let mut rows = encoder.encode_descriptor(family.name, family.help, None, family.kind)?;
            let encode = |row: MetricEncoder<'_>, value: u64| match family.kind {
                MetricType::Counter => ConstCounter::new(value).encode(row),
                _ => ConstGauge::new(value).encode(row),
            };
            match (family.read)()[..] {
                // Omit the empty braces, like every other metric without labels.
                [(UNLABELLED, value)] => encode(rows, value)?,
                ref named => {
                    for (name, value) in named {
                        encode(rows.encode_family(&[("count", *name)])?, *value)?;
                    }
                }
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
