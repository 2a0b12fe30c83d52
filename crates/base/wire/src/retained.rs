//! A persistent retained value, as nodes exchange and store it.
//!
//! ```text
//! time u64 | node [32] | publisher [32] | instance u64 | seq u64 | expires u64 | topic_len u16 | entry_len u32
//! topic | entry
//! ```

use bytes::{BufMut, BytesMut};

use crate::cursor::Cursor;
use crate::entry::{self, EntryLimits};
use crate::{DecodeError, MAX_HEADERS, PeerId};

/// Bytes in front of the topic.
pub const FIXED_LEN: usize = 102;

/// The topic of an encoded record, without decoding the rest. Empty if the record is cut short.
#[inline]
pub fn topic_of(record: &[u8]) -> &[u8] {
    let Some((&[.., low, high, _, _, _, _], rest)) = record.split_first_chunk::<FIXED_LEN>() else { return &[] };
    rest.get(..u16::from_le_bytes([low, high]).into()).unwrap_or_default()
}

/// Orders the updates of one topic: the greater stamp wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// Microseconds since 1970, but later than the update that it replaces.
    pub time: u64,
    /// The node that accepted the update.
    pub node: PeerId,
}

/// The value of a topic, or its deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    /// When and where it was published.
    pub stamp: Stamp,
    /// The publishing client.
    pub publisher: PeerId,
    /// Its [instance](crate::Hello::instance).
    pub instance: u64,
    /// The message's sequence number.
    pub seq: u64,
    /// When the value expires, in microseconds since 1970; 0 for never.
    pub expires: u64,
    /// The topic, not validated.
    pub topic: &'a str,
    /// One valid [`entry`]. An empty payload deletes the value.
    pub entry: &'a [u8],
}

impl<'a> Record<'a> {
    /// Appends the record to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_u64_le(self.stamp.time);
        out.put_slice(self.stamp.node.public_key());
        out.put_slice(self.publisher.public_key());
        out.put_u64_le(self.instance);
        out.put_u64_le(self.seq);
        out.put_u64_le(self.expires);
        out.put_u16_le(self.topic.len() as u16);
        out.put_u32_le(self.entry.len() as u32);
        out.put_slice(self.topic.as_bytes());
        out.put_slice(self.entry);
    }

    /// Splits the first record off `bytes`.
    pub fn decode(bytes: &mut &'a [u8]) -> Result<Self, DecodeError> {
        let record = Self::decode_trusted(bytes)?;
        if entry::validate(record.entry, &EntryLimits { payload: usize::MAX, headers: MAX_HEADERS })?.messages != 1 {
            return Err(DecodeError::invalid("retained value", "has more than one message"));
        }
        Ok(record)
    }

    /// As [`Record::decode`], without checking the entry.
    pub fn decode_trusted(bytes: &mut &'a [u8]) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(bytes, "retained value");
        let stamp = Stamp { time: cursor.u64()?, node: PeerId::from_public_key(cursor.array()?) };
        let publisher = PeerId::from_public_key(cursor.array()?);
        let (instance, seq, expires) = (cursor.u64()?, cursor.u64()?, cursor.u64()?);
        let (topic_len, entry_len) = (cursor.u16()?, cursor.u32()?);
        let topic = cursor.str(topic_len.into(), "topic")?;
        let entry = cursor.bytes(entry_len as usize, "entry")?;
        *bytes = cursor.rest();
        Ok(Self { stamp, publisher, instance, seq, expires, topic, entry })
    }
}
