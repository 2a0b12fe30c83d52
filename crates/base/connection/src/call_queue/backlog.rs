//! Frames that wait for their call's turn. Each call is bounded by its window, but all calls of a connection together
//! may have more in flight than the queue holds.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use sinew_core::{Budget, Reservation};
use sinew_wire::call::{DATA_LEN, DataFlags};

/// Estimated memory of a frame beyond its bytes. Doubled, because a `VecDeque` may be half empty.
const OVERHEAD: usize = 2 * size_of::<Frame>();

/// The bound of [`Backlog::new_calls`]. Further calls wait for the round robin.
const MAX_NEW_CALLS: usize = 64;

/// A call's number on the connection, and whether this side opened the call.
pub(super) type CallKey = (u64, bool);

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The budget to charge, and the maximum of `bytes`. Without it no frame is accepted.
    pub(super) limit: Option<(Arc<Budget>, usize)>,
    calls: BTreeMap<CallKey, Waiting>,
    /// Calls that have just begun to wait. They get every second turn, so that a keystroke does not wait for a whole
    /// round of downloads.
    new_calls: VecDeque<CallKey>,
    served_new_call: bool,
    /// The call that the round robin served last.
    last: CallKey,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Waiting {
    credit: u32,
    frames: VecDeque<Frame>,
}

#[derive(Debug)]
struct Frame {
    head: Head,
    body: Bytes,
    memory: Reservation,
}

/// What precedes the body of a frame.
#[derive(Debug)]
pub(super) enum Head {
    /// A request or a reply.
    Encoded(BytesMut),
    /// A data frame is encoded only when it leaves, because it may leave in several pieces.
    Data(DataFlags),
}

impl Head {
    fn len(&self) -> usize {
        match self {
            Self::Encoded(head) => head.len(),
            Self::Data(_) => DATA_LEN,
        }
    }
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    pub(super) fn has_frames(&self, call: CallKey) -> bool {
        self.calls.get(&call).is_some_and(|waiting| !waiting.frames.is_empty())
    }

    /// Gives the frame back if there is no room for it.
    pub(super) fn push(&mut self, call: CallKey, head: Head, body: Bytes) -> Result<(), (Head, Bytes)> {
        let bytes = OVERHEAD + head.len() + body.len();
        // One connection never takes more of the budget than it leaves to the others.
        let limit = self.limit.as_ref().filter(|(budget, max)| self.bytes + bytes <= budget.free().min(*max));
        let Some(memory) = limit.and_then(|(budget, _)| budget.try_reserve(bytes)) else { return Err((head, body)) };

        self.bytes += bytes;
        self.waiting(call).frames.push_back(Frame { head, body, memory });
        Ok(())
    }

    pub(super) fn add_credit(&mut self, call: CallKey, bytes: u32) {
        let waiting = self.waiting(call);
        waiting.credit = waiting.credit.saturating_add(bytes);
    }

    fn waiting(&mut self, call: CallKey) -> &mut Waiting {
        self.calls.entry(call).or_insert_with(|| {
            if self.new_calls.len() < MAX_NEW_CALLS {
                self.new_calls.push_back(call);
            }
            Waiting::default()
        })
    }

    /// The call that has the next turn.
    pub(super) fn next_call(&mut self) -> Option<CallKey> {
        if !std::mem::take(&mut self.served_new_call) {
            while let Some(call) = self.new_calls.pop_front() {
                if self.calls.contains_key(&call) {
                    self.served_new_call = true;
                    return Some(call);
                }
            }
        }

        let later = self.calls.range((Bound::Excluded(self.last), Bound::Unbounded));
        self.last = *later.chain(&self.calls).next()?.0;
        Some(self.last)
    }

    /// Takes the call's next frame. Of a data frame with a longer body, it takes only the first `max_data` bytes.
    pub(super) fn pop(&mut self, call: CallKey, max_data: usize) -> Option<(Head, Bytes)> {
        let frames = &mut self.calls.get_mut(&call)?.frames;
        if let Some(Frame { head: Head::Data(flags), body, .. }) = frames.front_mut()
            && body.len() > max_data
        {
            return Some((Head::Data(flags.unfinished()), body.split_to(max_data)));
        }

        let frame = frames.pop_front()?;
        self.bytes -= frame.memory.bytes();
        Some((frame.head, frame.body))
    }

    /// Ends the call's turn, and returns all its credit.
    pub(super) fn end_turn(&mut self, call: CallKey) -> u32 {
        let Some(waiting) = self.calls.get_mut(&call) else { return 0 };
        let credit = std::mem::take(&mut waiting.credit);
        if waiting.frames.is_empty() {
            self.calls.remove(&call);
        }
        credit
    }

    /// Returns whether the call had frames.
    pub(super) fn remove(&mut self, call: CallKey) -> bool {
        let Some(Waiting { frames, .. }) = self.calls.remove(&call) else { return false };
        self.bytes -= frames.iter().map(|frame| frame.memory.bytes()).sum::<usize>();
        !frames.is_empty()
    }

    /// The head of each call's first frame if that is a request or a reply, ordered by call number.
    pub(super) fn first_heads(&self) -> impl Iterator<Item = &[u8]> {
        self.calls.values().filter_map(|waiting| match &waiting.frames.front()?.head {
            Head::Encoded(head) => Some(&**head),
            Head::Data(_) => None,
        })
    }
}
