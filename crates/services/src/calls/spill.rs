//! What waits until its link has room for it: data and credit, and requests and answers that find the lane full.
//!
//! What a call may have on its way is bounded by its window; that of all calls of a link together is more than may wait
//! in its lane. The rest waits here, charged to the memory budget, and leaves most of the lane to short calls. Credit of a
//! call adds up to one frame, however small the parts are in which it is given.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use sinew_connection::{Body, CallQueue, CallQueueError};
use sinew_core::Reservation;
use sinew_wire::HEADER_LEN;
use sinew_wire::call::{CallFrame, Data, Reply, Request, encode_credit};

use crate::calls::link::{Kind, Link};

/// How often it is looked whether there is room again. The writer of the link needs longer for what the lane holds.
const LOOK: Duration = Duration::from_millis(2);

/// Most bytes that wait for one client, and for one node.
const MAX_BYTES: (usize, usize) = (32 << 20, 64 << 20);

/// What a frame takes beside its bytes, about: its queue may have twice the places that it needs.
const AROUND: usize = 2 * size_of::<Frame>();

/// A call on a link: its number, and whether this node has given it.
pub(crate) type Numbered = (u64, bool);

/// What waits for one link. Calls take turns.
#[derive(Debug, Default)]
pub(crate) struct Spill {
    calls: BTreeMap<Numbered, Waiting>,
    /// Whose turn was last.
    last: Numbered,
    /// What is charged for all of it.
    bytes: usize,
}

/// What waits of one call.
#[derive(Debug, Default)]
struct Waiting {
    credit: u32,
    frames: VecDeque<Frame>,
}

#[derive(Debug)]
struct Frame {
    head: Bytes,
    body: Bytes,
    memory: Reservation,
}

impl Frame {
    fn is_request(&self) -> bool {
        let head = self.head.get(HEADER_LEN..).unwrap_or_default();
        matches!(CallFrame::decode(head), Ok(CallFrame::Request(_)))
    }
}

impl Spill {
    fn next(&self) -> Option<Numbered> {
        let behind = (Bound::Excluded(self.last), Bound::Unbounded);
        self.calls.range(behind).chain(&self.calls).next().map(|(call, _)| *call)
    }

    /// Whether data of this call wait, or its answer: what comes behind them waits, too.
    fn has_frames(&self, call: Numbered) -> bool {
        self.calls.get(&call).is_some_and(|waiting| !waiting.frames.is_empty())
    }

    /// Moves a frame of this call to the lane, and then its credit: that is worth nothing before the request.
    fn send(&mut self, call: Numbered, lane: &CallQueue) -> Result<(), CallQueueError> {
        let Some(Waiting { credit, frames }) = self.calls.get_mut(&call) else { return Ok(()) };
        if let Some(frame) = frames.front() {
            lane.push(|out| out.extend_from_slice(&frame.head), frame.body.clone())?;
            self.bytes -= frame.memory.bytes();
            frames.pop_front();
        }
        if *credit > 0 {
            lane.push(|out| encode_credit(call.0, call.1, *credit, out), Body::Lent(&[]))?;
            *credit = 0;
        }
        if frames.is_empty() {
            self.calls.remove(&call);
        }
        self.last = call;
        Ok(())
    }
}

impl Link {
    /// Sends data of a call, or has them wait.
    ///
    /// # Errors
    /// [`CallQueueError::Full`] when there is no memory for them to wait.
    pub(crate) fn send_data(
        self: &Arc<Self>,
        data: &Data<'_>,
        body: Body<'_>,
        ours: bool,
    ) -> Result<(), CallQueueError> {
        let data = Data { body: &[], ..*data };
        let len = body.len();
        let call = (data.call, ours);
        if !self.spilling.load(Ordering::Acquire) && has_room(&self.lane) {
            return self.lane.push(|out| data.encode_head(len, out), body);
        }
        self.wait(call, |out| data.encode_head(len, out), body, has_room)
    }

    /// Sends the answer to a call of the peer, behind its data.
    ///
    /// # Errors
    /// As [`Link::send_data`].
    pub(crate) fn send_reply(self: &Arc<Self>, reply: &Reply<'_>) -> Result<(), CallQueueError> {
        let len = reply.body.len();
        self.send((reply.call, false), |out| reply.encode_head(len, out), Body::Lent(reply.body))
    }

    /// Hands a call to the peer, without the body of `request`. It is forgotten if the call ends while it waits.
    ///
    /// # Errors
    /// As [`Link::send_data`].
    pub(crate) fn send_request(self: &Arc<Self>, request: &Request<'_>, body: Body<'_>) -> Result<(), CallQueueError> {
        let len = body.len();
        self.send((request.call, true), |out| request.encode_head(len, out), body)
    }

    /// Sends a frame as long as the lane is not full, or has it wait.
    fn send(
        self: &Arc<Self>,
        call: Numbered,
        head: impl Fn(&mut BytesMut),
        body: Body<'_>,
    ) -> Result<(), CallQueueError> {
        if !self.spilling.load(Ordering::Acquire) {
            match self.lane.push(&head, body.clone()) {
                Err(CallQueueError::Full) => {}
                sent => return sent,
            }
        }
        self.wait(call, head, body, |lane| lane.bytes() < lane.max())
    }

    /// Puts a frame behind those that wait, if it may not pass them.
    fn wait(
        self: &Arc<Self>,
        call: Numbered,
        head: impl FnOnce(&mut BytesMut),
        body: Body<'_>,
        may_pass: impl Fn(&CallQueue) -> bool,
    ) -> Result<(), CallQueueError> {
        let mut spill = self.spill.lock();
        if !spill.has_frames(call) && may_pass(&self.lane) {
            return self.lane.push(head, body);
        }
        let mut encoded = BytesMut::new();
        head(&mut encoded);
        let bytes = AROUND + encoded.len() + body.len();
        let most = if self.kind == Kind::Node { MAX_BYTES.1 } else { MAX_BYTES.0 };
        // Never more than is left to all others.
        let fits = spill.bytes + bytes <= most.min(self.budget.free());
        let memory = fits.then(|| self.budget.try_reserve(bytes)).flatten();
        let memory = memory.ok_or(CallQueueError::Full)?;
        let body = match body {
            Body::Lent(bytes) => Bytes::copy_from_slice(bytes),
            Body::Shared(bytes) => bytes,
        };
        spill.bytes += bytes;
        spill.calls.entry(call).or_default().frames.push_back(Frame { head: encoded.freeze(), body, memory });
        self.refill_later();
        Ok(())
    }

    /// Tells the peer that it may send so much more of a call, as soon as there is room.
    pub(crate) fn send_credit(self: &Arc<Self>, call: Numbered, bytes: u32) {
        if bytes == 0 {
            return;
        }
        let frame = |out: &mut BytesMut| encode_credit(call.0, call.1, bytes, out);
        let may_pass = !self.spilling.load(Ordering::Acquire) && has_room(&self.lane);
        if may_pass && self.lane.push(frame, Body::Lent(&[])) != Err(CallQueueError::Full) {
            return;
        }
        let mut spill = self.spill.lock();
        let waiting = spill.calls.entry(call).or_default();
        waiting.credit = waiting.credit.saturating_add(bytes);
        self.refill_later();
    }

    /// Throws away what waits of a call that has ended. Whether data were among it, or its answer.
    pub(crate) fn forget_waiting(&self, call: Numbered) -> bool {
        if !self.spilling.load(Ordering::Acquire) {
            return false;
        }
        let mut spill = self.spill.lock();
        let Some(Waiting { frames, .. }) = spill.calls.remove(&call) else { return false };
        spill.bytes -= frames.iter().map(|frame| frame.memory.bytes()).sum::<usize>();
        !frames.is_empty()
    }

    /// The link is gone: throws away what waits. Gives the numbers of the calls whose requests were among it, in order:
    /// nothing of them has gone out.
    pub(crate) fn forget_all_waiting(&self) -> Vec<u64> {
        let calls = std::mem::take(&mut *self.spill.lock()).calls;
        let unsent = calls.into_iter().filter(|(_, waiting)| waiting.frames.front().is_some_and(Frame::is_request));
        unsent.map(|((number, _), _)| number).collect()
    }

    /// Called with what waits locked.
    fn refill_later(self: &Arc<Self>) {
        if !self.spilling.swap(true, Ordering::AcqRel) {
            tokio::spawn(Arc::clone(self).refill());
        }
    }

    /// Moves what waits to the lane, as there is room, until nothing waits. What waits for a lane that is closed is left to
    /// whoever ends the link.
    async fn refill(self: Arc<Self>) {
        loop {
            tokio::time::sleep(LOOK).await;
            let mut spill = self.spill.lock();
            if self.is_closed() {
                *spill = Spill::default();
            }
            while has_room(&self.lane)
                && let Some(call) = spill.next()
            {
                match spill.send(call, &self.lane) {
                    Ok(()) => {}
                    // Somebody was quicker, or the link is about to end.
                    Err(CallQueueError::Full | CallQueueError::Closed) => break,
                }
            }
            if spill.calls.is_empty() {
                self.spilling.store(false, Ordering::Release);
                return;
            }
        }
    }
}

/// Whether there is room for data: the rest of the lane is for others.
fn has_room(lane: &CallQueue) -> bool {
    lane.bytes() <= lane.max() / 4
}
