//! The CONNECT packet, and the CONNACK that refuses it.

use std::fmt;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use sinew_core::session::{Publish, PublishOptions};
use sinew_wire::{Headers, Refusal};

use crate::error::{Reason, Violation};
use crate::headers::Envelope;
use crate::names;
use crate::packet::properties::{self, Properties};
use crate::packet::read::{self, Packet, Reader};
use crate::packet::{self, Version, write};
use crate::saved::fields::{Malformed, get_bytes, get_flag, get_text, put_bytes};

/// The largest CONNECT. It is buffered before the login is checked.
const MAX_CONNECT: usize = 128 << 10;
/// The longest client identifier, in bytes.
const MAX_CLIENT_ID: usize = 512;
/// The Receive Maximum assumed for MQTT 3.1.1, which cannot state one.
const V3_RECEIVE_MAXIMUM: u32 = 64;

/// A mosquitto bridge sets this bit in the protocol level.
const BRIDGE: u8 = 0x80;

// The connect flags.
const RESERVED: u8 = 0x01;
const CLEAN_START: u8 = 0x02;
const WILL: u8 = 0x04;
const WILL_QOS: u8 = 0x18;
const WILL_RETAIN: u8 = 0x20;
const PASSWORD: u8 = 0x40;
const USER: u8 = 0x80;

/// A client's first packet.
pub struct Connect {
    /// The version that the client speaks.
    pub version: Version,
    /// Empty if the server must assign one.
    pub client_id: String,
    /// Whether an earlier session is discarded.
    pub clean_start: bool,
    /// The user name.
    pub user: Option<String>,
    /// The password.
    pub password: Option<Vec<u8>>,
    /// The will.
    pub will: Option<Will>,
    /// How long the session outlives the connection. The largest value, 136 years, stands for no limit.
    pub session_expiry: Duration,
    pub(crate) keep_alive: Duration,
    pub(crate) is_bridge: bool,
    pub(crate) is_3_1: bool,
    pub(crate) receive_maximum: usize,
    pub(crate) max_packet: usize,
    pub(crate) max_aliases: usize,
}

/// Leaves out the password.
impl fmt::Debug for Connect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connect").field("client_id", &self.client_id).finish_non_exhaustive()
    }
}

impl Connect {
    /// Reads the packet at the start of `input`, and returns it with its length. Returns `None` if it is incomplete.
    ///
    /// # Errors
    ///
    /// It is not an acceptable CONNECT. `output` then holds a CONNACK, if the client's version has one for the cause.
    pub fn read(input: &[u8], output: &mut BytesMut) -> Result<Option<(Self, usize)>, Violation> {
        match input.first() {
            None | Some(&packet::CONNECT) => {}
            Some(0x16) => return Err(Violation::protocol("the client starts TLS, which needs an mqtts:// listener")),
            Some(b'G') => {
                return Err(Violation::protocol("the client speaks HTTP; WebSocket needs an http:// listener"));
            }
            Some(_) => return Err(Violation::protocol("the first packet is not an MQTT CONNECT")),
        }
        let Some(Packet { mut body, len, .. }) = Packet::split(input, MAX_CONNECT)? else { return Ok(None) };
        let (name, level) = (body.text()?, body.u8()?);
        let version = if level == 5 { Version::V5 } else { Version::V3 };
        let connect = match name {
            "MQTT" if level == 5 || level & !BRIDGE == 4 => Self::parse(body, version, level),
            "MQIsdp" if level & !BRIDGE == 3 => Self::parse(body, version, level),
            "MQTT" | "MQIsdp" => {
                Err(Violation::new(Reason::UnsupportedProtocolVersion, "the client must use MQTT 3.1, 3.1.1 or 5"))
            }
            _ => return Err(Violation::protocol("the protocol name is not MQTT")),
        };
        connect
            .map(|connect| Some((connect, len)))
            .inspect_err(|error| write_refusal(version, error.reason, &[], output))
    }

    fn parse(mut body: Reader<'_>, version: Version, level: u8) -> Result<Self, Violation> {
        let (flags, keep_alive) = (body.u8()?, body.u16()?);
        let has = |flag| flags & flag != 0;
        let is_3_1 = level & !BRIDGE == 3;
        // MQTT 3.1 allows the options of a will without one, and Dart's mqtt_client sets them.
        if has(RESERVED) || (has(WILL_QOS | WILL_RETAIN) && !has(WILL) && !is_3_1) {
            return Err(Violation::malformed("the connect flags are invalid"));
        }
        let properties = Properties::read(&mut body, version, properties::OF_CONNECT)?;
        if properties.has(properties::AUTHENTICATION_METHOD) {
            return Err(Violation::new(Reason::BadAuthenticationMethod, "enhanced authentication is not supported"));
        }
        let (expiry, receive_maximum) = match version {
            Version::V3 => (if has(CLEAN_START) { 0 } else { u32::MAX }, V3_RECEIVE_MAXIMUM),
            Version::V5 => (0, u16::MAX.into()),
        };
        let number = |id, default| properties.number(id).unwrap_or(default);
        let connect = Self {
            client_id: body.text()?.to_owned(),
            will: has(WILL).then(|| Will::parse(&mut body, version, flags)).transpose()?,
            user: has(USER).then(|| body.text()).transpose()?.map(str::to_owned),
            password: has(PASSWORD).then(|| body.binary()).transpose()?.map(<[u8]>::to_vec),
            version,
            is_bridge: level & BRIDGE != 0,
            is_3_1,
            clean_start: has(CLEAN_START),
            keep_alive: Duration::from_secs(keep_alive.into()),
            session_expiry: Duration::from_secs(number(properties::SESSION_EXPIRY, expiry).into()),
            receive_maximum: number(properties::RECEIVE_MAXIMUM, receive_maximum) as usize,
            max_packet: (number(properties::MAXIMUM_PACKET_SIZE, u32::MAX) as usize).min(write::MAX_VARINT),
            max_aliases: number(properties::TOPIC_ALIAS_MAXIMUM, 0) as usize,
        };
        body.finish()?;
        connect.check_client_id().map(|()| connect)
    }

    fn check_client_id(&self) -> Result<(), Violation> {
        let invalid = |why: &str| Err(Violation::new(Reason::ClientIdentifierNotValid, why));
        match self.client_id.len() {
            0 if self.version == Version::V3 && !self.clean_start => {
                invalid("a persistent session needs a client identifier")
            }
            0..=MAX_CLIENT_ID => Ok(()),
            _ => invalid(&format!("the client identifier is longer than {MAX_CLIENT_ID} bytes")),
        }
    }

    /// Writes the CONNACK that refuses this client.
    pub fn refuse(&self, refusal: &Refusal, output: &mut BytesMut) {
        let reason = match Reason::of_refusal(refusal) {
            _ if refusal.quota().is_some() => Reason::QuotaExceeded,
            Reason::UnspecifiedError => Reason::ServerUnavailable,
            reason => reason,
        };
        write_refusal(self.version, reason, &reason_string(refusal, self.max_packet), output);
    }
}

/// The property that explains a CONNACK or a DISCONNECT. It is empty if the packet would be too large for the client.
pub(crate) fn reason_string(refusal: &Refusal, max_packet: usize) -> BytesMut {
    const REST_OF_PACKET: usize = 10;
    let (text, mut property) = (refusal.to_string(), BytesMut::new());
    if text.len() + REST_OF_PACKET <= max_packet.min(1024) {
        property.put_u8(properties::REASON_STRING);
        write::text(text.as_bytes(), &mut property);
    }
    property
}

fn write_refusal(version: Version, reason: Reason, properties: &[u8], output: &mut BytesMut) {
    let code = match reason {
        _ if version == Version::V5 => reason as u8,
        Reason::UnsupportedProtocolVersion => 1,
        Reason::ClientIdentifierNotValid => 2,
        Reason::ServerUnavailable | Reason::QuotaExceeded => 3,
        Reason::NotAuthorized | Reason::TopicNameInvalid => 5,
        _ => return,
    };
    write::packet(packet::CONNACK, version, [&[0, code], properties, &[]], output);
}

/// The message that the server publishes when a connection ends without a DISCONNECT.
#[derive(Debug)]
pub struct Will {
    /// The Sinew name of its topic, not yet validated.
    pub name: String,
    /// How long the client has to resume its session before the will is published.
    pub delay: Duration,
    envelope: Envelope,
    payload: Vec<u8>,
}

impl Will {
    fn parse(body: &mut Reader<'_>, version: Version, flags: u8) -> Result<Self, Violation> {
        let properties = Properties::read(body, version, properties::OF_WILL)?;
        let (topic, payload) = (body.text()?, body.binary()?.to_vec());
        if !names::is_topic(topic) {
            // MQTT 3.1.1 has no code for this, and closes without a CONNACK.
            let reason = if version == Version::V5 { Reason::TopicNameInvalid } else { Reason::ProtocolError };
            return Err(Violation::new(reason, "the will topic is empty or has a wildcard"));
        }
        let (mut name, mut envelope) = (String::new(), Envelope::default());
        names::to_sinew(topic, &mut name);
        envelope
            .set(read::qos(flags >> 3)?, flags & WILL_RETAIN != 0, &properties)
            .map_err(|refusal| Violation { reason: Reason::of_refusal(&refusal), refusal })?;
        let delay = Duration::from_secs(properties.number(properties::WILL_DELAY).unwrap_or(0).into());
        Ok(Self { name, delay, envelope, payload })
    }

    pub(crate) fn message(&self) -> Publish<'_> {
        self.envelope.message(&self.name, &self.payload)
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        let Publish { topic, reply, headers, payload, options } = self.message();
        for field in [topic, reply.unwrap_or_default().as_bytes(), headers, payload] {
            put_bytes(field, out);
        }
        out.put_u8(options.retain.into());
        // The saved form holds 49 days. A longer time becomes unlimited, so that nothing expires early.
        out.put_u32(options.ttl_ms.try_into().unwrap_or(0));
        out.put_u32(self.delay.as_secs() as u32);
    }

    pub(crate) fn get(input: &mut &[u8]) -> Result<Self, Malformed> {
        let (name, reply) = (get_text(input)?.to_owned(), Some(get_text(input)?));
        let headers = Headers::decode(get_bytes(input)?).map_err(|_| Malformed)?.as_bytes();
        let payload = get_bytes(input)?.to_vec();
        let options = PublishOptions { report: false, retain: get_flag(input)?, ttl_ms: input.try_get_u32()?.into() };
        let envelope = Envelope::of(&Publish { reply, headers, options, ..Publish::default() });
        Ok(Self { name, delay: Duration::from_secs(input.try_get_u32()?.into()), envelope, payload })
    }
}
