//! The statistics that mosquitto publishes under `$SYS/broker/`. They describe one node, so a session writes them into
//! its own queue instead of publishing them.

use std::time::{Duration, Instant};

use sinew_mqtt::names::STATISTICS;
use sinew_pubsub::Run;
use sinew_topic::{Pattern, Topic};

use super::ClientSession;
use crate::context::Context;

/// As on mosquitto.
const INTERVAL: Duration = Duration::from_secs(10);

impl ClientSession {
    /// If a new subscription asks for statistics, schedules them. With `last` it gets the current ones as retained values.
    pub(super) fn start_statistics(&mut self, pattern: &str, last: bool, now: Instant) {
        if !pattern.starts_with(STATISTICS) {
            return;
        }
        self.statistics_due.get_or_insert(now + INTERVAL);
        if last && let Ok(pattern) = Pattern::parse(pattern) {
            let wanted = self.statistics(now).filter(|run| pattern.matches(run.topic.as_str()));
            for mut run in wanted {
                run.retained = true;
                self.queue.deliver_own(run);
            }
        }
    }

    /// Queues the statistics if they are due and the client is connected.
    pub(super) fn send_statistics(&mut self, now: Instant) {
        if self.statistics_due.is_some_and(|at| at <= now) {
            self.statistics_due = Some(now + INTERVAL);
            if self.presence.entry.is_some() {
                self.statistics(now).for_each(|run| self.queue.deliver_own(run));
            }
        }
    }

    fn statistics(&self, now: Instant) -> impl Iterator<Item = Run> {
        values(&self.context, now).into_iter().filter_map(move |(name, value)| {
            let topic = Topic::parse(&format!("{STATISTICS}broker.{name}")).ok()?;
            Some(self.runs.single(topic, &[], value.as_bytes(), now))
        })
    }
}

fn values(Context { metrics, started, .. }: &Context, now: Instant) -> [(&'static str, String); 10] {
    let (received, sent) = (metrics.published.get(), metrics.delivered.get());
    [
        ("version", concat!("sinew version ", env!("CARGO_PKG_VERSION")).to_owned()),
        ("uptime", format!("{} seconds", now.saturating_duration_since(*started).as_secs())),
        ("clients.connected", metrics.clients.get().to_string()),
        ("subscriptions.count", metrics.subscriptions.get().to_string()),
        ("messages.received", received.to_string()),
        ("messages.sent", sent.to_string()),
        ("publish.messages.received", received.to_string()),
        ("publish.messages.sent", sent.to_string()),
        ("bytes.received", metrics.bytes_in.get().to_string()),
        ("bytes.sent", metrics.bytes_out.get().to_string()),
    ]
}
