use std::collections::VecDeque;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use sinew_wire::deliver::DeliverHeader;
use sinew_wire::{Control, Goodbye, Limit, MeshControl, Refusal, encode_control, encode_mesh};
use tokio::sync::Notify;

use crate::pace::Capacity;

/// Bytes of control frames that a peer may leave unread before its connection is closed.
const MAX_CONTROL_BYTES: usize = 1 << 20;

/// Most bytes that one source adds to a batch before the next source has its turn.
const TURN_BYTES: usize = 64 << 10;

/// A queue that writes its own frames when the connection has room for them.
pub trait Source: Debug + Send + Sync {
    /// Moves up to about `max_bytes` into `batch`, for the connection `to`. Returns whether there is more to send.
    fn write(&self, to: &Outgoing, now: Instant, max_bytes: usize, batch: &mut WriteBatch) -> bool;
}

/// The outgoing queue of one connection: control frames, and the sources that have something to send. Any task fills
/// it, and the connection's writer empties it.
///
/// It holds no messages. They stay in their sources, under each source's limits, until they are written.
#[derive(Debug, Default)]
pub struct Outgoing {
    state: Mutex<State>,
    /// Sources that are not empty, including those that wait for credit and are not scheduled.
    unsent: AtomicUsize,
    wake: Notify,
}

#[derive(Debug, Default)]
struct State {
    control: BytesMut,
    /// Served round-robin.
    ready: VecDeque<Arc<dyn Source>>,
    closing: Option<Closing>,
    /// The connection has ended, and `schedule` ignores sources. Each source refers back to this queue, so keeping one
    /// would leak a reference cycle.
    ended: bool,
}

#[derive(Debug)]
struct Closing {
    reason: Refusal,
    /// Whether the sources are emptied first.
    flush: bool,
}

/// What the writer shall do after [`Outgoing::collect`].
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// Write the batch, then collect again.
    Write,
    /// Nothing to do: wait for [`Outgoing::woken`].
    Wait,
    /// Write the batch, which ends with a goodbye for this reason, and finish the link.
    Finish(Refusal),
}

/// Frames gathered for one write. Small frames are copied into one buffer, and large payloads are shared.
#[derive(Debug, Default)]
pub struct WriteBatch {
    /// Handed to the link, in order.
    pub chunks: Vec<Bytes>,
    /// Set by a source that has worked for long, perhaps without anything to send. The writer then lets other tasks run.
    pub must_yield: bool,
    /// Set by the writer, unless the link has no pace or is too fast for large frames to matter.
    pub capacity: Option<Capacity>,
    scratch: BytesMut,
    /// Where the last deliver frame in `scratch` begins.
    last_run: Option<usize>,
    bytes: usize,
}

impl WriteBatch {
    /// Blocks of entries up to this size are copied behind their header instead of becoming a chunk of their own: the
    /// transports would copy them anyway, and one chunk costs more than the copy.
    const INLINE_BYTES: usize = 2 << 10;
    const SCRATCH_BYTES: usize = 16 << 10;

    /// Bytes in `chunks`.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Buffer to append a frame's header to.
    #[inline]
    pub fn head(&mut self) -> &mut BytesMut {
        if self.scratch.capacity() - self.scratch.len() < 1024 {
            self.seal();
            self.scratch.reserve(Self::SCRATCH_BYTES);
        }
        &mut self.scratch
    }

    /// Writes the header of a run whose body has `len` bytes. A small run that continues the previous one is appended
    /// to that run's frame instead, which lowers the cost per message for a subscriber that has fallen behind.
    #[inline]
    pub fn run_head(&mut self, header: &DeliverHeader<'_>, len: usize) {
        let fits = len <= Self::INLINE_BYTES && self.scratch.len() + len <= Self::SCRATCH_BYTES;
        if !self.last_run.is_some_and(|at| fits && header.extend(&mut self.scratch[at..])) {
            self.last_run = Some(self.head().len());
            header.encode(len, &mut self.scratch);
        }
    }

    /// Appends the body that belongs to the header written last.
    pub fn body(&mut self, len: usize, copy: impl FnOnce(&mut BytesMut), share: impl FnOnce() -> Bytes) {
        if len <= Self::INLINE_BYTES {
            copy(&mut self.scratch);
        } else {
            self.seal();
            self.bytes += len;
            self.chunks.push(share());
        }
    }

    fn append(&mut self, frames: &mut BytesMut) {
        if !frames.is_empty() {
            self.seal();
            self.bytes += frames.len();
            self.chunks.push(frames.split().freeze());
        }
    }

    #[inline]
    fn seal(&mut self) {
        self.last_run = None;
        if !self.scratch.is_empty() {
            self.bytes += self.scratch.len();
            self.chunks.push(self.scratch.split().freeze());
        }
    }

    /// Frees the buffer of an empty batch. A node has many idle connections.
    pub(crate) fn release(&mut self) {
        debug_assert!(self.chunks.is_empty() && self.scratch.is_empty(), "released an unwritten batch");
        *self = Self::default();
    }

    fn clear(&mut self) {
        self.chunks.clear();
        self.bytes = 0;
    }

    /// Bytes in the batch, including those that are not in a chunk yet.
    #[inline]
    pub fn gathered(&self) -> usize {
        self.bytes + self.scratch.len()
    }
}

impl Outgoing {
    /// Queues a control frame. If the peer has left 1 MiB of them unread, closes the connection instead.
    pub fn control(&self, control: &Control) {
        self.push_control(|out| encode_control(control, out));
    }

    /// As [`Outgoing::control`], for a frame between nodes that concerns only this link.
    pub fn mesh_control(&self, control: &MeshControl) {
        self.push_control(|out| encode_mesh(control, out));
    }

    fn push_control(&self, encode: impl FnOnce(&mut BytesMut)) {
        let mut state = self.state.lock();
        // A closing connection takes no more frames, except during a flush: that may take long, so requests still need
        // their answers.
        if state.closing.as_ref().is_some_and(|closing| !closing.flush) {
            return;
        }
        if state.control.len() > MAX_CONTROL_BYTES {
            let reason = Refusal::Limit { limit: Limit::ControlQueue, allowed: MAX_CONTROL_BYTES as u64 };
            state.closing = Some(Closing { reason, flush: false });
        } else {
            encode(&mut state.control);
        }
        drop(state);
        self.wake.notify_one();
    }

    /// Whether there is room for many more control frames. A caller with many to send waits until there is.
    pub fn has_room(&self) -> bool {
        self.state.lock().control.len() < MAX_CONTROL_BYTES / 4
    }

    /// Schedules a source that has something to send. The caller makes sure that it is not scheduled twice.
    #[inline]
    pub fn schedule(&self, source: Arc<dyn Source>) {
        let mut state = self.state.lock();
        if !state.ended {
            state.ready.push_back(source);
        }
        drop(state);
        self.wake.notify_one();
    }

    /// Empties the list of scheduled sources, which is normally the writer's job. When one of the node's own tasks
    /// subscribes to a topic, there is no connection and no writer, so that task calls this method.
    pub fn unschedule_all(&self) {
        self.state.lock().ready.clear();
    }

    /// Records that a source's queue became non-empty (`on`) or empty. A flush waits until all are empty.
    #[inline]
    pub fn count_unsent(&self, on: bool) {
        match on {
            true => self.unsent.fetch_add(1, Ordering::Relaxed),
            false => self.unsent.fetch_sub(1, Ordering::Relaxed),
        };
    }

    /// Wakes the writer.
    pub fn wake(&self) {
        self.wake.notify_one();
    }

    /// Closes the connection with a reason. With `flush`, everything queued is sent first, which needs credit from the
    /// client. If it is called more than once, the first reason is kept.
    pub fn close(&self, reason: Refusal, flush: bool) {
        let mut state = self.state.lock();
        if state.closing.is_none() {
            state.closing = Some(Closing { reason, flush });
        }
        drop(state);
        self.wake.notify_one();
    }

    /// Why the connection is closing, once it is.
    pub fn closing(&self) -> Option<Refusal> {
        self.state.lock().closing.as_ref().map(|closing| closing.reason.clone())
    }

    /// Waits until there may be something to collect. Cancel safe.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Gathers up to about `max_bytes`: control frames first, then each ready source in turn.
    pub fn collect(&self, now: Instant, batch: &mut WriteBatch, max_bytes: usize) -> Next {
        batch.clear();
        batch.must_yield = false;
        let mut state = self.state.lock();
        loop {
            // Control frames go before each source, so that `Subscribed` precedes the subscription's first run.
            batch.append(&mut state.control);
            let serve = state.closing.as_ref().is_none_or(|closing| closing.flush);
            if !serve || batch.must_yield || batch.gathered() >= max_bytes {
                break;
            }
            let Some(source) = state.ready.pop_front() else { break };
            // Unlocked, so that publishers can schedule other sources meanwhile.
            drop(state);
            let again = source.write(self, now, TURN_BYTES.min(max_bytes - batch.gathered()), batch);
            state = self.state.lock();
            if again {
                state.ready.push_back(source);
            }
        }
        let flushed = state.ready.is_empty() && self.unsent.load(Ordering::Relaxed) == 0;
        let next = match &state.closing {
            Some(closing) if !closing.flush || flushed => {
                let reason = closing.reason.clone();
                encode_control(&Control::Goodbye(Goodbye { reason: reason.clone() }), batch.head());
                Next::Finish(reason)
            }
            _ if batch.gathered() == 0 && !batch.must_yield => Next::Wait,
            _ => Next::Write,
        };
        drop(state);
        batch.seal();
        next
    }

    /// Frees what is queued, after the connection has ended.
    pub fn clear(&self) {
        let mut state = self.state.lock();
        state.ended = true;
        state.ready.clear();
        state.control = BytesMut::new();
    }
}
