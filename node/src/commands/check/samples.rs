//! The samples of `/metrics`. A node of every release has that page, and it shows the numbers that Prometheus alerts on.

use prometheus_parse::{Labels, Sample, Scrape, Value};

/// The samples of one scrape.
#[derive(Debug, Default)]
pub(crate) struct Samples(Vec<Sample>);

impl Samples {
    /// Parses a page, skipping lines that are not samples.
    pub(crate) fn parse(page: &str) -> Self {
        let scrape = Scrape::parse(page.lines().map(|line| Ok(line.to_owned())));
        Self(scrape.map(|scrape| scrape.samples).unwrap_or_default())
    }

    /// The only sample of this name.
    pub(crate) fn value(&self, name: &str) -> Option<f64> {
        self.named(name).next().map(|(_, value)| value)
    }

    /// The samples of this name, each with the value of this label.
    pub(super) fn rows(&self, name: &str, label: &str) -> impl Iterator<Item = (&str, f64)> {
        self.named(name).filter_map(move |(labels, value)| Some((labels.get(label)?, value)))
    }

    fn named(&self, name: &str) -> impl Iterator<Item = (&Labels, f64)> {
        self.0.iter().filter(move |sample| sample.metric == name).filter_map(|sample| match sample.value {
            Value::Counter(value) | Value::Gauge(value) | Value::Untyped(value) => Some((&sample.labels, value)),
            Value::Histogram(_) | Value::Summary(_) => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_read() {
        let page =
            "# HELP a b\na 1\nb{} 2\nc_total{reason=\"x\",more=\"y\"} 3.5 17\nc_total{reason=\"a, b\"} 4\nbroken\n";
        let samples = Samples::parse(page);
        assert_eq!((samples.value("a"), samples.value("b"), samples.value("d")), (Some(1.0), Some(2.0), None));
        let rows: Vec<_> = samples.rows("c_total", "reason").collect();
        assert_eq!(rows, [("x", 3.5), ("a, b", 4.0)]);
        assert_eq!(samples.rows("c_total", "more").collect::<Vec<_>>(), [("y", 3.5)]);
    }
}
