//! An MQTT 5 client with one job: it reads all retained messages of another broker.

use std::collections::BTreeSet;

use bytes::BytesMut;
use sinew_core::session::Publish;
use sinew_wire::Refusal;

use crate::error::{Reason, Violation};
use crate::headers::Envelope;
use crate::names;
use crate::packet::properties::{self, Properties};
use crate::packet::read::{self, Packet};
use crate::packet::{self, Qos, Version, write};

/// The largest packet that MQTT can express.
const MAX_PACKET: usize = write::MAX_VARINT + 5;

/// Mosquitto's number of retained messages, including those under `$SYS`.
const COUNT_TOPIC: &str = "$SYS/broker/retained messages/count";

/// The state of a download.
///
/// MQTT does not mark the last retained message. But a broker answers in order, so the download is complete once the
/// broker has answered a *marker*, an UNSUBSCRIBE without effect, and has sent no retained message before that.
#[derive(Debug, Default)]
pub struct Download {
    envelope: Envelope,
    name: String,
    /// Whether the broker has made progress since the last marker.
    is_busy: bool,
    /// Whether a ping has followed the last marker.
    is_pinged: bool,
    /// Retained messages of QoS 2 that wait for their PUBREL. The broker may hold others back until then.
    unreleased: BTreeSet<u16>,
    count: Option<usize>,
    statistics: usize,
}

/// What a packet of the broker means.
#[derive(Debug)]
pub enum Downloaded<'a> {
    /// A retained message, as a session would get it from an MQTT client.
    Message(Publish<'a>),
    /// A retained message that Sinew cannot hold, with its topic.
    Unusable(&'a str, Refusal),
    /// Nothing to store.
    Other,
    /// All retained messages have arrived.
    Complete,
    /// The broker has dropped a packet for this client, and so probably messages too.
    Overrun,
}

impl Download {
    /// Writes the CONNECT. `login` is a user name and a password.
    pub fn start(client_id: &str, login: Option<(&str, &str)>, out: &mut BytesMut) -> Self {
        const CLEAN_START: u8 = 0x02;
        const LOGIN: u8 = 0xc0;
        let mut fields = BytesMut::new();
        let texts = [client_id].into_iter().chain(login.into_iter().flat_map(<[&str; 2]>::from));
        texts.for_each(|text| write::binary(text.as_bytes(), &mut fields));
        let head = [0, 4, b'M', b'Q', b'T', b'T', 5, CLEAN_START | if login.is_some() { LOGIN } else { 0 }, 0, 60];
        // Mosquitto drops what fits neither in flight nor in its queue.
        write::packet(packet::CONNECT, Version::V5, [&head, &[properties::RECEIVE_MAXIMUM, 0xff, 0xff], &fields], out);
        Self::default()
    }

    /// Call this when the broker has been silent for a while: it may have dropped the answer to the marker.
    pub fn probe(&mut self, out: &mut BytesMut) {
        if !std::mem::replace(&mut self.is_pinged, true) {
            out.extend_from_slice(&[packet::PINGREQ, 0]);
        }
    }

    /// How many retained messages the broker has outside `$SYS`, if it says so. The number may be some seconds old.
    pub fn expected(&self) -> Option<usize> {
        Some(self.count?.saturating_sub(self.statistics))
    }

    fn send_marker(&mut self, out: &mut BytesMut) {
        self.is_pinged = false;
        write::packet(packet::UNSUBSCRIBE, Version::V5, [&[0, 2], &[], b"\0\x06marker"], out);
    }

    /// Handles the packet at the start of `input`, and returns its length. `None` if it is incomplete.
    ///
    /// # Errors
    /// The broker refuses the client, or breaks the protocol.
    pub fn read<'a>(
        &'a mut self,
        input: &'a [u8],
        out: &mut BytesMut,
    ) -> Result<Option<(Downloaded<'a>, usize)>, Refusal> {
        let Some(packet) = Packet::split(input, MAX_PACKET).map_err(|wrong| wrong.refusal)? else { return Ok(None) };
        let downloaded = match packet.first & 0xf0 {
            packet::PUBLISH => self.publish(packet, out),
            _ => self.control(packet, out),
        };
        Ok(Some((downloaded.map_err(|wrong| wrong.refusal)?, packet.len)))
    }

    fn control(&mut self, packet: Packet<'_>, out: &mut BytesMut) -> Result<Downloaded<'static>, Violation> {
        let Packet { first, mut body, .. } = packet;
        let denied = |text: &str| Violation { refusal: Refusal::Denied(text.to_owned()), ..Violation::protocol(text) };
        match (first, body.0) {
            (packet::CONNACK, [_, 0, ..]) => {
                // With QoS 2 each message keeps its own.
                write::packet(packet::SUBSCRIBE, Version::V5, [&[0, 1], &[], b"\0\x06$SYS/#\0\0\x01#\x02"], out);
                self.is_busy = true;
                self.send_marker(out);
            }
            (packet::CONNACK, [_, 0x86 | 0x87, ..]) => return Err(denied("the broker refuses this login")),
            (packet::CONNACK, [_, 0x01 | 0x84, ..]) => return Err(Violation::protocol("the broker lacks MQTT 5")),
            (packet::SUBACK, [.., 0..=2]) => {}
            (packet::SUBACK, _) => return Err(denied("the broker refuses the subscription to #")),
            (packet::PUBREL, _) => {
                let id = body.packet_id()?;
                self.is_busy |= self.unreleased.remove(&id);
                write::ack(packet::PUBCOMP, Version::V5, id, Reason::Success, out);
            }
            (packet::PINGRESP, _) if self.is_pinged => return Ok(Downloaded::Overrun),
            (packet::PINGRESP, _) => {}
            (packet::UNSUBACK, _) if std::mem::take(&mut self.is_busy) => self.send_marker(out),
            (packet::UNSUBACK, _) => {
                out.extend_from_slice(&[packet::DISCONNECT, 0]);
                return Ok(Downloaded::Complete);
            }
            (_, rest) => {
                let start = &rest[..rest.len().min(2)];
                return Err(Violation::protocol(&format!("the broker has sent the packet {first:#04x} {start:02x?}")));
            }
        }
        Ok(Downloaded::Other)
    }

    fn publish<'a>(&'a mut self, packet: Packet<'a>, out: &mut BytesMut) -> Result<Downloaded<'a>, Violation> {
        let Packet { first, mut body, .. } = packet;
        let (qos, topic) = (read::qos(first >> 1)?, body.text()?);
        let id = if qos == Qos::Zero { 0 } else { body.packet_id()? };
        let properties = Properties::read(&mut body, Version::V5, properties::OF_PUBLISH)?;
        if qos != Qos::Zero {
            write::ack(
                if qos == Qos::One { packet::PUBACK } else { packet::PUBREC },
                Version::V5,
                id,
                Reason::Success,
                out,
            );
        }
        if first & packet::RETAIN == 0 {
            return Ok(Downloaded::Other);
        }
        if topic.starts_with("$SYS/") {
            self.statistics += 1;
            if topic == COUNT_TOPIC {
                self.count = read::text(body.0).ok().and_then(|count| count.parse().ok());
            }
            return Ok(Downloaded::Other);
        }
        self.is_busy = true;
        self.unreleased.extend((qos == Qos::Two).then_some(id));
        names::to_sinew(topic, &mut self.name);
        let valid = sinew_topic::validate_topic(&self.name).map_err(|error| Refusal::InvalidName(error.to_string()));
        Ok(match valid.and_then(|()| self.envelope.set(qos, true, &properties)) {
            Ok(()) => Downloaded::Message(self.envelope.message(&self.name, body.0)),
            Err(refusal) => Downloaded::Unusable(topic, refusal),
        })
    }
}
