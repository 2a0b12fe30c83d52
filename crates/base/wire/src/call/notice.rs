//! The frames with which a waiting call finds the provider that first has a free slot.
//!
//! ```text
//! Notice   6 u8 | kind u8 | reserved u16 = 0 | subject u64 | count u32 | millis u32 | name
//! ```
//!
//! A notice is only sent to a peer with [`crate::Features::REPORTS`]. Fields that a kind does not use are zero.

use bytes::{BufMut, BytesMut};

use crate::cursor::Cursor;
use crate::{DecodeError, FrameHeader, FrameKind, HEADER_LEN, MAX_SERVICE};

/// The first byte of a notice.
const NOTICE: u8 = 6;

/// Bytes of the fixed part of a notice.
const NOTICE_LEN: usize = 20;

/// News about the queue or the slots of a provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notice<'a> {
    /// Kind 1, from the provider's node: a movable call is waiting in the provider's queue.
    Waiting {
        /// Number of the call on this link.
        call: u64,
    },
    /// Kind 2, from the provider's node: a call that was reported as waiting has started.
    Started {
        /// Number of the call on this link.
        call: u64,
    },
    /// Kind 3, from the caller's node: return this call if it has not started. The provider's node then closes the call
    /// with the status `NotSent` and the code `RETURNED`.
    Recall {
        /// Number of the call on this link.
        call: u64,
    },
    /// Kind 4, from the caller's node: calls are waiting for other providers, and this instance could take them.
    Want {
        /// The receiving node's id of the instance.
        instance: u64,
        /// How many calls are waiting.
        calls: u32,
        /// How long the first of these calls has waited, in milliseconds.
        waited_ms: u32,
    },
    /// Kind 5, from the provider's node: the only answer to a [`Notice::Want`].
    Offer {
        /// The sending node's id of the instance.
        instance: u64,
        /// How many calls the instance would take.
        slots: u32,
        /// 0 if the slots are free. Otherwise the instance is busy, and offers the first place in its queue to a call
        /// that has waited for this many milliseconds.
        after_ms: u32,
        /// The procedure.
        name: &'a str,
    },
    /// Kind 6, from the caller's node: it will not use these slots of an offer.
    Decline {
        /// The receiving node's id of the instance.
        instance: u64,
        /// How many slots stay unused.
        slots: u32,
    },
    /// Kind 7, from a provider: handlers of calls that have ended are still running, and occupy these slots.
    Held {
        /// The lease number of the procedure.
        lease: u32,
        /// How many slots are occupied in this way. The number replaces that of the previous notice.
        slots: u32,
    },
    /// Kind 8, from the provider's node, only to other nodes: the provider of an idempotent call does not
    /// answer pings. The call stays open, and the caller's node may also send it to another provider.
    Silent {
        /// Number of the call on this link.
        call: u64,
    },
}

impl<'a> Notice<'a> {
    /// Whether the body of a call frame is a notice, and not a [`super::CallFrame`].
    #[inline]
    pub const fn is_notice(body: &[u8]) -> bool {
        matches!(body, [NOTICE, ..])
    }

    /// Decodes the body of a call frame that is a notice.
    pub fn decode(body: &'a [u8]) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(body, "call notice");
        if cursor.u8()? != NOTICE {
            return Err(DecodeError::invalid("call frame", "is not a notice"));
        }

        let kind = cursor.u8()?;
        let reserved = cursor.u16()?;
        let subject = cursor.u64()?;
        let count = cursor.u32()?;
        let millis = cursor.u32()?;

        let name = cursor.rest();
        if name.len() > MAX_SERVICE {
            return Err(DecodeError::TooLong { field: "procedure name", actual: name.len(), allowed: MAX_SERVICE });
        }
        let name = str::from_utf8(name).map_err(|_| DecodeError::invalid("procedure name", "is not UTF-8"))?;

        let notice = match kind {
            1 => Self::Waiting { call: subject },
            2 => Self::Started { call: subject },
            3 => Self::Recall { call: subject },
            4 => Self::Want { instance: subject, calls: count, waited_ms: millis },
            5 => Self::Offer { instance: subject, slots: count, after_ms: millis, name },
            6 => Self::Decline { instance: subject, slots: count },
            7 => Self::Held { lease: subject as u32, slots: count },
            8 => Self::Silent { call: subject },
            _ => return Err(DecodeError::invalid("call notice", "is of an unknown kind")),
        };

        if reserved != 0 || notice.fields() != (kind, subject, count, millis, name) {
            return Err(DecodeError::invalid("unused fields of a call notice", "must be zero"));
        }
        Ok(notice)
    }

    /// Appends the whole frame to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        let (kind, subject, count, millis, name) = self.fields();
        let len = NOTICE_LEN + name.len();

        out.reserve(HEADER_LEN + len);
        FrameHeader { kind: FrameKind::Call, len }.encode(out);
        out.put_slice(&[NOTICE, kind, 0, 0]);
        out.put_u64_le(subject);
        out.put_u32_le(count);
        out.put_u32_le(millis);
        out.put_slice(name.as_bytes());
    }

    /// The kind, subject, count, time and name, as they are on the wire.
    const fn fields(&self) -> (u8, u64, u32, u32, &'a str) {
        match *self {
            Self::Waiting { call } => (1, call, 0, 0, ""),
            Self::Started { call } => (2, call, 0, 0, ""),
            Self::Recall { call } => (3, call, 0, 0, ""),
            Self::Want { instance, calls, waited_ms } => (4, instance, calls, waited_ms, ""),
            Self::Offer { instance, slots, after_ms, name } => (5, instance, slots, after_ms, name),
            Self::Decline { instance, slots } => (6, instance, slots, 0, ""),
            Self::Held { lease, slots } => (7, lease as u64, slots, 0, ""),
            Self::Silent { call } => (8, call, 0, 0, ""),
        }
    }
}
