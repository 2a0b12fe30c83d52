//! The state of one MQTT session, and the dispatch of its packets.

mod deliver;
mod fill;
mod merge;
mod saved;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{BufMut, BytesMut};
use sinew_core::Budget;
use sinew_core::session::{Codec, Item, Publish, Session};
use sinew_wire::Refusal;
use sinew_wire::entry::EntryLimits;

pub use self::saved::Progress;
use crate::connect::{Connect, Will, reason_string};
use crate::error::{Reason, Violation};
use crate::headers::Fields;
use crate::inbound::{self, Inbound};
use crate::outbound::{OfflineLimits, Outbound};
use crate::packet::properties::{self, Properties};
use crate::packet::read::{Packet, Reader};
use crate::packet::{self, Version, write};
use crate::subscriptions::Subscriptions;

/// The longest keep-alive that the server asks of MQTT 5 clients, in seconds. Several libraries ignore the request, so
/// the timeout still follows the client's own value.
const SERVER_KEEP_ALIVE: u16 = 60;
/// Room in a packet for the topic and the framing.
const PACKET_OVERHEAD: usize = 1024;
/// A lower limit on payloads is not announced: clients would apply it to their topics and subscriptions too.
const MIN_ANNOUNCED: usize = 64 << 10;
/// Reading pauses after this many subscriptions, because each may queue all retained values.
const FILTERS_PER_READ: usize = 4;

/// The settings of a session.
#[derive(Debug, Clone)]
pub struct MqttConfig {
    /// The size of one message.
    pub message: EntryLimits,
    /// The messages stored for an offline client.
    pub offline: OfflineLimits,
    /// The node's queue memory, which pays for the stored messages.
    pub budget: Arc<Budget>,
    /// Whether a SUBACK of MQTT 5 says why a subscription is refused.
    pub suback_reasons: bool,
}

/// The [`Codec`] of one MQTT session.
///
/// Between [`MqttCodec::go_offline`] and the next [`MqttCodec::accept`] it stores messages instead of writing them.
#[derive(Debug)]
pub struct MqttCodec {
    inbound: Inbound,
    outbound: Outbound,
    subscriptions: Subscriptions,
    max_packet: usize,
    is_resumed: bool,
    is_3_1: bool,
    /// A persistent session gets all that is stored after its SUBACK, so every node must know the subscription by then.
    awaits_realm: bool,
    session_expiry: Duration,
    will: Option<Box<Will>>,
    /// The sequence number of the published will, until its result arrives.
    will_seq: Option<u64>,
    /// How long the client may be silent; zero for no limit.
    timeout: Duration,
    last_input: Instant,
    /// Why the node has ended a subscription. MQTT can report that only by ending the session.
    lost_subscription: Option<Box<Refusal>>,
    /// The topic of the last delivered message: `name` in Sinew's form, and `topic` in MQTT's form.
    name: String,
    topic: String,
    fields: Option<Box<Fields>>,
}

impl MqttCodec {
    /// Creates an empty session. Call [`MqttCodec::accept`] next.
    pub fn new(connect: &Connect, config: &MqttConfig, now: Instant) -> Self {
        Self::empty(connect.version, config, now)
    }

    fn empty(version: Version, config: &MqttConfig, now: Instant) -> Self {
        let EntryLimits { payload, headers } = config.message;
        Self {
            inbound: Inbound::new(version, payload),
            outbound: Outbound::new(version, Arc::clone(&config.budget), config.offline),
            subscriptions: Subscriptions::new(config.suback_reasons),
            max_packet: payload.saturating_add(headers + PACKET_OVERHEAD).min(write::MAX_VARINT),
            is_resumed: false,
            is_3_1: false,
            awaits_realm: false,
            session_expiry: Duration::ZERO,
            will: None,
            will_seq: None,
            timeout: Duration::ZERO,
            last_input: now,
            lost_subscription: None,
            name: String::new(),
            topic: String::new(),
            fields: None,
        }
    }

    /// Starts a connection: writes the CONNACK, and then the messages that a resumed session holds. `client_id` is sent
    /// to a client that did not choose one. A delayed will of the previous connection is discarded.
    pub fn accept(
        &mut self,
        connect: Connect,
        client_id: &str,
        session: &mut impl Session,
        output: &mut BytesMut,
        now: Instant,
    ) {
        // In MQTT 3.1 the flag is a reserved byte.
        let is_present = std::mem::replace(&mut self.is_resumed, true) && !connect.is_3_1;
        self.is_3_1 = connect.is_3_1;
        let properties = self.connack_properties(&connect, client_id);
        write::packet(packet::CONNACK, connect.version, [&[is_present.into(), 0], &properties, &[]], output);
        self.inbound.reset(connect.version);
        self.outbound.go_online(&connect);
        self.note_use(now);
        self.subscriptions.is_bridge = connect.is_bridge;
        self.fields = None;
        self.session_expiry = connect.session_expiry;
        self.will = connect.will.map(Box::new);
        (self.timeout, self.last_input) = (connect.keep_alive * 3 / 2, now);
        self.outbound.catch_up(session, output, now);
    }

    fn connack_properties(&self, connect: &Connect, client_id: &str) -> BytesMut {
        let mut out = BytesMut::new();
        out.put_u8(properties::RECEIVE_MAXIMUM);
        out.put_u16(inbound::RECEIVE_MAXIMUM);
        out.put_u8(properties::TOPIC_ALIAS_MAXIMUM);
        out.put_u16(inbound::MAX_ALIASES);
        // A larger packet may be accepted too, but only if its payload is within the limit.
        if self.inbound.max_payload >= MIN_ANNOUNCED {
            out.put_u8(properties::MAXIMUM_PACKET_SIZE);
            out.put_u32(self.inbound.max_payload as u32);
        }
        if !(1..=SERVER_KEEP_ALIVE.into()).contains(&connect.keep_alive.as_secs()) {
            out.put_u8(properties::SERVER_KEEP_ALIVE);
            out.put_u16(SERVER_KEEP_ALIVE);
        }
        if connect.client_id.is_empty() {
            out.put_u8(properties::ASSIGNED_CLIENT_ID);
            write::text(client_id.as_bytes(), &mut out);
        }
        out
    }

    /// Ends the connection.
    pub fn go_offline(&mut self) {
        self.inbound.reset(self.version());
        self.subscriptions.cancel_packet();
        self.outbound.go_offline(!self.session_expiry.is_zero());
    }

    /// Gives the unacknowledged QoS 1 messages of shared subscriptions to other members. Unless the session `is_ending`,
    /// it keeps those whose group has no connected member. Call it while the client is offline.
    pub fn hand_over(&mut self, is_ending: bool, session: &mut impl Session) {
        self.outbound.hand_over(is_ending, session);
    }

    /// How long the session outlives its connection. It becomes zero when the node ends one of its subscriptions.
    pub const fn session_expiry(&self) -> Duration {
        self.session_expiry
    }

    /// The number of messages that wait for the client to return.
    pub fn stored(&self) -> usize {
        self.outbound.stored()
    }

    /// How long after the end of the connection the will is due, if there is one.
    pub fn will_delay(&self) -> Option<Duration> {
        self.will.as_ref().map(|will| will.delay.min(self.session_expiry))
    }

    /// The Sinew name of the will's topic, if there is a will.
    pub fn will_topic(&self) -> Option<&str> {
        self.will.as_ref().map(|will| will.name.as_str())
    }

    /// Forgets the will.
    pub fn discard_will(&mut self) {
        self.will = None;
    }

    /// Publishes the will, if there is one. `publish` returns its sequence number.
    pub fn publish_will(&mut self, publish: impl FnOnce(Publish<'_>) -> Result<u64, Refusal>) {
        let Some(will) = self.will.take() else { return };
        let mut message = will.message();
        message.options.report = true;
        self.will_seq = publish(message).ok();
    }

    /// Whether the will is published, but not yet in the queues of all its subscribers.
    pub const fn is_will_pending(&self) -> bool {
        self.will_seq.is_some()
    }

    /// Whether QoS 2 messages of an earlier connection wait for their result. A saved session does not know them.
    pub const fn awaits_results(&self) -> bool {
        self.inbound.has_carried()
    }

    /// The version of the session's last connection.
    pub const fn version(&self) -> Version {
        self.outbound.encoder.version
    }

    /// Returns the length of the handled packets, or `None` after a DISCONNECT.
    fn read_packets(
        &mut self,
        input: &[u8],
        session: &mut impl Session,
        out: &mut BytesMut,
        now: Instant,
    ) -> Result<Option<usize>, Violation> {
        let (version, mut used, mut budget) = (self.version(), 0, FILTERS_PER_READ);
        while let Some(mut packet) = Packet::split(&input[used..], self.max_packet)? {
            if self.is_3_1 {
                // MQTT 3.1 sets the flag on any packet that it repeats.
                packet.first &= !packet::DUP;
            }
            match packet.first {
                packet::PUBLISH..packet::PUBACK => self.inbound.publish(packet, session, out, now)?,
                kind @ (packet::PUBACK | packet::PUBREC | packet::PUBCOMP) => {
                    let (id, accepted) = read_ack(packet.body, version)?;
                    self.outbound.acknowledge(kind, id, accepted, session, out);
                }
                packet::PUBREL => self.inbound.release(read_ack(packet.body, version)?.0, out),
                packet::SUBSCRIBE => {
                    self.note_use(now);
                    self.subscriptions.date_ms = self.outbound.tracker.as_ref().map_or(0, |tracker| tracker.date(now));
                    let before = self.subscriptions.newly_filled;
                    self.subscriptions.subscribe(packet.body, version, &mut budget, session, out, now)?;
                    self.awaits_realm |= self.subscriptions.newly_filled != before && !self.session_expiry.is_zero();
                    if self.subscriptions.is_paused() {
                        break;
                    }
                }
                packet::UNSUBSCRIBE => self.subscriptions.unsubscribe(packet.body, version, session, out, now)?,
                packet::PINGREQ => packet.body.finish().map(|()| out.put_slice(&[packet::PINGRESP, 0]))?,
                packet::DISCONNECT => return self.read_disconnect(packet.body).map(|()| None),
                packet::CONNECT => return Err(Violation::protocol("the client sent a second CONNECT")),
                other => return Err(Violation::malformed(&format!("no client packet starts with {other:#04x}"))),
            }
            used += packet.len;
        }
        self.outbound.catch_up(session, out, now);
        Ok(Some(used))
    }

    fn read_disconnect(&mut self, body: Reader<'_>) -> Result<(), Violation> {
        let (code, properties) = read_reason(body, self.version(), properties::OF_DISCONNECT)?;
        if let Some(seconds) = properties.number(properties::SESSION_EXPIRY) {
            if self.session_expiry.is_zero() && seconds > 0 {
                return Err(Violation::protocol("a DISCONNECT cannot make a session persistent"));
            }
            self.session_expiry = Duration::from_secs(seconds.into());
        }
        if code == Reason::Success as u8 {
            self.will = None;
        }
        Ok(())
    }

    fn write_disconnect(&self, reason: Reason, refusal: &Refusal, out: &mut BytesMut) {
        if self.version() == Version::V5 {
            let text = reason_string(refusal, self.outbound.encoder.max_packet);
            write::packet(packet::DISCONNECT, Version::V5, [&[reason as u8], &text, &[]], out);
        }
    }
}

impl Codec for MqttCodec {
    fn read(
        &mut self,
        input: &[u8],
        session: &mut impl Session,
        output: &mut BytesMut,
        now: Instant,
    ) -> Result<usize, Refusal> {
        self.last_input = now;
        match self.read_packets(input, session, output, now) {
            Ok(used) => used.ok_or(Refusal::Closed),
            Err(Violation { reason, refusal }) => {
                self.write_disconnect(reason, &refusal, output);
                Err(refusal)
            }
        }
    }

    fn write(&mut self, item: Item<'_>, session: &mut impl Session, output: &mut BytesMut, now: Instant) {
        match item {
            Item::Messages(run) => self.write_messages(&run, session, output, now),
            Item::Gap { subscription, missed } => self.note_gap(subscription, missed, now),
            Item::Published(result) => {
                let run = result.first_seq..result.first_seq + u64::from(result.messages);
                self.will_seq.take_if(|seq| run.contains(seq));
                self.inbound.settle(result, output, now);
            }
            Item::Ended { subscription, reason } if self.subscriptions.is_filter(subscription) => {
                self.session_expiry = Duration::ZERO;
                self.lost_subscription = Some(Box::new(reason.clone()));
            }
            Item::Ended { .. } | Item::Barrier(_) | Item::Direct(_) => {}
        }
    }

    fn write_held(&mut self, session: &mut impl Session, output: &mut BytesMut, now: Instant) -> bool {
        self.outbound.catch_up(session, output, now) || (self.has_open_gap() && self.write_filled(session, output, now))
    }

    fn is_paused(&self) -> bool {
        self.subscriptions.is_paused()
    }

    fn awaits_realm(&self) -> bool {
        self.awaits_realm
    }

    fn realm_answered(&mut self, is_known: bool) {
        self.awaits_realm = false;
        if !is_known {
            self.suspect_gap();
        }
    }

    fn room(&self) -> usize {
        // Clients expect the SUBACK before the retained messages.
        if self.is_paused() { 0 } else { self.outbound.room() }
    }

    fn deadline(&self) -> Option<Instant> {
        match self.lost_subscription {
            Some(_) => Some(self.last_input),
            None => self.inbound.close_at.or_else(|| (!self.timeout.is_zero()).then(|| self.last_input + self.timeout)),
        }
    }

    fn tick(&mut self, output: &mut BytesMut, now: Instant) -> Result<(), Refusal> {
        if self.deadline().is_none_or(|at| now < at) {
            return Ok(());
        }
        let refusal = match self.lost_subscription.take() {
            Some(lost) => *lost,
            None if self.inbound.close_at.is_some() => {
                Refusal::Unavailable("too many messages wait for their acknowledgement: send them again".to_owned())
            }
            None => Refusal::Idle(self.timeout.as_millis() as u64),
        };
        self.close(&refusal, output);
        Err(refusal)
    }

    fn excuse_silence(&mut self, now: Instant) {
        self.last_input = now;
    }

    fn close(&mut self, reason: &Refusal, output: &mut BytesMut) {
        // After a DISCONNECT, libmosquitto 2.0 does not connect again. So a client that should come back gets none.
        if !matches!(reason, Refusal::Draining | Refusal::Unavailable(_)) {
            self.write_disconnect(Reason::of_close(reason), reason, output);
        }
    }
}

/// The packet identifier of an acknowledgement, and whether it reports success.
#[inline]
fn read_ack(mut body: Reader<'_>, version: Version) -> Result<(u16, bool), Violation> {
    let id = body.packet_id()?;
    Ok((id, body.is_empty() || read_reason(body, version, properties::OF_ACK)?.0 < Reason::UnspecifiedError as u8))
}

/// Reads the reason code and the properties at the end of a packet. Both are optional.
fn read_reason<'a>(mut body: Reader<'a>, version: Version, allowed: &[u8]) -> Result<(u8, Properties<'a>), Violation> {
    let code = if version == Version::V3 || body.is_empty() { Reason::Success as u8 } else { body.u8()? };
    let properties =
        if body.is_empty() { Properties::default() } else { Properties::read(&mut body, version, allowed)? };
    body.finish().map(|()| (code, properties))
}
