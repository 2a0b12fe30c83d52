//! Frames that did not fit into a call queue. Each call is bounded by its window, but all calls of a connection
//! together may have more in flight than the queue holds.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use sinew_core::{Budget, Reservation};

/// Estimated memory of a frame beyond its bytes. Doubled, because a `VecDeque` may be half empty.
const OVERHEAD: usize = 2 * size_of::<Frame>();

/// A call's number on the connection, and whether this side opened the call.
pub(super) type CallKey = (u64, bool);

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The budget to charge, and the maximum of `bytes`. Without it no frame is accepted.
    pub(super) limit: Option<(Arc<Budget>, usize)>,
    calls: BTreeMap<CallKey, Waiting>,
    /// The call that was served last.
    last: CallKey,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Waiting {
    credit: u32,
    frames: VecDeque<Frame>,
}

#[derive(Debug)]
pub(super) struct Frame {
    pub(super) head: BytesMut,
    pub(super) body: Bytes,
    memory: Reservation,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    pub(super) fn has_frames(&self, call: CallKey) -> bool {
        self.calls.get(&call).is_some_and(|waiting| !waiting.frames.is_empty())
    }

    /// Returns `false` if there is no room for the frame.
    pub(super) fn push(&mut self, call: CallKey, encode_head: impl FnOnce(&mut BytesMut), body: Bytes) -> bool {
        let mut head = BytesMut::new();
        encode_head(&mut head);
        let bytes = OVERHEAD + head.len() + body.len();
        // One connection never takes more of the budget than it leaves to the others.
        let limit = self.limit.as_ref().filter(|(budget, max)| self.bytes + bytes <= budget.free().min(*max));
        let Some(memory) = limit.and_then(|(budget, _)| budget.try_reserve(bytes)) else { return false };
        self.bytes += bytes;
        self.calls.entry(call).or_default().frames.push_back(Frame { head, body, memory });
        true
    }

    pub(super) fn add_credit(&mut self, call: CallKey, bytes: u32) {
        let waiting = self.calls.entry(call).or_default();
        waiting.credit = waiting.credit.saturating_add(bytes);
    }

    /// Takes one frame and all credit of the next call, in round-robin order.
    pub(super) fn pop(&mut self) -> Option<(CallKey, Option<Frame>, u32)> {
        let later = self.calls.range((Bound::Excluded(self.last), Bound::Unbounded));
        self.last = *later.chain(&self.calls).next()?.0;
        let waiting = self.calls.get_mut(&self.last)?;
        let (frame, credit) = (waiting.frames.pop_front(), std::mem::take(&mut waiting.credit));
        if waiting.frames.is_empty() {
            self.calls.remove(&self.last);
        }
        self.bytes -= frame.as_ref().map_or(0, |frame| frame.memory.bytes());
        Some((self.last, frame, credit))
    }

    /// Returns whether the call had frames.
    pub(super) fn remove(&mut self, call: CallKey) -> bool {
        let Some(Waiting { frames, .. }) = self.calls.remove(&call) else { return false };
        self.bytes -= frames.iter().map(|frame| frame.memory.bytes()).sum::<usize>();
        !frames.is_empty()
    }

    /// The head of each call's first frame, ordered by call number.
    pub(super) fn first_heads(&self) -> impl Iterator<Item = &[u8]> {
        self.calls.values().filter_map(|waiting| Some(&*waiting.frames.front()?.head))
    }
}
