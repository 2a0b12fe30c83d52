//! A call queue whose peer falls silent, or gets a new link.

use std::collections::{BTreeSet, VecDeque};

use bytes::{Bytes, BytesMut};
use sinew_wire::call::{CallFrame, Flags};
use sinew_wire::{FrameHeader, HEADER_LEN, Refusal};

use super::{Body, CallQueue, State, UNLIMITED};

impl CallQueue {
    /// Continues on a new link, whose peer has `received` so many bytes on earlier ones. From the first call on, written
    /// frames are kept until they are [acknowledged](Self::acknowledge). The previous writer must have stopped.
    ///
    /// # Errors
    /// The count is impossible.
    pub fn resume(&self, received: u64) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        let written = state.written.get_or_insert_default();
        written.acknowledge(received)?;
        written.is_paused = false;

        let lost = written.take();
        let frames = state.take_frames(lost);
        let cancelled: BTreeSet<u64> = frames
            .iter()
            .filter_map(|frame| if let Some(CallFrame::Cancel { call }) = decode(frame) { Some(call) } else { None })
            .collect();

        for frame in frames {
            // A call that has timed out or failed over meanwhile must not start this late.
            if !matches!(decode(&frame), Some(CallFrame::Request(request)) if cancelled.contains(&request.call)) {
                state.put_back(frame);
            }
        }
        Ok(())
    }

    /// Gives the writer of a link that has ended no more frames. They wait for [`Self::resume`].
    pub fn pause(&self) {
        let mut state = self.state.lock();
        state.guard = None;
        state.written.get_or_insert_default().is_paused = true;
    }

    /// Drops the written frames up to the total of `received` bytes.
    ///
    /// # Errors
    /// The count is impossible.
    pub fn acknowledge(&self, received: u64) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        let Some(written) = &mut state.written else {
            return Err(Refusal::Protocol("an acknowledgement of calls that do not resume".to_owned()));
        };

        let was_full = !written.has_room();
        written.acknowledge(received)?;
        drop(state);

        self.wake_if(was_full);
        Ok(())
    }

    /// Whether nothing is queued or unacknowledged.
    pub fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.bytes == 0 && state.written.as_ref().is_none_or(|written| written.is_empty())
    }

    /// Removes the unwritten requests that another provider could get instead, and returns their numbers. A request with
    /// data frames stays, unless its caller can send those again.
    pub fn recall(&self) -> Vec<u64> {
        let mut state = self.state.lock();
        let mut recalled = Vec::new();
        for frame in state.take_frames(VecDeque::new()) {
            match recallable(&frame) {
                Some(call) => recalled.push(call),
                None => state.put_back(frame),
            }
        }

        recalled.extend(state.backlog.first_heads().filter_map(recallable));
        for call in &recalled {
            state.backlog.remove((*call, true));
        }
        // The remaining frames may have waited only for the recalled requests.
        self.wake_if(!state.backlog.is_empty() || (state.bytes > 0 && state.guarded_bytes == 0));
        recalled
    }
}

impl State {
    /// Queues one of the frames from [`Self::take_frames`] again.
    fn put_back(&mut self, frame: Bytes) {
        let is_request = matches!(decode(&frame), Some(CallFrame::Request(_)));
        self.append(|_| {}, Body::Shared(frame));
        self.guard_last_if(is_request);
    }

    /// Empties the queue, and returns the single frames of `earlier` and of the queue.
    fn take_frames(&mut self, earlier: VecDeque<Bytes>) -> Vec<Bytes> {
        self.seal(true);
        self.bytes = 0;
        self.guarded_bytes = 0;

        let mut frames = Vec::new();
        let mut rest = BytesMut::new();
        for chunk in earlier.into_iter().chain(self.chunks.drain(..).map(|chunk| chunk.bytes)) {
            rest.extend_from_slice(&chunk);
            while let Some(header) = rest.first_chunk().and_then(|header| FrameHeader::decode(*header, &UNLIMITED).ok())
                && header.len <= rest.len() - HEADER_LEN
            {
                frames.push(rest.split_to(HEADER_LEN + header.len).freeze());
            }
        }
        frames
    }
}

/// The number of a request that another provider could get instead. The frame's body may be missing.
fn recallable(frame: &[u8]) -> Option<u64> {
    let CallFrame::Request(request) = decode(frame)? else { return None };
    (!request.flags.contains(Flags::MORE) || request.flags.contains(Flags::MOVABLE)).then_some(request.call)
}

fn decode(frame: &[u8]) -> Option<CallFrame<'_>> {
    CallFrame::decode(frame.get(HEADER_LEN..)?).ok()
}
