//! A stored message, as NATS clients get it.

use std::sync::Arc;

use bytes::Bytes;
use sinew_nats::header_block;
use sinew_wire::stream::StoredRun;
use sinew_wire::{Headers, arrays};

use super::publish::{KV_OPERATION, MARKER_REASON, MESSAGE_ID, TTL};
use super::time;

/// Why a message has its raw payload. A gap would not do: the clients of a bucket see no headers, and they end a listing
/// only at its last message.
pub(crate) const UNREADABLE: &str = "JSON cannot hold the arrays of this message";

#[derive(Debug, Clone)]
pub(crate) struct Stored {
    pub(crate) subject: Arc<str>,
    pub(crate) seq: u64,
    pub(crate) time_ms: u64,
    pub(crate) deliveries: u32,
    pub(crate) is_marker: bool,
    pub(crate) ttl_ms: u64,
    pub(crate) id: Bytes,
    pub(crate) headers: Bytes,
    pub(crate) payload: Bytes,
    pub(crate) run: Arc<StoredRun>,
}

impl Stored {
    /// The topics that its readers need the permission for. A dead letter also has that of its original.
    pub(crate) fn topics(&self) -> Vec<String> {
        let label = &self.run.label;
        label.source.iter().map(|source| &source.0).chain([&label.topic]).cloned().collect()
    }

    /// Like [`Self::headers`], with those that a direct get from the stream `alias` adds.
    pub(crate) fn direct_headers(&self, alias: &str, has_rules: bool, more: &[(&str, &str)]) -> Bytes {
        let seq = self.seq.to_string();
        let stamp = time::text(self.time_ms);
        let about = [
            ("Nats-Stream", alias),
            ("Nats-Subject", &self.subject),
            ("Nats-Sequence", &seq),
            ("Nats-Time-Stamp", &stamp),
        ];
        self.headers(has_rules, &[&about[..], more].concat())
    }

    /// The block of its headers and of `more`; empty for none. `has_rules` is about its stream.
    pub(crate) fn headers(&self, has_rules: bool, more: &[(&str, &str)]) -> Bytes {
        if self.headers.is_empty() && self.id.is_empty() && !self.is_marker && more.is_empty() {
            return Bytes::new();
        }
        let stored = Headers::decode(&self.headers).unwrap_or_default();
        let ttl = if self.is_marker { format!("{}s", self.ttl_ms / 1_000) } else { String::new() };
        // What Sinew's own clients and the stream itself do not write as headers.
        let mut implied = match (self.is_marker && stored.is_empty(), has_rules && self.ttl_ms > 0) {
            (true, true) => vec![(MARKER_REASON, "MaxAge"), (TTL, ttl.as_str()), (KV_OPERATION, "PURGE")],
            (true, false) => vec![(KV_OPERATION, "DEL")],
            (false, _) => Vec::new(),
        };
        let id = std::str::from_utf8(&self.id).ok().filter(|id| !id.is_empty() && stored.get(MESSAGE_ID).is_none());
        implied.extend(id.map(|id| (MESSAGE_ID, id)));
        implied.extend(arrays::is_marked(&self.headers).then_some(("Sinew-Unreadable", UNREADABLE)));
        implied.extend(more);
        header_block("", stored, &implied)
    }
}

/// The block of a message that has a status, such as `404 No Messages`.
pub(crate) fn status(status: &str, headers: &[(&str, &str)]) -> Bytes {
    header_block(status, Headers::default(), headers)
}
