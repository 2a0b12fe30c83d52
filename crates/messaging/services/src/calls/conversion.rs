//! The bodies and streams that a link converts to JSON, because its peer reads no arrays.
//!
//! Credit normally passes from the reader to the sender. But an array can be converted only when all of it has arrived,
//! and its JSON is larger. So from the first array to the end of the call, the node keeps the reader's credit for the
//! frames that it queues here, and gives the sender credit of its own whenever that queue is empty.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Bytes, BytesMut};
use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_connection::CallQueueError;
use sinew_core::{Budget, Reservation};
use sinew_wire::arrays::{ArrayError, Payload};
use sinew_wire::call::{DataFlags, MAX_CHUNK};
use sinew_wire::{MAX_LARGE_PAYLOAD, Mark};
use tokio::task::AbortHandle;

/// The most bytes of an argument, a result or an item that the node converts, both before and after that.
pub(crate) const MAX_BYTES: usize = MAX_LARGE_PAYLOAD;

/// The memory that is charged for a queued frame in addition to its body.
const FRAME_BYTES: usize = 64;

/// The number of a call on the link, and whether this node has opened it.
pub(crate) type Key = (u64, bool);

/// Why a value does not reach a reader of JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unconverted {
    #[error(transparent)]
    Value(#[from] ArrayError),
    #[error("the node has no memory to convert them")]
    Memory,
    #[error("the link is congested")]
    Congested,
}

/// What is left after [`Conversions::flush`].
#[derive(Debug)]
pub(crate) enum Flushed {
    /// Frames wait for the reader's credit, or the conversion has ended.
    Waiting,
    /// Nothing, so the sender may go on.
    All,
    /// Only this encoded reply. The conversion has ended.
    Reply(Bytes),
}

/// The conversions of one link. The memory budget bounds them.
#[derive(Debug, Default)]
pub(crate) struct Conversions {
    /// Saves the lock for all other calls.
    is_any: AtomicBool,
    open: Mutex<HashMap<Key, Conversion>>,
}

#[derive(Debug)]
struct Conversion {
    /// The bytes that the reader accepts.
    credit: u32,
    /// The provider of an endless stream has yet to accept it, and gets no data.
    awaits_acceptance: bool,
    /// The received part of a value with arrays.
    array: Option<BytesMut>,
    /// Each with the flags of its last part.
    frames: VecDeque<(DataFlags, Bytes)>,
    /// Follows the frames.
    reply: Option<HeldReply>,
    budget: Arc<Budget>,
    memory: Option<Reservation>,
}

#[derive(Debug)]
struct HeldReply {
    frame: Bytes,
    timer: AbortHandle,
}

impl Drop for HeldReply {
    fn drop(&mut self) {
        self.timer.abort();
    }
}

impl Conversions {
    #[inline]
    pub(crate) fn is_any(&self) -> bool {
        self.is_any.load(Ordering::Acquire)
    }

    #[inline]
    pub(crate) fn has(&self, key: Key) -> bool {
        self.is_any() && self.open.lock().contains_key(&key)
    }

    /// Does nothing if it is open already. The call must be locked, so that none of the reader's `credit` is overlooked.
    pub(crate) fn open(&self, key: Key, credit: u32, budget: &Arc<Budget>) {
        let mut open = self.open.lock();
        open.entry(key).or_insert_with(|| Conversion {
            credit,
            awaits_acceptance: false,
            array: None,
            frames: VecDeque::new(),
            reply: None,
            budget: Arc::clone(budget),
            memory: budget.try_reserve(0),
        });
        self.is_any.store(true, Ordering::Release);
    }

    /// Drops what is left. Returns whether it was open.
    #[inline]
    pub(crate) fn close(&self, key: Key) -> bool {
        self.is_any() && self.remove(&mut self.open.lock(), key).is_some()
    }

    fn remove(&self, open: &mut HashMap<Key, Conversion>, key: Key) -> Option<Conversion> {
        let removed = open.remove(&key);
        self.is_any.store(!open.is_empty(), Ordering::Release);
        removed
    }

    fn with<T>(&self, key: Key, change: impl FnOnce(&mut Conversion) -> T) -> Option<T> {
        self.open.lock().get_mut(&key).map(change)
    }

    /// Keeps the reader's credit. Returns `false` if the call has no conversion.
    #[inline]
    pub(crate) fn add_credit(&self, key: Key, bytes: u32, most: u32) -> bool {
        self.is_any() && self.with(key, |it| it.credit = it.credit.saturating_add(bytes).min(most)).is_some()
    }

    pub(crate) fn set_awaits_acceptance(&self, key: Key, awaits: bool) {
        self.with(key, |it| it.awaits_acceptance = awaits);
    }

    /// Takes a data frame of the sender. A value with arrays lasts from its first marked frame to the next end.
    pub(crate) fn push(&self, key: Key, flags: DataFlags, body: &[u8]) -> Result<(), Unconverted> {
        let Some(whole) = self.with(key, |it| it.push(flags, body)).transpose()?.flatten() else { return Ok(()) };

        // Without the lock, because this can take long. Only one task at a time has frames of a sender.
        let payload = Payload::parse(&whole)?;
        let form = payload.form().filter(|_| flags.contains(DataFlags::END_ITEM));
        self.queue(key, flags.marked(form), payload.to_json(MAX_BYTES)?.into())
    }

    /// Queues data that needs no conversion.
    pub(crate) fn queue(&self, key: Key, flags: DataFlags, body: Bytes) -> Result<(), Unconverted> {
        self.with(key, |it| it.queue(flags, body)).unwrap_or(Ok(()))
    }

    /// Takes the first parts of a result with arrays.
    pub(crate) fn take_array(&self, key: Key) -> Option<BytesMut> {
        self.with(key, Conversion::take_array).flatten()
    }

    /// Keeps an encoded reply until the frames before it are sent. `timer` is aborted when the conversion ends.
    pub(crate) fn hold_reply(&self, key: Key, frame: Bytes, timer: AbortHandle) -> Result<(), Unconverted> {
        let reply = HeldReply { frame, timer };
        self.with(key, |it| it.charge(reply.frame.len()).map(|()| it.reply = Some(reply))).unwrap_or(Ok(()))
    }

    /// Sends as much as the reader has credit for.
    pub(crate) fn flush(
        &self,
        key: Key,
        mut send: impl FnMut(DataFlags, Bytes) -> Result<(), CallQueueError>,
    ) -> Result<Flushed, Unconverted> {
        let mut open = self.open.lock();
        let Some(conversion) = open.get_mut(&key) else { return Ok(Flushed::Waiting) };
        while let Some((flags, part)) = conversion.next_part() {
            if send(flags, part) == Err(CallQueueError::Full) {
                return Err(Unconverted::Congested);
            }
        }

        if !conversion.frames.is_empty() {
            return Ok(Flushed::Waiting);
        }
        let Some(reply) = conversion.reply.take() else { return Ok(Flushed::All) };
        self.remove(&mut open, key);
        Ok(Flushed::Reply(reply.frame.clone()))
    }
}

impl Conversion {
    /// Returns a value with arrays once it is whole.
    fn push(&mut self, flags: DataFlags, body: &[u8]) -> Result<Option<BytesMut>, Unconverted> {
        if self.array.is_none() && flags.mark() != Some(Mark::Arrays) {
            return self.queue(flags, Bytes::copy_from_slice(body)).map(|()| None);
        }
        if self.array.as_ref().map_or(0, BytesMut::len) + body.len() > MAX_BYTES {
            return Err(ArrayError::TooLarge { limit: MAX_BYTES }.into());
        }

        self.charge(body.len())?;
        self.array.get_or_insert_default().extend_from_slice(body);
        let is_whole = flags.contains(DataFlags::END_ITEM) || flags.contains(DataFlags::END);
        Ok(if is_whole { self.take_array() } else { None })
    }

    fn take_array(&mut self) -> Option<BytesMut> {
        let array = self.array.take()?;
        self.release(array.len());
        Some(array)
    }

    fn queue(&mut self, flags: DataFlags, body: Bytes) -> Result<(), Unconverted> {
        self.charge(FRAME_BYTES + body.len())?;
        self.frames.push_back((flags, body));
        Ok(())
    }

    fn next_part(&mut self) -> Option<(DataFlags, Bytes)> {
        let (flags, body) = self.frames.front_mut().filter(|_| !self.awaits_acceptance)?;
        let len = body.len().min(MAX_CHUNK).min(self.credit as usize);
        self.credit -= len as u32;

        if len == body.len() {
            self.release(FRAME_BYTES + len);
            return self.frames.pop_front();
        }
        let part = (flags.unfinished().marked(None), body.split_to(len));
        self.release(len);
        (len > 0).then_some(part)
    }

    /// Like a queue, it grows only while it is smaller than the memory that is still free.
    fn charge(&mut self, bytes: usize) -> Result<(), Unconverted> {
        let memory = self.memory.as_mut().ok_or(Unconverted::Memory)?;
        let total = memory.bytes() + bytes;
        if total <= self.budget.free() && memory.resize(total) { Ok(()) } else { Err(Unconverted::Memory) }
    }

    fn release(&mut self, bytes: usize) {
        if let Some(memory) = &mut self.memory {
            memory.resize(memory.bytes().saturating_sub(bytes));
        }
    }
}
