//! Keeps the time to live of a plain publish in a header. It limits deliveries, and not how long the message is stored.
//!
//! The header holds a date, so it stays true while a write waits, and in every copy.

use std::borrow::Cow;
use std::time::Instant;

use bytes::BytesMut;
use sinew_connection::clock;
use sinew_core::session::MQTT_EXPIRES;
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::{Headers, encode_header};

use crate::log::Log;

/// The entries to store for messages that expire at this time.
pub(super) fn stamped<'a>(entries: &'a [u8], expires: Option<Instant>, log: &Log) -> Cow<'a, [u8]> {
    let Some(expires) = expires else { return entries.into() };
    let left_ms = expires.saturating_duration_since(clock::now()).as_millis() as u64;
    let date = log.hub_date().saturating_add(left_ms).to_string();

    let mut out = BytesMut::new();
    for (_, entry) in Entries::new(entries) {
        let mut headers = BytesMut::from(entry.headers);
        let _the_headers_are_full = encode_header(MQTT_EXPIRES, date.as_bytes(), &mut headers);
        Entry { headers: &headers, ..entry }.encode(&mut out);
    }
    Vec::from(out).into()
}

/// The date at which a stored message expires. An earlier header of that name is the publisher's own.
pub(super) fn expiry_of(headers: &[u8]) -> Option<u64> {
    let (_, date) = Headers::decode(headers).ok()?.iter().filter(|(key, _)| *key == MQTT_EXPIRES).last()?;
    std::str::from_utf8(date).ok()?.parse().ok()
}
