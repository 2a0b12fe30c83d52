//! Stores and answers the publishes of NATS clients in another realm, which arrive as ordinary requests.

use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use serde_json::json;
use sinew_core::session::{Publish, REPLY_TO};
use sinew_wire::entry::Entry;
use sinew_wire::stream::Rejection;
use sinew_wire::{Headers, encode_header};

use crate::connection::{Claim, Connection};
use crate::format::error::ApiError;
use crate::format::publish::batch_id;
use crate::port::{Inbox, Port};

/// JetStream for all clients behind one link. It takes only publishes: the API stays in their own realm.
#[derive(Debug)]
pub struct RemoteClients {
    pub(crate) connection: Connection,
}

impl RemoteClients {
    /// Whether a request with this reply address is for a stream.
    pub fn claim(&mut self, topic: &str, reply: &str, entry: &Entry<'_>) -> Claim {
        if topic.starts_with("$JS.") {
            return Claim::No;
        }
        self.connection.claim(&publish(topic, reply, entry))
    }

    /// See [`Connection::withhold`].
    pub fn withhold(&mut self) {
        self.connection.withhold();
    }

    /// Stores the request that was just claimed. Call [`Self::flush`] after the last one.
    pub fn store(&mut self, topic: &str, reply: &str, entry: &Entry<'_>) {
        let port = Arc::clone(&self.connection.port);
        // Its messages without a reply address do not come this way, and would be stored one by one.
        if batch_id(entry.headers).is_some() {
            return refuse(&port, reply, Rejection::Invalid("an atomic batch cannot cross an uplink".to_owned()));
        }
        // A link carries much else, so it cannot wait as a client's connection does.
        if self.connection.is_full() {
            return refuse(&port, reply, Rejection::Unavailable("too many publishes wait".to_owned()));
        }
        if let Err(over) = port.log.store.permit().spend(entry.encoded_len(), Instant::now()) {
            return refuse(&port, reply, over.into());
        }

        let mut headers = BytesMut::new();
        for (key, value) in
            Headers::decode(entry.headers).unwrap_or_default().iter().filter(|(key, _)| *key != REPLY_TO)
        {
            let _was_valid_before = encode_header(key, value, &mut headers);
        }
        if let Err(refusal) = self.connection.publish(&publish(topic, reply, &Entry { headers: &headers, ..*entry })) {
            refuse(&port, reply, Rejection::Invalid(refusal.to_string()));
        }
    }

    /// Sends the writes that were gathered.
    pub fn flush(&mut self) {
        self.connection.flush();
    }

    /// Whether all publishes are answered.
    pub fn is_idle(&self) -> bool {
        self.connection.is_idle()
    }

    /// Waits for the next answer, and returns its address and payload. Cancel safe.
    pub async fn answer(&mut self) -> (Arc<str>, Bytes) {
        loop {
            match self.connection.pop() {
                // The status "no responders" is only for clients that have asked for it.
                Some(status) if status.payload.is_empty() => {
                    return (status.subject, error(Rejection::Unavailable("the hub cannot store it now".to_owned())));
                }
                Some(answer) => return (answer.subject, answer.payload),
                None => self.connection.changed().await,
            }
        }
    }
}

fn publish<'a>(topic: &'a str, reply: &'a str, entry: &Entry<'a>) -> Publish<'a> {
    let Entry { headers, payload, .. } = *entry;
    Publish { topic: topic.as_bytes(), reply: Some(reply), headers, payload, ..Publish::default() }
}

fn error(rejection: Rejection) -> Bytes {
    json!({ "error": ApiError::from(rejection), "stream": "", "seq": 0 }).to_string().into()
}

fn refuse(port: &Port, reply: &str, rejection: Rejection) {
    tracing::debug!(%rejection, "refused a JetStream publish of another realm");
    if let Some(inbox) = Inbox::parse(reply).filter(|_| !port.is_full()) {
        port.reply(&inbox, Bytes::new(), error(rejection));
    }
}
