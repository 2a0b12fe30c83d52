//! The headers of [W3C Trace Context](https://www.w3.org/TR/trace-context/). The standard accepts their names in any
//! case, and the SDKs read them in lower case.

use bytes::BytesMut;
use sinew_wire::{Headers, TRACEPARENT, encode_header};

pub(crate) const TRACESTATE: &str = "tracestate";

/// The standard lets a participant drop a longer `tracestate`.
const MAX_STATE: usize = 512;

/// Adds the parts of a `tracestate` as one header, if they fit. A trace must not make a request fail.
pub(crate) fn add_state<'a>(parts: impl Iterator<Item = &'a [u8]>, headers: &mut BytesMut) {
    let state = parts.collect::<Vec<_>>().join(&b',');
    if (1..=MAX_STATE).contains(&state.len()) {
        let _no_room = encode_header(TRACESTATE, &state, headers);
    }
}

/// The headers with both names in lower case. `None` if they are already.
pub(crate) fn in_lower_case(headers: Headers<'_>) -> Option<BytesMut> {
    let other_spelling_of =
        |key: &str| [TRACEPARENT, TRACESTATE].into_iter().find(|name| name.eq_ignore_ascii_case(key) && *name != key);
    headers.iter().find_map(|(key, _)| other_spelling_of(key))?;

    let mut changed = BytesMut::new();
    for (key, value) in headers {
        encode_header(other_spelling_of(key).unwrap_or(key), value, &mut changed).ok()?;
    }
    Some(changed)
}
