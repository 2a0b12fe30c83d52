//! Reads the payloads of a declared procedure, also those of the other SDKs.

use serde::de::DeserializeOwned;
use serde_json::Value;
use sinew_wire::Headers;

/// The Python and TypeScript packages send a string as bare text, and add this header if the text looks like JSON.
const TEXT_HEADER: &str = "Sinew-Text";

/// Parses JSON. An empty payload counts as `null`, and bare text as a string, if `T` has a place for that.
pub(super) fn decode<T: DeserializeOwned>(payload: &[u8], headers: Headers<'_>) -> Result<T, serde_json::Error> {
    let as_text = || T::deserialize(Value::from(std::str::from_utf8(payload).ok()?)).ok();
    let as_nothing = || payload.is_empty().then(|| T::deserialize(Value::Null).ok())?;

    if headers.get(TEXT_HEADER).is_some()
        && let Some(text) = as_text()
    {
        return Ok(text);
    }

    serde_json::from_slice(payload).or_else(|error| {
        // JSON of another type is the sender's mistake, and must not become a string.
        let is_json = serde_json::from_slice::<serde::de::IgnoredAny>(payload).is_ok();
        if is_json { Err(error) } else { as_nothing().or_else(as_text).ok_or(error) }
    })
}
