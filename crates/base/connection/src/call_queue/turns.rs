//! Moves frames into the backlog, and from there into the queue, one call at a time.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::MutexGuard;
use sinew_wire::call::{Data, MAX_CHUNK, encode_credit};

use super::backlog::{CallKey, Head};
use super::{Body, CallQueue, CallQueueError, INLINE, State};

impl CallQueue {
    /// Makes a frame wait for its call's turn. `limit` is how far such a frame may fill the queue of a link without turns.
    pub(super) fn defer(
        &self,
        mut state: MutexGuard<'_, State>,
        call: CallKey,
        limit: usize,
        head: Head,
        body: Bytes,
    ) -> Result<(), CallQueueError> {
        let was_empty = state.bytes == 0;
        let mut result = Ok(());

        // Taking turns must not fail a call that the queue has room for.
        if let Err((head, body)) = state.backlog.push(call, head, body) {
            self.refill(&mut state, self.data_limit());
            if state.bytes < limit && !state.backlog.has_frames(call) {
                state.append_deferred(call, head, body);
            } else {
                result = state.backlog.push(call, head, body).map_err(|_| CallQueueError::Full);
            }
        }

        let bulk_limit = state.within_turn(self.data_limit());
        self.refill(&mut state, bulk_limit);
        drop(state);

        self.wake_if(was_empty);
        result
    }

    /// Gives turns to the calls in the backlog until the queue holds `limit` bytes.
    pub(super) fn refill(&self, state: &mut State, limit: usize) {
        let max_data = state.within_turn(usize::MAX);
        let turn = state.within_turn(self.data_limit().min(MAX_CHUNK));

        while state.bytes < limit
            && !state.closed
            && let Some(call) = state.backlog.next_call()
        {
            let turn_end = state.bytes + turn;
            while state.bytes < turn_end
                && let Some((head, body)) = state.backlog.pop(call, max_data)
            {
                state.append_deferred(call, head, body);
            }

            // Credit goes after the frames, which may include the request that the credit refers to.
            let credit = state.backlog.end_turn(call);
            if credit > 0 {
                state.append(|out| encode_credit(call.0, call.1, credit, out), Body::Lent(&[]));
            }
        }
        self.has_backlog.store(!state.backlog.is_empty(), Ordering::Release);
    }
}

impl State {
    /// Lowers a limit for bulk data to the link's turn.
    pub(super) fn within_turn(&self, limit: usize) -> usize {
        self.turn.map_or(limit, |turn| turn.min(limit))
    }

    fn append_deferred(&mut self, call: CallKey, head: Head, body: Bytes) {
        let len = body.len();
        self.has_bulk |= len > INLINE || matches!(head, Head::Data(_));
        let is_request = call.1 && matches!(head, Head::Encoded(_));

        match head {
            Head::Encoded(head) => self.append(|out| out.extend_from_slice(&head), body.into()),
            Head::Data(flags) => {
                let data = Data { call: call.0, flags, body: &[] };
                self.append(|out| data.encode_head(len, out), body.into())
            }
        };
        self.guard_last_if(is_request);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use proptest::prelude::*;
    use sinew_core::Budget;
    use sinew_wire::HEADER_LEN;
    use sinew_wire::call::{CallFrame, DataFlags, Reply, Status};

    use super::*;

    const TURN: usize = 4 << 10;

    fn thin_queue(budget: usize) -> Arc<CallQueue> {
        let queue = CallQueue::new(4 << 20);
        queue.allow_backlog(Arc::new(Budget::new(budget)), usize::MAX);
        write(&queue, Some(TURN));
        queue
    }

    fn write(queue: &CallQueue, turn: Option<usize>) -> Vec<u8> {
        let mut chunks = Vec::new();
        queue.collect_turn(&mut chunks, usize::MAX, turn);
        chunks.concat()
    }

    fn frames(mut bytes: &[u8]) -> impl Iterator<Item = CallFrame<'_>> {
        std::iter::from_fn(move || {
            let len = u32::from_le_bytes(*bytes.first_chunk()?) as usize;
            let frame = bytes.split_off(..HEADER_LEN + len).expect("is whole");
            Some(CallFrame::decode(&frame[HEADER_LEN..]).expect("is valid"))
        })
    }

    fn send_item(queue: &CallQueue, call: u64, item: &[u8]) -> Result<(), CallQueueError> {
        queue.send_data(&Data { call, flags: DataFlags::END_ITEM, body: &[] }, item.into(), false)
    }

    #[test]
    fn a_keystroke_and_a_small_reply_overtake_sixty_downloads() {
        let queue = thin_queue(1 << 30);
        for call in 1..=60 {
            send_item(&queue, call, &vec![0; MAX_CHUNK]).expect("has room");
        }
        for _ in 0..150 {
            assert!(write(&queue, Some(TURN)).len() < 3 * TURN);
        }

        send_item(&queue, 100, b"x").expect("has room");
        queue.send_reply(&Reply::failure(101, Status::Ok, "")).expect("has room");

        let written = [(); 3].map(|()| write(&queue, Some(TURN))).concat();
        assert_eq!(frames(&written).filter(|frame| frame.call() >= 100).count(), 2);
    }

    #[test]
    fn a_writer_that_takes_less_than_a_turn_at_a_time_keeps_the_queue_short() {
        let queue = thin_queue(1 << 30);
        for call in (1..=6).cycle().take(600) {
            send_item(&queue, call, &vec![0; 5_000 + 700 * call as usize]).expect("has room");
        }

        for _ in 0..500 {
            queue.collect_turn(&mut Vec::new(), 2_700, Some(TURN));
            let queued = queue.state.lock().bytes;
            assert!((1..4 * TURN).contains(&queued), "{queued} bytes are queued");
        }
    }

    #[test]
    fn without_memory_for_a_backlog_the_queue_takes_its_usual_share() {
        let queue = thin_queue(200 << 10);
        let taken = (0..100).take_while(|_| send_item(&queue, 1, &vec![0; MAX_CHUNK]).is_ok()).count();
        assert!((16..20).contains(&taken), "{taken}");
    }

    proptest! {
        #[test]
        fn the_items_of_each_call_arrive_whole_and_before_its_reply(
            steps in prop::collection::vec(
                (0..4_u64, prop_oneof![0..10_usize, 0..30_000_usize], prop::option::of(prop::option::of(500..9_000_usize))),
                0..30,
            ),
            budget in prop_oneof![Just(1_usize << 30), 0..100_000_usize],
        ) {
            let queue = thin_queue(budget);
            let mut sent = BTreeMap::<u64, Vec<Vec<u8>>>::new();
            let mut written = Vec::new();
            for (number, (call, len, turn)) in steps.into_iter().enumerate() {
                let item = vec![number as u8; len];
                send_item(&queue, call, &item).expect("is within a quarter of the queue");
                sent.entry(call).or_default().push(item);
                written.extend(turn.map(|turn| write(&queue, turn)).unwrap_or_default());
            }
            for call in sent.keys() {
                queue.send_reply(&Reply::failure(*call, Status::Ok, "")).expect("has room");
            }
            while queue.bytes() > 0 {
                written.extend(write(&queue, Some(TURN)));
            }

            let mut open = BTreeMap::<u64, (Vec<Vec<u8>>, Vec<u8>)>::new();
            let mut answered = BTreeMap::new();
            for frame in frames(&written) {
                let (items, partial) = open.entry(frame.call()).or_default();
                if let CallFrame::Data(data) = frame {
                    partial.extend_from_slice(data.body);
                    items.extend(data.flags.contains(DataFlags::END_ITEM).then(|| std::mem::take(partial)));
                } else {
                    answered.insert(frame.call(), items.clone());
                }
            }
            prop_assert!(answered == sent);
        }
    }
}
