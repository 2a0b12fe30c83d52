//! Frame size limits, derived from the layouts of the bodies, and the header check that enforces them.

use crate::{
    DecodeError, FrameHeader, FrameKind, HEADER_LEN, Limit, MAX_CONTROL, MAX_HEADERS, MAX_PAYLOAD, MAX_RUN_BYTES, call,
    entry, forward,
};

/// Largest body per kind of frame. Checked on the header, before a byte of the body is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameLimits {
    /// Largest body of a control or mesh frame, in bytes. The decoder never accepts more than [`MAX_CONTROL`].
    pub control: usize,
    /// Largest body of a publish or deliver frame, in bytes. A forward frame may be larger by its longer header, so
    /// that whatever was published can be forwarded.
    pub run: usize,
    /// Largest body of a call frame, in bytes.
    pub call: usize,
    /// Whether a stream frame may carry any message that a stream can hold, also beyond `run`.
    pub imports: bool,
}

impl FrameLimits {
    /// Room for the fixed header of a run and the longest topic.
    const RUN_HEADER_ROOM: usize = 1024;

    const STORED_RUN: usize = Self::for_payload(crate::MAX_STORED_PAYLOAD).run;

    /// Limits for messages of at most `max_payload` bytes.
    pub const fn for_payload(max_payload: usize) -> Self {
        let one = (entry::FIXED_LEN + crate::MAX_ID + MAX_HEADERS).saturating_add(max_payload);
        let largest = if one > MAX_RUN_BYTES { one } else { MAX_RUN_BYTES };
        // A call is sent in parts, so its frames need not grow with large messages.
        let part = match max_payload {
            ..call::MAX_LARGE_CHUNK => call::MAX_LARGE_CHUNK,
            MAX_PAYLOAD.. => MAX_PAYLOAD,
            between => between,
        };
        Self {
            control: MAX_CONTROL,
            run: largest.saturating_add(Self::RUN_HEADER_ROOM),
            call: (call::MAX_HEAD + crate::MAX_SMALL_HEADERS).saturating_add(part),
            imports: false,
        }
    }

    /// The limit for one kind of frame.
    #[inline]
    pub const fn of(&self, kind: FrameKind) -> usize {
        match kind {
            FrameKind::Control | FrameKind::Mesh => self.control,
            FrameKind::Publish | FrameKind::Deliver | FrameKind::Piece => self.run,
            FrameKind::Call => self.call,
            FrameKind::Stream if self.imports && self.run < Self::STORED_RUN => {
                Self::STORED_RUN + crate::stream::MAX_REQUEST_HEAD
            }
            FrameKind::Stream => self.run.saturating_add(crate::stream::MAX_REQUEST_HEAD),
            FrameKind::Forward => self.run.saturating_add(forward::FIXED_LEN + forward::MAX_GROUPS_LEN),
        }
    }
}

impl Default for FrameLimits {
    fn default() -> Self {
        Self::for_payload(MAX_PAYLOAD)
    }
}

impl FrameHeader {
    /// Decodes the header and checks the announced length against the limit of its kind.
    #[inline]
    pub fn decode(bytes: [u8; HEADER_LEN], limits: &FrameLimits) -> Result<Self, DecodeError> {
        let [a, b, c, d, kind] = bytes;
        let kind = FrameKind::try_from(kind)?;
        let len = u32::from_le_bytes([a, b, c, d]) as usize;
        let allowed = limits.of(kind);
        if len > allowed {
            return Err(DecodeError::too_large(Limit::FrameBytes, len, allowed));
        }
        Ok(Self { kind, len })
    }
}
