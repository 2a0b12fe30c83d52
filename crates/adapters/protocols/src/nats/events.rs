//! The events that nats-server publishes under `$SYS` when a client connects and disconnects.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use sinew_connection::End;
use sinew_nats::{Connect, Traffic, VERSION};
use sinew_pubsub::Announcer;
use sinew_topic::{EVENTS_PREFIX, Topic};
use sinew_wire::{Limit, MAX_NAME, Refusal};
use tracing::warn;

use super::monitor::timestamp;
use crate::connection::Remote;
use crate::context::Context;

/// A client, with the field names of nats-server.
#[derive(Debug, Serialize)]
pub(super) struct Client {
    start: String,
    host: String,
    id: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) user: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    lang: String,
    ver: String,
    kind: &'static str,
    client_type: &'static str,
}

impl Client {
    pub(super) fn new(id: u64, connect: &Connect, remote: &Remote) -> Box<Self> {
        let short = |text: &Option<String>| text.as_deref().unwrap_or_default().chars().take(MAX_NAME).collect();
        Box::new(Self {
            start: timestamp(SystemTime::now()),
            host: remote.address.ip().to_canonical().to_string(),
            id,
            user: short(&connect.user),
            name: short(&connect.name),
            lang: short(&connect.lang),
            ver: short(&connect.version),
            kind: "Client",
            client_type: if remote.websocket { "websocket" } else { "nats" },
        })
    }
}

#[derive(Debug)]
pub(super) struct Events {
    context: Arc<Context>,
    node_name: String,
    /// The realm, as one token.
    account: String,
    connects: Topic,
    disconnects: Topic,
    /// With the number of the last event.
    announcer: Mutex<(Announcer, u64)>,
}

impl Events {
    pub(super) fn new(context: &Arc<Context>, node_name: String) -> Self {
        let account =
            context.limits.realm.replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-', "_");
        let topic =
            |event| Topic::parse(&format!("{EVENTS_PREFIX}{account}.{event}")).expect("a realm has a short name");
        let (connects, disconnects) = (topic("CONNECT"), topic("DISCONNECT"));
        let announcer = Mutex::new((context.pubsub.announcer(context.limits.node), 0));
        Self { context: Arc::clone(context), node_name, account, connects, disconnects, announcer }
    }

    pub(super) fn connected(&self, client: &Client) {
        self.publish(
            &self.connects,
            || json!({ "type": "io.nats.server.advisory.v1.client_connect", "client": client }),
        );
    }

    /// As on nats-server, `sent` is what the client has sent.
    pub(super) fn disconnected(&self, client: &Client, traffic: Traffic, end: &End) {
        self.publish(&self.disconnects, || {
            let mut event = json!({
                "type": "io.nats.server.advisory.v1.client_disconnect",
                "client": client,
                "sent": { "msgs": traffic.in_msgs, "bytes": traffic.in_bytes },
                "received": { "msgs": traffic.out_msgs, "bytes": traffic.out_bytes },
                "reason": reason(end),
            });
            event["client"]["stop"] = timestamp(SystemTime::now()).into();
            event
        });
    }

    fn publish(&self, topic: &Topic, event: impl FnOnce() -> Value) {
        if !self.context.pubsub.is_wanted(topic) {
            return;
        }
        let (mut event, time) = (event(), timestamp(SystemTime::now()));
        let (announcer, seq) = &mut *self.announcer.lock();
        *seq += 1;
        let node = self.context.limits.node.to_string();
        event["id"] = format!("{:022x}", rand::random::<u128>() >> 40).into();
        event["client"]["acc"] = self.account.as_str().into();
        event["server"] = json!({ "name": self.node_name, "id": node, "ver": VERSION, "seq": seq, "time": time });
        event["timestamp"] = time.into();
        if let Err(reason) = announcer.publish(topic, event.to_string().as_bytes(), Instant::now()) {
            self.context.refused_messages.inc();
            warn!(%topic, %reason, "could not publish the event of a NATS client");
        }
    }
}

/// In the words of nats-server, where it has the same reason.
fn reason(end: &End) -> String {
    match end {
        End::Eof | End::Goodbye(_) => "Client Closed",
        End::Broken(_) => "Read Error",
        End::Silent(_) => "Stale Connection",
        End::Closed(refusal) | End::Refused(refusal) => match refusal {
            Refusal::Draining => "Server Shutdown",
            Refusal::Protocol(_) => "Protocol Violation",
            Refusal::Denied(_) => "Authentication Failure",
            Refusal::Idle(_) => "Stale Connection",
            Refusal::Limit { limit: Limit::MessageBytes, .. } => "Maximum Message Payload Exceeded",
            other => return other.to_string(),
        },
    }
    .to_owned()
}
