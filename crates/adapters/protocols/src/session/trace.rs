//! Answers the headers with which `nats trace` asks where a message goes.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use serde_json::{Value, json};
use sinew_core::session::{Publish, PublishOptions};
use sinew_nats::{VERSION, escape_subject, subject_of};
use sinew_topic::{Topic, is_inbox};
use sinew_wire::entry::Entry;
use sinew_wire::{Headers, Refusal};

use super::ClientSession;
use super::warnings::Loss;

/// The header with the subject for the report.
const DESTINATION: &str = "Nats-Trace-Dest";

/// A report lists at most this many subscribers.
const MAX_LISTED: u64 = 1_000;

/// The number of nats-server for a connection that is no server.
const CLIENT: u8 = 0;

/// What the headers of a message ask for.
#[derive(Debug, Default)]
pub(super) struct Trace<'a> {
    report_to: Option<&'a str>,
    /// The message itself goes nowhere.
    is_probe: bool,
}

impl<'a> Trace<'a> {
    #[inline]
    fn of(headers: &'a [u8]) -> Option<Self> {
        if headers.is_empty() {
            return None;
        }

        // Most messages end here, which is cheaper than reading their keys as text.
        let headers = Headers::decode(headers).ok().filter(|headers| headers.get(DESTINATION).is_some())?;

        let mut trace = Self::default();
        for (key, value) in headers {
            match key {
                DESTINATION => trace.report_to = str::from_utf8(value).ok(),
                "Nats-Trace-Only" => trace.is_probe = matches!(&*value.to_ascii_lowercase(), b"1" | b"true" | b"on"),
                _ => {}
            }
        }
        trace.report_to.is_some().then_some(trace)
    }
}

impl ClientSession {
    /// From now on the client's messages may be traced. `client_id` is that of its `INFO`.
    pub(crate) fn answer_traces(&mut self, node_name: Arc<str>, client_id: u64) {
        self.traced_as = Some((node_name, client_id));
    }

    #[inline]
    pub(super) fn trace_of<'a>(&self, message: &Publish<'a>) -> Option<Trace<'a>> {
        self.traced_as.as_ref().and_then(|_| Trace::of(message.headers))
    }

    #[cold]
    pub(super) fn publish_traced(
        &mut self,
        message: &Publish<'_>,
        trace: &Trace<'_>,
        now: Instant,
    ) -> Result<u64, Refusal> {
        let result =
            if trace.is_probe { self.runs.allowed_topic(message.topic).map(|_| 0) } else { self.route(message, now) };

        let name = escape_subject(trace.report_to.unwrap_or_default(), false);
        let Ok(topic) = Topic::parse(&name) else { return result };
        let report = self.report(message, result.as_ref().err()).to_string();
        let entry = Entry { id: &[], headers: &[], payload: report.as_bytes() };

        // Only the client's own inbox needs no permission to publish.
        if is_inbox(&name) && !self.queue.matching(&topic).is_empty() {
            self.queue.deliver_own(self.runs.single(topic, &[], entry.payload, now));
        } else if let Err(reason) = self.runs.append(name.as_bytes(), PublishOptions::default(), entry, now) {
            self.warn_once(Loss::Publish, Some(&name), reason);
        }
        result
    }

    /// This node knows the subscribers of all others, so there is one report, without hops.
    fn report(&self, message: &Publish<'_>, refusal: Option<&Refusal>) -> Value {
        let context = &self.context;
        let (node_name, client_id) = self.traced_as.clone().unwrap_or_default();
        let time = humantime::format_rfc3339_micros(SystemTime::now()).to_string();
        let name = String::from_utf8_lossy(message.topic);
        let subject = sinew_nats::as_jetstream_key(subject_of(&name));

        let mut events = vec![json!({
            "type": "in",
            "ts": time,
            "kind": CLIENT,
            "cid": client_id,
            "name": self.warnings.name(),
            "acc": context.limits.realm,
            "subj": subject,
        })];
        if let Some(refusal) = refusal {
            events[0]["error"] = refusal.to_string().into();
        } else if let Ok(topic) = Topic::parse(&name) {
            let stream = context.jetstream.as_ref().and_then(|jetstream| jetstream.stream_for(&name));
            let subscribers = context.pubsub.subscribers(&topic).saturating_sub(stream.is_some().into());
            events
                .extend(stream.map(|stream| json!({ "type": "js", "ts": time, "stream": stream, "subject": subject })));
            events
                .extend((0..subscribers.min(MAX_LISTED)).map(|_| json!({ "type": "eg", "ts": time, "kind": CLIENT })));
        }

        json!({
            "server": { "name": &*node_name, "id": context.limits.node.to_string(), "ver": VERSION, "time": time },
            "request": { "msgsize": message.headers.len() + message.payload.len() },
            "events": events,
        })
    }
}
