//! The messages, requests and responses of the membership protocol.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use sinew_wire::{PeerId, codec};

use crate::Refused;
use crate::state::Change;

/// Largest message, in bytes: 60 KiB.
pub const MAX_MESSAGE: usize = 60 << 10;

/// Largest request or answer, in bytes: 512 KiB.
pub const MAX_REQUEST: usize = 512 << 10;

/// Space for records or changes in a message or response. The rest is reserved for the other fields.
pub(crate) const MESSAGE_ROOM: usize = 48 << 10;
pub(crate) const RECORDS_ROOM: usize = 256 << 10;
pub(crate) const PAGE_ROOM: usize = 256 << 10;

/// Maximum buckets in a comparison.
pub(crate) const BUCKETS: usize = 256;

/// Maximum records that one request asks for.
pub(crate) const MAX_ASKED: usize = 1_024;

/// The first byte of every message, request and response.
const VERSION: u8 = 1;

/// The first byte of a message that is followed by notes. Only members that know the rings get one.
const WITH_NOTES: u8 = 2;

/// The first bytes of the two kinds of [`Beat`].
const BEAT: u8 = 3;
const BEAT_ANSWER: u8 = 4;

/// Opaque bytes that serde handles as one block instead of byte by byte.
#[derive(Clone, PartialEq, Eq, Default)]
pub(crate) struct Blob(pub(crate) Bytes);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;

        impl de::Visitor<'_> for Visitor {
            type Value = Blob;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Blob, E> {
                Ok(Blob(Bytes::copy_from_slice(bytes)))
            }

            fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<Blob, E> {
                Ok(Blob(bytes.into()))
            }
        }

        deserializer.deserialize_byte_buf(Visitor)
    }
}

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// One message, which may be lost.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Message {
    /// Hash of the record versions of the sender's live members.
    pub(crate) summary: u64,
    /// The receiver's identity and state version, as the sender knows them.
    pub(crate) holds: Holds,
    /// For the failure detector; may be empty.
    pub(crate) swim: Blob,
    /// Signed records.
    pub(crate) records: Vec<Blob>,
}

/// A probe or its answer between two nodes that have the same records: `kind u8 | number u8 | summary u64`, little
/// endian. It stands for a [`Message`] of 139 bytes, all of whose other fields follow from these records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Beat {
    pub(crate) is_answer: bool,
    /// The number of the probe.
    pub(crate) number: u8,
    pub(crate) summary: u64,
}

impl Beat {
    pub(crate) fn encode(self) -> Vec<u8> {
        let kind = if self.is_answer { BEAT_ANSWER } else { BEAT };
        [kind, self.number].into_iter().chain(self.summary.to_le_bytes()).collect()
    }

    /// `None` if the bytes are anything else.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let [kind @ (BEAT | BEAT_ANSWER), number, summary @ ..] = bytes else { return None };
        let summary = u64::from_le_bytes(summary.try_into().ok()?);
        Some(Self { is_answer: *kind == BEAT_ANSWER, number: *number, summary })
    }
}

/// The identity under which a node is known, and the version of its replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Holds {
    pub(crate) epoch: u64,
    pub(crate) life: u32,
    pub(crate) version: u64,
}

/// A step of a settle or of the gossip in a large realm, or the mark of a broadcast in a small realm.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Note {
    /// `origin` asks all members to confirm that they hold this state of it.
    Request {
        origin: PeerId,
        round: u64,
        state: Holds,
    },
    /// These members do. `round` is the latest that the sender has heard of.
    Receipts {
        origin: PeerId,
        round: u64,
        state: Holds,
        members: Vec<u64>,
    },
    /// The sender has sent its record to all its members. `members` is the hash of them and itself.
    Broadcast {
        members: u64,
        wants_confirmation: bool,
    },
    Tree(TreeNote),
}

/// Tells a neighbour which records to pass on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum TreeNote {
    /// The sender has this record.
    Has(Stamp),
    /// The sender gets the records of this node from another neighbour.
    Declines(PeerId),
    /// The sender wants every record of `origin` after this one.
    Wants { origin: PeerId, epoch: u64, seq: u64 },
}

impl Note {
    pub(crate) const MAX_RECEIPTS: usize = 1_024;

    /// An upper bound of its encoded size.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Request { .. } | Self::Broadcast { .. } | Self::Tree(_) => 96,
            Self::Receipts { members, .. } => 96 + 9 * members.len(),
        }
    }
}

/// A member's whole state, with the record that has its digest.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct StateCopy {
    pub(crate) peer: PeerId,
    pub(crate) record: Blob,
    pub(crate) entries: Blob,
}

/// The version of a member's latest record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub(crate) peer: PeerId,
    pub(crate) epoch: u64,
    pub(crate) seq: u64,
    /// The member has left.
    pub(crate) left: bool,
}

/// A member that was found to have failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gone {
    pub(crate) peer: PeerId,
    pub(crate) epoch: u64,
    pub(crate) life: u32,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// The sender's record and a hash per bucket of its members. No buckets means that it knows no members.
    Compare { record: Blob, buckets: Vec<u64> },
    /// Requests the records of these nodes.
    Records { peers: Vec<PeerId> },
    /// Requests the changes of `epoch` after version `after`, with the tombstones newer than `since`.
    Pull { epoch: u64, after: u64, since: u64 },
    /// Carries the sender's record and asks which version of its state the receiver has.
    Confirm { record: Blob },
    /// Requests the receiver's replicas of these nodes.
    Copies { peers: Vec<PeerId> },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Response {
    /// The content of the buckets that differ. `records` is filled only for a requester that knows no members.
    Differ {
        differing: Vec<u16>,
        stamps: Vec<Stamp>,
        gone: Vec<Gone>,
        records: Vec<Blob>,
    },
    Records {
        records: Vec<Blob>,
    },
    Page(Page),
    Held {
        epoch: u64,
        version: u64,
    },
    Copies(Vec<StateCopy>),
}

/// The changes after the requested version, up to and including `upto`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) epoch: u64,
    /// The requested changes are no longer available, so this page starts a full transfer.
    pub(crate) reset: bool,
    /// The origin's current version.
    pub(crate) version: u64,
    pub(crate) upto: u64,
    pub(crate) more: bool,
    pub(crate) changes: Vec<Change>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Versioned<T> {
    version: u8,
    content: T,
}

/// Encodes any of the above.
pub(crate) fn encode<T: Serialize>(content: &T) -> Vec<u8> {
    codec::encode(&Versioned { version: VERSION, content })
}

/// Decodes any of the above, which may have at most `allowed` bytes.
pub(crate) fn decode<T: de::DeserializeOwned>(bytes: &[u8], what: &'static str, allowed: usize) -> Result<T, Refused> {
    Refused::check_size(what, bytes.len(), allowed)?;
    if bytes.first().is_some_and(|version| *version != VERSION) {
        return Err(Refused::Malformed("unsupported protocol version".to_owned()));
    }
    Ok(codec::decode::<Versioned<T>>(bytes)?.content)
}

pub(crate) fn encode_message(message: &Message, notes: &[Note]) -> Vec<u8> {
    if notes.is_empty() {
        encode(message)
    } else {
        codec::encode(&Versioned { version: WITH_NOTES, content: (message, notes) })
    }
}

pub(crate) fn decode_message(bytes: &[u8]) -> Result<(Message, Vec<Note>), Refused> {
    if bytes.first() == Some(&WITH_NOTES) && bytes.len() <= MAX_MESSAGE {
        return Ok(codec::decode::<Versioned<_>>(bytes)?.content);
    }
    Ok((decode(bytes, "a message", MAX_MESSAGE)?, Vec::new()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_beat_has_ten_bytes() {
        for (is_answer, kind) in [(false, 3), (true, 4)] {
            let beat = Beat { is_answer, number: 7, summary: 0x0102 };
            let bytes = [kind, 7, 2, 1, 0, 0, 0, 0, 0, 0];

            assert_eq!(beat.encode(), bytes);
            assert_eq!(Beat::decode(&bytes), Some(beat));
            assert_eq!(Beat::decode(&bytes[..9]), None);
            assert!(decode_message(&bytes[..9]).is_err());
        }
    }
}
