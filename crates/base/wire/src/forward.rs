//! A run of messages from the publisher's node to another node of the realm.
//!
//! ```text
//! flags u8 | hops u8 | topic_len u16 | messages u32 | first_seq u64 | entries_len u32 | ttl_ms u32 | ack u64 |
//! deadline_ms u32 | instance u64 | publisher [u8; 32] | groups u8 | topic | (len u8, name) for each group |
//! stamp u64, if flag 7 is set | entries, or entries packed by lz4
//! ```
//!
//! The receiving node delivers the run to one member of each listed group and, with [`Flags::DIRECT`], to all
//! subscriptions outside queue groups. Only a group's messages may be forwarded again ([`Flags::PASSED_ON`]).

use bytes::{BufMut, BytesMut};

use crate::bits::flags;
use crate::cursor::Cursor;
use crate::{DecodeError, FrameHeader, FrameKind, HEADER_LEN, MAX_GROUP, PeerId, check_group};

/// Bytes of the fixed part of the body.
pub const FIXED_LEN: usize = 77;

/// Maximum queue groups per frame. A run for more groups is sent in several frames.
pub const MAX_GROUPS: usize = 32;

/// Maximum encoded size of the group names.
pub(crate) const MAX_GROUPS_LEN: usize = MAX_GROUPS * (1 + MAX_GROUP);

/// The bit of [`ForwardHeader::hops`] which says that offline MQTT sessions queue the run at any level. The flags have no
/// room for it. Only a node with [`crate::Features::RELEASE_0_3_0`] gets it.
pub const REACHES_OFFLINE: u8 = 1 << 7;

/// The bit of the flags that announces [`ForwardHeader::stamp`].
const STAMPED: u8 = 1 << 7;

flags! {
    /// Properties of a forwarded run: bits of the first byte.
    pub struct Flags {
        /// It is for the subscriptions outside of queue groups.
        DIRECT = 0,
        /// Every subscriber confirms, and the sender gets a [`crate::MeshControl::ForwardResult`] when all have.
        ACKED = 1,
        /// The sender wants a [`crate::MeshControl::ForwardResult`] as soon as the run is queued.
        REPORT = 2,
        /// The entries are packed by lz4: [`crate::pack`].
        PACKED = 3,
        /// The sender received the run for queue groups whose local members cannot take it. Only a receiver without
        /// members may forward it again.
        PASSED_ON = 4,
        /// The publisher's node writes the run to its stream.
        STORED = 5,
        /// The entries have arrived in [pieces](crate::piece). In their place, the frame has the number of their slot.
        IN_PIECES = 6,
    }
}

/// Encoded queue group names, borrowed from a frame or a [`GroupList`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Groups<'a> {
    count: u8,
    names: &'a [u8],
}

impl<'a> Groups<'a> {
    /// The empty list.
    pub const NONE: Self = Self { count: 0, names: &[] };

    /// The number of groups.
    pub const fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether there are none.
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The names, in the order of the frame.
    pub fn iter(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let mut rest = self.names;
        std::iter::from_fn(move || {
            let (&len, after) = rest.split_first()?;
            let (name, after) = after.split_at_checked(usize::from(len))?;
            rest = after;
            // Validated when the list was decoded or built.
            std::str::from_utf8(name).ok()
        })
    }

    /// Reads and checks `count` names at the front of `rest`; returns what comes after them.
    fn decode(count: u8, rest: &'a [u8]) -> Result<(Self, &'a [u8]), DecodeError> {
        DecodeError::check_count("queue groups", count.into(), MAX_GROUPS)?;
        let mut cursor = Cursor::new(rest, "queue group");
        for _ in 0..count {
            let len = cursor.u8()?;
            check_group(cursor.str(len.into(), "queue group")?)?;
        }
        let after = cursor.rest();
        let names = &rest[..rest.len() - after.len()];
        Ok((Self { count, names }, after))
    }
}

/// Names of at most [`MAX_GROUPS`] queue groups, encoded once for many frames.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct GroupList {
    count: u8,
    names: Box<[u8]>,
}

impl GroupList {
    /// Encodes the names. Fails on more than [`MAX_GROUPS`], and on a name that fails [`check_group`].
    pub fn new<'n>(names: impl IntoIterator<Item = &'n str>) -> Result<Self, DecodeError> {
        let mut count = 0;
        let mut encoded = Vec::new();
        for name in names {
            check_group(name)?;
            count += 1;
            DecodeError::check_count("queue groups", count, MAX_GROUPS)?;
            encoded.push(name.len() as u8);
            encoded.extend_from_slice(name.as_bytes());
        }
        Ok(Self { count: count as u8, names: encoded.into() })
    }

    /// Borrows the list for a [`ForwardHeader`].
    pub const fn as_groups(&self) -> Groups<'_> {
        Groups { count: self.count, names: &self.names }
    }
}

/// Everything in a forward frame but its entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ForwardHeader<'a> {
    /// Properties.
    pub flags: Flags,
    /// How often the run was forwarded before, and [`REACHES_OFFLINE`].
    pub hops: u8,
    /// Topic, not yet validated as a name.
    pub topic: &'a str,
    /// How many messages the entries hold.
    pub messages: u32,
    /// Sequence number of the first message; the others follow.
    pub first_seq: u64,
    /// Unpacked bytes of the entries.
    pub entries_len: u32,
    /// Time to live that is left, in milliseconds; 0 for none.
    pub ttl_ms: u32,
    /// Token of the [`crate::MeshControl::ForwardResult`], with [`Flags::ACKED`] or [`Flags::REPORT`]; 0 otherwise.
    pub ack: u64,
    /// With a token: how long the publisher still waits for the result, in milliseconds.
    pub deadline_ms: u32,
    /// The publisher's instance: [`crate::Hello::instance`].
    pub instance: u64,
    /// The publisher.
    pub publisher: PeerId,
    /// The queue groups to deliver to.
    pub groups: Groups<'a>,
    /// Unless it is 0, the last message is its topic's retained value, with this [time](crate::retained::Stamp::time)
    /// and the sender as its node.
    pub stamp: u64,
}

impl<'a> ForwardHeader<'a> {
    /// Splits a body into header and entries (packed, if the flag says so).
    ///
    /// The caller must still run [`crate::entry::validate`] and compare its count with [`ForwardHeader::messages`].
    pub fn decode(body: &'a [u8]) -> Result<(Self, &'a [u8]), DecodeError> {
        let mut cursor = Cursor::new(body, "forward header");
        let bits = cursor.u8()?;
        let flags = Flags::decode(bits & !STAMPED, "forward flags")?;
        let hops = cursor.u8()?;
        let topic_len = cursor.u16()?;
        let messages = cursor.u32()?;
        let first_seq = cursor.u64()?;
        let entries_len = cursor.u32()?;
        let ttl_ms = cursor.u32()?;
        let ack = cursor.u64()?;
        let deadline_ms = cursor.u32()?;
        let instance = cursor.u64()?;
        let publisher = PeerId::from_public_key(cursor.array()?);
        let count = cursor.u8()?;
        let topic = cursor.str(usize::from(topic_len), "topic")?;
        let (groups, rest) = Groups::decode(count, cursor.rest())?;
        let (stamp, entries) = if bits & STAMPED == 0 { (0, rest) } else { split_stamp(rest)? };
        if !flags.contains(Flags::DIRECT) && groups.is_empty() {
            return Err(DecodeError::invalid("forward flags", "name nobody"));
        }
        let wants_result = flags.contains(Flags::ACKED) || flags.contains(Flags::REPORT);
        if wants_result != (ack != 0) {
            return Err(DecodeError::invalid("forward token", "does not fit the flags"));
        }
        if flags.contains(Flags::IN_PIECES) {
            if entries.len() != 1 {
                return Err(DecodeError::invalid("piece slot", "is not one byte"));
            }
        } else if !flags.contains(Flags::PACKED) && entries.len() != entries_len as usize {
            return Err(DecodeError::invalid("entries length", "is not what the frame holds"));
        }
        if first_seq.checked_add(u64::from(messages)).is_none() {
            return Err(DecodeError::invalid("sequence number", "overflows"));
        }
        let header = Self {
            flags,
            hops,
            topic,
            messages,
            first_seq,
            entries_len,
            ttl_ms,
            ack,
            deadline_ms,
            instance,
            publisher,
            groups,
            stamp,
        };
        Ok((header, entries))
    }

    /// Appends frame header and run header to `out`, for `body_entries` bytes of (maybe packed) entries that follow.
    pub fn encode(&self, body_entries: usize, out: &mut BytesMut) {
        debug_assert!(u16::try_from(self.topic.len()).is_ok(), "a topic is bounded far below 64 KiB");
        let is_stamped = self.stamp != 0;
        let head = FIXED_LEN + self.topic.len() + self.groups.names.len() + if is_stamped { 8 } else { 0 };
        out.reserve(HEADER_LEN + head);
        FrameHeader { kind: FrameKind::Forward, len: head + body_entries }.encode(out);

        // Each write to `out` is a call and a copy, whereas these become single stores.
        let mut fixed = [0; FIXED_LEN];
        let mut rest = &mut fixed[..];
        rest.put_u8(self.flags.0 | if is_stamped { STAMPED } else { 0 });
        rest.put_u8(self.hops);
        rest.put_u16_le(self.topic.len() as u16);
        rest.put_u32_le(self.messages);
        rest.put_u64_le(self.first_seq);
        rest.put_u32_le(self.entries_len);
        rest.put_u32_le(self.ttl_ms);
        rest.put_u64_le(self.ack);
        rest.put_u32_le(self.deadline_ms);
        rest.put_u64_le(self.instance);
        rest.put_slice(self.publisher.public_key());
        rest.put_u8(self.groups.count);

        out.put_slice(&fixed);
        out.put_slice(self.topic.as_bytes());
        out.put_slice(self.groups.names);
        if is_stamped {
            out.put_u64_le(self.stamp);
        }
    }
}

fn split_stamp(bytes: &[u8]) -> Result<(u64, &[u8]), DecodeError> {
    let mut cursor = Cursor::new(bytes, "stamp");
    match cursor.u64()? {
        0 => Err(DecodeError::invalid("stamp", "is 0")),
        stamp => Ok((stamp, cursor.rest())),
    }
}
