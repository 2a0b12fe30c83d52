//! What nodes tell each other to spread and repair retained values. The payload of a message on `$retained.spread` is a
//! series of notes, each of which starts with its kind (u8).
//!
//! ```text
//! 0 Value     cause u8 | record
//! 1 Offer     cause u8 | time u64 | node [32] | topic_len u16 | topic
//! 2 Want      cause u8 | topic_len u16 | topic
//! 3 Compare   with_recent u8 | sum u64
//! 6 Flush     number u64
//! 7 Flushed   number u64
//! 8 HandOver
//! 9 TakenOver
//! 10 List     number u64 | with_recent u8 | place | 256 sums u64
//! 11 Stamps   number u64 | has_next u8 | [place] | list_len u32 | list
//! 12 Compared number u64
//! 13 Shared   before u64 | confirmed u64
//! 14 Forgotten time u64 | node [32] | topic_len u16 | topic
//!
//! place       walk u32 | topic_len u16 | topic
//! ```
//!
//! Earlier releases have used the kinds 4 and 5, so don't give them a new meaning. The kinds from 12 on go only to a node
//! with [`crate::Features::RELEASE_0_3_0`].

use bytes::{BufMut, BytesMut};

use crate::cursor::Cursor;
use crate::retained::{Record, Stamp};
use crate::{DecodeError, PeerId};

/// The most bytes of the list in a [`Note::Stamps`].
pub const MAX_LIST: usize = 512 << 10;

/// Where a page of stamps begins. Only the node that lists the stamps knows what it means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place<'a> {
    /// One of that node's walks through its tables.
    pub walk: u32,
    /// The first topic in that walk.
    pub topic: &'a str,
}

impl<'a> Place<'a> {
    /// Before all stamps.
    pub const START: Self = Self { walk: u32::MAX, topic: "" };

    fn encode(self, out: &mut BytesMut) {
        out.put_u32_le(self.walk);
        put_topic(self.topic, out);
    }

    fn decode(cursor: &mut Cursor<'a>) -> Result<Self, DecodeError> {
        Ok(Self { walk: cursor.u32()?, topic: topic(cursor)? })
    }
}

/// Why a version of a value is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The sender has accepted the update, and does not forward its message to the receiver.
    Own = 0,
    /// The update is spreading. Its message may be on the way to the receiver.
    Update = 1,
    /// The digests differ.
    Repair = 2,
}

/// One note. Topics are not validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Note<'a> {
    /// A value or a deletion.
    Value(Cause, Record<'a>),
    /// The sender has this version of a topic's value.
    Offer(Cause, Stamp, &'a str),
    /// Asks for the value that was offered, or a newer one.
    Want(Cause, &'a str),
    /// Offers a repair.
    Compare {
        /// Whether the repair includes the updates that may still be spreading.
        with_recent: bool,
        /// The total of the sender's digest.
        sum: u64,
    },
    /// Asks for a [`Note::Flushed`] with this number, which is never 0.
    Flush(u64),
    /// Follows all messages that were queued when the [`Note::Flush`] arrived.
    Flushed(u64),
    /// Follows the last updates of a closing node, and asks for a [`Note::TakenOver`].
    HandOver,
    /// The sender is not closing, and takes care that these updates spread.
    TakenOver,
    /// Asks for a page of the stamps in the sums that differ.
    List {
        /// Comes back in the answer. A repeated request has the same number.
        number: u64,
        /// As in [`Note::Compare`].
        with_recent: bool,
        /// [`Place::START`], or what the previous page has named.
        from: Place<'a>,
        /// The sender's digest.
        sums: &'a [[u8; 8]; 256],
    },
    /// Answers a [`Note::List`].
    Stamps {
        /// As in the request.
        number: u64,
        /// `None` on the last page.
        next: Option<Place<'a>>,
        /// A list of [stamps](crate::stamps), not validated.
        list: &'a [u8],
    },
    /// The sender has every value of the comparison that has ended with this [`Note::List`], or a newer one.
    Compared(u64),
    /// Directly precedes a [`Note::Stamps`], and says which of its values the receiver has had.
    Shared(Shared),
    /// The sender has deleted this version of a topic's value, and has forgotten the deletion.
    Forgotten(Stamp, &'a str),
}

/// Which of a node's values another node is known to have had. Times are microseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Shared {
    /// All values whose stamps are earlier than this.
    pub before: u64,
    /// When the other node has confirmed that.
    pub confirmed: u64,
}

impl<'a> Note<'a> {
    /// Appends the note to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        match *self {
            Self::Value(cause, record) => {
                out.put_slice(&[0, cause as u8]);
                record.encode(out);
            }
            Self::Offer(cause, stamp, topic) => {
                out.put_slice(&[1, cause as u8]);
                put_stamp(stamp, out);
                put_topic(topic, out);
            }
            Self::Want(cause, topic) => {
                out.put_slice(&[2, cause as u8]);
                put_topic(topic, out);
            }
            Self::Compare { with_recent, sum } => {
                out.put_slice(&[3, with_recent.into()]);
                out.put_u64_le(sum);
            }
            Self::Flush(number) => {
                out.put_u8(6);
                out.put_u64_le(number);
            }
            Self::Flushed(number) => {
                out.put_u8(7);
                out.put_u64_le(number);
            }
            Self::HandOver => out.put_u8(8),
            Self::TakenOver => out.put_u8(9),
            Self::List { number, with_recent, from, sums } => {
                out.put_u8(10);
                out.put_u64_le(number);
                out.put_u8(with_recent.into());
                from.encode(out);
                out.put_slice(sums.as_flattened());
            }
            Self::Stamps { number, next, list } => {
                out.put_u8(11);
                out.put_u64_le(number);
                out.put_u8(next.is_some().into());
                if let Some(next) = next {
                    next.encode(out);
                }
                out.put_u32_le(list.len() as u32);
                out.put_slice(list);
            }
            Self::Compared(number) => {
                out.put_u8(12);
                out.put_u64_le(number);
            }
            Self::Shared(Shared { before, confirmed }) => {
                out.put_u8(13);
                out.put_u64_le(before);
                out.put_u64_le(confirmed);
            }
            Self::Forgotten(stamp, topic) => {
                out.put_u8(14);
                put_stamp(stamp, out);
                put_topic(topic, out);
            }
        }
    }

    /// Splits the first note off `bytes`.
    pub fn decode(bytes: &mut &'a [u8]) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(bytes, "note");
        let note = match cursor.u8()? {
            0 => {
                let cause = cause(&mut cursor)?;
                *bytes = cursor.rest();
                return Ok(Self::Value(cause, Record::decode(bytes)?));
            }
            1 => Self::Offer(cause(&mut cursor)?, stamp(&mut cursor)?, topic(&mut cursor)?),
            2 => Self::Want(cause(&mut cursor)?, topic(&mut cursor)?),
            3 => Self::Compare { with_recent: cursor.u8()? != 0, sum: cursor.u64()? },
            6 => Self::Flush(cursor.u64()?),
            7 => Self::Flushed(cursor.u64()?),
            8 => Self::HandOver,
            9 => Self::TakenOver,
            10 => {
                let (number, with_recent) = (cursor.u64()?, cursor.u8()? != 0);
                Self::List { number, with_recent, from: Place::decode(&mut cursor)?, sums: sums(&mut cursor)? }
            }
            11 => {
                let number = cursor.u64()?;
                let next = (cursor.u8()? != 0).then(|| Place::decode(&mut cursor)).transpose()?;
                let len = cursor.u32()? as usize;
                if len > MAX_LIST {
                    return Err(DecodeError::invalid("list of stamps", "is longer than 512 KiB"));
                }
                Self::Stamps { number, next, list: cursor.bytes(len, "list of stamps")? }
            }
            12 => Self::Compared(cursor.u64()?),
            13 => Self::Shared(Shared { before: cursor.u64()?, confirmed: cursor.u64()? }),
            14 => Self::Forgotten(stamp(&mut cursor)?, topic(&mut cursor)?),
            _ => return Err(DecodeError::invalid("kind of a note", "is unknown")),
        };

        *bytes = cursor.rest();
        Ok(note)
    }
}

fn put_stamp(stamp: Stamp, out: &mut BytesMut) {
    out.put_u64_le(stamp.time);
    out.put_slice(stamp.node.public_key());
}

fn stamp(cursor: &mut Cursor<'_>) -> Result<Stamp, DecodeError> {
    Ok(Stamp { time: cursor.u64()?, node: PeerId::from_public_key(cursor.array()?) })
}

fn put_topic(topic: &str, out: &mut BytesMut) {
    out.put_u16_le(topic.len() as u16);
    out.put_slice(topic.as_bytes());
}

fn topic<'a>(cursor: &mut Cursor<'a>) -> Result<&'a str, DecodeError> {
    let len = cursor.u16()?;
    cursor.str(len.into(), "topic")
}

fn sums<'a>(cursor: &mut Cursor<'a>) -> Result<&'a [[u8; 8]; 256], DecodeError> {
    cursor.bytes(256 * 8, "digest")?.as_chunks().0.first_chunk().ok_or(DecodeError::Truncated("digest"))
}

fn cause(cursor: &mut Cursor<'_>) -> Result<Cause, DecodeError> {
    match cursor.u8()? {
        0 => Ok(Cause::Own),
        1 => Ok(Cause::Update),
        2 => Ok(Cause::Repair),
        _ => Err(DecodeError::invalid("cause of a note", "is unknown")),
    }
}
