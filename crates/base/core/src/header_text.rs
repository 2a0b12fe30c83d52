//! Headers for clients that read them as text.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sinew_wire::Mark;

use crate::session::{CORRELATION_ID, MQTT_FIELDS};

/// A header's value for a protocol of text lines, such as NATS or HTTP. Returns `None` for a header that is left out.
pub fn header_text<'a>(key: &str, value: &'a [u8]) -> Option<Cow<'a, str>> {
    let is_internal = MQTT_FIELDS.contains(&key) || key == Mark::HEADER;
    if is_internal || !key.bytes().all(|byte| byte.is_ascii_graphic() && byte != b':') {
        return None;
    }
    let text = one_line(value);
    let is_binary_id = matches!(text, Cow::Owned(_)) && key.eq_ignore_ascii_case(CORRELATION_ID);
    Some(if is_binary_id { STANDARD.encode(value).into() } else { text })
}

/// Replaces control characters with spaces. Also repairs UTF-8, because async-nats disconnects on anything else.
pub fn one_line(value: &[u8]) -> Cow<'_, str> {
    // Without an early exit, the compiler checks many bytes at once.
    let is_printable = value.iter().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    if is_printable && let Ok(text) = std::str::from_utf8(value) {
        return text.into();
    }

    let text = String::from_utf8_lossy(value);
    let is_unsafe = |character: char| character.is_control() && character != '\t';
    if text.contains(is_unsafe) { text.replace(is_unsafe, " ").into() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_values_become_one_line_of_text() {
        assert_eq!(header_text("k", b"a\r\nb").as_deref(), Some("a  b"));
        assert_eq!(header_text("correlation-id", b"\xff\0").as_deref(), Some("/wA="));
        assert_eq!(["a b", "a:b", "ü", "mqtt-qos"].map(|key| header_text(key, b"1")), [None, None, None, None]);
    }
}
