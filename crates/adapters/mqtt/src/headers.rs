//! Maps the flags and properties of a PUBLISH to message headers, and back.

use bytes::{BufMut, BytesMut};
use sinew_core::session::{CONTENT_TYPE, CORRELATION_ID, MQTT_EXPIRES, MQTT_FIELDS, Publish, PublishOptions, REPLY_TO};
use sinew_wire::{Headers, Mark, Refusal, encode_header};

use crate::names;
use crate::packet::properties::{self, Properties, Value};
use crate::packet::{Qos, Version, write};

const QOS: &str = MQTT_FIELDS[0];
const FORMAT: &str = MQTT_FIELDS[1];
const RETAIN: &str = MQTT_FIELDS[2];

/// A [`FORMAT`] header with this value marks the next header as a user property. Without it, a user property named
/// `content-type` would reach other MQTT clients as the Content Type.
const VERBATIM: &[u8] = b"user";

/// The headers that have a property of their own.
const MAPPED: [(&str, u8); 3] = [
    (REPLY_TO, properties::RESPONSE_TOPIC),
    (CORRELATION_ID, properties::CORRELATION_DATA),
    (CONTENT_TYPE, properties::CONTENT_TYPE),
];

fn property_of(key: &str) -> Option<u8> {
    MAPPED.iter().find(|(name, _)| name.eq_ignore_ascii_case(key)).map(|(_, id)| *id)
}

/// The headers and options of a message from a client. The buffers are reused for the next message.
#[derive(Debug, Default)]
pub(crate) struct Envelope {
    headers: BytesMut,
    reply: String,
    options: PublishOptions,
    /// The flags of the last message, if it had no properties. The next such message needs no work.
    plain: Option<(Qos, bool)>,
}

impl Envelope {
    /// The envelope of a message that [`Self::message`] has returned earlier.
    pub(crate) fn of(message: &Publish<'_>) -> Self {
        let reply = message.reply.unwrap_or_default().to_owned();
        Self { headers: message.headers.into(), reply, options: message.options, plain: None }
    }

    #[inline]
    pub(crate) fn set(&mut self, qos: Qos, retain: bool, properties: &Properties<'_>) -> Result<(), Refusal> {
        let plain = properties.is_empty().then_some((qos, retain));
        if plain.is_some() && plain == self.plain {
            return Ok(());
        }
        self.plain = plain;
        self.headers.clear();
        self.reply.clear();
        self.options = PublishOptions { report: qos != Qos::Zero, retain, ..PublishOptions::default() };
        if qos != Qos::Zero {
            self.add_header(QOS, &[b'0' + qos as u8])?;
        }
        if retain {
            self.add_header(RETAIN, b"1")?;
        }
        properties.iter().try_for_each(|property| self.add_property(property))
    }

    fn add_property(&mut self, property: (u8, Value<'_>)) -> Result<(), Refusal> {
        match property {
            (properties::PAYLOAD_FORMAT, Value::Number(1)) => self.add_header(FORMAT, b"1")?,
            (properties::MESSAGE_EXPIRY, Value::Number(seconds)) => self.options.ttl_ms = u64::from(seconds) * 1000,
            (properties::CONTENT_TYPE, Value::Text(text)) => self.add_header(CONTENT_TYPE, text.as_bytes())?,
            (properties::CORRELATION_DATA, Value::Binary(data)) => self.add_header(CORRELATION_ID, data)?,
            (properties::RESPONSE_TOPIC, Value::Text(topic)) if names::is_topic(topic) => {
                names::to_sinew(topic, &mut self.reply)
            }
            (properties::RESPONSE_TOPIC, _) => {
                return Err(Refusal::InvalidName("the response topic is empty or has a wildcard".to_owned()));
            }
            (_, Value::Pair(key, value)) => {
                if property_of(key).is_some() || MQTT_FIELDS.contains(&key) {
                    self.add_header(FORMAT, VERBATIM)?;
                }
                self.add_header(key, value.as_bytes())?;
            }
            _ => {}
        }
        Ok(())
    }

    fn add_header(&mut self, key: &str, value: &[u8]) -> Result<(), Refusal> {
        Ok(encode_header(key, value, &mut self.headers)?)
    }

    #[inline]
    pub(crate) fn message<'a>(&'a self, name: &'a str, payload: &'a [u8]) -> Publish<'a> {
        let reply = Some(self.reply.as_str()).filter(|reply| !reply.is_empty());
        Publish { topic: name.as_bytes(), reply, headers: &self.headers, payload, options: self.options }
    }
}

/// The flags and properties that a message's headers stand for. The buffers are reused for the next message.
#[derive(Debug, Default)]
pub(crate) struct Fields {
    /// The QoS of the publisher, if it was an MQTT client and the QoS was not 0.
    pub(crate) qos: Option<Qos>,
    /// Whether the publisher set the retain flag.
    pub(crate) retain: bool,
    pub(crate) properties: BytesMut,
    /// The headers that these fields came from. Consecutive messages usually have the same.
    headers: Vec<u8>,
    response_topic: String,
}

impl Fields {
    #[inline]
    pub(crate) fn set(&mut self, headers: &[u8], version: Version) {
        if headers.len() != self.headers.len() || (!headers.is_empty() && headers != self.headers) {
            self.translate(headers, version);
        }
    }

    fn translate(&mut self, headers: &[u8], version: Version) {
        headers.clone_into(&mut self.headers);
        (self.qos, self.retain) = (None, false);
        self.properties.clear();
        // A repeated property is a protocol error, so a repeated header becomes a user property.
        let mut written = 0_u64;
        let mut is_first = |id: u8| {
            let before = written;
            written |= 1 << id;
            written != before
        };
        let mut is_verbatim = false;
        for (key, value) in Headers::decode(headers).unwrap_or_default() {
            match (key, value) {
                _ if std::mem::take(&mut is_verbatim) => put_user_property(key, value, &mut self.properties),
                (FORMAT, VERBATIM) => is_verbatim = true,
                (QOS, b"1") => self.qos = Some(Qos::One),
                (QOS, b"2") => self.qos = Some(Qos::Two),
                (RETAIN, b"1") => self.retain = true,
                (MQTT_EXPIRES | Mark::HEADER, _) => {}
                _ if version == Version::V3 => {}
                (FORMAT, b"1") if is_first(properties::PAYLOAD_FORMAT) => {
                    self.properties.put_slice(&[properties::PAYLOAD_FORMAT, 1])
                }
                _ => match property_of(key).filter(|&id| is_first(id)) {
                    Some(id) => self.put_mapped(id, value),
                    None => put_user_property(key, value, &mut self.properties),
                },
            }
        }
    }

    fn put_mapped<'a>(&'a mut self, id: u8, mut value: &'a [u8]) {
        if id == properties::RESPONSE_TOPIC {
            let name = std::str::from_utf8(value).ok().filter(|name| sinew_topic::validate_topic(name).is_ok());
            if !name.is_some_and(|name| names::to_mqtt(name, &mut self.response_topic)) {
                return;
            }
            value = self.response_topic.as_bytes();
        }
        self.properties.put_u8(id);
        match id {
            properties::CONTENT_TYPE => write::text(value, &mut self.properties),
            _ => write::binary(value, &mut self.properties),
        }
    }
}

/// The QoS of the publisher, as in [`Fields::qos`].
pub(crate) fn qos_of(headers: &[u8]) -> Option<Qos> {
    let mut fields = Fields::default();
    fields.set(headers, Version::V3);
    fields.qos
}

pub(crate) fn put_user_property(key: &str, value: &[u8], out: &mut BytesMut) {
    out.put_u8(properties::USER_PROPERTY);
    write::text(key.as_bytes(), out);
    write::text(value, out);
}
