//! A stored message, as NATS clients get it.

use std::sync::Arc;

use bytes::Bytes;
use sinew_nats::header_block;
use sinew_wire::Headers;
use sinew_wire::entry::{self, Entries, EntryLimits};
use sinew_wire::stream::StoredRun;

use super::names;
use super::publish::{KV_OPERATION, MARKER_REASON, MESSAGE_ID, TTL};

#[derive(Debug, Clone)]
pub(crate) struct Stored {
    pub(crate) subject: Arc<str>,
    pub(crate) seq: u64,
    pub(crate) time_ms: u64,
    pub(crate) deliveries: u32,
    is_marker: bool,
    ttl_ms: u64,
    id: Bytes,
    headers: Bytes,
    pub(crate) payload: Bytes,
}

impl Stored {
    /// The messages of a page. `None` if the entries are not those of the runs.
    pub(crate) fn split(runs: &[StoredRun], mut entries: Bytes) -> Option<Vec<Self>> {
        let mut messages = Vec::with_capacity(runs.len());
        for StoredRun { label, first_seq, time_ms, deliveries, bytes } in runs {
            let limits = EntryLimits { payload: usize::MAX, headers: usize::MAX };
            entry::validate(entries.get(..*bytes as usize)?, &limits).ok()?;
            let (block, subject) = (entries.split_to(*bytes as usize), Arc::from(names::subject(&label.topic)));
            messages.extend((*first_seq..=u64::MAX).zip(Entries::new(&block)).map(|(seq, (_, entry))| {
                let [id, headers, payload] = [entry.id, entry.headers, entry.payload].map(|part| block.slice_ref(part));
                let (subject, is_marker, ttl_ms) = (Arc::clone(&subject), label.deleted, label.ttl_ms);
                Self {
                    subject,
                    seq,
                    time_ms: *time_ms,
                    deliveries: *deliveries,
                    is_marker,
                    ttl_ms,
                    id,
                    headers,
                    payload,
                }
            }));
        }
        Some(messages)
    }

    /// The block of its headers and of `more`; empty for none. `has_rules` is about its stream.
    pub(crate) fn headers(&self, has_rules: bool, more: &[(&str, &str)]) -> Bytes {
        if self.headers.is_empty() && self.id.is_empty() && !self.is_marker && more.is_empty() {
            return Bytes::new();
        }
        let (stored, ttl) = (Headers::decode(&self.headers).unwrap_or_default(), format!("{}s", self.ttl_ms / 1_000));
        // What Sinew's own clients and the stream itself do not write as headers.
        let mut implied = match (self.is_marker && stored.is_empty(), has_rules && self.ttl_ms > 0) {
            (true, true) => vec![(MARKER_REASON, "MaxAge"), (TTL, ttl.as_str()), (KV_OPERATION, "PURGE")],
            (true, false) => vec![(KV_OPERATION, "DEL")],
            (false, _) => Vec::new(),
        };
        let id = std::str::from_utf8(&self.id).ok().filter(|id| !id.is_empty() && stored.get(MESSAGE_ID).is_none());
        implied.extend(id.map(|id| (MESSAGE_ID, id)));
        implied.extend(more);
        header_block("", stored, &implied)
    }
}

/// The block of a message that has a status, such as `404 No Messages`.
pub(crate) fn status(status: &str, headers: &[(&str, &str)]) -> Bytes {
    header_block(status, Headers::default(), headers)
}
