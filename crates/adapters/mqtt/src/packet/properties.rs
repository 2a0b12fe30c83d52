//! The properties of MQTT 5.

use crate::error::Violation;
use crate::packet::Version;
use crate::packet::read::Reader;

pub(crate) const PAYLOAD_FORMAT: u8 = 0x01;
pub(crate) const MESSAGE_EXPIRY: u8 = 0x02;
pub(crate) const CONTENT_TYPE: u8 = 0x03;
pub(crate) const RESPONSE_TOPIC: u8 = 0x08;
pub(crate) const CORRELATION_DATA: u8 = 0x09;
pub(crate) const SUBSCRIPTION_ID: u8 = 0x0b;
pub(crate) const SESSION_EXPIRY: u8 = 0x11;
pub(crate) const ASSIGNED_CLIENT_ID: u8 = 0x12;
pub(crate) const SERVER_KEEP_ALIVE: u8 = 0x13;
pub(crate) const AUTHENTICATION_METHOD: u8 = 0x15;
const AUTHENTICATION_DATA: u8 = 0x16;
const REQUEST_PROBLEM_INFORMATION: u8 = 0x17;
pub(crate) const WILL_DELAY: u8 = 0x18;
const REQUEST_RESPONSE_INFORMATION: u8 = 0x19;
pub(crate) const REASON_STRING: u8 = 0x1f;
pub(crate) const RECEIVE_MAXIMUM: u8 = 0x21;
pub(crate) const TOPIC_ALIAS_MAXIMUM: u8 = 0x22;
pub(crate) const TOPIC_ALIAS: u8 = 0x23;
pub(crate) const USER_PROPERTY: u8 = 0x26;
pub(crate) const MAXIMUM_PACKET_SIZE: u8 = 0x27;

// The properties that a client may send in each place, besides user properties.
pub(crate) const OF_CONNECT: &[u8] = &[
    SESSION_EXPIRY,
    RECEIVE_MAXIMUM,
    MAXIMUM_PACKET_SIZE,
    TOPIC_ALIAS_MAXIMUM,
    REQUEST_RESPONSE_INFORMATION,
    REQUEST_PROBLEM_INFORMATION,
    AUTHENTICATION_METHOD,
    AUTHENTICATION_DATA,
];
pub(crate) const OF_WILL: &[u8] =
    &[PAYLOAD_FORMAT, MESSAGE_EXPIRY, CONTENT_TYPE, RESPONSE_TOPIC, CORRELATION_DATA, WILL_DELAY];
pub(crate) const OF_PUBLISH: &[u8] =
    &[PAYLOAD_FORMAT, MESSAGE_EXPIRY, CONTENT_TYPE, RESPONSE_TOPIC, CORRELATION_DATA, TOPIC_ALIAS];
pub(crate) const OF_ACK: &[u8] = &[REASON_STRING];
pub(crate) const OF_SUBSCRIBE: &[u8] = &[SUBSCRIPTION_ID];
pub(crate) const OF_DISCONNECT: &[u8] = &[SESSION_EXPIRY, REASON_STRING];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Value<'a> {
    Number(u32),
    Text(&'a str),
    Binary(&'a [u8]),
    Pair(&'a str, &'a str),
}

/// The validated properties of a packet, still encoded.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Properties<'a> {
    block: Reader<'a>,
    /// A bit for each identifier that occurs.
    present: u64,
}

impl<'a> Properties<'a> {
    /// Reads the properties at the start of `body`. MQTT 3.1.1 has none.
    #[inline]
    pub(crate) fn read(body: &mut Reader<'a>, version: Version, allowed: &[u8]) -> Result<Self, Violation> {
        let len = if version == Version::V5 { body.varint()? } else { 0 };
        if len == 0 { Ok(Self::default()) } else { Self::validate(Reader(body.take(len as usize)?), allowed) }
    }

    fn validate(block: Reader<'a>, allowed: &[u8]) -> Result<Self, Violation> {
        let (mut rest, mut present) = (block, 0_u64);
        while !rest.is_empty() {
            let (id, value) = read_one(&mut rest)?;
            if id != USER_PROPERTY && (!allowed.contains(&id) || present & 1 << id != 0) {
                return Err(Violation::protocol(&format!("property {id:#04x} is repeated or in the wrong packet")));
            }
            if matches!(id, RECEIVE_MAXIMUM | MAXIMUM_PACKET_SIZE | SUBSCRIPTION_ID) && value == Value::Number(0) {
                return Err(Violation::protocol(&format!("property {id:#04x} must not be 0")));
            }
            present |= 1 << id;
        }
        Ok(Self { block, present })
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.present == 0
    }

    pub(crate) const fn has(&self, id: u8) -> bool {
        self.present & 1 << id != 0
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u8, Value<'a>)> + use<'a> {
        let mut rest = self.block;
        std::iter::from_fn(move || if rest.is_empty() { None } else { read_one(&mut rest).ok() })
    }

    #[inline]
    pub(crate) fn number(&self, id: u8) -> Option<u32> {
        if !self.has(id) {
            return None;
        }
        self.iter().find_map(|property| match property {
            (found, Value::Number(number)) if found == id => Some(number),
            _ => None,
        })
    }
}

fn read_one<'a>(rest: &mut Reader<'a>) -> Result<(u8, Value<'a>), Violation> {
    let id = rest.u8()?;
    let value = match id {
        PAYLOAD_FORMAT | REQUEST_PROBLEM_INFORMATION | REQUEST_RESPONSE_INFORMATION => match rest.u8()? {
            flag @ (0 | 1) => Value::Number(flag.into()),
            _ => return Err(Violation::protocol(&format!("property {id:#04x} must be 0 or 1"))),
        },
        RECEIVE_MAXIMUM | TOPIC_ALIAS_MAXIMUM | TOPIC_ALIAS => Value::Number(rest.u16()?.into()),
        MESSAGE_EXPIRY | SESSION_EXPIRY | WILL_DELAY | MAXIMUM_PACKET_SIZE => Value::Number(rest.u32()?),
        SUBSCRIPTION_ID => Value::Number(rest.varint()?),
        CONTENT_TYPE | RESPONSE_TOPIC | AUTHENTICATION_METHOD | REASON_STRING => Value::Text(rest.text()?),
        CORRELATION_DATA | AUTHENTICATION_DATA => Value::Binary(rest.binary()?),
        USER_PROPERTY => Value::Pair(rest.text()?, rest.text()?),
        _ => return Err(Violation::malformed(&format!("{id:#04x} is not a property that clients send"))),
    };
    Ok((id, value))
}
