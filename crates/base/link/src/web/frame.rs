//! The frame header and the handshake key of RFC 6455. A library would add 15 crates to the SDK for them.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::{Buf, BufMut, BytesMut};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

const FINAL: u8 = 0x80;
const MASKED: u8 = 0x80;

/// In place of a length: it follows in 16 or in 64 bits.
const LEN_16: u8 = 126;
const LEN_64: u8 = 127;

/// The `Sec-WebSocket-Accept` for a `Sec-WebSocket-Key`.
pub fn websocket_accept(key: &[u8]) -> String {
    BASE64.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key, b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"].concat()))
}

pub(super) fn random_key() -> String {
    BASE64.encode(rand::random::<[u8; 16]>())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OpCode {
    Continuation = 0,
    Text = 1,
    Binary = 2,
    Close = 8,
    Ping = 9,
    Pong = 10,
}

impl OpCode {
    const ALL: [Self; 6] = [Self::Continuation, Self::Text, Self::Binary, Self::Close, Self::Ping, Self::Pong];
}

#[derive(Debug)]
pub(super) struct Header {
    pub(super) is_final: bool,
    pub(super) opcode: OpCode,
    pub(super) mask: Option<[u8; 4]>,
    /// Of the payload.
    pub(super) len: u64,
}

impl Header {
    /// The header and its own length, or `None` if it is incomplete.
    pub(super) fn parse(input: &[u8]) -> io::Result<Option<(Self, usize)>> {
        let Some((&[first, second], mut rest)) = input.split_first_chunk() else { return Ok(None) };
        let opcode = OpCode::ALL.into_iter().find(|opcode| *opcode as u8 == first & !FINAL);
        let opcode = opcode.ok_or_else(|| io::Error::other("a WebSocket frame uses an extension"))?;

        let len = match second & !MASKED {
            LEN_16 => rest.try_get_u16().map(u64::from),
            LEN_64 => rest.try_get_u64(),
            len => Ok(len.into()),
        };
        let Ok(len) = len else { return Ok(None) };

        let mask = (second & MASKED != 0).then(|| rest.try_get_u32().map(u32::to_be_bytes));
        let Ok(mask) = mask.transpose() else { return Ok(None) };

        Ok(Some((Self { is_final: first & FINAL != 0, opcode, mask, len }, input.len() - rest.len())))
    }

    pub(super) fn write(&self, output: &mut BytesMut) {
        output.put_u8(self.opcode as u8 | if self.is_final { FINAL } else { 0 });

        let masked = if self.mask.is_some() { MASKED } else { 0 };
        if self.len < u64::from(LEN_16) {
            output.put_u8(masked | self.len as u8);
        } else if let Ok(len) = u16::try_from(self.len) {
            output.put_u8(masked | LEN_16);
            output.put_u16(len);
        } else {
            output.put_u8(masked | LEN_64);
            output.put_u64(self.len);
        }

        output.extend(self.mask.iter().flatten());
    }
}
