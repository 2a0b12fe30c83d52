//! Frames on their way to the node: the batch, the count of unconfirmed messages, and the write loop.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use sinew_connection::clock::Stamp;
use sinew_link::{LinkError, LinkWriter};
use sinew_topic::TopicList;
use sinew_wire::entry::Entry;
use sinew_wire::publish::{self, Flags, PublishHeader};
use sinew_wire::{Control, FrameLimits, HEADER_LEN, MAX_RUN_BYTES, MAX_RUN_MESSAGES, Timing, encode_control, ttl};
use tokio::sync::futures::Notified;

use crate::compress::compress_frames;
use crate::liveness::ResponseTimer;

/// The size at which a run is closed, in *entry bytes*: its encoded messages, without the frame's header. Larger runs
/// save little more, and delay the frames behind them.
const RUN_BYTES: usize = 64 << 10;

/// The options that all messages of a run share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct RunOptions {
    pub(crate) flags: Flags,
    pub(crate) ttl_ms: u64,
    pub(crate) deadline_ms: u32,
    /// When the time to live has begun, if there is one.
    pub(crate) published: Stamp,
}

/// The priority of a message that sets none.
pub(crate) const DEFAULT_PRIORITY: u8 = 128;

impl RunOptions {
    /// Starts the time to live, so that it covers the wait for credit and for a connection.
    #[inline]
    pub(crate) fn published_now(self) -> Self {
        if self.ttl_ms == 0 { self } else { Self { published: Stamp::now(), ..self } }
    }

    /// Whether the node answers with a result. There is one result per run, so such a publish gets its own run.
    pub(crate) const fn wants_result(&self) -> bool {
        self.flags.contains(Flags::ACKED)
            || self.flags.contains(Flags::REPORT)
            || self.flags.contains(Flags::REQUIRE_SUBSCRIBERS)
    }

    const fn run_bytes(&self) -> usize {
        if self.wants_result() { MAX_RUN_BYTES } else { RUN_BYTES }
    }
}

/// Frames that wait to be written, one after the other in one buffer.
///
/// The last frame may be an *open run*, which grows while messages share its options, and either share its topic or can
/// be mixed. Its header is rewritten when the run is closed and its length is known. A batch is therefore one chunk,
/// unless it shares large bodies.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    bytes: BytesMut,
    open: Option<OpenRun>,
    /// The bodies that were not copied, each with its place in `bytes`.
    shared: Vec<(usize, Bytes)>,
    shared_bytes: usize,
    /// Scratch space for encoding a header.
    header: BytesMut,
}

#[derive(Debug)]
struct OpenRun {
    options: RunOptions,
    first_seq: u64,
    messages: usize,
    /// Where the frame begins.
    start: usize,
    /// Of the first message, whose topic is in the frame.
    topic_len: usize,
    /// The topics of all messages, once there is more than one.
    mixed: Option<TopicList>,
}

impl OpenRun {
    const HEADER: usize = HEADER_LEN + publish::FIXED_LEN;

    const fn topic_at(&self) -> usize {
        self.start + Self::HEADER
    }

    const fn entries_at(&self) -> usize {
        self.topic_at() + self.topic_len
    }

    fn first_topic<'a>(&self, batch: &'a [u8]) -> &'a str {
        std::str::from_utf8(&batch[self.topic_at()..self.entries_at()]).expect("was written as text")
    }

    fn encode_header(&self, topic: &str, len: usize, out: &mut BytesMut) {
        let Self { options: RunOptions { flags, ttl_ms, deadline_ms, .. }, first_seq, .. } = *self;
        let (messages, entries_len) = (self.messages as u32, len as u32);
        let ttl_ms = ttl::narrow(ttl_ms);
        PublishHeader { flags, topic, messages, first_seq, ttl_ms, deadline_ms, entries_len }.encode(len, out);
    }
}

impl Batch {
    /// The size in bytes, without the shared bodies.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The size in bytes, with the shared bodies.
    pub(crate) fn total_len(&self) -> usize {
        self.bytes.len() + self.shared_bytes
    }

    /// Whether the open run has this topic, which is then known to be valid.
    pub(crate) fn has_topic(&self, topic: &str) -> bool {
        self.open.as_ref().is_some_and(|run| self.bytes[run.topic_at()..run.entries_at()] == *topic.as_bytes())
    }

    /// Appends one message, to the open run if it belongs there, else to a new one.
    #[inline]
    pub(crate) fn append(&mut self, topic: &str, options: RunOptions, seq: u64, entry: &Entry<'_>) {
        match &mut self.open {
            Some(run)
                if run.options == options
                    && run.mixed.is_none()
                    && run.messages < MAX_RUN_MESSAGES
                    && self.bytes.len() - run.entries_at() + entry.encoded_len() <= options.run_bytes()
                    && self.bytes[run.topic_at()..run.entries_at()] == *topic.as_bytes() =>
            {
                run.messages += 1;
            }
            _ => {
                if !self.mix(topic, options, entry) {
                    self.open_run(topic, options, seq);
                }
            }
        }
        entry.encode(&mut self.bytes);
    }

    /// Adds a message's topic to those of the open run, if they can be mixed.
    fn mix(&mut self, topic: &str, options: RunOptions, entry: &Entry<'_>) -> bool {
        let Some(run) = self.open.as_mut().filter(|run| run.options == options) else { return false };
        let is_plain = options.flags.with_priority(DEFAULT_PRIORITY) == Flags::default();
        if !is_plain || !entry.mixes_with(self.bytes.len() - run.entries_at()) {
            return false;
        }

        let is_added = match &mut run.mixed {
            Some(list) => list.push(topic),
            None => {
                run.mixed = TopicList::begin(run.first_topic(&self.bytes), run.messages, topic);
                run.mixed.is_some()
            }
        };
        run.messages += usize::from(is_added);
        is_added
    }

    fn open_run(&mut self, topic: &str, options: RunOptions, first_seq: u64) {
        self.close_run();
        if options.ttl_ms > 0 {
            let expires = Timing::expires(options.published.millis(), options.ttl_ms);
            encode_control(&Control::Timing(expires), &mut self.bytes);
        }

        let run =
            OpenRun { options, first_seq, messages: 1, start: self.bytes.len(), topic_len: topic.len(), mixed: None };
        run.encode_header(topic, 0, &mut self.bytes);
        self.open = Some(run);
    }

    /// Ends the open run: the next message begins another.
    pub(crate) fn close_run(&mut self) {
        let Some(run) = self.open.take() else { return };
        let Self { bytes, header: encoded, .. } = self;
        let topics = run.mixed.as_ref().map_or_else(|| run.first_topic(bytes), TopicList::as_str);
        let entries = run.entries_at()..bytes.len();
        encoded.clear();
        run.encode_header(topics, entries.len(), encoded);

        let header = run.start..run.start + encoded.len();
        if run.mixed.is_some() {
            bytes.resize(header.end + entries.len(), 0);
            bytes.copy_within(entries, header.end);
        }
        bytes[header].copy_from_slice(encoded);
    }

    /// Appends a control frame behind everything published so far.
    pub(crate) fn control(&mut self, control: &Control) {
        self.close_run();
        encode_control(control, &mut self.bytes);
    }

    /// Appends other frames, such as those of calls, behind everything published so far.
    pub(crate) fn frames(&mut self, encode: impl FnOnce(&mut BytesMut)) {
        self.close_run();
        encode(&mut self.bytes);
    }

    /// Appends a frame without copying its body.
    pub(crate) fn share(&mut self, head: impl FnOnce(&mut BytesMut), body: Bytes) {
        self.frames(head);
        self.shared_bytes += body.len();
        self.shared.push((self.bytes.len(), body));
    }

    /// Moves all frames to `chunks`, of which the last is never a shared body. The empty buffer `spare` holds the next
    /// batch.
    pub(crate) fn take(&mut self, spare: BytesMut, chunks: &mut Vec<Bytes>) {
        debug_assert!(spare.is_empty());
        self.close_run();
        let mut rest = std::mem::replace(&mut self.bytes, spare).freeze();

        let mut taken = 0;
        for (place, body) in self.shared.drain(..) {
            chunks.extend([rest.split_to(place - taken), body]);
            taken = place;
        }
        self.shared_bytes = 0;
        chunks.push(rest);
    }

    /// Frees the buffer if it is empty.
    pub(crate) fn shrink(&mut self) {
        if self.bytes.is_empty() {
            *self = Self::default();
        }
    }

    /// Discards all frames.
    pub(crate) fn clear(&mut self) {
        self.open = None;
        self.bytes.clear();
        self.shared.clear();
        self.shared_bytes = 0;
    }
}

/// The minimum distance between [`Confirmations::marks`], in entry bytes. It bounds their number per window.
const MARK_BYTES: u64 = 16 << 10;

/// Tracks which messages the node has processed, so that a disconnect can report how many may be lost.
///
/// Publish credit confirms a number of entry bytes, and a pong confirms everything before its ping. Messages that await
/// their own result are not counted. The counts restart with each connection.
#[derive(Debug, Default)]
pub(crate) struct Confirmations {
    /// Entry bytes published.
    bytes: u64,
    /// Messages published without asking for a result.
    messages: u64,
    /// Entry bytes for which credit came back.
    credited: u64,
    /// How many of `messages` the node has processed.
    confirmed: u64,
    /// The values of `bytes` and `messages` at the ends of batches.
    marks: VecDeque<(u64, u64)>,
}

impl Confirmations {
    /// Notes one published message.
    #[inline]
    pub(crate) fn publish(&mut self, bytes: usize, has_result: bool) {
        self.bytes += bytes as u64;
        self.messages += u64::from(!has_result);
    }

    /// Marks the end of a batch. Credit confirms messages only up to a mark.
    pub(crate) fn mark(&mut self) {
        let current = (self.bytes, self.messages);
        let begin = self.marks.iter().rev().nth(1).map_or(self.credited, |(bytes, _)| *bytes);
        match self.marks.back_mut() {
            Some(last) if last.0.saturating_sub(begin) < MARK_BYTES => *last = current,
            _ => self.marks.push_back(current),
        }
    }

    /// Messages published so far; for [`Confirmations::confirm`].
    pub(crate) const fn messages(&self) -> u64 {
        self.messages
    }

    /// Records that the node has processed `bytes` more entry bytes.
    pub(crate) fn credit(&mut self, bytes: u64) {
        self.credited = self.credited.saturating_add(bytes);
        while let Some((end, messages)) = self.marks.front().copied()
            && end <= self.credited
        {
            self.marks.pop_front();
            self.confirm(messages);
        }
    }

    /// Records that the node has processed the first `messages` messages.
    pub(crate) fn confirm(&mut self, messages: u64) {
        self.confirmed = self.confirmed.max(messages);
    }

    /// The number of messages that the node has not confirmed.
    pub(crate) const fn unconfirmed(&self) -> u64 {
        self.messages - self.confirmed
    }
}

/// The writer's next step after [`FrameSource::collect`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum WriterStep {
    /// Write the chunks, then collect again.
    Write {
        /// The chunks include data frames, or large requests or replies.
        has_bulk: bool,
    },
    /// Nothing to do: wait for [`FrameSource::work`].
    Wait,
    /// Write the chunks, which are the last, and finish the link.
    Finish,
}

/// Where the write loop gets its frames.
pub(crate) trait FrameSource {
    /// Moves all waiting frames to `chunks`. The next batch uses the memory of `spare`, and takes one `turn` of
    /// bulk data.
    fn collect(&self, chunks: &mut Vec<Bytes>, spare: &mut BytesMut, turn: Option<usize>) -> WriterStep;

    /// Waits until there may be frames to collect.
    fn work(&self) -> Notified<'_>;
}

/// Writes the frames of `source` until it asks to finish. `compress` has the frame limits if compression is on.
pub(crate) async fn write_loop(
    mut link: LinkWriter,
    source: Arc<impl FrameSource>,
    compress: Option<FrameLimits>,
    mut response_timer: ResponseTimer,
) -> Result<(), LinkError> {
    let mut chunks = Vec::new();
    let mut spares = SpareBuffers::default();
    let mut spare = BytesMut::new();
    let mut yielded = false;
    loop {
        let next = source.collect(&mut chunks, &mut spare, link.turn());
        if let Some(limits) = &compress {
            chunks.iter_mut().for_each(|frames| *frames = compress_frames(frames, limits));
        }
        match next {
            WriterStep::Write { has_bulk } => {
                if !link.is_in_process() || !chunks.last().is_some_and(|batch| begins_with_large_frame(batch)) {
                    spares.keep(&chunks);
                }
                response_timer.write();
                response_timer.during(link.send_frames(&mut chunks, has_bulk)).await?;
                spares.refill(&mut spare);
                // A publisher that never pauses must not starve other tasks.
                tokio::task::consume_budget().await;
                yielded = false;
            }
            // A fast publisher will soon append more. Yielding once is cheaper than sleeping and being woken.
            WriterStep::Wait if !yielded => {
                yielded = true;
                tokio::task::yield_now().await;
            }
            WriterStep::Wait => {
                response_timer.during(source.work()).await;
                // An idle client keeps no spare buffers.
                if response_timer.activity.idle.swap(false, Ordering::Relaxed) {
                    spares.0.clear();
                }
            }
            WriterStep::Finish => {
                // The timer runs here too, so that closing does not wait long for a dead node.
                response_timer.write();
                return response_timer.during(link.finish(chunks)).await;
            }
        }
    }
}

/// A node in this process keeps the buffer of such a frame instead of copying it, if the client lets go of it.
fn begins_with_large_frame(batch: &[u8]) -> bool {
    batch.first_chunk().is_some_and(|len| u32::from_le_bytes(*len) as usize > 2 * RUN_BYTES)
}

/// Written buffers, kept for reuse. Allocating a fresh buffer of this size costs more than filling it.
#[derive(Debug, Default)]
struct SpareBuffers(VecDeque<Bytes>);

impl SpareBuffers {
    /// A transport may hold on to a buffer for a few writes.
    const MAX: usize = 4;
    /// Smaller buffers are not worth reusing.
    const MIN_BYTES: usize = 4 << 10;

    fn keep(&mut self, chunks: &[Bytes]) {
        if let Some(batch) = chunks.last().filter(|batch| batch.len() >= Self::MIN_BYTES) {
            if self.0.len() == Self::MAX {
                self.0.pop_front();
            }
            self.0.push_back(batch.clone());
        }
    }

    /// If `spare` has no capacity, replaces it with a buffer that the transport has released.
    fn refill(&mut self, spare: &mut BytesMut) {
        if spare.capacity() > 0 {
            return;
        }
        if let Some(at) = self.0.iter().position(Bytes::is_unique)
            && let Some(Ok(mut buffer)) = self.0.remove(at).map(Bytes::try_into_mut)
        {
            buffer.clear();
            *spare = buffer;
        }
    }
}

#[cfg(test)]
mod tests;
