use bytes::{Bytes, BytesMut};
use serde::Serialize;

use crate::{Control, DecodeError, MAX_CONTROL, codec};

/// Bytes in front of every body: length of the body (`u32`) and kind (`u8`).
pub const HEADER_LEN: usize = 5;

/// The type of a frame's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum FrameKind {
    /// A [`Control`], encoded by bincode.
    Control = 1,
    /// A run of messages towards the node: [`crate::publish`].
    Publish = 2,
    /// A run of messages towards a subscriber: [`crate::deliver`].
    Deliver = 3,
    /// A run of messages towards another node: [`crate::forward`].
    Forward = 4,
    /// A [`crate::MeshControl`], encoded by bincode: between nodes only.
    Mesh = 5,
    /// A part of a remote call: [`crate::call`].
    Call = 6,
    /// A request to durable streams, or its response: [`crate::stream`].
    Stream = 7,
    /// A part of a large run towards another node: [`crate::piece`].
    Piece = 8,
}

impl TryFrom<u8> for FrameKind {
    type Error = DecodeError;

    fn try_from(byte: u8) -> Result<Self, DecodeError> {
        match byte {
            1 => Ok(Self::Control),
            2 => Ok(Self::Publish),
            3 => Ok(Self::Deliver),
            4 => Ok(Self::Forward),
            5 => Ok(Self::Mesh),
            6 => Ok(Self::Call),
            7 => Ok(Self::Stream),
            8 => Ok(Self::Piece),
            other => Err(DecodeError::UnknownKind(other)),
        }
    }
}

/// The decoded five bytes in front of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameHeader {
    /// Kind of the body.
    pub kind: FrameKind,
    /// Bytes of the body.
    pub len: usize,
}

impl FrameHeader {
    /// Appends the header to `out`.
    #[inline]
    pub fn encode(self, out: &mut BytesMut) {
        debug_assert!(u32::try_from(self.len).is_ok(), "bodies are bounded far below 4 GiB");
        out.extend_from_slice(&(self.len as u32).to_le_bytes());
        out.extend_from_slice(&[self.kind as u8]);
    }
}

/// One frame, borrowed from a reader's buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame<'a> {
    /// Kind of the body.
    pub kind: FrameKind,
    /// The body.
    pub body: &'a [u8],
    /// The allocation that holds the body, if this frame has one to itself.
    pub allocation: Option<&'a Bytes>,
    /// `body` is only the head of a deliver frame, and `allocation` has its entries. A reader gets such a frame only if
    /// it has asked for that.
    pub is_split: bool,
}

impl Frame<'_> {
    /// Makes a part of the body outlive the frame. It is copied, unless it is nearly all of the frame's allocation:
    /// queues count a part's length, so it must not pin much more.
    #[inline]
    pub fn keep(&self, part: &[u8]) -> Bytes {
        self.share(part).unwrap_or_else(|| Bytes::copy_from_slice(part))
    }

    /// As [`Frame::keep`], but `None` in place of a copy.
    #[inline]
    pub fn share(&self, part: &[u8]) -> Option<Bytes> {
        let whole = self.allocation.filter(|whole| part.len() >= whole.len() - whole.len() / 8)?;
        Some(whole.slice_ref(part))
    }
}

/// Appends a whole control frame to `out`.
///
/// The caller must have run [`Control::validate`] and validated any pattern, so that the frame fits [`MAX_CONTROL`].
pub fn encode_control(control: &Control, out: &mut BytesMut) {
    encode_body(FrameKind::Control, control, out);
}

pub(crate) fn encode_body<T: Serialize>(kind: FrameKind, control: &T, out: &mut BytesMut) {
    let start = out.len();
    FrameHeader { kind, len: 0 }.encode(out);
    codec::encode_into(control, out);
    let len = out.len() - start - HEADER_LEN;
    debug_assert!(len <= MAX_CONTROL, "texts are checked or cut before they are sent");
    out[start..start + 4].copy_from_slice(&(len as u32).to_le_bytes());
}
