//! The header that a hub adds to the messages of its leaves.

use sinew_wire::Headers;

/// Its value is the date at which the leaf has stored the message, in RFC 3339 with milliseconds.
pub const LEAF_TIME_HEADER: &str = "Sinew-Leaf-Time";

/// Its encoded size.
pub(crate) const LEAF_TIME_BYTES: usize = 3 + LEAF_TIME_HEADER.len() + "1970-01-01T00:00:00.000Z".len();

/// Whether these encoded headers have it.
pub fn has_leaf_time(headers: &[u8]) -> bool {
    Headers::decode(headers).is_ok_and(|headers| headers.get(LEAF_TIME_HEADER).is_some())
}
