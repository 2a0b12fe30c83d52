//! Messages in the JSON of the HTTP API.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use sinew_core::header_text;
use sinew_pubsub::LastMessage;
use sinew_wire::Headers;
use sinew_wire::entry::{Entries, Entry};

use crate::json;

pub fn message<'a>(topic: &'a str, entry: Entry<'a>, publisher: &'a str, seq: u64) -> json::Message<'a> {
    json::Message {
        topic,
        payload: json::Payload::of(entry.payload),
        headers: headers(entry.headers),
        publisher,
        seq,
        id: (!entry.id.is_empty()).then(|| String::from_utf8_lossy(entry.id)),
        retained: false,
    }
}

pub fn headers(encoded: &[u8]) -> BTreeMap<&str, json::Values<'_>> {
    let headers = Headers::decode(encoded).unwrap_or_default().iter();
    json::headers(headers.filter_map(|(key, value)| Some((key, header_text(key, value)?))))
}

/// The first `preview` bytes of a payload. Text stays text.
pub fn start_of(payload: &[u8], preview: Option<usize>) -> &[u8] {
    let Some(start) = preview.and_then(|length| payload.get(..length)) else { return payload };
    std::str::from_utf8(payload)
        .map_or(start, |text| (0..=start.len()).rev().find_map(|end| text.get(..end)).unwrap_or_default().as_bytes())
}

pub fn last(topic: &str, last: &LastMessage, retained: bool, preview: Option<usize>) -> Option<Value> {
    #[derive(Serialize)]
    struct Last<'a> {
        #[serde(flatten)]
        message: json::Message<'a>,
        size: usize,
        #[serde(skip_serializing_if = "Option::is_none")]
        unreadable: Option<String>,
    }
    let json = sinew_wire::arrays::entries_as_json(&last.entry, sinew_wire::MAX_STORED_PAYLOAD);

    // The payload that JSON cannot hold is shown as bytes, with the reason.
    let unreadable = json.as_ref().err().map(ToString::to_string);
    let ((_, entry), publisher) =
        (Entries::new(json.as_deref().unwrap_or(&last.entry)).next()?, last.publisher.to_string());
    let message = message(topic, Entry { payload: start_of(entry.payload, preview), ..entry }, &publisher, last.seq);
    serde_json::to_value(Last { message: json::Message { retained, ..message }, size: entry.payload.len(), unreadable })
        .ok()
}
