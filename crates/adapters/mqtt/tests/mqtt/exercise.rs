//! Runs arbitrary input through a whole session. The fuzz target `mqtt` and a property test share it.

use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use sinew_core::Budget;
use sinew_core::session::{Codec, Item, Messages, Publish, Session, Subscribe};
use sinew_mqtt::saved::{Clock, Follower, Record, Status, Table};
use sinew_mqtt::{Connect, MqttCodec, MqttConfig, OfflineLimits, Process};
use sinew_wire::entry::{Entry, EntryLimits};
use sinew_wire::{Headers, Refusal};

/// Records what the codec asks of the node, and denies the name `denied`.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    /// Names and encoded entries.
    pub(crate) published: Vec<(String, BytesMut)>,
    pub(crate) subscriptions: Vec<u32>,
    pub(crate) confirmed: Vec<u64>,
    pub(crate) dropped: u64,
}

impl Session for Recorder {
    fn publish(&mut self, Publish { topic, headers, payload, .. }: Publish<'_>, _: Instant) -> Result<u64, Refusal> {
        Headers::decode(headers).expect("the codec encodes valid headers");
        let (name, mut entry) = (String::from_utf8(topic.to_vec()).expect("a name is UTF-8"), BytesMut::new());
        sinew_topic::validate_topic(&name).map_err(|error| Refusal::InvalidName(error.to_string()))?;
        if name == "denied" {
            return Err(Refusal::Denied(name));
        }
        Entry { id: &[], headers, payload }.encode(&mut entry);
        self.published.push((name, entry));
        Ok(self.published.len() as u64)
    }

    fn subscribe(&mut self, subscribe: Subscribe<'_>, _: Instant) -> Result<(), Refusal> {
        self.subscriptions.push(subscribe.number);
        Ok(())
    }

    fn unsubscribe(&mut self, number: u32, _: Instant) {
        self.subscriptions.retain(|&other| other != number);
    }

    fn barrier(&mut self, _: u64, _: Instant) {}

    fn confirm(&mut self, token: u64) {
        self.confirmed.push(token);
    }

    fn count_dropped(&mut self, messages: u64) {
        self.dropped += messages;
    }
}

pub(crate) fn config() -> MqttConfig {
    let (message, offline) =
        (EntryLimits { payload: 1000, headers: 1000 }, OfflineLimits { messages: 2, bytes: 4096, qos0: false });
    MqttConfig { message, offline, budget: Arc::new(Budget::new(1 << 20)), suback_reasons: true }
}

#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) codec: MqttCodec,
    pub(crate) session: Recorder,
    pub(crate) output: BytesMut,
    pub(crate) now: Instant,
}

impl Server {
    /// Accepts the CONNECT at the start of `input`. Also returns its length.
    #[allow(clippy::disallowed_methods, reason = "a test needs a first instant")]
    pub(crate) fn start(input: &[u8]) -> Option<(Self, usize)> {
        let (mut output, now) = (BytesMut::new(), Instant::now());
        let (connect, len) = Connect::read(input, &mut output).ok()??;
        let codec = MqttCodec::new(&connect, &config(), now);
        let mut server = Self { codec, session: Recorder::default(), output, now };
        server.codec.track(Process { id: 1, clock: server.clock() });
        server.resume(input);
        Some((server, len))
    }

    pub(crate) fn resume(&mut self, connect: &[u8]) {
        let (connect, _) = Connect::read(connect, &mut self.output).expect("valid").expect("complete");
        self.codec.accept(connect, "id", &mut self.session, &mut self.output, self.now);
    }

    pub(crate) fn read(&mut self, input: &[u8]) -> Result<usize, Refusal> {
        self.codec.read(input, &mut self.session, &mut self.output, self.now)
    }

    pub(crate) const fn clock(&self) -> Clock {
        Clock { now: self.now, unix_ms: 1_800_000_000_000 }
    }

    /// Encodes the offline session, as for the file or another node.
    pub(crate) fn saved(&self) -> BytesMut {
        let (mut record, mut table) =
            (Record::new(Status::default(), self.codec.state(false, self.clock())), Table::default());
        self.codec.save_history(&mut record);
        self.codec.save_messages(&mut record);
        table.insert("key".into(), record);
        Follower::new(&table).changes(&table, usize::MAX, self.clock())
    }

    /// The first session in `changes`, if they are well-formed.
    pub(crate) fn restored(changes: &[u8], clock: Clock) -> Option<Self> {
        let (config, mut table, mut session) = (config(), Table::default(), Recorder::default());
        table.apply(changes, &config.budget, clock).ok()?;
        let (_, record) = table.iter().next()?;
        let mut codec = MqttCodec::resubscribe(record, &config, &mut session, clock).ok()?;
        codec.track(Process { id: 2, clock });
        codec.restore(record, clock).ok()?;
        Some(Self { codec, session, output: BytesMut::new(), now: clock.now })
    }

    fn publish_will(&mut self) {
        self.codec.publish_will(|will| self.session.publish(will, self.now));
    }

    /// Delivers one message to all subscriptions.
    pub(crate) fn deliver(&mut self, topic: &str, entries: &[u8], confirm: Option<u64>) {
        let subscriptions = &self.session.subscriptions.clone();
        let messages = Messages { topic, subscriptions, entries, count: 1, confirm, ..Messages::default() };
        self.codec.write(Item::Messages(messages), &mut self.session, &mut self.output, self.now);
    }
}

/// Sends each published message back to the client, and checks that the output consists of whole packets.
pub(crate) fn exercise(input: &[u8]) {
    let Some((mut server, start)) = Server::start(input) else { return };
    let mut used = start;
    for end in start..=input.len() {
        let Ok(len) = server.read(&input[used..end]) else { break };
        used += len;
        while server.codec.room() > 0
            && let Some((name, entry)) = server.session.published.pop()
        {
            server.deliver(&name, &entry, Some(end as u64));
        }
    }
    server.codec.go_offline();
    let saved = server.saved();
    let mut moved = Server::restored(&saved, server.clock()).expect("a saved session can be restored");
    // The input also serves as damage to the saved session.
    let mut damaged = saved.to_vec();
    damaged.iter_mut().rev().zip(&input[start..]).for_each(|(byte, flip)| *byte ^= flip);
    for changes in [&damaged, &input[start..]] {
        if let Some(mut other) = Server::restored(changes, server.clock()) {
            other.publish_will();
            other.resume(input);
        }
    }
    server.publish_will();
    let before = server.output.len();
    server.resume(input);
    if !moved.codec.session_expiry().is_zero() {
        moved.resume(input);
        assert_eq!(moved.output, server.output[before..], "a restored session sends what the original sends");
    }
    let mut rest = &server.output[..];
    while let Some(packet) = rest.get(1..) {
        let (digits, body) = packet.split_at(packet.iter().position(|digit| digit & 0x80 == 0).expect("a length") + 1);
        rest = &body[digits.iter().rev().fold(0, |len, digit| len << 7 | usize::from(digit & 0x7f))..];
    }
}
