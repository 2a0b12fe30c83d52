//! The limits of a transaction, and the entry of each of its parts.

use super::error::Rejection;
use super::request::{Append, Operation, Part, Transaction};
use super::rules::Put;
use crate::codec;
use crate::entry::{Entries, Entry};

/// With what the log adds, the head must stay below [`codec::MAX_BYTES`].
const MAX_HEAD_BYTES: usize = 256 << 10;

impl Transaction {
    /// The most messages, and the most finished jobs.
    pub const MAX_PARTS: usize = 1_000;

    /// Checks the limits of its head, and returns the size of that.
    pub fn check(&self) -> Result<usize, Rejection> {
        let parts = self.parts.len().max(self.finishes.len());
        if parts > Self::MAX_PARTS {
            return Err(Rejection::Invalid(format!(
                "a transaction has at most {} parts, not {parts}",
                Self::MAX_PARTS
            )));
        }
        if self.parts.iter().filter_map(|part| part.put.as_ref()).any(|put| put.original.is_some()) {
            return Err(Rejection::Invalid("a transaction cannot import a message".to_owned()));
        }

        match codec::encoded_len(self) {
            bytes @ ..=MAX_HEAD_BYTES => Ok(bytes),
            bytes => Err(Rejection::Invalid(format!(
                "the topics and conditions of a transaction have at most {MAX_HEAD_BYTES} bytes, not {bytes}"
            ))),
        }
    }

    /// Whether there is exactly one entry for each part, and it is as the part says.
    pub fn describes(&self, entries: &[u8]) -> bool {
        Entries::new(entries).count() == self.parts.len()
            && self.with_entries(entries).all(|(Part { append, put }, _, entry)| {
                append.messages == 1
                    && append.any_id != entry.id.is_empty()
                    && (!append.delete || put.is_some() || entry.payload.is_empty())
            })
    }

    /// Each part with the offset of its entry, and that entry.
    pub fn with_entries<'a>(&'a self, entries: &'a [u8]) -> impl Iterator<Item = (&'a Part, usize, Entry<'a>)> {
        self.parts.iter().zip(Entries::new(entries)).map(|(part, (offset, entry))| (part, offset, entry))
    }

    /// Whether a second copy of it would be refused, for a finished job or for an id.
    pub fn is_idempotent(&self) -> bool {
        !self.finishes.is_empty() || self.parts.iter().any(|part| part.append.any_id)
    }
}

impl Part {
    /// Completes `append` with what the entry tells.
    pub fn new(append: Append, put: Option<Put>, entry: &Entry<'_>) -> Self {
        Self { append: Append { messages: 1, any_id: !entry.id.is_empty(), ..append }, put }
    }

    /// Whether it depends on a revision or a last number.
    pub fn has_condition(&self) -> bool {
        self.append.if_revision.is_some()
            || self.put.as_ref().is_some_and(|put| put.if_last.is_some() || put.if_last_on.is_some())
    }

    /// The operation that stores it alone.
    pub fn alone(self) -> Operation {
        match self.put {
            Some(put) => Operation::Put(self.append, Box::new(put)),
            None => Operation::Append(self.append),
        }
    }
}
