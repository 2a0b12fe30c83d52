//! Why a message has become a dead letter.
//!
//! A letter shares the bytes of its original. So the cause is kept in the index, and becomes two headers when the letter
//! is read, which clients of every protocol and release understand.

use bytes::BytesMut;
use sinew_wire::encode_header;
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::stream::{ATTEMPTS_HEADER, ERROR_HEADER, without_cause};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cause {
    pub(crate) attempts: u32,
    pub(crate) error: String,
}

impl Cause {
    /// An upper bound of what it adds to an entry.
    pub(crate) const fn header_bytes(&self) -> usize {
        self.error.len() + 48
    }

    /// The entries with its headers, as far as their own leave room.
    pub(crate) fn added_to(&self, entries: &[u8]) -> BytesMut {
        let mut out = BytesMut::new();
        for (_, entry) in Entries::new(entries) {
            let mut headers = without_cause(entry.headers);
            let _no_room = encode_header(ATTEMPTS_HEADER, self.attempts.to_string().as_bytes(), &mut headers)
                .and_then(|()| encode_header(ERROR_HEADER, self.error.as_bytes(), &mut headers));
            Entry { headers: &headers, ..entry }.encode(&mut out);
        }
        out
    }
}
