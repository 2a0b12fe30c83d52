//! Gathers a client's consecutive messages into runs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use sinew_core::request::route_to;
use sinew_core::session::{Publish, PublishOptions};
use sinew_pubsub::{Publisher, Run, Submission, Wants};
use sinew_topic::{Pattern, Topic, TopicList, validate_topic};
use sinew_wire::entry::{Entry, Summary};
use sinew_wire::{Limit, MAX_RUN_BYTES, Refusal};

use super::pace::Pace;
use super::settle::{Held, NewSubscriptions};
use crate::context::Context;

/// The deadline of a delivery report. It is longer than a full queue can block the publisher.
const REPORT_DEADLINE: Duration = Duration::from_secs(10);

/// Barriers and blocked runs beyond which the client's input is not read.
const MAX_BACKLOG: usize = 8_192;

/// The fewest bytes of a message that asks for a report: an MQTT publish with QoS 1.
const SMALLEST_REPORTED: usize = 7;

const EMPTY: Summary = Summary { messages: 0, any_id: false, any_headers: false };

#[derive(Debug)]
pub(super) struct Runs {
    context: Arc<Context>,
    pub(super) publisher: Publisher,
    /// The topic and options of the open run. The client may publish there.
    open: Option<(Topic, PublishOptions)>,
    /// The topics of all its messages, once it has more than one.
    mixed: Option<Box<TopicList>>,
    /// See [`Run::is_stored`].
    is_stored: bool,
    entries: BytesMut,
    summary: Summary,
    /// The sequence number of the open run's first message.
    first_seq: u64,
    /// Entry bytes that were submitted and may still be blocked.
    unprocessed: u64,
    /// Runs that wait for their result. `None` until the client has asked for one.
    open_reports: Option<usize>,
    pub(super) pace: Pace,
    pub(super) new: NewSubscriptions,
}

impl Runs {
    pub(super) fn new(context: Arc<Context>, publisher: Publisher) -> Self {
        Self {
            context,
            publisher,
            open: None,
            mixed: None,
            is_stored: false,
            entries: BytesMut::new(),
            summary: EMPTY,
            first_seq: 1,
            unprocessed: 0,
            open_reports: None,
            pace: Pace::default(),
            new: NewSubscriptions::default(),
        }
    }

    /// Parses a topic, and checks that the client may publish there.
    pub(super) fn allowed_topic(&mut self, name: &[u8]) -> Result<Topic, Refusal> {
        let name = std::str::from_utf8(name).map_err(|_| Refusal::InvalidName("the topic is not UTF-8".to_owned()))?;
        let topic = self.publisher.topic(name).map_err(|error| Refusal::InvalidName(error.to_string()))?;
        self.publisher.check(&topic)?;
        Ok(topic)
    }

    #[inline]
    pub(super) fn check_size(&self, entry: &Entry<'_>) -> Result<(), Refusal> {
        let limits = &self.context.limits.message;
        if entry.payload.len() > self.context.max_payload {
            Err(self.context.over_limit(Limit::MessageBytes, self.context.max_payload))
        } else if entry.headers.len() > limits.headers {
            Err(self.context.over_limit(Limit::HeaderBytes, limits.headers))
        } else {
            Ok(())
        }
    }

    /// Adds a message to the open run, or to a new one. Returns its sequence number.
    #[inline]
    pub(super) fn append(
        &mut self,
        name: &[u8],
        options: PublishOptions,
        entry: Entry<'_>,
        now: Instant,
    ) -> Result<u64, Refusal> {
        self.append_as::<false>(name, options, entry, now)
    }

    /// With `IS_STORED`, the message is for subscribers only.
    #[inline]
    pub(super) fn append_as<const IS_STORED: bool>(
        &mut self,
        name: &[u8],
        options: PublishOptions,
        entry: Entry<'_>,
        now: Instant,
    ) -> Result<u64, Refusal> {
        self.check_size(&entry)?;
        let continues = self.mixed.is_none()
            && self.open.as_ref().is_some_and(|(topic, open)| {
                topic.as_str().as_bytes() == name && *open == options && !self.publisher.counts_replies(topic)
            });
        let fits = self.entries.len() + entry.encoded_len() <= MAX_RUN_BYTES && self.is_stored == IS_STORED;
        if !(fits && (continues || self.mix(name, options, &entry))) {
            self.flush(now);
            self.is_stored = IS_STORED;
            self.open = Some((self.allowed_topic(name)?, options));
        }
        entry.encode(&mut self.entries);
        self.summary.any_headers |= !entry.headers.is_empty();
        self.summary.any_id |= !entry.id.is_empty();
        self.summary.messages += 1;
        Ok(self.first_seq + self.summary.messages as u64 - 1)
    }

    /// Adds a message's topic to those of the open run, if they can be mixed.
    fn mix(&mut self, name: &[u8], options: PublishOptions, entry: &Entry<'_>) -> bool {
        let Some((first, open)) = &self.open else { return false };
        if options.report || options.retain || *open != options || !entry.mixes_with(self.entries.len()) {
            return false;
        }

        let Some(name) = std::str::from_utf8(name).ok().filter(|name| self.publisher.may_mix(name)) else {
            return false;
        };
        if let Some(list) = &mut self.mixed {
            return list.push(name);
        }
        if self.publisher.may_mix(first.as_str()) {
            self.mixed = TopicList::begin(first.as_str(), self.summary.messages, name).map(Box::new);
        }
        self.mixed.is_some()
    }

    /// Notes that a message may tell others of the client's new subscriptions.
    #[inline]
    pub(super) fn note_message(&mut self, message: &Publish<'_>) {
        let is_routed = message.reply.is_some_and(|reply| self.new.awaits_reply(reply)) && self.routes_reply(message);
        self.new.note_message(message.reply, is_routed);
    }

    /// Whether all who get a request will find this node's name in its reply address.
    fn routes_reply(&mut self, request: &Publish<'_>) -> bool {
        let routed = route_to(self.context.limits.node) + request.reply.unwrap_or_default();
        let has_room = request.headers.len() + routed.len() < self.context.limits.message.headers / 2;
        let name = std::str::from_utf8(request.topic).ok().filter(|name| self.publisher.may_mix(name));
        let topic = name.and_then(|name| self.publisher.topic(name).ok());

        has_room
            && validate_topic(&routed).is_ok()
            && topic.is_some_and(|topic| self.publisher.is_only_forwarded(&topic))
    }

    /// Whether anyone in the realm subscribes to the topic of the message that was just appended.
    pub(super) fn has_subscribers(&mut self) -> bool {
        match &self.mixed {
            Some(list) => self.publisher.has_subscribers(&list.topic(self.summary.messages - 1)),
            None => self.open.as_ref().is_some_and(|(topic, _)| self.publisher.has_subscribers(topic)),
        }
    }

    /// Submits a mixed run, so that what a request sets off does not overtake the earlier messages on other topics.
    pub(super) fn flush_mixed(&mut self, now: Instant) {
        if self.mixed.is_some() {
            self.flush(now);
        }
    }

    /// Whether the client may publish on a topic, but nobody in the realm subscribes to it.
    pub(super) fn is_unheard(&mut self, name: &[u8]) -> bool {
        self.allowed_topic(name).is_ok_and(|topic| !self.publisher.has_subscribers(&topic))
    }

    /// Whether a subscriber could answer a request on a topic.
    pub(super) fn has_responders(&mut self, name: &str) -> bool {
        self.publisher.topic(name).is_ok_and(|topic| self.publisher.has_responders(&topic))
    }

    /// The sequence number after those of all submitted runs.
    pub(super) const fn next_seq(&self) -> u64 {
        self.first_seq
    }

    /// Uses up a sequence number without publishing.
    pub(super) fn skip(&mut self, now: Instant) -> u64 {
        self.flush(now);
        self.first_seq += 1;
        self.first_seq - 1
    }

    /// Submits the open run.
    pub(super) fn flush(&mut self, now: Instant) {
        self.flush_with(now, |_| {});
    }

    /// As [`Runs::flush`], with options that [`PublishOptions`] lacks.
    pub(super) fn flush_with(&mut self, now: Instant, adjust: impl FnOnce(&mut Submission)) {
        let Some((topic, PublishOptions { report, retain, ttl_ms })) = self.open.take() else { return };
        let summary = std::mem::replace(&mut self.summary, EMPTY);
        let entries = self.take_entries();
        let bytes = entries.len();
        self.unprocessed += bytes as u64;
        let mut run = self.publisher.run(topic, entries, summary, self.first_seq, ttl_ms, now);
        run.is_stored = self.is_stored;
        if let Some(topics) = self.mixed.take() {
            run.set_topics(topics);
        }
        self.first_seq += summary.messages as u64;
        if report {
            *self.open_reports.get_or_insert(0) += 1;
        }
        let wants = report.then_some(Wants::Queued);
        let mut submission = Submission { run, wants, deadline: REPORT_DEADLINE, retain, require_subscribers: false };
        adjust(&mut submission);
        if self.new.must_wait(&self.context) {
            let deadline = submission.wants.map(|_| submission.deadline);
            return self.new.settling.hold(Held::Run(submission), deadline, now);
        }
        self.submit_run(submission, now);
    }

    #[inline]
    fn submit_run(&mut self, submission: Submission, now: Instant) {
        let bytes = submission.run.entries.len();
        self.publisher.submit(submission, now);
        self.pace.published(bytes, now, || self.publisher.fullest_queue(now));
    }

    /// Submits the open run, and all runs that wait for the mesh to settle.
    pub(super) fn flush_all(&mut self, now: Instant) {
        self.flush(now);
        let held = self.new.settling.take_all();
        self.submit(held, now);
    }

    /// Flushes before a subscription starts or ends, which must not change who gets the client's earlier messages.
    pub(super) fn flush_before(&mut self, pattern: impl FnOnce() -> Option<Pattern>, now: Instant) {
        self.flush(now);
        if self.new.settling.is_holding() && pattern().is_some_and(|pattern| self.new.holds_match(&pattern)) {
            self.flush_all(now);
        }
    }

    pub(super) fn submit(&mut self, held: Vec<Held>, now: Instant) {
        for one in held {
            match one {
                Held::Run(submission) => self.submit_run(submission, now),
                Held::Barrier(token) => self.publisher.barrier(token),
            }
        }
    }

    /// Queues a barrier behind the client's messages, once the mesh knows its subscriptions.
    pub(super) fn barrier(&mut self, token: u64, now: Instant) {
        self.flush(now);
        self.new.note_message(None, false);
        match self.new.must_wait(&self.context) {
            true => self.new.settling.hold(Held::Barrier(token), None, now),
            false => self.publisher.barrier(token),
        }
    }

    /// Queue memory counts a run's length, not its capacity. So the buffer itself is used only if it is nearly full.
    fn take_entries(&mut self) -> Bytes {
        if self.entries.len() >= MAX_RUN_BYTES / 2 {
            let next = BytesMut::with_capacity(MAX_RUN_BYTES);
            if self.entries.len() >= self.entries.capacity() / 8 * 7 {
                return std::mem::replace(&mut self.entries, next).freeze();
            }
            return Bytes::copy_from_slice(&std::mem::replace(&mut self.entries, next));
        }
        let entries = Bytes::copy_from_slice(&self.entries);
        self.entries.clear();
        entries
    }

    /// A run of one message that is not published, for the client's own queue.
    pub(super) fn single(&self, topic: Topic, headers: &[u8], payload: &[u8], now: Instant) -> Run {
        let mut entries = BytesMut::new();
        Entry { id: &[], headers, payload }.encode(&mut entries);
        let summary = Summary { messages: 1, any_id: false, any_headers: !headers.is_empty() };
        self.publisher.run(topic, entries.freeze(), summary, 0, 0, now)
    }

    /// These clients have no credit, so `publish_window` and `max_open_acks` are enforced by reading less.
    pub(super) fn input_room(&mut self) -> usize {
        let limits = &self.context.limits;
        self.unprocessed = self.unprocessed.saturating_sub(self.publisher.take_processed());
        let is_blocked = self.unprocessed >= limits.publish_window
            || self.publisher.backlog() + self.new.settling.len() >= MAX_BACKLOG;
        if is_blocked || self.pace.paused_until.is_some() {
            return 0;
        }
        let room = |open| limits.max_open_acks.saturating_sub(open).saturating_mul(SMALLEST_REPORTED);
        self.open_reports.map_or(usize::MAX, room)
    }

    /// Whether all messages have been routed.
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_none() && !self.new.settling.is_holding() && !self.publisher.is_blocked()
    }

    pub(super) fn awaits_reports(&self) -> bool {
        self.open_reports > Some(0)
    }

    /// Records that the result of a run has arrived.
    pub(super) fn reported(&mut self) {
        self.open_reports = self.open_reports.map(|open| open.saturating_sub(1));
    }

    pub(super) fn shrink(&mut self) {
        if self.open.is_none() {
            self.entries = BytesMut::new();
        }
    }
}
