//! A run of messages from a node to one subscription of a client.
//!
//! ```text
//! flags u8 | reserved u8 = 0 | topic_len u16 | messages u32 | first_seq u64 | subscription u32 | entries_len u32 |
//! ack u64 | instance u64 | publisher [u8; 32] | topic | entries, or entries packed by lz4
//! ```

use bytes::{BufMut, BytesMut};

use crate::bits::flags;
use crate::cursor::Cursor;
use crate::{DecodeError, Frame, FrameHeader, FrameKind, HEADER_LEN, PeerId};

/// Bytes of the fixed part of the body.
pub const FIXED_LEN: usize = 72;

/// Offsets of the fields that change when runs are merged.
const MESSAGES_AT: usize = 4;
const ENTRIES_LEN_AT: usize = 20;

flags! {
    /// Properties of a delivered run: bits of the first byte.
    pub struct Flags {
        /// The entries are packed by lz4: [`crate::pack`].
        PACKED = 0,
        /// A retained value, sent because the subscription asked for it.
        RETAINED = 1,
    }
}

/// Everything in a deliver frame but its entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliverHeader<'a> {
    /// Properties.
    pub flags: Flags,
    /// Topic, or a list of them: [`crate::Features::MIXED_RUNS`].
    pub topic: &'a str,
    /// How many messages the entries hold.
    pub messages: u32,
    /// Sequence number of the first message; the others follow.
    pub first_seq: u64,
    /// The client's number of the subscription.
    pub subscription: u32,
    /// Unpacked bytes of the entries.
    pub entries_len: u32,
    /// Token to confirm with [`crate::Control::DeliverAck`], 0 when none is wanted.
    pub ack: u64,
    /// The publisher's instance: [`crate::Hello::instance`].
    pub instance: u64,
    /// The publisher.
    pub publisher: PeerId,
}

/// Whether these first bytes of a body end exactly where its entries begin.
pub fn is_head(start: &[u8]) -> bool {
    matches!(*start, [_, _, low, high, ..] if start.len() == FIXED_LEN + usize::from(u16::from_le_bytes([low, high])))
}

impl<'a> DeliverHeader<'a> {
    /// Splits a body into header and entries (packed, if the flag says so), which still have to be validated.
    pub fn decode(body: &'a [u8]) -> Result<(Self, &'a [u8]), DecodeError> {
        Self::decode_parts(body, None)
    }

    /// As [`DeliverHeader::decode`], for a frame that may be [split](Frame::is_split).
    pub fn decode_frame(frame: &Frame<'a>) -> Result<(Self, &'a [u8]), DecodeError> {
        Self::decode_parts(frame.body, frame.allocation.filter(|_| frame.is_split).map(|entries| &entries[..]))
    }

    fn decode_parts(body: &'a [u8], entries: Option<&'a [u8]>) -> Result<(Self, &'a [u8]), DecodeError> {
        let mut cursor = Cursor::new(body, "deliver header");
        let flags = Flags::decode(cursor.u8()?, "deliver flags")?;
        if cursor.u8()? != 0 {
            return Err(DecodeError::invalid("deliver flags", "are reserved"));
        }
        let topic_len = cursor.u16()?;
        let messages = cursor.u32()?;
        let first_seq = cursor.u64()?;
        let subscription = cursor.u32()?;
        let entries_len = cursor.u32()?;
        let ack = cursor.u64()?;
        let instance = cursor.u64()?;
        let publisher = PeerId::from_public_key(cursor.array()?);
        let topic = cursor.str(usize::from(topic_len), "topic")?;
        let entries = entries.unwrap_or_else(|| cursor.rest());
        if !flags.contains(Flags::PACKED) && entries.len() != entries_len as usize {
            return Err(DecodeError::invalid("entries length", "is not what the frame holds"));
        }
        if first_seq.checked_add(u64::from(messages)).is_none() {
            return Err(DecodeError::invalid("sequence number", "overflows"));
        }
        let header = Self { flags, topic, messages, first_seq, subscription, entries_len, ack, instance, publisher };
        Ok((header, entries))
    }

    /// Merges this run into the header of an encoded frame, if it continues that frame and neither has flags or an ack.
    /// If it returns true, the caller must append the run's entries to the frame.
    pub fn extend(&self, frame: &mut [u8]) -> bool {
        // A list of topics fits only its own messages.
        let last_topic = frame.get(HEADER_LEN + FIXED_LEN..).unwrap_or_default();
        if !last_topic.starts_with(self.topic.as_bytes()) || (self.messages > 1 && self.topic.contains(' ')) {
            return false;
        }

        let Some(Ok((last, _))) = frame.get(HEADER_LEN..).map(DeliverHeader::decode) else { return false };
        let first_seq = last.first_seq + u64::from(last.messages);
        let next = DeliverHeader { first_seq, messages: self.messages, entries_len: self.entries_len, ..last };
        if *self != next || self.ack != 0 || self.flags != Flags::default() {
            return false;
        }
        let fields = [
            (0, (frame.len() - HEADER_LEN) as u32 + self.entries_len),
            (HEADER_LEN + MESSAGES_AT, last.messages + self.messages),
            (HEADER_LEN + ENTRIES_LEN_AT, last.entries_len + self.entries_len),
        ];
        for (at, value) in fields {
            frame[at..at + 4].copy_from_slice(&value.to_le_bytes());
        }
        true
    }

    /// Appends frame header and run header to `out`, for `body_entries` bytes of (maybe packed) entries that follow.
    pub fn encode(&self, body_entries: usize, out: &mut BytesMut) {
        debug_assert!(u16::try_from(self.topic.len()).is_ok(), "a topic is bounded far below 64 KiB");
        let len = FIXED_LEN + self.topic.len() + body_entries;
        out.reserve(HEADER_LEN + FIXED_LEN + self.topic.len());
        FrameHeader { kind: FrameKind::Deliver, len }.encode(out);

        // Each write to `out` is a call and a copy, whereas these become single stores.
        let mut fixed = [0; FIXED_LEN];
        let mut rest = &mut fixed[..];
        rest.put_u8(self.flags.0);
        rest.put_u8(0);
        rest.put_u16_le(self.topic.len() as u16);
        rest.put_u32_le(self.messages);
        rest.put_u64_le(self.first_seq);
        rest.put_u32_le(self.subscription);
        rest.put_u32_le(self.entries_len);
        rest.put_u64_le(self.ack);
        rest.put_u64_le(self.instance);
        rest.put_slice(self.publisher.public_key());

        out.put_slice(&fixed);
        out.put_slice(self.topic.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_extended_by_its_continuation_and_by_nothing_else() {
        let frame = |header: DeliverHeader<'_>, entries: &[u8]| {
            let mut frame = BytesMut::new();
            header.encode(entries.len(), &mut frame);
            [&frame, entries].concat()
        };
        let (flags, publisher) = (Flags::default(), PeerId::from_public_key([1; 32]));
        let first = DeliverHeader {
            flags,
            topic: "a",
            messages: 2,
            first_seq: 5,
            subscription: 1,
            entries_len: 2,
            ack: 0,
            instance: 9,
            publisher,
        };
        let next = DeliverHeader { messages: 3, first_seq: 7, entries_len: 4, ..first };
        let mut open = frame(first, b"ab");
        for other in [
            DeliverHeader { first_seq: 8, ..next },
            DeliverHeader { topic: "b", ..next },
            DeliverHeader { subscription: 2, ..next },
            DeliverHeader { instance: 8, ..next },
            DeliverHeader { publisher: PeerId::from_public_key([2; 32]), ..next },
            DeliverHeader { ack: 1, ..next },
            DeliverHeader { flags: Flags::RETAINED, ..next },
        ] {
            assert!(!other.extend(&mut open), "{other:?}");
        }
        assert!(!next.extend(&mut [&open[..], b"another frame"].concat()));
        let packed = |header| DeliverHeader { flags: Flags::PACKED, ..header };
        assert!(!packed(next).extend(&mut frame(packed(first), b"ab")));
        assert!(next.extend(&mut open));
        open.extend(b"cdef");
        assert_eq!(open, frame(DeliverHeader { messages: 5, entries_len: 6, ..first }, b"abcdef"));
    }
}
