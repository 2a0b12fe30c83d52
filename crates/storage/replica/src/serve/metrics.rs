//! The metrics of streams.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use sinew_observe::{Counter, Histogram, Readings};
use sinew_stream::State;
use sinew_wire::stream::StreamLimit;

/// Consumers with a series of their own. Only those with the most pending messages get one.
const MAX_SERIES: usize = 1_000;

#[derive(Debug, Clone, Default)]
pub(super) struct StreamMetrics {
    pub(super) durable: Histogram,
    pub(super) stored: Counter,
    pub(super) deferred: Counter,
    pub(super) lost_queue_full: Counter,
    pub(super) lost_no_leader: Counter,
    pub(super) lost_rejected: Counter,
    /// The patterns of all streams, as far as this node knows them.
    pub(super) patterns: Arc<AtomicU64>,
}

impl StreamMetrics {
    pub(super) fn export(&self, readings: &Readings) {
        let Self { durable, stored, deferred, lost_queue_full, lost_no_leader, lost_rejected, .. } = self.clone();
        readings.histogram("durable", "Time from a durable publish to its acknowledgement", durable);
        readings.counter("stored", "Messages that this replica has applied to streams", move || stored.get());
        let help = "Stream requests that clients had to repeat because a queue was full";
        readings.counter("stream_requests_deferred", help, move || deferred.get());
        let lost = [("queue_full", lost_queue_full), ("no_leader", lost_no_leader), ("rejected", lost_rejected)];
        readings.counters_by(
            "not_stored",
            "Plain publishes on the topics of streams that might not have been stored",
            ["reason"],
            move || lost.iter().map(|(reason, messages)| ([(*reason).to_owned()], messages.get())).collect(),
        );
    }
}

pub(super) fn consumer_lag(state: &State) -> Vec<([String; 2], u64)> {
    let mut rows = Vec::new();
    for stream in state.streams().filter(|stream| stream.consumers > 0) {
        let name = stream.config.name;
        rows.extend(state.consumers(&name).map(|consumer| ([name.clone(), consumer.config.name], consumer.pending)));
    }
    rows.sort_by_key(|(_, pending)| std::cmp::Reverse(*pending));
    rows.truncate(MAX_SERIES);
    rows
}

pub(super) fn table_sizes(state: &State) -> Vec<([String; 1], u64)> {
    by_table(|limit| Some(state.used(limit)))
}

pub(super) fn table_limits(state: &State) -> Vec<([String; 1], u64)> {
    by_table(|limit| state.has_limit(limit).then(|| limit.allowed()))
}

fn by_table(value: impl Fn(StreamLimit) -> Option<usize>) -> Vec<([String; 1], u64)> {
    use StreamLimit::{Clients, Ids, Keys, Runs, Streams};
    let tables = [("streams", Streams), ("keys", Keys), ("ids", Ids), ("clients", Clients), ("runs", Runs)];
    tables.into_iter().filter_map(|(name, limit)| Some(([name.to_owned()], value(limit)? as u64))).collect()
}
