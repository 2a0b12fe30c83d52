//! Messages from the client, and their acknowledgements.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_core::session::Session;
use sinew_wire::{Limit, PublishResult, RefusedRun};

use crate::error::{Reason, Violation};
use crate::headers::Envelope;
use crate::names;
use crate::packet::properties::{self, Properties};
use crate::packet::read::{self, Packet};
use crate::packet::{self, Qos, Version, write};

/// How many messages of QoS 1 and 2 a client of MQTT 5 may have in flight.
pub(crate) const RECEIVE_MAXIMUM: u16 = 1024;
/// How many topic aliases a client may define.
pub(crate) const MAX_ALIASES: u16 = 64;
/// How long a connection that must be closed waits for the acknowledgements of its earlier messages.
const CLOSE_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Inbound {
    version: Version,
    pub(crate) max_payload: usize,
    /// The topic of the last message and its Sinew name, so that a repeated topic costs only a comparison.
    topic: Vec<u8>,
    name: String,
    envelope: Envelope,
    aliases: BTreeMap<u32, String>,
    /// Acknowledgements must leave in the order of their messages, but results arrive in any order.
    pending: VecDeque<PendingAck>,
    /// The identifiers of QoS 2 messages that are published and await their PUBREL.
    pub(crate) unreleased: BTreeSet<u16>,
    /// The identifiers whose last QoS 2 message got an error.
    refused: BTreeSet<u16>,
    carried: Option<Box<Carried>>,
    /// When to close the connection, so that the client sends again what the node could not take.
    pub(crate) close_at: Option<Instant>,
}

/// The QoS 2 messages of earlier connections that have no result yet. A repetition must wait for it.
#[derive(Debug, Default)]
struct Carried {
    by_seq: BTreeMap<u64, u16>,
    ids: BTreeSet<u16>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Ack(Reason),
    /// The message is not acknowledged, and neither is any later one.
    SendAgain,
    /// That of the carried message with the same identifier.
    AsCarried,
}

impl Answer {
    /// The answer to one message of a run.
    fn of(result: &PublishResult, seq: u64, version: Version) -> Self {
        use RefusedRun::{Denied, RetainedFull, RetainedQuota, StoreFull, StoreRefused, StoreUnavailable};
        match result.refusal {
            // A message without subscribers is a success too: some clients treat code 0x10 as an error.
            None => Self::Ack(Reason::Success),
            Some(StoreFull | StoreRefused | StoreUnavailable) if seq - result.first_seq < result.delivered => {
                Self::Ack(Reason::Success)
            }
            Some(StoreUnavailable) => Self::SendAgain,
            // MQTT 3 has no error codes. It gets an acknowledgement only if sending again would not help.
            Some(refusal)
                if version == Version::V5
                    || matches!(refusal, Denied | RetainedFull | RetainedQuota | StoreRefused) =>
            {
                Self::Ack(Reason::of_refused_run(refusal))
            }
            Some(_) => Self::SendAgain,
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct PendingAck {
    id: u16,
    qos: Qos,
    /// The message's sequence number. One that was not published repeats the previous number, to keep them sorted.
    seq: u64,
    outcome: Option<Answer>,
}

impl Inbound {
    pub(crate) fn new(version: Version, max_payload: usize) -> Self {
        Self {
            version,
            max_payload,
            topic: Vec::new(),
            name: String::new(),
            envelope: Envelope::default(),
            aliases: BTreeMap::new(),
            pending: VecDeque::new(),
            unreleased: BTreeSet::new(),
            refused: BTreeSet::new(),
            carried: None,
            close_at: None,
        }
    }

    /// Forgets everything that belongs to a connection rather than to the session.
    pub(crate) fn reset(&mut self, version: Version) {
        let mut unreleased = std::mem::take(&mut self.unreleased);
        let mut carried = self.carried.take();
        for ack in self.pending.iter().filter(|ack| ack.qos == Qos::Two) {
            match ack.outcome {
                None => {
                    let carried = carried.get_or_insert_default();
                    carried.by_seq.insert(ack.seq, ack.id);
                    carried.ids.insert(ack.id);
                }
                Some(Answer::Ack(Reason::Success) | Answer::AsCarried) => {}
                Some(_) => _ = unreleased.remove(&ack.id),
            }
        }

        let refused = std::mem::take(&mut self.refused);
        *self = Self { unreleased, refused, carried, ..Self::new(version, self.max_payload) };
    }

    pub(crate) const fn has_carried(&self) -> bool {
        self.carried.is_some()
    }

    pub(crate) fn is_carried(&self, id: u16) -> bool {
        self.carried.as_ref().is_some_and(|carried| carried.ids.contains(&id))
    }

    #[inline]
    pub(crate) fn publish(
        &mut self,
        packet: Packet<'_>,
        session: &mut impl Session,
        out: &mut BytesMut,
        now: Instant,
    ) -> Result<(), Violation> {
        let Packet { first, mut body, .. } = packet;
        let (qos, topic) = (read::qos(first >> 1)?, body.binary()?);
        if qos == Qos::Zero && first & packet::DUP != 0 {
            return Err(Violation::malformed("a PUBLISH of QoS 0 has the DUP flag"));
        }
        let id = if qos == Qos::Zero { 0 } else { body.packet_id()? };
        let properties = Properties::read(&mut body, self.version, properties::OF_PUBLISH)?;
        match properties.number(properties::TOPIC_ALIAS) {
            Some(alias) => self.use_alias(alias, topic)?,
            None if !topic.is_empty() && topic == self.topic => {}
            None => self.use_topic(topic)?,
        }
        if body.0.len() > self.max_payload {
            return Err(Violation::too_large(Limit::MessageBytes, self.max_payload));
        }
        if qos != Qos::Zero && !self.admit(id, qos)? {
            let answer = if self.is_carried(id) { Answer::AsCarried } else { Answer::Ack(Reason::Success) };
            self.settle_now(id, qos, answer, out, now);
            return Ok(());
        }
        let prepared =
            self.envelope.set(qos, first & packet::RETAIN != 0, &properties).inspect_err(|_| session.count_dropped(1));
        match prepared.and_then(|()| session.publish(self.envelope.message(&self.name, body.0), now)) {
            _ if qos == Qos::Zero => {}
            Ok(seq) => self.pending.push_back(PendingAck { id, qos, seq, outcome: None }),
            Err(refusal) => self.settle_now(id, qos, Answer::Ack(Reason::of_refusal(&refusal)), out, now),
        }
        Ok(())
    }

    fn use_topic(&mut self, topic: &[u8]) -> Result<(), Violation> {
        let text = read::text(topic)?;
        if !names::is_topic(text) {
            return Err(Violation::new(Reason::TopicNameInvalid, "the topic of a PUBLISH is empty or has a wildcard"));
        }
        topic.clone_into(&mut self.topic);
        names::to_sinew(text, &mut self.name);
        Ok(())
    }

    fn use_alias(&mut self, alias: u32, topic: &[u8]) -> Result<(), Violation> {
        if alias == 0 || alias > MAX_ALIASES.into() {
            return Err(Violation::new(
                Reason::TopicAliasInvalid,
                &format!("topic aliases range from 1 to {MAX_ALIASES}"),
            ));
        }
        if topic.is_empty() {
            self.name
                .clone_from(self.aliases.get(&alias).ok_or_else(|| Violation::protocol("a topic alias is undefined"))?);
            self.topic.clear();
        } else {
            self.use_topic(topic)?;
            let name = self.aliases.entry(alias).or_default();
            name.clear();
            // Cutting bounds the table. A name that is too long stays too long.
            name.extend(self.name.chars().take(sinew_topic::MAX_NAME_BYTES + 1));
        }
        Ok(())
    }

    /// Returns `false` for the repetition of a QoS 2 message that is already published.
    #[inline]
    fn admit(&mut self, id: u16, qos: Qos) -> Result<bool, Violation> {
        let is_new = qos == Qos::One || !self.unreleased.contains(&id);
        let is_recorded = is_new && qos == Qos::Two;
        // Many clients ignore the Receive Maximum, so QoS 1 is limited only by the number of identifiers.
        let is_full = is_recorded && self.version == Version::V5 && self.unreleased.len() >= RECEIVE_MAXIMUM.into();
        if is_full || self.pending.len() >= u16::MAX.into() {
            return Err(Violation::new(Reason::ReceiveMaximumExceeded, "the client has too many messages in flight"));
        }
        if is_recorded {
            self.unreleased.insert(id);
            self.refused.remove(&id);
        }
        Ok(is_new)
    }

    fn settle_now(&mut self, id: u16, qos: Qos, outcome: Answer, out: &mut BytesMut, now: Instant) {
        let seq = self.pending.back().map_or(0, |last| last.seq);
        self.pending.push_back(PendingAck { id, qos, seq, outcome: Some(outcome) });
        self.write_settled(out, now);
    }

    /// Acknowledges the messages of a run.
    pub(crate) fn settle(&mut self, result: &PublishResult, out: &mut BytesMut, now: Instant) {
        let start = self.pending.partition_point(|ack| ack.seq < result.first_seq);
        let end = result.first_seq + u64::from(result.messages);
        for ack in self.pending.range_mut(start..).take_while(|ack| ack.seq < end) {
            if *ack.outcome.get_or_insert_with(|| Answer::of(result, ack.seq, self.version)) == Answer::SendAgain {
                self.close_at.get_or_insert(now + CLOSE_DELAY);
            }
        }

        while let Some(carried) = &mut self.carried
            && let Some((&seq, &id)) = carried.by_seq.range(result.first_seq..end).next()
        {
            carried.by_seq.remove(&seq);
            carried.ids.remove(&id);
            if Answer::of(result, seq, self.version) != Answer::Ack(Reason::Success) {
                self.unreleased.remove(&id);
            }
        }
        self.carried.take_if(|carried| carried.by_seq.is_empty());
        self.write_settled(out, now);
    }

    fn write_settled(&mut self, out: &mut BytesMut, now: Instant) {
        while let Some(&PendingAck { id, qos, outcome: Some(answer), .. }) = self.pending.front() {
            let outcome = match answer {
                Answer::Ack(outcome) => outcome,
                Answer::AsCarried if self.is_carried(id) => return,
                Answer::AsCarried if self.unreleased.contains(&id) => Reason::Success,
                Answer::AsCarried | Answer::SendAgain => {
                    self.close_at = Some(now);
                    return;
                }
            };

            self.pending.pop_front();
            write::ack(if qos == Qos::One { packet::PUBACK } else { packet::PUBREC }, self.version, id, outcome, out);
            if qos == Qos::Two && outcome != Reason::Success {
                self.unreleased.remove(&id);
                self.refused.insert(id);
            }
        }
    }

    /// Handles a PUBREL. An unknown identifier is one that the client repeats after a reconnect. MQTT 5 has a code for
    /// that, but MQTT.js then reports the publish as failed.
    pub(crate) fn release(&mut self, id: u16, out: &mut BytesMut) {
        self.unreleased.remove(&id);

        // Paho sends a PUBREL even after an error, and tells its program only the code of the PUBCOMP.
        let reason = if self.refused.contains(&id) { Reason::PacketIdentifierNotFound } else { Reason::Success };
        write::ack(packet::PUBCOMP, self.version, id, reason, out);
    }
}
