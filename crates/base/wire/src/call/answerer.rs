//! Which instance has answered a call. The caller's node tells a client with [`crate::Features::RELEASE_0_3_0`].
//!
//! ```text
//! Answerer   provider [u8; 32] | instance u64 | version
//! Answering  7 u8 | reserved u8 = 0 | reserved u16 = 0 | call u64 | answerer
//! ```

use bytes::{BufMut, BytesMut};

use crate::cursor::Cursor;
use crate::rollout::MAX_VERSION;
use crate::{DecodeError, FrameHeader, FrameKind, PeerId};

/// The first byte of an [`Answering`] frame.
const ANSWERING: u8 = 7;

/// Bytes of the fixed part of an [`Answering`] frame.
const ANSWERING_LEN: usize = 12;

/// Bytes in front of the version.
const INSTANCE_LEN: usize = 40;

/// The instance that has answered a call.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AnsweredBy {
    /// The providing client.
    pub provider: PeerId,
    /// Its [instance number](crate::ServiceInstance::instance), which tells apart the clients that share a key.
    pub instance: u64,
    /// The first 128 bytes of its metadata `version`.
    pub version: Option<String>,
}

/// An [`AnsweredBy`] that is still encoded. The default says that the instance is not known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Answerer<'a>(&'a [u8]);

impl<'a> Answerer<'a> {
    /// The bytes for [`Answerer::decode`].
    pub fn encode(provider: PeerId, instance: u64, version: &str) -> Vec<u8> {
        let version = (0..=MAX_VERSION).rev().find_map(|end| version.get(..end)).unwrap_or_default();
        [&provider.public_key()[..], &instance.to_le_bytes(), version.as_bytes()].concat()
    }

    /// Checks the length, without allocating.
    #[inline]
    pub const fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        if is_valid_len(bytes.len()) { Ok(Self(bytes)) } else { Err(invalid_len()) }
    }

    /// Reads `len` bytes.
    pub(super) fn take(cursor: &mut Cursor<'a>, len: u8) -> Result<Self, DecodeError> {
        if !is_valid_len(len.into()) {
            return Err(invalid_len());
        }
        cursor.bytes(len.into(), "answering instance").map(Self)
    }

    /// The encoded form, which is shorter than 256 bytes.
    pub const fn as_bytes(&self) -> &'a [u8] {
        self.0
    }

    /// `None` if the instance is not known. Allocates only for a version.
    pub fn read(&self) -> Option<AnsweredBy> {
        let (provider, rest) = self.0.split_first_chunk()?;
        let (instance, version) = rest.split_first_chunk()?;
        Some(AnsweredBy {
            provider: PeerId::from_public_key(*provider),
            instance: u64::from_le_bytes(*instance),
            version: (!version.is_empty()).then(|| String::from_utf8_lossy(version).into_owned()),
        })
    }
}

const fn is_valid_len(len: usize) -> bool {
    len == 0 || (len >= INSTANCE_LEN && len <= INSTANCE_LEN + MAX_VERSION)
}

const fn invalid_len() -> DecodeError {
    DecodeError::invalid("answering instance", "has neither 0 nor 40 to 168 bytes")
}

/// Precedes the first data frame of a stream of answers, whose reply comes only at its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Answering<'a> {
    /// Number of the call on this link.
    pub call: u64,
    /// Who sends the stream.
    pub by: Answerer<'a>,
}

impl<'a> Answering<'a> {
    /// Whether the body of a call frame is of this kind, and not a [`super::CallFrame`].
    #[inline]
    pub const fn is_answering(body: &[u8]) -> bool {
        matches!(body, [ANSWERING, ..])
    }

    /// Decodes the body of a call frame of this kind.
    pub fn decode(body: &'a [u8]) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(body, "call frame");
        if cursor.array()? != [ANSWERING, 0, 0, 0] {
            return Err(DecodeError::invalid("call frame", "does not name the answering instance"));
        }
        Ok(Self { call: cursor.u64()?, by: Answerer::decode(cursor.rest())? })
    }

    /// Appends the whole frame to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        FrameHeader { kind: FrameKind::Call, len: ANSWERING_LEN + self.by.0.len() }.encode(out);
        out.put_slice(&[ANSWERING, 0, 0, 0]);
        out.put_u64_le(self.call);
        out.put_slice(self.by.0);
    }
}
