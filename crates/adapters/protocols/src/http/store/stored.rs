//! The JSON of a message from a stream.

use serde_json::{Value, json};
use sinew_core::header_text;
use sinew_core::session::MQTT_FIELDS;
use sinew_observe::wall_clock_ms;
use sinew_replica::serve::StoredMessage;
use sinew_survey::shown;
use sinew_wire::arrays::{self, ArrayError};
use sinew_wire::entry::Entry;
use sinew_wire::stream::{ATTEMPTS_HEADER, ERROR_HEADER};
use sinew_wire::{Headers, MAX_STORED_PAYLOAD};

use crate::json::{Payload, time};

/// The message with lists in place of its arrays. `None` if it has no arrays.
pub(super) fn converted(stored: &StoredMessage) -> Result<Option<StoredMessage>, ArrayError> {
    if !stored.has_arrays() {
        return Ok(None);
    }

    let (headers, payload) = arrays::value_as_json(&stored.headers, &stored.payload, MAX_STORED_PAYLOAD)?;
    Ok(Some(StoredMessage { headers: headers.freeze(), payload: payload.into(), ..stored.clone() }))
}

/// As `sinew sub --from --json` prints it. `size` is that of the whole payload.
pub(super) fn as_message(stored: &StoredMessage, preview: Option<usize>) -> Value {
    let (label, payload) = (&stored.run.label, shown::start_of(&stored.payload, preview));
    let mut message = json!(shown::message(
        &label.topic,
        Entry { payload, ..stored.entry() },
        &label.publisher.to_string(),
        stored.seq
    ));
    if let Some((topic, seq)) = label.source.as_deref() {
        (message["source_topic"], message["source_seq"]) = (topic.as_str().into(), (*seq).into());

        let headers = Headers::decode(&stored.headers).unwrap_or_default();
        let text = |key: &str| headers.get(key).map(String::from_utf8_lossy);
        if let Some(attempts) = text(ATTEMPTS_HEADER).and_then(|text| text.parse::<u32>().ok()) {
            message["attempts"] = attempts.into();
            message["error"] = text(ERROR_HEADER).unwrap_or_default().into();
        }
    }
    if stored.run.deliveries > 0 {
        message["deliveries"] = stored.run.deliveries.into();
    }
    if label.topic.starts_with("$kv.") && are_altered_as_text(&stored.headers) {
        message["headers_altered"] = true.into();
    }
    completed(stored, message)
}

/// Whether an editor of keys would damage these headers by writing back what it was shown. The fields of an MQTT packet
/// are no part of the value.
fn are_altered_as_text(encoded: &[u8]) -> bool {
    let headers = Headers::decode(encoded).unwrap_or_default();
    headers.iter().any(|(key, value)| {
        !MQTT_FIELDS.contains(&key) && header_text(key, value).is_none_or(|text| text.as_bytes() != value)
    })
}

/// As `sinew kv get --json` prints it.
pub(super) fn as_key(stored: &StoredMessage, preview: Option<usize>) -> Value {
    let mut names = stored.run.label.topic.splitn(3, '.').skip(1);
    let mut key = json!({ "bucket": names.next(), "key": names.next(), "revision": stored.seq });
    match Payload::of(shown::start_of(&stored.payload, preview)) {
        _ if stored.run.label.deleted => {}
        Payload::Text(text) => key["value"] = text.into(),
        Payload::Bytes(encoded) => key["value_b64"] = encoded.into(),
    }
    completed(stored, key)
}

fn completed(stored: &StoredMessage, mut object: Value) -> Value {
    (object["time"], object["size"]) = (time(stored.run.time_ms).into(), stored.payload.len().into());
    if stored.run.label.ttl_ms > 0 {
        let expires_ms = stored.run.time_ms.saturating_add(stored.run.label.ttl_ms);
        object["expires_in_ms"] = expires_ms.saturating_sub(wall_clock_ms()).into();
    }
    if stored.run.label.deleted {
        object["deleted"] = true.into();
    }
    object
}
