//! The items of a call to all providers.

use bytes::{BufMut, BytesMut};

use super::{Status, reserved};
use crate::cursor::Cursor;
use crate::{DecodeError, PeerId};

/// The answer of one provider to a call of [`Strategy::All`](super::Strategy::All): an item of the stream that its
/// caller gets.
///
/// ```text
/// node [u8; 32] | provider [u8; 32] | status u8 | has_instance u8 | code u16 | [instance u64] | body
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GatheredItem<'a> {
    /// The provider's node.
    pub node: PeerId,
    /// The provider.
    pub provider: PeerId,
    /// The provider's [instance number](crate::Hello::instance), which tells apart the clients of one login. Only for
    /// callers with [`crate::Features::RELEASE_0_2_0`].
    pub instance: Option<u64>,
    /// How its part of the call ended.
    pub status: Status,
    /// As in [`Reply::code`](super::Reply::code).
    pub code: u16,
    /// As in [`Reply::body`](super::Reply::body).
    pub body: &'a [u8],
}

impl<'a> GatheredItem<'a> {
    /// Bytes in front of the body, without an instance.
    pub const HEAD_LEN: usize = 68;

    /// Decodes an item.
    pub fn decode(item: &'a [u8]) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(item, "gathered answer");
        let node = PeerId::from_public_key(cursor.array()?);
        let provider = PeerId::from_public_key(cursor.array()?);
        let status = Status::try_from(cursor.u8()?)?;
        let has_instance = cursor.u8()?;
        reserved(has_instance <= 1)?;
        let code = cursor.u16()?;
        let instance = if has_instance == 1 { Some(cursor.u64()?) } else { None };
        Ok(Self { node, provider, instance, status, code, body: cursor.rest() })
    }

    /// Appends the item to `out`, body included.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_slice(self.node.public_key());
        out.put_slice(self.provider.public_key());
        out.put_u8(self.status as u8);
        out.put_u8(self.instance.is_some().into());
        out.put_u16_le(self.code);
        if let Some(instance) = self.instance {
            out.put_u64_le(instance);
        }
        out.put_slice(self.body);
    }
}
