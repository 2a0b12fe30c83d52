//! Queues notes for another node, and keeps track of those that the node has not acknowledged.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use sinew_connection::clock;
use sinew_topic::Topic;
use sinew_wire::entry::{Entry, FIXED_LEN, Summary};
use sinew_wire::spread::{Cause, Note};
use tokio::sync::Notify;

use crate::node::Remote;
use crate::node_queue::Forwarded;
use crate::reach::Recipients;
use crate::run::{Origin, Priority, Run, Slice};
use crate::subscriber::Shared;

/// The topic of the messages that carry notes.
pub(crate) const NOTES: &str = "$retained.spread";
static TOPIC: LazyLock<Topic> = LazyLock::new(|| Topic::parse(NOTES).expect("is a valid topic"));

/// One batch travels while the next one waits. More would only grow old in the queue.
const MAX_BATCHES: usize = 2;

/// A batch has what the link has lately carried in [`BATCH_TIME`]. The receiver sees nothing of a batch until all of it
/// has arrived, and would ask another neighbour for the same values if that took too long.
pub(super) const LEAST_BATCH_BYTES: usize = 16 << 10;
const MOST_BATCH_BYTES: usize = 256 << 10;
pub(super) const BATCH_TIME: Duration = Duration::from_secs(1);

/// Copies travel among the live messages only while they are too few to delay those. The bytes allowed for that grow with
/// what the node acknowledges within [`FAST`], and fall to the least when it takes longer than [`SLOW`].
const FIRST_PROMPT_BYTES: usize = 64 << 10;
const LEAST_PROMPT_BYTES: usize = 4 << 10;
const MOST_PROMPT_BYTES: usize = 2 << 20;
const FAST: Duration = Duration::from_millis(60);
const SLOW: Duration = Duration::from_millis(250);

/// The instances under which batches and single notes are sent. With one for both, a note would wait for the batches.
const BATCHES: u64 = 0;
const SINGLES: u64 = 1;

#[derive(Debug)]
pub(super) struct Flight {
    pub(super) remote: Arc<Remote>,
    shared: Arc<Shared>,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    batches: AtomicUsize,
    bytes: AtomicUsize,
    own_updates: AtomicUsize,
    stamp_pages: AtomicUsize,
    prompt_bytes: AtomicUsize,
    batch_bytes: AtomicUsize,
    work: Arc<Notify>,
}

/// What a message counts for until it is acknowledged or lost.
#[derive(Debug, Clone, Copy, Default)]
struct Contents {
    own_updates: usize,
    stamp_pages: usize,
}

/// Owns the bytes of a message, so it is dropped when that message is acknowledged or lost.
struct Tracked {
    entries: Bytes,
    is_batch: bool,
    contents: Contents,
    queued: Instant,
    /// Its own bytes, and the unacknowledged ones that it was queued behind.
    in_flight: usize,
    counts: Arc<Counts>,
}

impl AsRef<[u8]> for Tracked {
    fn as_ref(&self) -> &[u8] {
        &self.entries
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        self.counts.bytes.fetch_sub(self.entries.len(), Relaxed);
        self.counts.own_updates.fetch_sub(self.contents.own_updates, Relaxed);
        self.counts.stamp_pages.fetch_sub(self.contents.stamp_pages, Relaxed);
        let taken = clock::now().saturating_duration_since(self.queued);
        if taken > SLOW {
            self.counts.prompt_bytes.store(LEAST_PROMPT_BYTES, Relaxed);
        } else if taken < FAST {
            self.counts.prompt_bytes.fetch_max((4 * self.in_flight).min(MOST_PROMPT_BYTES), Relaxed);
        }

        // A small batch that was fast says nothing about the link.
        if self.is_batch && (taken > BATCH_TIME || 2 * self.entries.len() >= self.counts.batch_bytes.load(Relaxed)) {
            let carried = self.entries.len() as f64 * BATCH_TIME.div_duration_f64(taken);
            self.counts.batch_bytes.store((carried as usize).clamp(LEAST_BATCH_BYTES, MOST_BATCH_BYTES), Relaxed);
        }

        if self.is_batch && self.counts.batches.fetch_sub(1, Relaxed) >= MAX_BATCHES {
            self.counts.work.notify_one();
        }
    }
}

impl Flight {
    /// `work` is notified when there is room for a batch again.
    pub(super) fn new(remote: Arc<Remote>, shared: Arc<Shared>, work: Arc<Notify>) -> Self {
        let (prompt_bytes, batch_bytes) = (FIRST_PROMPT_BYTES.into(), LEAST_BATCH_BYTES.into());
        let counts = Arc::new(Counts { work, prompt_bytes, batch_bytes, ..Counts::default() });
        Self { remote, shared, counts }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.counts.bytes.load(Relaxed) == 0
    }

    /// The unacknowledged copies of updates that this node has accepted.
    pub(super) fn own_updates(&self) -> usize {
        self.counts.own_updates.load(Relaxed)
    }

    /// Whether a page of stamps is unacknowledged.
    pub(super) fn has_stamps(&self) -> bool {
        self.counts.stamp_pages.load(Relaxed) > 0
    }

    /// Whether an acknowledgement was [`SLOW`], and the link has not been fast since.
    pub(super) fn is_slow(&self) -> bool {
        self.counts.prompt_bytes.load(Relaxed) <= LEAST_PROMPT_BYTES
    }

    pub(super) fn has_room(&self) -> bool {
        self.counts.batches.load(Relaxed) < MAX_BATCHES
    }

    /// The size at which a batch ends. A larger value travels alone.
    pub(super) fn batch_bytes(&self) -> usize {
        self.counts.batch_bytes.load(Relaxed)
    }

    pub(super) fn may_send_promptly(&self, bytes: usize) -> bool {
        self.counts.bytes.load(Relaxed) + bytes <= self.counts.prompt_bytes.load(Relaxed)
    }

    /// Sends a note ahead of the later messages of the publisher with this instance.
    pub(super) fn send_promptly(&self, note: &Note<'_>, instance: u64, now: Instant) {
        let mut notes = BytesMut::new();
        note.encode(&mut notes);

        let own_updates = usize::from(matches!(note, Note::Value(Cause::Own, _)));
        self.send(&notes, Contents { own_updates, stamp_pages: 0 }, instance, Priority::Normal, now);
    }

    /// Sends a note that the other node is waiting for.
    pub(super) fn send_note(&self, note: &Note<'_>, now: Instant) {
        self.send_promptly(note, SINGLES, now);
    }

    /// Sends several notes that the other node is waiting for.
    pub(super) fn send_notes(&self, notes: &[u8], now: Instant) {
        self.send(notes, Contents::default(), SINGLES, Priority::Normal, now);
    }

    /// Sends a page of stamps as a batch. It needs no room, because the other node asks for one page at a time.
    pub(super) fn send_stamps<'a>(&self, page: impl Iterator<Item = Note<'a>>, now: Instant) {
        let mut notes = BytesMut::new();
        page.for_each(|note| note.encode(&mut notes));
        self.send(&notes, Contents { own_updates: 0, stamp_pages: 1 }, BATCHES, Priority::Background, now);
    }

    /// Sends notes that give way to live messages.
    pub(super) fn send_batch(&self, notes: &[u8], own_updates: usize, now: Instant) {
        self.send(notes, Contents { own_updates, stamp_pages: 0 }, BATCHES, Priority::Background, now);
    }

    fn send(&self, notes: &[u8], contents: Contents, instance: u64, priority: Priority, now: Instant) {
        let entries = entry_of(notes);
        let is_batch = priority == Priority::Background;
        let earlier = self.counts.bytes.fetch_add(entries.len(), Relaxed);
        // A prompt message overtakes the batches.
        let has_batches = self.counts.batches.fetch_add(is_batch.into(), Relaxed) > 0;
        let in_flight = entries.len() + if has_batches { 0 } else { earlier };
        self.counts.own_updates.fetch_add(contents.own_updates, Relaxed);
        self.counts.stamp_pages.fetch_add(contents.stamp_pages, Relaxed);

        let counts = Arc::clone(&self.counts);
        let entries = Bytes::from_owner(Tracked { entries, is_batch, contents, queued: now, in_flight, counts });
        if let Some(message) = message(TOPIC.clone(), entries, instance, priority, &self.shared, now) {
            self.remote.push(message);
        }
    }
}

/// A message of this node. `None` if there is no memory for it, in which case a repair makes up for the loss.
pub(crate) fn wrap(
    topic: &str,
    payload: &[u8],
    instance: u64,
    priority: Priority,
    shared: &Shared,
    now: Instant,
) -> Option<Forwarded> {
    message(Topic::parse(topic).ok()?, entry_of(payload), instance, priority, shared, now)
}

fn entry_of(payload: &[u8]) -> Bytes {
    let mut entries = BytesMut::with_capacity(FIXED_LEN + payload.len());
    Entry { id: &[], headers: &[], payload }.encode(&mut entries);
    entries.freeze()
}

fn message(
    topic: Topic,
    entries: Bytes,
    instance: u64,
    priority: Priority,
    shared: &Shared,
    now: Instant,
) -> Option<Forwarded> {
    let origin = Arc::new(Origin { peer: *shared.node.get()?, instance });
    let summary = Summary { messages: 1, any_id: false, any_headers: false };
    let run = Run { priority, ..Run::new(topic, &origin, entries, summary, 1, now) }.admitted(0, &shared.budget);

    let fits = run.memory.is_some();
    let to = Recipients { direct: 1, ..Recipients::default() };
    fits.then(|| Forwarded::new(Slice::whole(Arc::new(run)), Arc::new(to)))
}
