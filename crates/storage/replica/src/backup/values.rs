//! The retained values of a backup. Every node has them, so the client's own node sends them.
//!
//! Their parts have numbers of their own. The first byte of a part names
//! its kind.

use std::fmt;

use bytes::{Buf, Bytes, BytesMut};
use sinew_access::{Permit, Verb};
use sinew_pubsub::{PubSub, RetainedMark};
use sinew_wire::entry;
use sinew_wire::retained::Record;

use super::head::malformed;
use super::send::PART_BYTES;
use crate::error::Result;

const WHOLE: u8 = 0;
const CUT: u8 = 1;
const END: u8 = 2;

/// Chunks have about 64 KiB, so this many usually fit into a part.
const CHUNKS_PER_PART: usize = 6;

/// A part of the retained values.
#[derive(Debug)]
pub enum ValuesPart {
    /// Encoded records. The last one is complete.
    Whole(Bytes),
    /// Encoded records that go on in the next part.
    Cut(Bytes),
    /// The last part.
    End {
        /// The number of values that were left out, because the login may not subscribe to them.
        denied: u64,
    },
}

impl ValuesPart {
    /// The number of the first part.
    pub const FIRST: u64 = 1 << 48;

    /// Fails if the part is of an unknown kind.
    pub fn decode(mut part: Bytes) -> Result<Self> {
        match part.try_get_u8() {
            Ok(WHOLE) => Ok(Self::Whole(part)),
            Ok(CUT) => Ok(Self::Cut(part)),
            Ok(END) => Ok(Self::End { denied: part.try_get_u64_le().map_err(|_| malformed())? }),
            _ => Err(malformed()),
        }
    }
}

/// Reads the values and the remembered deletions as the client asks for them. It holds at most one part and one value.
pub(crate) struct Values {
    chunks: Box<dyn Iterator<Item = Bytes> + Send>,
    unsent: Bytes,
    denied: u64,
}

impl Values {
    pub(crate) fn new(pubsub: &PubSub) -> Self {
        let chunks = Box::new(pubsub.retained_since(&RetainedMark::default()).fuse());
        Self { chunks, unsent: Bytes::new(), denied: 0 }
    }

    pub(crate) fn next_part(&mut self, permit: &Permit) -> Bytes {
        if self.unsent.is_empty() {
            let Some(records) = self.read(permit) else {
                return [&[END][..], &self.denied.to_le_bytes()].concat().into();
            };
            self.unsent = records;
        }

        let records = self.unsent.split_to(self.unsent.len().min(PART_BYTES));
        let kind = if self.unsent.is_empty() { WHOLE } else { CUT };
        [&[kind][..], &records].concat().into()
    }

    /// The allowed records of the next chunks, which may be none. `None` at the end.
    fn read(&mut self, permit: &Permit) -> Option<Bytes> {
        let first = self.chunks.next()?;
        let mut allowed = BytesMut::new();
        for chunk in std::iter::once(first).chain(&mut self.chunks).take(CHUNKS_PER_PART) {
            let mut rest = &chunk[..];
            while let Ok(record) = Record::decode_trusted(&mut rest) {
                let is_deletion = record.entry.len() == entry::FIXED_LEN;
                if may_subscribe(permit, record.topic) {
                    record.encode(&mut allowed);
                } else if !is_deletion {
                    self.denied += 1;
                }
            }

            if allowed.len() >= PART_BYTES {
                break;
            }
        }
        Some(allowed.freeze())
    }
}

/// As with a wide subscription, a login does not get the inboxes of others.
fn may_subscribe(permit: &Permit, topic: &str) -> bool {
    permit.may(Verb::Subscribe, topic) && !(sinew_topic::is_inbox(topic) && permit.is_enforced())
}

impl fmt::Debug for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Values").field("denied", &self.denied).finish_non_exhaustive()
    }
}
