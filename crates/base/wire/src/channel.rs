//! The messages of a channel. A message is a series of mesh frames, each with one byte (1 if more frames follow, else
//! 0) and a part of the message.

use bytes::{BufMut, Bytes, BytesMut};

use crate::{Frame, FrameHeader, FrameKind, HEADER_LEN, Limit, MAX_CONTROL, Refusal};

/// Message bytes per frame.
const PART: usize = MAX_CONTROL - 1;

/// Appends the frames of one message to `out`.
pub fn encode(mut message: &[u8], out: &mut BytesMut) {
    out.reserve(message.len() + (message.len() / PART + 1) * (HEADER_LEN + 1));
    loop {
        let (part, rest) = message.split_at(message.len().min(PART));
        FrameHeader { kind: FrameKind::Mesh, len: part.len() + 1 }.encode(out);
        out.put_u8(u8::from(!rest.is_empty()));
        out.put_slice(part);
        if rest.is_empty() {
            return;
        }
        message = rest;
    }
}

/// Joins frames into messages.
#[derive(Debug, Default)]
pub struct Assembler(BytesMut);

impl Assembler {
    /// Adds a frame, and returns the message if that completes it.
    pub fn push(&mut self, frame: Frame<'_>, max_bytes: usize) -> Result<Option<Bytes>, Refusal> {
        let (FrameKind::Mesh, [more @ (0 | 1), part @ ..]) = (frame.kind, frame.body) else {
            return Err(Refusal::Protocol("a frame that does not belong on a channel".to_owned()));
        };
        if self.0.len() + part.len() > max_bytes {
            return Err(Refusal::Limit { limit: Limit::FrameBytes, allowed: max_bytes as u64 });
        }
        self.0.extend_from_slice(part);
        Ok((*more == 0).then(|| std::mem::take(&mut self.0).freeze()))
    }
}
