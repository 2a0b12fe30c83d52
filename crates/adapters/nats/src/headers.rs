//! Translates between NATS header blocks and Sinew's headers.
//!
//! Sinew and MQTT allow any bytes in a header. A line break that reached a NATS client would let the publisher write
//! protocol lines, so everything is checked on the way out.

use std::fmt::Write;

use bytes::{Bytes, BytesMut};
use sinew_core::session::{GAP, MISSED, REPLY_TO, STATUS, UNCOUNTED};
use sinew_core::{header_text, one_line};
use sinew_topic::validate_topic;
use sinew_wire::{Headers, encode_header};

/// The header that names the subject of a request without responders.
pub const SUBJECT: &str = "Nats-Subject";

const VERSION: &[u8] = b"NATS/1.0";

/// Stands for an application's own header `reply-to`, which the node would take for the reply subject.
const OWN_REPLY_TO: &str = ":reply-to";

/// The headers that a client can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeaderSupport {
    None,
    /// Any other byte ends the reader thread of nats.java, so it is percent-encoded.
    Ascii,
    Utf8,
}

/// Appends the headers of an `HPUB` in Sinew's encoding. The error is for the client.
pub(crate) fn decode(block: &[u8], out: &mut BytesMut) -> Result<(), String> {
    let block = block.strip_prefix(VERSION).ok_or("the headers do not start with NATS/1.0")?;
    let mut lines = lines(block.trim_ascii_end());
    let mut add = |key: &str, value: &[u8]| encode_header(key, value, out).map_err(|error| error.to_string());
    if let Some(status) = lines.next().filter(|status| !status.is_empty()) {
        add(STATUS, status)?;
    }
    for line in lines.filter(|line| !line.is_empty()) {
        let colon = memchr::memchr(b':', line).ok_or("a header line has no colon")?;
        let key = std::str::from_utf8(line[..colon].trim_ascii()).map_err(|_| "a header key is not UTF-8")?;
        add(if key == REPLY_TO { OWN_REPLY_TO } else { key }, line[colon + 1..].trim_ascii())?;
    }
    Ok(())
}

/// The lines of a block, without white space at their ends.
fn lines(block: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut start = 0;
    memchr::memchr_iter(b'\n', block).chain([block.len()]).map(move |end| {
        let line = &block[start..end];
        start = end + 1;
        line.trim_ascii()
    })
}

/// What a subscription has missed. Its next message reports that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Missed {
    messages: u64,
    has_gap: bool,
}

impl Missed {
    /// Takes a number of messages, or [`UNCOUNTED`].
    pub(crate) const fn add(&mut self, messages: u64) {
        match messages {
            UNCOUNTED => self.has_gap = true,
            _ => self.messages = self.messages.saturating_add(messages),
        }
    }
}

/// Replaces `block` with the NATS form of `headers`, or with nothing if none is visible. Returns the reply subject.
pub(crate) fn encode<'a>(headers: Headers<'a>, missed: Missed, block: &mut BytesMut) -> Option<&'a str> {
    block.clear();
    block.extend_from_slice(VERSION);
    if let Some(status) = headers.get(STATUS).filter(|status| is_status(status)) {
        block.extend_from_slice(b" ");
        block.extend_from_slice(one_line(status).as_bytes());
    }
    block.extend_from_slice(b"\r\n");
    let mut reply = None;
    for (key, value) in headers {
        // In another spelling, such as mail's `Reply-To`, it is the application's own header.
        if reply.is_none() && key == REPLY_TO {
            reply = std::str::from_utf8(value).ok().filter(|subject| validate_topic(subject).is_ok());
            if reply.is_some() {
                continue;
            }
        }
        write_header(key, value, block);
    }
    if missed.messages > 0 {
        write!(block, "{MISSED}: {}\r\n", missed.messages).expect("the buffer grows");
    }
    if missed.has_gap {
        write!(block, "{GAP}: unknown\r\n").expect("the buffer grows");
    }
    finish(block);
    reply
}

/// The block of a message from JetStream: a status unless that is empty, the stored headers without a reply subject, and
/// further ones. Empty if none is visible.
pub fn header_block(status: &str, stored: Headers<'_>, more: &[(&str, &str)]) -> Bytes {
    let more_bytes: usize = more.iter().map(|(key, value)| key.len() + value.len() + 4).sum();
    let mut block = BytesMut::with_capacity(VERSION.len() + more_bytes + 4);
    block.extend_from_slice(VERSION);
    if !status.is_empty() {
        write!(block, " {}", one_line(status.as_bytes())).expect("the buffer grows");
    }
    block.extend_from_slice(b"\r\n");
    // A stored message may have been the reply to a direct get, with the headers of that.
    let is_kept = |key: &str| key != REPLY_TO && more.iter().all(|(other, _)| *other != key);
    for (key, value) in
        stored.iter().filter(|(key, _)| is_kept(key)).chain(more.iter().map(|(key, value)| (*key, value.as_bytes())))
    {
        write_header(key, value, &mut block);
    }
    finish(&mut block);
    block.freeze()
}

/// A block of headers in Sinew's encoding. The error is for people.
pub fn read_header_block(block: &[u8]) -> Result<Bytes, String> {
    let mut headers = BytesMut::new();
    decode(block, &mut headers).map(|()| headers.freeze())
}

fn write_header(key: &str, value: &[u8], block: &mut BytesMut) {
    let key = if key == OWN_REPLY_TO { REPLY_TO } else { key };
    if let Some(text) = header_text(key, value) {
        [key, ": ", &text, "\r\n"].iter().for_each(|part| block.extend_from_slice(part.as_bytes()));
    }
}

fn finish(block: &mut BytesMut) {
    if block.len() == VERSION.len() + 2 {
        block.clear();
    } else {
        block.extend_from_slice(b"\r\n");
    }
}

/// Percent-encodes the bytes of a block that are not ASCII.
pub(crate) fn make_ascii(block: &mut BytesMut) {
    if block.is_ascii() {
        return;
    }
    for byte in block.split() {
        match byte.is_ascii() {
            true => block.extend_from_slice(&[byte]),
            false => write!(block, "%{byte:02X}").expect("the buffer grows"),
        }
    }
}

/// Three digits and an optional description. Clients fail on other status lines.
fn is_status(value: &[u8]) -> bool {
    matches!(value, [b'1'..=b'9', b'0'..=b'9', b'0'..=b'9', rest @ ..] if matches!(rest, [] | [b' ', ..]))
}
