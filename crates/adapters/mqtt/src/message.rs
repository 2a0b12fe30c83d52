//! A message for the client, and its encoding as a PUBLISH.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::{Buf, BufMut, BytesMut};
use sinew_core::session::{GAP, MISSED};
use sinew_core::{Budget, Reservation};

use crate::connect::Connect;
use crate::headers::put_user_property;
use crate::history::Mark;
use crate::packet::{self, Qos, Version, properties, read, write};
use crate::saved::fields::{Clock, Malformed, get_bytes, get_flag, get_list, get_text, put_bytes, put_len};

/// How many topics of a connection get an alias, if the client allows that many.
const MAX_ALIASES: usize = 64;
/// The bytes of the Topic Alias property, plus one for each of the two lengths that it may extend.
const ALIAS_BYTES: usize = 5;

/// The arrival of a message that was saved without one: earlier than any other.
pub(crate) const RESTORED: u64 = 1;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Message<'a> {
    pub(crate) mark: Mark,
    /// In MQTT's form.
    pub(crate) topic: &'a str,
    pub(crate) qos: Qos,
    pub(crate) retain: bool,
    pub(crate) expires: Option<Instant>,
    /// The store's date when it reached the node, or [`RESTORED`]; 0 if no stream could replace it.
    pub(crate) arrived_ms: u64,
    /// Its key in [`Acknowledgements`](crate::fill::Acknowledgements) if it is for a shared subscription, or else 0.
    pub(crate) share_key: u64,
    pub(crate) subscription_ids: &'a [u32],
    /// The encoded properties that come from the publisher.
    pub(crate) properties: &'a [u8],
    pub(crate) payload: &'a [u8],
}

impl Message<'_> {
    pub(crate) fn put(&self, clock: Clock, out: &mut BytesMut) {
        put_bytes(self.topic.as_bytes(), out);
        out.put_slice(&[self.qos as u8, self.retain.into()]);
        clock.put(self.expires, out);
        put_len(self.subscription_ids.len(), out);
        self.subscription_ids.iter().for_each(|id| out.put_u32(*id));
        put_bytes(self.properties, out);
        put_bytes(self.payload, out);
    }

    /// Reads what [`Self::put`] wrote, and passes it to `copy`.
    pub(crate) fn get<T>(
        input: &mut &[u8],
        clock: Clock,
        copy: impl FnOnce(&Message<'_>) -> T,
    ) -> Result<T, Malformed> {
        let topic = Some(get_text(input)?).filter(|topic| topic.len() <= u16::MAX.into()).ok_or(Malformed)?;
        let qos = read::qos(input.try_get_u8()?).map_err(|_| Malformed)?;
        let (retain, expires) = (get_flag(input)?, clock.get(input)?);
        let subscription_ids = &get_list(input, |input| Ok(input.try_get_u32()? & write::MAX_VARINT as u32))?;
        let (properties, payload) = (get_bytes(input)?, get_bytes(input)?);
        Ok(copy(&Message {
            mark: Mark::default(),
            topic,
            qos,
            retain,
            expires,
            arrived_ms: RESTORED,
            share_key: 0,
            subscription_ids,
            properties,
            payload,
        }))
    }
}

/// A persistent session's copy of a message. The session shares it with its saved record.
#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) mark: Mark,
    topic: Box<str>,
    qos: Qos,
    retain: bool,
    expires: Option<Instant>,
    pub(crate) arrived_ms: u64,
    /// It is not saved, so a restored session sets it again.
    pub(crate) share_key: AtomicU64,
    subscription_ids: Box<[u32]>,
    properties: Box<[u8]>,
    payload: Box<[u8]>,
    memory: Reservation,
    /// Only at QoS 0 in an offline queue.
    expendable: Option<Reservation>,
}

impl Stored {
    /// Returns `None` if the node's queue memory is exhausted.
    pub(crate) fn new(message: &Message<'_>, budget: &Arc<Budget>) -> Option<Arc<Self>> {
        let Message { mark, topic, qos, retain, expires, subscription_ids, properties, payload, .. } = *message;
        let bytes = size_of::<Self>() + topic.len() + size_of_val(subscription_ids) + properties.len() + payload.len();
        Some(Arc::new(Self {
            memory: budget.try_reserve(bytes)?,
            expendable: None,
            mark,
            topic: topic.into(),
            qos,
            retain,
            expires,
            arrived_ms: message.arrived_ms,
            share_key: message.share_key.into(),
            subscription_ids: subscription_ids.into(),
            properties: properties.into(),
            payload: payload.into(),
        }))
    }

    /// A copy for an offline session, within the memory that [`offline_room`] leaves to its QoS.
    pub(crate) fn offline(message: &Message<'_>, budget: &Arc<Budget>) -> Option<Arc<Self>> {
        let mut copy = (offline_room(message.qos, budget) > 0).then(|| Self::new(message, budget))??;
        if let Some(new) = Arc::get_mut(&mut copy).filter(|new| new.is_fire()) {
            new.expendable = Some(budget.expendable().try_reserve(new.bytes())?);
        }
        Some(copy)
    }

    /// Whether it is delivered at QoS 0.
    pub(crate) fn is_fire(&self) -> bool {
        self.qos == Qos::Zero
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.memory.bytes()
    }

    pub(crate) fn message(&self) -> Message<'_> {
        let Self { topic, subscription_ids, properties, payload, .. } = self;
        Message {
            mark: self.mark,
            topic,
            qos: self.qos,
            retain: self.retain,
            expires: self.expires,
            arrived_ms: self.arrived_ms,
            share_key: self.share_key.load(Ordering::Relaxed),
            subscription_ids,
            properties,
            payload,
        }
    }
}

/// The memory that is left for offline sessions' messages of a QoS. QoS 1 and 2 leave half of the queue memory to the
/// connected clients. QoS 0 has a share of its own, so that it keeps the others out of no session.
pub(crate) fn offline_room(qos: Qos, budget: &Budget) -> usize {
    let expendable = budget.expendable();
    let room = (budget.free() + expendable.used()).saturating_sub(budget.limit() / 2);
    if qos == Qos::Zero { room.min(expendable.free()) } else { room }
}

/// Writes the PUBLISH packets of one connection.
#[derive(Debug)]
pub(crate) struct Encoder {
    pub(crate) version: Version,
    /// The largest packet that the client accepts.
    pub(crate) max_packet: usize,
    /// Dropped messages that the next packet reports.
    pub(crate) missed: u64,
    /// Whether the next packet reports that a failure may have lost messages.
    pub(crate) has_gap: bool,
    max_aliases: usize,
    aliases: BTreeMap<Box<str>, u16>,
    /// The properties that the server adds to the current packet.
    added: BytesMut,
}

impl Encoder {
    /// Call [`Self::start`] before the first write.
    pub(crate) fn new(version: Version) -> Self {
        let (aliases, added) = (BTreeMap::new(), BytesMut::new());
        Self { version, max_packet: 0, missed: 0, has_gap: false, max_aliases: 0, aliases, added }
    }

    /// Begins a connection. What was not reported on the last one is still due.
    pub(crate) fn start(&mut self, connect: &Connect) {
        let Connect { version, max_packet, max_aliases, .. } = *connect;
        (self.version, self.max_packet, self.max_aliases) = (version, max_packet, max_aliases.min(MAX_ALIASES));
        self.aliases.clear();
        self.added.clear();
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
            let seconds = expires.saturating_duration_since(now).as_millis().div_ceil(1000).max(1);
            self.added.put_u32(seconds.try_into().unwrap_or(u32::MAX));
        }
        for &id in message.subscription_ids {
            self.added.put_u8(properties::SUBSCRIPTION_ID);
            write::varint(id as usize, &mut self.added);
        }
        if self.missed > 0 || self.has_gap {
            let without = self.added.len();
            if self.missed > 0 {
                put_user_property(MISSED, self.missed.to_string().as_bytes(), &mut self.added);
            }
            if self.has_gap {
                put_user_property(GAP, b"unknown", &mut self.added);
            }
            // The report must not cost the client another message, so it waits for one that has room.
            match self.fits(self.body_len(message, message.topic)) {
                true => (self.missed, self.has_gap) = (0, false),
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
