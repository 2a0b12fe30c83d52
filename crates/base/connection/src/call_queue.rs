mod backlog;
mod resume;
mod turns;
mod unacknowledged;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::clock;

use bytes::{Bytes, BytesMut};
use parking_lot::{Mutex, MutexGuard};
use sinew_core::Budget;
use sinew_wire::call::{CallFrame, Data, Reply, Request, encode_credit};
use sinew_wire::{FrameHeader, FrameLimits, HEADER_LEN};
use tokio::sync::Notify;

use backlog::{Backlog, CallKey, Head};
use unacknowledged::Unacknowledged;

/// Bodies up to this size are copied next to their header. The transports would copy them anyway, and a separate chunk
/// costs more.
const INLINE: usize = 2 << 10;

/// Small frames are packed into blocks of about this size.
const BLOCK: usize = 16 << 10;

/// Free space that a block needs to accept another small frame.
const ROOM: usize = INLINE + 1024;

/// How far [`CallQueue::push_always`] may exceed the limit.
const MARGIN: usize = 1 << 20;

/// The call frames waiting to be written to one connection. Any task may add frames, and the connection's writer takes
/// them.
///
/// The queue is bounded in bytes. The frames of streamed bodies (data and credit) may fill only a quarter of it, which
/// leaves the rest for requests and replies.
/// If the queue is full, the `send_*` methods put the frame into a per-call backlog. Each time the writer makes room,
/// the calls in the backlog take turns to refill the queue.
///
/// On a thin link, *bulk data* (data frames, and large requests and replies) may fill the queue only with one
/// [turn](sinew_link::LinkWriter::turn), and longer data frames are split. Small frames therefore overtake a transfer.
#[derive(Debug)]
pub struct CallQueue {
    max: usize,
    state: Mutex<State>,
    /// Lets [`CallQueue::discard`], which runs for every call, skip the lock while there is no backlog.
    has_backlog: AtomicBool,
    wake: Notify,
}

#[derive(Debug, Default)]
struct State {
    chunks: VecDeque<Chunk>,
    /// Small frames that are not a chunk yet. Always ends on a frame boundary.
    block: BytesMut,
    /// Total size of `chunks` and `block`.
    bytes: usize,
    stuck: bool,
    closed: bool,
    guard: Option<Guard>,
    /// The queued bytes up to the end of the last request that the guard must hold back. 0 if there is none.
    guarded_bytes: usize,
    /// Frames and credit that did not fit into the queue. Adding to the backlog need not wake the writer: there is a
    /// backlog only while the queue has frames, so the writer already has work.
    backlog: Backlog,
    /// The link's turn in bytes, as the writer has last reported it.
    turn: Option<usize>,
    /// What the last refill has added beyond the backlog's share, because it adds whole turns. That counts towards the
    /// next shares, or the queue of a writer that takes less than a turn at a time would only grow.
    overshot: usize,
    /// Whether bulk data was queued since the queue was last empty.
    has_bulk: bool,
    /// Set if the queue outlives its link.
    written: Option<Box<Unacknowledged>>,
}

/// See [`CallQueue::guard`].
#[derive(Debug)]
struct Guard {
    after: Duration,
    heard: Instant,
    held: bool,
}

#[derive(Debug)]
struct Chunk {
    bytes: Bytes,
    /// Whether it ends on a frame boundary, where the writer may insert other frames.
    whole: bool,
}

/// Body of a frame that is pushed into a [`CallQueue`].
#[derive(Debug, Clone)]
pub enum Body<'a> {
    /// Always copied.
    Lent(&'a [u8]),
    /// Copied if small, otherwise shared.
    Shared(Bytes),
}

impl Body<'_> {
    /// The bytes.
    pub fn as_slice(&self) -> &[u8] {
        match self {
            Self::Lent(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }

    /// Copies a body that is only lent.
    pub fn into_bytes(self) -> Bytes {
        match self {
            Self::Lent(bytes) => Bytes::copy_from_slice(bytes),
            Self::Shared(bytes) => bytes,
        }
    }
}

impl<'a> From<&'a [u8]> for Body<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self::Lent(bytes)
    }
}

impl From<Bytes> for Body<'_> {
    fn from(bytes: Bytes) -> Self {
        Self::Shared(bytes)
    }
}

/// Why a frame was not queued. No part of the frame is queued after an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CallQueueError {
    /// The queue is at its limit.
    #[error("the call queue is full")]
    Full,
    /// The connection has ended or is about to be closed.
    #[error("the link is closed")]
    Closed,
}

impl CallQueue {
    /// A queue that accepts frames while it holds fewer than `max` bytes, so any frame fits when it is empty.
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, state: Mutex::default(), has_backlog: false.into(), wake: Notify::new() })
    }

    /// The limit, in bytes.
    pub const fn max(&self) -> usize {
        self.max
    }

    /// Allows a backlog of up to `max` bytes, charged to `budget`.
    pub fn allow_backlog(&self, budget: Arc<Budget>, max: usize) {
        self.state.lock().backlog.limit = Some((budget, max));
    }

    /// Queues a frame without using the backlog. `head` appends everything that precedes the body.
    ///
    /// # Errors
    /// The queue is full or closed, and `head` was not called.
    pub fn push<'a>(&self, head: impl FnOnce(&mut BytesMut), body: impl Into<Body<'a>>) -> Result<(), CallQueueError> {
        self.send(None, false, head, body.into())
    }

    /// Sends a request, using `body` instead of `request.body`. Fails like [`CallQueue::send_data`].
    pub fn send_request(&self, request: &Request<'_>, body: Body<'_>) -> Result<(), CallQueueError> {
        let len = body.as_slice().len();
        self.send(Some((request.call, true)), true, |out| request.encode_head(len, out), body)
    }

    /// As [`CallQueue::send_request`], for a call that is retried even if it may have been executed. The
    /// [guard](CallQueue::guard) lets such a request pass, unless it has had to wait in the backlog or for a new link.
    pub fn send_repeatable(&self, request: &Request<'_>, body: Body<'_>) -> Result<(), CallQueueError> {
        let len = body.as_slice().len();
        self.send(Some((request.call, true)), false, |out| request.encode_head(len, out), body)
    }

    /// Sends a reply, after any data of the same call. Fails like [`CallQueue::send_data`].
    pub fn send_reply(&self, reply: &Reply<'_>) -> Result<(), CallQueueError> {
        let head = |out: &mut BytesMut| reply.encode_head(reply.body.len(), out);
        self.send(Some((reply.call, false)), false, head, reply.body.into())
    }

    /// Sends a data frame, using `body` instead of `data.body`. `ours` says whether this side opened the call.
    ///
    /// # Errors
    /// The queue is closed, or neither the queue nor the backlog has room.
    pub fn send_data(&self, data: &Data<'_>, body: Body<'_>, ours: bool) -> Result<(), CallQueueError> {
        let len = body.as_slice().len();
        let call = (data.call, ours);
        let mut state = self.open_state()?;

        let is_full = state.bytes >= state.within_turn(self.data_limit());
        if is_full || state.within_turn(len) < len || state.backlog.has_frames(call) {
            return self.defer(state, call, self.data_limit(), Head::Data(data.flags), body.into_bytes());
        }

        state.has_bulk = true;
        let first = state.append(|out| data.encode_head(len, out), body);
        drop(state);
        self.wake_if(first);
        Ok(())
    }

    /// Sends credit. While there is no room, all credit of a call is added up into one frame.
    pub fn send_credit(&self, call: CallKey, bytes: u32) {
        let mut state = self.state.lock();
        if bytes == 0 || state.closed || state.stuck {
            return;
        }
        if state.bytes >= self.data_limit() || state.backlog.has_frames(call) {
            self.has_backlog.store(true, Ordering::Release);
            return state.backlog.add_credit(call, bytes);
        }
        let first = state.append(|out| encode_credit(call.0, call.1, bytes, out), Body::Lent(&[]));
        drop(state);
        self.wake_if(first);
    }

    /// Sends a request or a reply of `call`, or a frame that belongs to no call and cannot wait in the backlog.
    fn send(
        &self,
        call: Option<CallKey>,
        is_guarded: bool,
        head: impl FnOnce(&mut BytesMut),
        body: Body<'_>,
    ) -> Result<(), CallQueueError> {
        let is_bulk = call.is_some() && body.as_slice().len() > INLINE;
        let mut state = self.open_state()?;

        let limit = if is_bulk { state.within_turn(self.max) } else { self.max };
        if state.bytes >= limit || call.is_some_and(|call| state.backlog.has_frames(call)) {
            let call = call.ok_or(CallQueueError::Full)?;
            let mut encoded = BytesMut::new();
            head(&mut encoded);
            return self.defer(state, call, self.max, Head::Encoded(encoded), body.into_bytes());
        }

        state.has_bulk |= is_bulk;
        let first = state.append(head, body);
        state.guard_last_if(is_guarded);
        drop(state);
        self.wake_if(first);
        Ok(())
    }

    #[inline]
    fn open_state(&self) -> Result<MutexGuard<'_, State>, CallQueueError> {
        Some(self.state.lock()).filter(|state| !state.closed && !state.stuck).ok_or(CallQueueError::Closed)
    }

    const fn data_limit(&self) -> usize {
        self.max / 4 + 1
    }

    /// Drops the backlog of a call that has ended. Returns whether any frames were dropped, not counting credit.
    pub fn discard(&self, call: CallKey) -> bool {
        self.has_backlog.load(Ordering::Acquire) && self.state.lock().backlog.remove(call)
    }

    /// Drops the whole backlog when the connection ends. Returns the sorted numbers of the requests in it, which were
    /// never sent.
    pub fn discard_backlog(&self) -> Vec<u64> {
        let backlog = std::mem::take(&mut self.state.lock().backlog);
        backlog.first_heads().flat_map(|head| requests(std::iter::once(head))).collect()
    }

    /// Queues a small frame that must get through, such as a cancel or a failure reply. Such frames may exceed the
    /// limit by 1 MiB. Beyond that the frame is dropped and the queue is [stuck](CallQueue::stuck), which ends the
    /// connection. So code that uses this method must limit how many such frames it sends.
    pub fn push_always(&self, frame: impl FnOnce(&mut BytesMut)) {
        let mut state = self.state.lock();
        if state.closed || state.stuck {
            return;
        }
        state.stuck = state.bytes >= self.max.saturating_add(MARGIN);
        let first = state.stuck || state.append(frame, Body::Lent(&[]));
        drop(state);
        self.wake_if(first);
    }

    /// Whether frames were dropped because the peer does not read. The connection must then be closed.
    pub fn stuck(&self) -> bool {
        self.state.lock().stuck
    }

    /// Holds [requests](CallQueue::send_request) back whenever the peer has been silent for longer than `after`, until
    /// it is [heard](CallQueue::heard) again. If the peer is dead, the unwritten requests are then known not to have
    /// been executed.
    ///
    /// Other frames wait only while such a request is queued, so that data and cancels stay behind their request.
    pub fn guard(&self, after: Duration) {
        let guard = Guard { after, heard: clock::now(), held: false };
        self.state.lock().guard = Some(guard);
    }

    /// Records that the peer sent something, and releases frames that the [guard](CallQueue::guard) held back.
    pub fn heard(&self, now: Instant) {
        let mut state = self.state.lock();
        let Some(guard) = &mut state.guard else { return };
        guard.heard = now;
        let held = std::mem::take(&mut guard.held);
        drop(state);
        if held {
            self.wake.notify_one();
        }
    }

    /// Whether the guard is holding frames back. The owner should then ping the peer.
    pub fn is_held(&self) -> bool {
        self.state.lock().guard.as_ref().is_some_and(|guard| guard.held)
    }

    /// Moves whole frames to `chunks` until they reach `max_bytes` or the queue is empty, then refills the queue from
    /// the backlog. Returns the bytes moved to `chunks`.
    pub fn collect(&self, chunks: &mut Vec<Bytes>, max_bytes: usize) -> usize {
        self.collect_turn(chunks, max_bytes, None).0
    }

    /// As [`CallQueue::collect`], for a link with this `turn`. Also returns whether the frames may include bulk data.
    pub fn collect_turn(&self, chunks: &mut Vec<Bytes>, max_bytes: usize, turn: Option<usize>) -> (usize, bool) {
        let mut state = self.state.lock();
        state.turn = turn;
        if state.is_held() || state.written.as_ref().is_some_and(|written| !written.has_room()) {
            return (0, false);
        }
        let first = chunks.len();
        let mut taken = 0;
        let mut whole = true;
        while (taken < max_bytes || !whole)
            && let Some(chunk) = state.chunks.pop_front()
        {
            taken += chunk.bytes.len();
            whole = chunk.whole;
            chunks.push(chunk.bytes);
        }
        if taken < max_bytes && !state.block.is_empty() {
            let block = state.block.split().freeze();
            taken += block.len();
            chunks.push(block);
        }
        state.bytes -= taken;
        state.guarded_bytes = state.guarded_bytes.saturating_sub(taken);
        if let Some(written) = &mut state.written {
            written.extend(&chunks[first..]);
        }
        let has_bulk = state.has_bulk && taken > 0;
        state.has_bulk &= state.bytes > 0;

        // The backlog gets at least a quarter of the freed room. Otherwise a steady flow of new calls would starve it.
        let (before, share) = (state.bytes, (taken / 4).saturating_sub(state.overshot));
        let refill_to = state.within_turn(self.data_limit()).max(before + share).min(self.max.max(1));
        self.refill(&mut state, refill_to);
        state.overshot = match state.bytes > before {
            true => state.bytes.saturating_sub(refill_to),
            false => state.overshot.saturating_sub(taken / 4),
        };
        // After a recall, the backlog may have refilled a queue that was empty.
        self.wake_if(taken == 0 && max_bytes > 0 && state.bytes > 0);
        (taken, has_bulk)
    }

    /// Waits until there may be frames, or the queue is stuck. Call it only after [`CallQueue::collect`] has returned
    /// 0. Cancel safe.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }

    /// The queued bytes, without the backlog.
    pub fn bytes(&self) -> usize {
        self.state.lock().bytes
    }

    /// Drops the queued frames and accepts no more. Returns the numbers of the dropped requests, which were never sent.
    /// The backlog is left for [`CallQueue::discard_backlog`].
    pub fn close(&self) -> Vec<u64> {
        let mut state = self.state.lock();
        let backlog = std::mem::take(&mut state.backlog);
        let closed = State { closed: true, stuck: state.stuck, backlog, ..State::default() };
        let mut thrown = std::mem::replace(&mut *state, closed);
        drop(state);
        self.wake.notify_one();
        thrown.seal(true);
        requests(thrown.chunks.iter().map(|chunk| &*chunk.bytes))
    }

    /// Frees the buffers if the queue is empty. Call it periodically.
    pub fn shrink(&self) {
        let mut state = self.state.lock();
        if state.bytes == 0 {
            state.block = BytesMut::new();
            state.chunks.shrink_to(0);
            state.written.iter_mut().for_each(|written| written.shrink());
        }
    }

    /// Only the first frame in an empty queue wakes the writer, which then collects the later ones too.
    fn wake_if(&self, first: bool) {
        if first {
            self.wake.notify_one();
        }
    }
}

impl State {
    /// Whether the guard holds the queued frames back.
    fn is_held(&mut self) -> bool {
        let Some(guard) = &mut self.guard else { return false };
        guard.held = self.guarded_bytes > 0 && (guard.held || clock::since(guard.heard) > guard.after);
        guard.held
    }

    /// Makes the guard apply until the frame that was appended last is written.
    const fn guard_last_if(&mut self, is_guarded: bool) {
        if is_guarded {
            self.guarded_bytes = self.bytes;
        }
    }

    /// Returns whether the queue was empty.
    fn append(&mut self, head: impl FnOnce(&mut BytesMut), body: Body<'_>) -> bool {
        let first = self.bytes == 0;
        if self.block.len() >= BLOCK || self.block.capacity() - self.block.len() < ROOM {
            self.seal(true);
            self.block.reserve(BLOCK);
        }
        let before = self.block.len();
        head(&mut self.block);
        self.bytes += self.block.len() - before + body.as_slice().len();
        if body.as_slice().len() <= INLINE {
            self.block.extend_from_slice(body.as_slice());
        } else {
            self.seal(false);
            self.chunks.push_back(Chunk { bytes: body.into_bytes(), whole: true });
        }
        first
    }

    fn seal(&mut self, whole: bool) {
        if !self.block.is_empty() {
            self.chunks.push_back(Chunk { bytes: self.block.split().freeze(), whole });
        }
    }
}

/// The call numbers of the requests among these frames. A header never spans chunks, but a body may.
fn requests<'a>(chunks: impl Iterator<Item = &'a [u8]>) -> Vec<u64> {
    let mut calls = Vec::new();
    let mut skip = 0;
    for mut chunk in chunks {
        loop {
            let skipped = skip.min(chunk.len());
            chunk = &chunk[skipped..];
            skip -= skipped;
            let Some((header, rest)) = chunk.split_first_chunk::<HEADER_LEN>() else { break };
            // This side encoded the frame, so no limit needs checking.
            let Ok(header) = FrameHeader::decode(*header, &UNLIMITED) else { return calls };
            let body = &rest[..header.len.min(rest.len())];
            if let Ok(CallFrame::Request(request)) = CallFrame::decode(body) {
                calls.push(request.call);
            }
            (chunk, skip) = (rest, header.len);
        }
    }
    calls
}

const UNLIMITED: FrameLimits = FrameLimits { control: usize::MAX, run: usize::MAX, call: usize::MAX, imports: false };

#[cfg(test)]
pub(crate) mod tests;
