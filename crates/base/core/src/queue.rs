use std::collections::vec_deque::{self, VecDeque};
use std::fmt;
use std::hash::Hash;
use std::mem;

use crate::batch::{Batch, messages_covering, split};
use crate::index::Index;
use crate::policy::{DropReason, Policy};

/// The capacity that an empty queue keeps. Small queues then never reallocate, and a burst does not pin its memory.
const KEPT_SLOTS: usize = 128;

/// The limits of a queue. Both apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of messages. With 0, every message is dropped or returned.
    pub messages: usize,
    /// Maximum total of [`Batch::bytes`]. A single larger message is never queued.
    pub bytes: usize,
}

impl Limits {
    /// Whether all of a batch fits.
    fn fits_all<B: Batch>(&self, batch: &B) -> bool {
        batch.messages() <= self.messages && batch.bytes() <= self.bytes
    }

    /// How many leading messages of a batch fit.
    fn fitting<B: Batch>(&self, batch: &B) -> usize {
        let within = if batch.bytes() <= self.bytes { batch.messages() } else { batch.messages_within(self.bytes) };
        within.min(self.messages)
    }
}

/// A bounded FIFO queue of batches. Every message that it can't hold is handed to the caller.
///
/// Batches are split at the limits, so the result is the same as if their messages had been pushed one by one. The
/// exception is that refusing one message refuses the rest of its batch. Push and pop take constant time, plus the time
/// for evictions.
///
/// `K` is the key of [`Queue::push_latest`], and unused under other policies.
pub struct Queue<B, K = ()> {
    batches: VecDeque<B>,
    messages: usize,
    bytes: usize,
    limits: Limits,
    policy: Policy,
    /// A push has run out of room since the last pop.
    is_full: bool,
    /// Only under [`Policy::Latest`].
    index: Option<Box<Index<K>>>,
}

impl<B: Batch, K: Eq + Hash> Queue<B, K> {
    /// An empty queue. Allocates nothing until the first push.
    pub fn new(limits: Limits, policy: Policy) -> Self {
        let index = (policy == Policy::Latest).then(|| Box::new(Index::new()));
        Self { batches: VecDeque::new(), messages: 0, bytes: 0, limits, policy, is_full: false, index }
    }

    /// Queues a batch under the policy. Dropped messages go to `dropped`, oldest first.
    ///
    /// Only [`Policy::Block`] fails, with the part that does not fit now. A message larger than the byte limit is
    /// dropped instead, because it would wait for ever.
    pub fn push(&mut self, batch: B, mut dropped: impl FnMut(B, DropReason)) -> Result<(), B> {
        if self.room().fits_all(&batch) {
            self.append(batch, None);
            return Ok(());
        }
        match self.policy {
            Policy::DropOldest | Policy::Latest => self.push_evicting(batch, &mut dropped),
            Policy::DropNewest => {
                if let Err(rest) = self.push_or_return(batch) {
                    dropped(rest, DropReason::QueueFull);
                }
            }
            Policy::Block => return self.push_blocking(batch, &mut dropped),
        }
        Ok(())
    }

    /// Queues the leading messages that fit, whatever the policy, and fails with the rest.
    ///
    /// A message larger than the byte limit fails every time, so a caller that waits for room needs a deadline.
    pub fn push_or_return(&mut self, batch: B) -> Result<(), B> {
        let n = self.room().fitting(&batch);
        if n == 0 {
            self.is_full = true;
            return Err(batch);
        }
        let (front, rest) = split(batch, n);
        self.append(front, None);
        self.is_full |= rest.is_some();
        rest.map_or(Ok(()), Err)
    }

    /// Queues only the last message of a batch whose messages all have `key`.
    ///
    /// A queued message with that key is replaced in place, so a busy key keeps its position. A new key or a larger
    /// message evicts the oldest other messages if needed. A message larger than the byte limit is dropped and replaces
    /// nothing.
    ///
    /// Meant for [`Policy::Latest`]. Other policies ignore the key and evict as [`Policy::DropOldest`] does.
    pub fn push_latest(&mut self, key: K, mut batch: B, mut dropped: impl FnMut(B, DropReason)) {
        let earlier = batch.messages().saturating_sub(1);
        if earlier > 0 {
            dropped(batch.split_front(earlier), DropReason::Conflated);
        }
        if self.limits.fitting(&batch) == 0 {
            return dropped(batch, DropReason::QueueFull);
        }
        let slot = |index: &Index<K>| index.slot(&key);
        while let Some(slot) = self.index.as_deref().and_then(slot)
            && let Some(queued) = self.batches.get_mut(slot)
        {
            let bytes = self.bytes.saturating_sub(queued.bytes()).saturating_add(batch.bytes());
            if bytes <= self.limits.bytes {
                self.bytes = bytes;
                return dropped(mem::replace(queued, batch), DropReason::Conflated);
            }
            if slot == 0 {
                return self.replace_front(key, batch, &mut dropped);
            }
            self.evict(0, bytes - self.limits.bytes, &mut dropped);
        }
        self.make_room(&batch, &mut dropped);
        self.append(batch, Some(key));
    }

    /// Takes up to `bytes` of the front batch. It takes at least one message, so that one larger than the whole credit
    /// window can pass. Returns `None` if the queue is empty.
    pub fn pop(&mut self, bytes: usize) -> Option<B> {
        let front = self.batches.front()?;
        let n = if front.bytes() <= bytes { front.messages() } else { front.messages_within(bytes).max(1) };
        self.is_full = false;
        self.take_front(n)
    }

    /// Moves all batches and their memory into an iterator, oldest first.
    pub fn drain(&mut self) -> vec_deque::IntoIter<B> {
        let drained = mem::replace(self, Self::new(self.limits, self.policy));
        drained.batches.into_iter()
    }

    /// The queued batches, oldest first.
    pub fn iter(&self) -> vec_deque::Iter<'_, B> {
        self.batches.iter()
    }

    /// Changes the byte limit. Any excess stays queued until it is taken or evicted.
    pub const fn set_byte_limit(&mut self, bytes: usize) {
        self.limits.bytes = bytes;
    }

    /// Changes both limits, as [`Queue::set_byte_limit`] does.
    pub const fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Messages queued.
    pub const fn messages(&self) -> usize {
        self.messages
    }

    /// The total of [`Batch::bytes`] queued.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Batches queued. Each part of a split batch counts as one.
    pub fn batches(&self) -> usize {
        self.batches.len()
    }

    /// Whether nothing is queued.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether at least one message of the batch fits.
    pub fn fits(&self, batch: &B) -> bool {
        self.room().fitting(batch) > 0
    }

    /// Whether another message is likely to fit: neither limit is reached, and no push has run out of room since the
    /// last pop. The second test matters for large messages, which stop fitting well below the byte limit.
    pub const fn has_room(&self) -> bool {
        (self.messages == 0 || !self.is_full) && self.messages < self.limits.messages && self.bytes < self.limits.bytes
    }

    /// The bounds.
    pub const fn limits(&self) -> Limits {
        self.limits
    }

    /// The policy.
    pub const fn policy(&self) -> Policy {
        self.policy
    }

    /// Bytes allocated for the queue's own tables, excluding the messages. An empty queue frees most of them.
    pub fn memory(&self) -> usize {
        self.batches.capacity() * size_of::<B>() + self.index.as_deref().map_or(0, Index::memory)
    }

    const fn room(&self) -> Limits {
        Limits {
            messages: self.limits.messages.saturating_sub(self.messages),
            bytes: self.limits.bytes.saturating_sub(self.bytes),
        }
    }

    /// A batch larger than the whole queue passes through it piece by piece, so that its newest messages remain.
    fn push_evicting(&mut self, batch: B, dropped: &mut impl FnMut(B, DropReason)) {
        let mut next = Some(batch);
        while let Some(batch) = next {
            let n = self.limits.fitting(&batch);
            let (piece, rest) = split(batch, n.max(1));
            if n == 0 {
                dropped(piece, DropReason::QueueFull);
            } else {
                self.make_room(&piece, dropped);
                self.append(piece, None);
            }
            next = rest;
        }
    }

    fn push_blocking(&mut self, batch: B, dropped: &mut impl FnMut(B, DropReason)) -> Result<(), B> {
        let mut next = Some(batch);
        while let Some(batch) = next {
            let Err(rest) = self.push_or_return(batch) else { break };
            if self.limits.fitting(&rest) > 0 {
                return Err(rest);
            }
            let (oversized, rest) = split(rest, 1);
            dropped(oversized, DropReason::QueueFull);
            next = rest;
        }
        Ok(())
    }

    /// Replaces the front message, evicting those behind it if needed.
    fn replace_front(&mut self, key: K, batch: B, dropped: &mut impl FnMut(B, DropReason)) {
        if let Some(old) = self.take_front(1) {
            dropped(old, DropReason::Conflated);
        }
        self.make_room(&batch, dropped);
        self.charge(&batch);
        self.batches.push_front(batch);
        if let Some(index) = &mut self.index {
            index.push_front(Some(key));
        }
    }

    fn append(&mut self, batch: B, key: Option<K>) {
        self.charge(&batch);
        self.batches.push_back(batch);
        if let Some(index) = &mut self.index {
            index.push_back(key);
        }
    }

    fn charge(&mut self, batch: &B) {
        self.messages = self.messages.saturating_add(batch.messages());
        self.bytes = self.bytes.saturating_add(batch.bytes());
    }

    /// Evicts the oldest messages until the batch fits. The batch must be within the queue's limits.
    fn make_room(&mut self, batch: &B, dropped: &mut impl FnMut(B, DropReason)) {
        while !self.is_empty() {
            let messages = self.messages.saturating_add(batch.messages()).saturating_sub(self.limits.messages);
            let bytes = self.bytes.saturating_add(batch.bytes()).saturating_sub(self.limits.bytes);
            if messages == 0 && bytes == 0 {
                return;
            }
            self.evict(messages, bytes, dropped);
        }
    }

    /// Evicts at least `messages` and `bytes` from the front batch, or the whole batch if it is smaller.
    fn evict(&mut self, messages: usize, bytes: usize, dropped: &mut impl FnMut(B, DropReason)) {
        self.is_full = true;
        let n = self.batches.front().map_or(0, |front| messages_covering(front, bytes).max(messages));
        if let Some(oldest) = self.take_front(n) {
            dropped(oldest, DropReason::QueueFull);
        }
    }

    /// Takes up to `n` messages off the front batch. `n` is at least 1.
    fn take_front(&mut self, n: usize) -> Option<B> {
        let front = self.batches.front_mut()?;
        let taken = if n < front.messages() {
            front.split_front(n)
        } else {
            if let Some(index) = &mut self.index {
                index.pop_front();
            }
            self.batches.pop_front()?
        };
        self.messages = self.messages.saturating_sub(taken.messages());
        self.bytes = self.bytes.saturating_sub(taken.bytes());
        if self.batches.is_empty() && self.batches.capacity() > KEPT_SLOTS {
            self.shrink();
        }
        Some(taken)
    }

    #[cold]
    fn shrink(&mut self) {
        self.batches.shrink_to(KEPT_SLOTS);
        if let Some(index) = &mut self.index {
            index.shrink_to(KEPT_SLOTS);
        }
    }
}

/// Shows the counts, not the messages.
impl<B, K> fmt::Debug for Queue<B, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue")
            .field("policy", &self.policy)
            .field("limits", &self.limits)
            .field("messages", &self.messages)
            .field("bytes", &self.bytes)
            .field("batches", &self.batches.len())
            .finish_non_exhaustive()
    }
}
