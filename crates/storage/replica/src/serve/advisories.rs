//! Tells subscribers of the messages that a consumer with rules has given up, in the words of JetStream.

use std::time::{Duration, UNIX_EPOCH};

use parking_lot::Mutex;
use serde_json::json;
use sinew_connection::clock;
use sinew_pubsub::{Announcer, PubSub};
use sinew_stream::{Exhausted, Failure};
use sinew_topic::{ADVISORY_PREFIX, Topic};
use sinew_wire::PeerId;

use crate::host;

#[derive(Debug)]
pub(super) struct Advisories(Mutex<Announcer>);

impl Advisories {
    pub(super) fn new(pubsub: &PubSub, node: PeerId) -> Self {
        Self(Mutex::new(pubsub.announcer(node)))
    }

    pub(super) fn publish(&self, Exhausted { stream, consumer, failure }: &Exhausted, time_ms: u64) {
        let Failure { seq, delivery, deliveries, was_refused, .. } = *failure;
        let (event, kind) =
            if was_refused { ("MSG_TERMINATED", "terminated") } else { ("MAX_DELIVERIES", "max_deliver") };
        let mut advisory = json!({
            "type": format!("io.nats.jetstream.advisory.v1.{kind}"),
            "id": format!("{:06x}{:016x}", host::random() >> 40, host::random()),
            "timestamp": humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time_ms)).to_string(),
            "stream": stream,
            "consumer": consumer,
            "stream_seq": seq,
            "deliveries": deliveries,
        });
        if was_refused {
            advisory["consumer_seq"] = delivery.into();
        }
        let topic = Topic::parse(&format!("{ADVISORY_PREFIX}ADVISORY.CONSUMER.{event}.{stream}.{consumer}"));
        let publish = |topic| self.0.lock().publish(&topic, advisory.to_string().as_bytes(), clock::now()).ok();
        if topic.ok().and_then(publish).is_none() {
            tracing::warn!(stream, consumer, seq, "could not publish the advisory of a dead letter");
        }
    }
}
