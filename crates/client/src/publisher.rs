//! Publishing: validates messages and appends them to the batch.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use sinew_topic::{Pattern, validate_topic};
use sinew_wire::entry::{Entries, Entry, EntryLimits};
use sinew_wire::publish::Flags;
use sinew_wire::{Limit, Mark, arrays};

use crate::client::Client;
use crate::clock::wait_for;
use crate::error::messages::PublishError;
use crate::outgoing::RunOptions;
use crate::state::{LinkPhase, MAX_BATCH_BYTES, Shared, State};

/// Entry bytes that `publish_batch` appends per lock acquisition.
const CHUNK_BYTES: usize = 64 << 10;

/// A publisher yields after this many bytes. On a single-threaded runtime that lets the writer run, with a batch large
/// enough to justify a system call.
const YIELD_BYTES: usize = 64 << 10;

/// Entry bytes that other publishers may append ahead of a blocked one while it wakes up. Without this allowance, two
/// publishers that were once blocked together would wait for each other on every later message.
const OVERTAKE_BYTES: usize = 64 << 10;

impl Client {
    /// Publishes a message at level fire: each current subscriber gets it at most once, and learns of every drop.
    ///
    /// Returns once the message is queued for the next write, which starts immediately. Waits, in FIFO order, while the
    /// node is behind (no publish credit) or the client is disconnected. It also waits while a subscriber of this topic
    /// with the policy `block` is behind, and publishes to other subscribers go on meanwhile. [`Client::flush`] confirms
    /// that the message has arrived.
    ///
    /// Cancel safe: if the future is dropped, nothing is published, so you can wrap it in a timeout. For many messages
    /// to one topic, [`Client::publisher`] is a little faster.
    ///
    /// # Errors
    /// The topic is not valid, the message is larger than the node allows, or the client is closed.
    pub async fn publish(
        &self,
        topic: impl AsRef<str> + Send,
        payload: impl AsRef<[u8]> + Send,
    ) -> Result<(), PublishError> {
        let entries = &[plain_entry(payload.as_ref())];
        let publication =
            Publication { topic: topic.as_ref(), checked: false, options: RunOptions::default(), entries };
        self.shared().publish(&publication).await
    }

    /// Like [`Client::publish`], for the bindings of other languages.
    #[doc(hidden)]
    pub async fn publish_marked(&self, topic: &str, payload: &[u8], mark: Option<Mark>) -> Result<(), PublishError> {
        let entries = &[marked_entry(payload, mark)];
        self.shared().publish(&Publication { topic, checked: false, options: RunOptions::default(), entries }).await
    }

    /// Returns a [`Publisher`], for sending many messages to one topic.
    ///
    /// # Errors
    /// The topic is not valid.
    pub fn publisher(&self, topic: impl AsRef<str>) -> Result<Publisher, PublishError> {
        let topic = topic.as_ref();
        check_topic(topic)?;
        Ok(Publisher { client: self.clone(), topic: topic.into(), options: RunOptions::default() })
    }
}

/// Publishes to one topic, whose name is checked once. Cheap to clone. It keeps the client connected.
#[derive(Clone)]
pub struct Publisher {
    pub(crate) client: Client,
    pub(crate) topic: Arc<str>,
    pub(crate) options: RunOptions,
}

impl Publisher {
    /// Gives each message a [time to live](crate::Draft::ttl).
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.options.ttl_ms = sinew_wire::ttl::of(ttl);
        self
    }

    /// Gives each message a [priority](crate::Draft::priority).
    #[must_use]
    pub const fn priority(mut self, priority: u8) -> Self {
        self.options.flags = self.options.flags.with_priority(priority);
        self
    }

    /// Keeps the last message as the topic's value, for subscriptions that ask for [last
    /// values](crate::SubscriptionBuilder::last_values). An empty message clears it.
    #[must_use]
    pub const fn retain(mut self) -> Self {
        self.options.flags = self.options.flags.with(Flags::RETAIN);
        self
    }

    /// The topic.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Like [`Client::publish`].
    ///
    /// # Errors
    /// The message is larger than the node allows, or the client is closed.
    #[inline]
    pub async fn publish(&self, payload: impl AsRef<[u8]> + Send) -> Result<(), PublishError> {
        let entry = plain_entry(payload.as_ref());
        self.shared().publish(&self.publication(self.options, std::slice::from_ref(&entry))).await
    }

    /// Publishes a message at level fire without waiting. Works in synchronous code too.
    ///
    /// On a single-threaded runtime, a loop of these calls keeps the writer from running. After [`PublishError::Full`],
    /// use [`Publisher::publish`], which waits.
    ///
    /// # Errors
    /// As [`Publisher::publish`], and [`PublishError::Full`] where that would wait.
    #[inline]
    pub fn try_publish(&self, payload: impl AsRef<[u8]>) -> Result<(), PublishError> {
        let entry = plain_entry(payload.as_ref());
        self.shared().try_publish(&self.publication(self.options, std::slice::from_ref(&entry)))
    }

    /// Publishes messages at level fire, in order, with fewer locks than one by one.
    ///
    /// Waits as [`Publisher::publish`] does. If the future is dropped, the first messages may already be published.
    ///
    /// # Errors
    /// As [`Publisher::publish`]. If a message is too large, neither it nor any later one is published.
    pub async fn publish_batch<P: AsRef<[u8]> + Sync>(&self, payloads: &[P]) -> Result<(), PublishError> {
        let batch = self.publication(self.options, &[]);
        let mut entries = Vec::new();
        let mut bytes = 0;
        for payload in payloads {
            let entry = plain_entry(payload.as_ref());
            if bytes + entry.encoded_len() > CHUNK_BYTES && !entries.is_empty() {
                self.shared().publish(&Publication { entries: &entries, ..batch }).await?;
                entries.clear();
                bytes = 0;
            }
            bytes += entry.encoded_len();
            entries.push(entry);
        }
        if !entries.is_empty() {
            self.shared().publish(&Publication { entries: &entries, ..batch }).await?;
        }
        Ok(())
    }

    pub(crate) fn shared(&self) -> &Shared {
        self.client.shared()
    }

    pub(crate) fn publication<'a>(&'a self, options: RunOptions, entries: &'a [Entry<'a>]) -> Publication<'a> {
        Publication { topic: &self.topic, checked: true, options: options.published_now(), entries }
    }
}

pub(crate) const fn plain_entry(payload: &[u8]) -> Entry<'_> {
    Entry { id: &[], headers: &[], payload }
}

pub(crate) fn marked_entry(payload: &[u8], mark: Option<Mark>) -> Entry<'_> {
    Entry { headers: mark.map_or(&[], Mark::encoded), ..plain_entry(payload) }
}

debug_fields!(Publisher, topic);

/// Messages with one topic and one set of options, which are published atomically.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Publication<'a> {
    pub(crate) topic: &'a str,
    /// The topic was validated before.
    pub(crate) checked: bool,
    pub(crate) options: RunOptions,
    pub(crate) entries: &'a [Entry<'a>],
}

enum Attempt {
    Done,
    /// Yield to other tasks, then try again.
    Yield,
    /// No room, or others are waiting for it already.
    Wait,
}

impl Shared {
    /// Publishes as soon as there is room. Cancel safe.
    pub(crate) async fn publish(&self, publication: &Publication<'_>) -> Result<(), PublishError> {
        loop {
            match self.with(|state| state.attempt(publication))? {
                Attempt::Done => return Ok(()),
                Attempt::Yield => tokio::task::yield_now().await,
                Attempt::Wait => {
                    return self.publish_in_turn(publication.topic, |state| state.append(publication)).await.map(drop);
                }
            }
        }
    }

    /// Like [`Shared::in_turn`], but a publish on a paused topic waits apart from the others. Cancel safe.
    pub(crate) async fn publish_in_turn<T, E>(
        &self,
        topic: &str,
        mut attempt: impl FnMut(&mut State) -> Result<Option<T>, E>,
    ) -> Result<T, E> {
        let mut place = None;
        loop {
            let unless_paused = |state: &mut State| match state.pauses.queue_for(topic) {
                Some(queue) if place.is_none() || state.pauses.is_paused(topic) => Ok(Some(Err(queue))),
                _ => Ok(attempt(state)?.map(Ok)),
            };
            let queue = match self.in_turn(unless_paused).await? {
                Ok(done) => return Ok(done),
                Err(queue) => queue,
            };

            if place.is_none() {
                place = Some(queue.acquire_owned().await.expect("is never closed"));
            }
            wait_for(&self.pauses_changed, || (!self.state.lock().pauses.is_paused(topic)).then_some(())).await;
        }
    }

    pub(crate) fn set_pauses(&self, patterns: Vec<Pattern>) {
        self.state.lock().pauses.set(patterns);
        self.pauses_changed.notify_waiters();
        // The publish whose turn it is may have to step aside.
        self.room.notify_one();
    }

    pub(crate) fn on_pause_credit(&self, pattern: &str, bytes: u64) {
        self.state.lock().pauses.add_credit(pattern, bytes);
        self.pauses_changed.notify_waiters();
    }

    /// Publishes now, or fails with [`PublishError::Full`].
    pub(crate) fn try_publish(&self, publication: &Publication<'_>) -> Result<(), PublishError> {
        let published = self.with(|state| state.append_now(publication))?;
        published.map(drop).ok_or(PublishError::Full)
    }

    /// Adds publish credit. Fails if the node returned more than was spent.
    pub(crate) fn on_publish_credit(&self, bytes: u64) -> Result<(), sinew_core::Overgranted> {
        let mut state = self.state.lock();
        state.window.grant(bytes)?;
        state.confirmations.credit(bytes);
        let room = state.waiting > 0;
        drop(state);
        if room {
            self.room.notify_one();
        }
        Ok(())
    }
}

impl State {
    fn attempt(&mut self, publication: &Publication<'_>) -> Result<Attempt, PublishError> {
        if self.unyielded >= YIELD_BYTES {
            self.unyielded = 0;
            return Ok(Attempt::Yield);
        }
        Ok(self.append_now(publication)?.map_or(Attempt::Wait, |_| Attempt::Done))
    }

    /// Like [`State::append`], but overtakes waiting publishers by at most [`OVERTAKE_BYTES`].
    fn append_now(&mut self, publication: &Publication<'_>) -> Result<Option<u64>, PublishError> {
        if (self.waiting > 0 && self.overtaken >= OVERTAKE_BYTES) || self.pauses.is_paused(publication.topic) {
            return Ok(None);
        }
        let before = self.unyielded;
        let seq = self.append(publication)?;
        if self.waiting > 0 {
            self.overtaken += self.unyielded - before;
        }
        Ok(seq)
    }

    /// Appends the messages to the batch. Returns the first sequence number, or `None` if there is no room.
    pub(crate) fn append(&mut self, publication: &Publication<'_>) -> Result<Option<u64>, PublishError> {
        // The open run's topic was checked when it was opened.
        if !publication.checked && !self.batch.has_topic(publication.topic) {
            check_topic(publication.topic)?;
        }
        for entry in publication.entries {
            check_entry(entry, &self.limits)?;
        }
        match self.phase {
            LinkPhase::Up if !self.results.is_draining => {}
            // A draining node could store the message after the ones that follow it through the next node.
            LinkPhase::Up | LinkPhase::Down => return Ok(None),
            LinkPhase::Closing | LinkPhase::Closed => {
                return Err(
                    self.end_error(PublishError::Closed, |_| PublishError::Refused(sinew_wire::RefusedRun::Denied))
                );
            }
        }
        // The last message may overdraw the window, so that one larger than the window can pass.
        if self.is_held() || self.window.available() == 0 || self.batch.len() >= MAX_BATCH_BYTES {
            return Ok(None);
        }
        if self.sends_json && publication.entries.iter().any(|entry| arrays::is_marked(entry.headers)) {
            return self.append_as_json(publication);
        }

        let has_result = publication.options.wants_result();
        if has_result {
            self.batch.close_run();
        }
        let first_seq = self.next_seq;
        let trace = crate::trace::handling::current();
        for entry in publication.entries {
            let headers = trace.as_ref().and_then(|trace| trace.added_to(entry.headers, self.limits.headers));
            let entry = &headers.as_deref().map_or(*entry, |headers| Entry { headers, ..*entry });
            let len = entry.encoded_len();
            self.batch.append(publication.topic, publication.options, self.next_seq, entry);
            self.next_seq += 1;
            self.window.spend(len);
            self.pauses.spend(publication.topic, len);
            self.confirmations.publish(len, has_result);
            self.unyielded += len;
        }
        if has_result {
            self.batch.close_run();
        }
        Ok(Some(first_seq))
    }

    #[cold]
    fn append_as_json(&mut self, publication: &Publication<'_>) -> Result<Option<u64>, PublishError> {
        let mut block = BytesMut::new();
        for entry in publication.entries {
            arrays::entry_as_json(entry, self.limits.payload, &mut block)
                .map_err(|error| PublishError::Encode(error.to_string()))?;
        }

        let entries: Vec<_> = Entries::new(&block).map(|(_, entry)| entry).collect();
        self.append(&Publication { entries: &entries, ..*publication })
    }
}

/// Whether applications may publish to this topic.
fn check_topic(topic: &str) -> Result<(), PublishError> {
    validate_topic(topic)?;
    if sinew_topic::is_read_only(topic) {
        return Err(PublishError::Reserved);
    }
    Ok(())
}

pub(crate) fn check_entry(entry: &Entry<'_>, limits: &EntryLimits) -> Result<(), PublishError> {
    let too_large = |limit, actual, allowed| Err(PublishError::TooLarge { limit, actual, allowed });
    if entry.payload.len() > limits.payload {
        return too_large(Limit::MessageBytes, entry.payload.len(), limits.payload);
    }
    if entry.headers.len() > limits.headers {
        return too_large(Limit::HeaderBytes, entry.headers.len(), limits.headers);
    }
    if entry.id.len() > sinew_wire::MAX_ID {
        return Err(PublishError::IdTooLong { actual: entry.id.len() });
    }
    Ok(())
}
