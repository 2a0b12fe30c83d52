//! A message for the client, and its encoding as a PUBLISH.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::{BufMut, BytesMut};
use sinew_core::session::MISSED;
use sinew_core::{Budget, Reservation};

use crate::connect::Connect;
use crate::headers::put_user_property;
use crate::packet::{self, Qos, Version, properties, write};

/// How many topics of a connection get an alias, if the client allows that many.
const MAX_ALIASES: usize = 64;
/// The bytes of the Topic Alias property, plus one for each of the two lengths that it may extend.
const ALIAS_BYTES: usize = 5;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Message<'a> {
    /// In MQTT's form.
    pub(crate) topic: &'a str,
    pub(crate) qos: Qos,
    pub(crate) retain: bool,
    pub(crate) expires: Option<Instant>,
    pub(crate) subscription_ids: &'a [u32],
    /// The encoded properties that come from the publisher.
    pub(crate) properties: &'a [u8],
    pub(crate) payload: &'a [u8],
}

/// A persistent session's copy of a message.
#[derive(Debug)]
pub(crate) struct Stored {
    topic: Box<str>,
    qos: Qos,
    retain: bool,
    expires: Option<Instant>,
    subscription_ids: Box<[u32]>,
    properties: Box<[u8]>,
    payload: Box<[u8]>,
    memory: Reservation,
}

impl Stored {
    /// Returns `None` if the node's queue memory is exhausted.
    pub(crate) fn new(message: &Message<'_>, budget: &Arc<Budget>) -> Option<Box<Self>> {
        let Message { topic, qos, retain, expires, subscription_ids, properties, payload } = *message;
        let bytes = size_of::<Self>() + topic.len() + size_of_val(subscription_ids) + properties.len() + payload.len();
        Some(Box::new(Self {
            memory: budget.try_reserve(bytes)?,
            topic: topic.into(),
            qos,
            retain,
            expires,
            subscription_ids: subscription_ids.into(),
            properties: properties.into(),
            payload: payload.into(),
        }))
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.memory.bytes()
    }

    pub(crate) fn message(&self) -> Message<'_> {
        let Self { topic, subscription_ids, properties, payload, .. } = self;
        Message {
            topic,
            qos: self.qos,
            retain: self.retain,
            expires: self.expires,
            subscription_ids,
            properties,
            payload,
        }
    }
}

/// Writes the PUBLISH packets of one connection.
#[derive(Debug)]
pub(crate) struct Encoder {
    pub(crate) version: Version,
    /// The largest packet that the client accepts.
    pub(crate) max_packet: usize,
    /// Dropped messages that the next packet reports.
    pub(crate) missed: u64,
    max_aliases: usize,
    aliases: BTreeMap<Box<str>, u16>,
    /// The properties that the server adds to the current packet.
    added: BytesMut,
}

impl Encoder {
    pub(crate) fn new(connect: &Connect, missed: u64) -> Self {
        let Connect { version, max_packet, max_aliases, .. } = *connect;
        let max_aliases = max_aliases.min(MAX_ALIASES);
        Self { version, max_packet, missed, max_aliases, aliases: BTreeMap::new(), added: BytesMut::new() }
    }

    /// Writes a PUBLISH up to its payload. Returns `false`, and writes nothing, if the packet would be too large for the client.
    #[inline]
    pub(crate) fn write_head(
        &mut self,
        message: &Message<'_>,
        id: u16,
        is_resent: bool,
        out: &mut BytesMut,
        now: Instant,
    ) -> bool {
        let mut topic = message.topic;
        if self.version == Version::V5 {
            self.add_properties(message, now);
            if self.max_aliases > 0 && self.fits(self.body_len(message, topic) + ALIAS_BYTES) && self.add_alias(topic) {
                topic = "";
            }
        }
        let len = self.body_len(message, topic);
        if !self.fits(len) {
            return false;
        }
        let dup = if is_resent { packet::DUP } else { 0 };
        out.extend_from_slice(&[packet::PUBLISH | dup | (message.qos as u8) << 1 | u8::from(message.retain)]);
        write::varint(len, out);
        write::binary(topic.as_bytes(), out);
        if message.qos != Qos::Zero {
            out.extend_from_slice(&id.to_be_bytes());
        }
        if self.version == Version::V5 {
            write::varint(message.properties.len() + self.added.len(), out);
            for part in [message.properties, &self.added].into_iter().filter(|part| !part.is_empty()) {
                out.extend_from_slice(part);
            }
        }
        true
    }

    #[inline]
    fn body_len(&self, message: &Message<'_>, topic: &str) -> usize {
        let id = if message.qos == Qos::Zero { 0 } else { 2 };
        let properties = write::properties_len(self.version, message.properties.len() + self.added.len());
        2 + topic.len() + id + properties + message.payload.len()
    }

    const fn fits(&self, body_len: usize) -> bool {
        write::varint_len(body_len) + body_len < self.max_packet
    }

    fn add_properties(&mut self, message: &Message<'_>, now: Instant) {
        self.added.clear();
        if let Some(expires) = message.expires {
            self.added.put_u8(properties::MESSAGE_EXPIRY);
            self.added.put_u32(expires.saturating_duration_since(now).as_millis().div_ceil(1000).max(1) as u32);
        }
        for &id in message.subscription_ids {
            self.added.put_u8(properties::SUBSCRIPTION_ID);
            write::varint(id as usize, &mut self.added);
        }
        if self.missed > 0 {
            let without = self.added.len();
            put_user_property(MISSED, self.missed.to_string().as_bytes(), &mut self.added);
            // The report must not cost the client another message, so it waits for one that has room.
            match self.fits(self.body_len(message, message.topic)) {
                true => self.missed = 0,
                false => self.added.truncate(without),
            }
        }
    }

    /// Adds the topic's alias, if it has one or one is free. Returns whether the client already knows it.
    fn add_alias(&mut self, topic: &str) -> bool {
        let known = self.aliases.get(topic).copied();
        let alias = known.unwrap_or(self.aliases.len() as u16 + 1);
        if usize::from(alias) <= self.max_aliases {
            self.added.put_u8(properties::TOPIC_ALIAS);
            self.added.put_u16(alias);
            if known.is_none() {
                self.aliases.insert(topic.into(), alias);
            }
        }
        known.is_some()
    }
}
