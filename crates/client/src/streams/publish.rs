//! Publishing at level durable.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use sinew_connection::clock;
use sinew_topic::validate_topic;
use sinew_wire::arrays;
use sinew_wire::entry::Entry;
use sinew_wire::publish::Flags;
use sinew_wire::stream::{Append, Operation, Part, Rejection};

use super::error::StreamError;
use super::receipt::{Receipt, Stored};
use crate::draft::Draft;
use crate::error::messages::PublishError;
use crate::outgoing::{DEFAULT_PRIORITY, RunOptions};
use crate::publisher::{Publisher, check_entry, plain_entry};
use crate::state::Shared;
use crate::trace::handling;

/// See [`Append`] for the meaning of each field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct StoreOptions {
    pub(super) if_revision: Option<u64>,
    pub(super) ttl_ms: u64,
    pub(super) delay_ms: u64,
    pub(super) delete: bool,
}

impl StoreOptions {
    pub(super) fn append(self, topic: &str, entry: &Entry<'_>) -> Append {
        let Self { if_revision, ttl_ms, delay_ms, delete } = self;
        Append {
            topic: topic.to_owned(),
            messages: 1,
            any_id: !entry.id.is_empty(),
            if_revision,
            ttl_ms,
            delay_ms,
            delete,
        }
    }

    pub(super) fn of(options: RunOptions) -> Result<Self, Rejection> {
        if options.flags != options.flags.with_priority(DEFAULT_PRIORITY) {
            return Err(Rejection::Invalid("a durable message cannot have a priority".to_owned()));
        }
        if options.flags != Flags::default() {
            return Err(Rejection::Invalid("a durable message cannot be retained or require subscribers".to_owned()));
        }
        Ok(Self { ttl_ms: options.ttl_ms, ..Self::default() })
    }
}

pub(super) fn long_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl<P> Draft<P> {
    /// Stores the message only if the last one on its topic has this number, or with 0 if there is none. Otherwise
    /// [`Draft::durable`] fails with [`Rejection::WrongRevision`]. Publishing at another level always fails.
    pub const fn if_last(mut self, seq: u64) -> Self {
        self.conditions.if_last = Some(seq);
        self
    }

    /// Like [`Draft::if_last`], for the last number of the whole stream.
    pub const fn if_stream_last(mut self, seq: u64) -> Self {
        self.conditions.if_stream_last = Some(seq);
        self
    }
}

impl<P: AsRef<[u8]> + Send + Sync> Draft<P> {
    /// Stores the message in the stream of its topic, and waits until a majority of the replicas has synced it to disk.
    /// Live subscribers get it after that. A [time to live](Draft::ttl) also removes it from the stream.
    ///
    /// # Errors
    /// [`Rejection::NoStreamFor`] if no stream stores the topic. After [`StreamError::Unknown`] the message may be
    /// stored, and after any other error it is not.
    #[doc(alias = "persistent", alias = "jetstream")]
    pub async fn durable(self) -> Result<Stored, StreamError> {
        self.send_durable().await?.await
    }

    /// Queues the message like [`Publisher::send_durable`].
    ///
    /// # Errors
    /// The message is invalid, the client is closed, or there was no room within the timeout. The store's own errors
    /// come with the receipt.
    pub async fn send_durable(&self) -> Result<Receipt, StreamError> {
        self.store(StoreOptions::of(self.options)?).await
    }

    pub(super) async fn store(&self, options: StoreOptions) -> Result<Receipt, StreamError> {
        let shared = self.client.shared();
        let mut headers = None;
        let entry = shared.traced(self.stored_entry()?, &mut headers);
        let put = self.conditions.put(&self.topic, entry.headers)?;
        if put.is_none() {
            return shared.store(&self.topic, &entry, options).await;
        }

        shared.check_message(&self.topic, &entry)?;
        let operation = Part { append: options.append(&self.topic, &entry), put }.alone();
        shared.write_when_room(|writes| writes.push(operation, Some(&entry), false, clock::now())).await
    }
}

impl Publisher {
    /// Queues a message for storing, and returns a future for the result of [`Draft::durable`]. Messages are stored in
    /// the order of these calls. Keep many receipts open for a high rate.
    ///
    /// Waits while 4 MiB or 4,096 runs are unanswered. Cancel safe.
    ///
    /// # Errors
    /// The message is invalid, the client is closed, or there was no room within the timeout.
    pub async fn send_durable(&self, payload: impl AsRef<[u8]> + Send) -> Result<Receipt, StreamError> {
        let mut headers = None;
        let entry = self.client.shared().traced(plain_entry(payload.as_ref()), &mut headers);
        self.client.shared().store(&self.topic, &entry, StoreOptions::of(self.options)?).await
    }

    /// Like [`Publisher::send_durable`], for a part of an object. It gets no trace context.
    pub(super) async fn send_chunk(&self, chunk: &[u8]) -> Result<Receipt, StreamError> {
        self.client.shared().store(&self.topic, &plain_entry(chunk), StoreOptions::of(self.options)?).await
    }
}

impl Shared {
    /// The entry with the current trace context. `buffer` holds its new headers.
    #[inline]
    pub(super) fn traced<'a>(&self, entry: Entry<'a>, buffer: &'a mut Option<BytesMut>) -> Entry<'a> {
        let Some(trace) = handling::current() else { return entry };

        *buffer = trace.added_to(entry.headers, self.state.lock().limits.for_streams().headers);
        buffer.as_deref().map_or(entry, |headers| Entry { headers, ..entry })
    }

    pub(super) fn check_message(&self, topic: &str, entry: &Entry<'_>) -> Result<(), PublishError> {
        validate_topic(topic)?;
        check_entry(entry, &self.state.lock().limits.for_streams())
    }

    pub(super) async fn store(
        self: &Arc<Self>,
        topic: &str,
        entry: &Entry<'_>,
        options: StoreOptions,
    ) -> Result<Receipt, StreamError> {
        // A message with arrays joins no run, because it may grow to JSON.
        let is_plain = entry.id.is_empty() && options == StoreOptions::default() && !arrays::is_marked(entry.headers);
        {
            let mut state = self.state.lock();
            check_entry(entry, &state.limits.for_streams())?;
            // Each task that waits for room holds the signals, and must not be overtaken.
            if is_plain
                && Arc::strong_count(&state.streams.signals) == 1
                && let Some(receipt) = state.streams.writes.extend_run(topic, entry)
            {
                return Ok(receipt);
            }
        }
        validate_topic(topic).map_err(PublishError::from)?;
        self.write_when_room(|writes| {
            is_plain.then(|| writes.extend_run(topic, entry)).flatten().unwrap_or_else(|| {
                writes.push(Operation::Append(options.append(topic, entry)), Some(entry), is_plain, clock::now())
            })
        })
        .await
    }
}
