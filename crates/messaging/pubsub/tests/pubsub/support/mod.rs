//! A client without a link: it reads its outgoing queue directly.

// Each test program uses a part of it.
#![allow(dead_code)]

pub(crate) mod mesh;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use sinew_access::Permit;
use sinew_connection::{Next, WriteBatch};
use sinew_core::Budget;
use sinew_observe::{DropReason, Metrics, Registry};
use sinew_pubsub::{
    ClientState, ForwardConfig, Origin, PubSub, PubSubConfig, Publisher, Run, Submission, Subscription,
    SubscriptionSpec, Wants,
};
use sinew_topic::{Pattern, Topic, TopicList};
use sinew_wire::deliver::DeliverHeader;
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::forward::{Flags, ForwardHeader};
use sinew_wire::retained::Record;
use sinew_wire::spread::{Cause, Note};
use sinew_wire::{Control, Features, FrameHeader, FrameKind, FrameLimits, HEADER_LEN, PeerId, Policy, encode_header};

pub(crate) struct Service {
    pub(crate) hub: PubSub,
    pub(crate) budget: Arc<Budget>,
    pub(crate) metrics: Metrics,
}

impl Service {
    pub(crate) fn start(config: PubSubConfig) -> Self {
        Self::with_memory(config, 256 << 20)
    }

    pub(crate) fn with_memory(config: PubSubConfig, bytes: usize) -> Self {
        Self::with(config, ForwardConfig::default(), bytes)
    }

    pub(crate) fn with(config: PubSubConfig, forwarding: ForwardConfig, bytes: usize) -> Self {
        let metrics = Metrics::new(&mut Registry::default());
        let budget = Arc::new(Budget::new(bytes));
        let hub = PubSub::start_with(config, forwarding, Arc::clone(&budget), metrics.clone());
        Self { hub, budget, metrics }
    }

    pub(crate) fn client(&self, instance: u64) -> Client {
        self.client_with(instance, Features::default())
    }

    pub(crate) fn client_with(&self, instance: u64, features: Features) -> Client {
        self.client_of(ClientState::new(features, Permit::unrestricted()), PeerId::from_public_key([7; 32]), instance)
    }

    pub(crate) fn client_of(&self, state: Arc<ClientState>, peer: PeerId, instance: u64) -> Client {
        let origin = Arc::new(Origin { peer, instance });
        let publisher = self.hub.publisher(origin, Arc::clone(&state));
        Client { hub: self.hub.clone(), budget: Arc::clone(&self.budget), state, publisher, next_seq: 1 }
    }

    /// Applies the records of persistent values, as the repair of a node that leaves afterwards.
    pub(crate) fn repair(&self, mut records: &[u8], now: Instant) {
        let mut notes = BytesMut::new();
        while !records.is_empty() {
            Note::Value(Cause::Repair, Record::decode(&mut records).expect("a record")).encode(&mut notes);
        }
        let mut entries = BytesMut::new();
        Entry { id: &[], headers: &[], payload: &notes }.encode(&mut entries);

        let remote = self.hub.add_remote(PeerId::from_public_key([250; 32]));
        let header = ForwardHeader {
            flags: Flags::DIRECT,
            hops: 0,
            topic: "$retained.spread",
            messages: 1,
            first_seq: 1,
            entries_len: entries.len() as u32,
            ttl_ms: 0,
            ack: 0,
            deadline_ms: 0,
            instance: 0,
            publisher: remote.node(),
            groups: Default::default(),
            stamp: 0,
        };
        self.hub.inbound(&remote).forward(header, entries.freeze(), now).expect("valid");
        self.hub.remove_remote(&remote);
    }

    pub(crate) fn dropped(&self, reason: DropReason) -> u64 {
        self.metrics.dropped(reason).get()
    }
}

pub(crate) struct Client {
    hub: PubSub,
    budget: Arc<Budget>,
    pub(crate) state: Arc<ClientState>,
    pub(crate) publisher: Publisher,
    next_seq: u64,
}

/// What a client would see on its link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Seen {
    Message { subscription: u32, topic: String, seq: u64, payload: String, ack: u64 },
    Control(Control),
}

#[derive(Default)]
pub(crate) struct Options {
    pub(crate) priority: sinew_pubsub::Priority,
    pub(crate) wants: Option<Wants>,
    pub(crate) retain: bool,
    pub(crate) require_subscribers: bool,
    pub(crate) ttl: Option<Duration>,
    pub(crate) deadline: Option<Duration>,
    pub(crate) ids: Vec<&'static str>,
    pub(crate) keys: Vec<&'static str>,
    /// A header for each message.
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) pack: bool,
}

impl Client {
    pub(crate) fn set_silent(&self, silent: bool) {
        self.hub.set_silent(&self.state, silent);
    }

    pub(crate) fn subscribe(&self, number: u32, pattern: &str) -> Arc<Subscription> {
        self.subscribe_with(number, pattern, |_| {})
    }

    pub(crate) fn subscribe_with(
        &self,
        number: u32,
        pattern: &str,
        adjust: impl FnOnce(&mut SubscriptionSpec),
    ) -> Arc<Subscription> {
        let mut spec = SubscriptionSpec {
            number,
            pattern: Pattern::parse(pattern).expect("a valid pattern"),
            group: None,
            policy: Policy::DropOldest,
            buffer: 0,
            last: false,
            window: 1 << 20,
            no_local: false,
            every: sinew_core::Interval::ZERO,
            is_watcher: false,
        };
        adjust(&mut spec);
        self.hub.subscribe(spec, &self.state, Instant::now(), || {}).expect("is admitted")
    }

    pub(crate) fn publish(&mut self, topic: &str, payloads: &[&str]) {
        self.publish_with(topic, payloads, Options::default());
    }

    pub(crate) fn publish_with(&mut self, topic: &str, payloads: &[&str], options: Options) {
        self.publish_at(topic, payloads, options, Instant::now());
    }

    pub(crate) fn publish_at(&mut self, topic: &str, payloads: &[&str], options: Options, now: Instant) {
        let run = self.run(topic, payloads, &options, now);
        let submission = Submission {
            run,
            wants: options.wants,
            deadline: options.deadline.unwrap_or(Duration::from_secs(10)),
            retain: options.retain,
            require_subscribers: options.require_subscribers,
        };
        self.publisher.submit(submission, now);
    }

    /// Publishes one mixed run. Each payload is its message's topic.
    pub(crate) fn publish_mixed(&mut self, topics: &[&str]) {
        self.publish_mixed_with(topics, &Options::default());
    }

    pub(crate) fn publish_mixed_with(&mut self, topics: &[&str], options: &Options) {
        let now = Instant::now();
        let mut run = self.run(topics[0], topics, options, now);
        run.set_topics(Box::new(TopicList::parse(&topics.join(" "), topics.len()).expect("a valid list")));

        let submission =
            Submission { run, wants: None, deadline: Duration::ZERO, retain: false, require_subscribers: false };
        self.publisher.submit(submission, now);
    }

    fn run(&mut self, topic: &str, payloads: &[&str], options: &Options, now: Instant) -> Run {
        let mut block = BytesMut::new();
        for (i, payload) in payloads.iter().enumerate() {
            let mut headers = BytesMut::new();
            if let Some(key) = options.keys.get(i) {
                encode_header("key", key.as_bytes(), &mut headers).expect("a small header");
            }
            if let Some((key, value)) = options.headers.get(i) {
                encode_header(key, value.as_bytes(), &mut headers).expect("within the limit");
            }
            let id = options.ids.get(i).map_or(&[][..], |id| id.as_bytes());
            Entry { id, headers: &headers, payload: payload.as_bytes() }.encode(&mut block);
        }
        let first_seq = self.next_seq;
        self.next_seq += payloads.len() as u64;
        let entries: Bytes = block.freeze();
        Run {
            topic: Topic::parse(topic).expect("a valid topic"),
            origin: Arc::clone(self.publisher.origin()),
            messages: payloads.len() as u32,
            first_seq,
            any_headers: !options.keys.is_empty() || !options.headers.is_empty(),
            topics: None,
            arrays: sinew_pubsub::ArrayMessages::default(),
            any_id: !options.ids.is_empty(),
            received: now,
            expires: options.ttl.map(|ttl| now + ttl),
            suspended_ms: 0,
            retained: false,
            is_stored: false,
            reaches_offline: false,
            stamp: 0.into(),
            hops: 0,
            priority: options.priority,
            lane: self.publisher.origin().instance as u32,
            ack: None,
            packed: if options.pack { sinew_wire::pack::pack(&entries).map(Bytes::from) } else { None },
            memory: self.budget.try_reserve(entries.len() + Run::OVERHEAD),
            entries,
        }
    }

    /// Everything that could be written now.
    pub(crate) fn read(&self) -> Vec<Seen> {
        self.read_at(Instant::now())
    }

    pub(crate) fn read_at(&self, now: Instant) -> Vec<Seen> {
        let mut bytes = Vec::new();
        let mut batch = WriteBatch::default();
        while self.state.outgoing().collect(now, &mut batch, 256 << 10) == Next::Write {
            batch.chunks.iter().for_each(|chunk| bytes.extend_from_slice(chunk));
        }
        decode(&bytes, self.state.features())
    }

    /// The payloads of one subscription, in order.
    pub(crate) fn payloads(&self, number: u32) -> Vec<String> {
        let of_it = |seen| match seen {
            Seen::Message { subscription, payload, .. } if subscription == number => Some(payload),
            _ => None,
        };
        self.read().into_iter().filter_map(of_it).collect()
    }
}

fn decode(mut bytes: &[u8], features: Features) -> Vec<Seen> {
    let mut seen = Vec::new();
    while let Some((header, rest)) = bytes.split_first_chunk::<HEADER_LEN>() {
        let header =
            FrameHeader::decode(*header, &FrameLimits::for_payload(sinew_wire::MAX_LARGE_PAYLOAD)).expect("a frame");
        let (body, rest) = rest.split_at(header.len);
        match header.kind {
            FrameKind::Deliver => {
                let (header, block) = DeliverHeader::decode(body).expect("a run");
                let list = TopicList::parse(header.topic, header.messages as usize);
                assert!(list.is_none() || features.contains(Features::MIXED_RUNS), "{header:?}");
                assert!(list.is_some() || Topic::parse(header.topic).is_ok(), "{header:?}");
                let messages = Entries::new(block).enumerate().map(|(i, (_, entry))| Seen::Message {
                    subscription: header.subscription,
                    topic: list.as_ref().map_or(header.topic, |list| list.name(i)).to_owned(),
                    seq: header.first_seq + i as u64,
                    payload: String::from_utf8_lossy(entry.payload).into_owned(),
                    ack: header.ack,
                });
                let before = seen.len();
                seen.extend(messages);
                assert_eq!(seen.len() - before, header.messages as usize, "the header counts right");
            }
            _ => seen.push(Seen::Control(Control::decode(body).expect("a control frame"))),
        }
        bytes = rest;
    }
    seen
}
