//! A piece of a large run, between nodes. Other frames can pass between pieces.
//!
//! ```text
//! slot u8 | total u32 | offset u32 | data
//! ```
//!
//! The receiver collects the run's entries, packed or not, in the numbered slot. A forward frame with
//! [`crate::forward::Flags::IN_PIECES`] then delivers the run and empties the slot. Pieces are counted frames.

use bytes::{BufMut, BytesMut};

use crate::cursor::Cursor;
use crate::{DecodeError, FrameHeader, FrameKind, FrameLimits, Limit, MAX_LARGE_PAYLOAD};

/// Bytes in front of the data.
pub const FIXED_LEN: usize = 9;

/// How many runs one node may have begun to send to another.
pub const SLOTS: usize = 64;

/// The most bytes in one slot.
pub const MAX_TOTAL: usize = FrameLimits::for_payload(MAX_LARGE_PAYLOAD).of(FrameKind::Forward);

/// Everything in a piece frame but its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PieceHeader {
    /// Below [`SLOTS`].
    pub slot: u8,
    /// Bytes of all pieces of the run together.
    pub total: u32,
    /// Bytes of the run's earlier pieces. A piece at offset 0 replaces whatever the slot holds.
    pub offset: u32,
}

impl PieceHeader {
    /// The piece without data that empties a slot, because the sender has dropped its run.
    pub const fn abandon(slot: u8) -> Self {
        Self { slot, total: 0, offset: 0 }
    }

    /// Splits a body into header and data. Fails unless the slot exists and the data ends within `total`.
    pub fn decode(body: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let mut cursor = Cursor::new(body, "piece header");
        let header = Self { slot: cursor.u8()?, total: cursor.u32()?, offset: cursor.u32()? };
        let data = cursor.rest();

        if usize::from(header.slot) >= SLOTS {
            return Err(DecodeError::invalid("piece slot", "does not exist"));
        }
        if header.total as usize > MAX_TOTAL {
            return Err(DecodeError::too_large(Limit::FrameBytes, header.total as usize, MAX_TOTAL));
        }
        if u64::from(header.offset) + data.len() as u64 > u64::from(header.total) {
            return Err(DecodeError::invalid("piece", "ends after its run"));
        }
        Ok((header, data))
    }

    /// Appends frame header and piece header to `out`, for `len` bytes of data that follow.
    pub fn encode(&self, len: usize, out: &mut BytesMut) {
        FrameHeader { kind: FrameKind::Piece, len: FIXED_LEN + len }.encode(out);
        out.put_u8(self.slot);
        out.put_u32_le(self.total);
        out.put_u32_le(self.offset);
    }
}
