//! Escapes untrusted text so that it can't move a terminal's cursor, set its title or hide output.

use std::borrow::Cow;
use std::fmt::Write;

/// How many bytes of a binary payload are shown.
const PREVIEW_BYTES: usize = 128;

/// Starts the further lines of a payload, so that none of them looks like another message.
const CONTINUATION: &str = "\n  | ";

/// Whether a character moves the cursor, breaks the line or changes the direction of the text.
pub(crate) fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// As [`payload`], for a stream of messages: without a final newline, and with a mark before each further line.
pub(crate) fn message(bytes: &[u8]) -> String {
    let escaped = payload(bytes);
    escaped.strip_suffix('\n').unwrap_or(&escaped).replace('\n', CONTINUATION)
}

/// Escapes control characters other than newline and tab. It uses JSON's notation, so JSON stays valid.
pub(crate) fn text(text: &str) -> Cow<'_, str> {
    let controls = |c: char| is_control(c) && c != '\n' && c != '\t';
    if !text.contains(controls) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if controls(c) {
            write!(shown, "\\u{:04x}", u32::from(c)).expect("a String takes every write");
        } else {
            shown.push(c);
        }
    }
    Cow::Owned(shown)
}

/// Escapes a payload. A binary one is shown by its first bytes and its size.
pub(crate) fn payload(payload: &[u8]) -> Cow<'_, str> {
    if let Ok(whole) = std::str::from_utf8(payload)
        && !whole.contains('\0')
    {
        return text(whole);
    }
    let mut shown = String::new();
    for chunk in payload[..payload.len().min(PREVIEW_BYTES)].utf8_chunks() {
        shown.push_str(&text(chunk.valid()));
        for byte in chunk.invalid() {
            write!(shown, "\\x{byte:02x}").expect("a String takes every write");
        }
    }
    let more = if payload.len() > PREVIEW_BYTES { "..." } else { "" };
    Cow::Owned(format!("{shown}{more} ({} bytes, not all of them text: --raw prints them as they are)", payload.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_controls_the_terminal() {
        assert_eq!(text("a\x1b]0;title\x07\x1b[2J\r\u{9b}b\n"), "a\\u001b]0;title\\u0007\\u001b[2J\\u000d\\u009bb\n");
        assert!(matches!(text("Grüße,\n\tWelt"), Cow::Borrowed(_)));
    }

    #[test]
    fn a_payload_cannot_pose_as_two_messages_or_turn_the_text_around() {
        assert_eq!(message(b"1\n12:00:00 door.lock open\n"), "1\n  | 12:00:00 door.lock open");
        assert_eq!(message("a\u{202e}b\u{2028}\u{2067}".as_bytes()), "a\\u202eb\\u2028\\u2067");
    }

    #[test]
    fn a_binary_payload_is_shown_escaped() {
        let note = "not all of them text: --raw prints them as they are)";
        assert_eq!(payload(b"Gr\xfc\xdfe\x1b"), format!("Gr\\xfc\\xdfe\\u001b (6 bytes, {note}"));
        assert_eq!(payload(&[b'a', 0].repeat(100)), format!("{}... (200 bytes, {note}", "a\\u0000".repeat(64)));
    }
}
