use proptest::prelude::*;
use sinew_wire::call::{DataFlags, Flags, Strategy as Choice};
use sinew_wire::{Headers, PeerId};

use super::*;

fn push(queue: &CallQueue, call: u64, len: usize, shared: bool) -> Result<(), CallQueueError> {
    let content = vec![call as u8; len];
    let data = Data { call, flags: DataFlags::default(), body: &[] };
    let body = if shared { Body::Shared(content.clone().into()) } else { Body::Lent(&content) };
    queue.push(|out| data.encode_head(len, out), body)
}

#[test]
fn the_backlog_moves_while_new_frames_keep_the_queue_full() {
    let queue = CallQueue::new(64 << 10);
    queue.allow_backlog(Arc::new(Budget::new(1 << 20)), 1 << 20);
    while push(&queue, 1, 4_000, true).is_ok() {}
    let data = Data { call: 2, flags: DataFlags::default(), body: &[] };
    queue.send_data(&data, Body::Lent(&[2; 10]), true).expect("the backlog has room");
    let mut chunks = Vec::new();
    for _ in 0..20 {
        queue.collect(&mut chunks, 8 << 10);
        while push(&queue, 1, 4_000, true).is_ok() {}
    }
    assert!(frames(&chunks.concat()).contains(&(2, 10)));
}

/// Parses collected bytes into frames, as (call, body length).
fn frames(mut bytes: &[u8]) -> Vec<(u64, usize)> {
    let mut frames = Vec::new();
    while let Some((header, rest)) = bytes.split_first_chunk::<HEADER_LEN>() {
        let header = FrameHeader::decode(*header, &FrameLimits::default()).expect("a header");
        let (body, rest) = rest.split_at(header.len);
        let CallFrame::Data(data) = CallFrame::decode(body).expect("a call frame") else { panic!("is no data") };
        assert!(data.body.iter().all(|byte| *byte == data.call as u8));
        frames.push((data.call, data.body.len()));
        bytes = rest;
    }
    assert!(bytes.is_empty(), "a part of a frame");
    frames
}

proptest! {
    #[test]
    fn frames_come_whole_and_in_order(
        lens in prop::collection::vec((prop_oneof![0..64_usize, 1_900..2_200_usize, 0..40_000_usize], any::<bool>()), 0..80),
        max in 1..100_000_usize,
        every in 1..20_usize,
    ) {
        let queue = CallQueue::new(usize::MAX);
        let (mut pushed, mut collected) = (Vec::new(), Vec::new());
        let collect = |collected: &mut Vec<_>| {
            let mut chunks = Vec::new();
            let taken = queue.collect(&mut chunks, max);
            let bytes = chunks.concat();
            assert_eq!(bytes.len(), taken);
            // Each batch must hold whole frames, because the writer puts other frames between batches.
            collected.extend(frames(&bytes));
            taken
        };
        for (n, (len, shared)) in lens.into_iter().enumerate() {
            push(&queue, n as u64, len, shared).expect("has room");
            pushed.push((n as u64, len));
            if n % every == 0 {
                collect(&mut collected);
            }
        }
        while collect(&mut collected) > 0 {}
        prop_assert_eq!(collected, pushed);
        prop_assert_eq!(queue.bytes(), 0);
    }
}

pub(crate) fn request(call: u64) -> Request<'static> {
    Request {
        call,
        flags: Flags::default(),
        strategy: Choice::default(),
        hides_failures: false,
        inquiry: None,
        priority: 0,
        target: 0,
        caller: PeerId::from_public_key([0; 32]),
        deadline_ms: 0,
        window: 0,
        answers: 0,
        name: "some.name",
        key: &[],
        headers: Headers::default(),
        body: &[],
    }
}

fn ask(queue: &CallQueue, call: u64, len: usize) {
    queue.push(|out| request(call).encode_head(len, out), Body::Shared(vec![1; len].into())).expect("has room");
}

proptest! {
    #[test]
    fn frames_arrive_once_and_in_order_however_links_break(
        steps in prop::collection::vec((0..5_000_usize, 0..3_usize, 0..4_u8), 0..80),
    ) {
        let queue = CallQueue::new(usize::MAX);
        queue.resume(0).expect("nothing was written");
        let mut pushed = Vec::new();
        let mut arrived = Vec::new();
        let mut on_link = VecDeque::new();
        let mut received = 0;

        for (call, (len, reads, event)) in (0..).zip(steps) {
            push(&queue, call, len, true).expect("has room");
            pushed.push((call, len));

            let mut chunks = Vec::new();
            queue.collect(&mut chunks, 3_000);
            on_link.extend(frames(&chunks.concat()));

            for (call, len) in on_link.drain(..reads.min(on_link.len())) {
                let mut head = BytesMut::new();
                Data { call, flags: DataFlags::default(), body: &[] }.encode_head(len, &mut head);
                received += (head.len() + len) as u64;
                arrived.push((call, len));
            }

            if event == 0 {
                queue.pause();
                on_link.clear();
                queue.resume(received).expect("was written");
            } else if event == 1 {
                queue.acknowledge(received).expect("was written");
            }
        }

        let mut chunks = Vec::new();
        queue.collect(&mut chunks, usize::MAX);
        arrived.extend(on_link);
        arrived.extend(frames(&chunks.concat()));
        prop_assert_eq!(arrived, pushed);
        prop_assert!(queue.acknowledge(u64::MAX).is_err());
    }
}

#[test]
fn only_unwritten_requests_are_recalled_and_cancelled_ones_are_not_resent() {
    let queue = CallQueue::new(usize::MAX);
    queue.resume(0).expect("nothing was written");
    ask(&queue, 1, 10);
    ask(&queue, 2, 50_000);
    queue.collect(&mut Vec::new(), usize::MAX);

    queue.pause();
    ask(&queue, 3, 50_000);
    queue.push_always(|out| sinew_wire::call::encode_cancel(1, out));
    assert_eq!(queue.collect(&mut Vec::new(), usize::MAX), 0);
    assert_eq!(queue.recall(), [3]);

    queue.resume(0).expect("nothing has arrived");
    assert_eq!(queue.close(), [2]);
}

#[test]
fn a_large_request_that_waits_for_its_turn_is_recalled_and_precedes_its_credit() {
    let queue = CallQueue::new(1 << 20);
    queue.allow_backlog(Arc::new(Budget::new(1 << 20)), 1 << 20);
    queue.collect_turn(&mut Vec::new(), 0, Some(4 << 10));
    for call in [1, 2] {
        queue.send_request(&request(call), Body::Lent(&[1; 10_000])).expect("has room");
    }

    let queued = queue.bytes();
    queue.send_credit((2, true), 1);
    assert_eq!(queue.bytes(), queued);
    assert_eq!(queue.recall(), [1, 2]);
    assert_eq!(queue.collect(&mut Vec::new(), usize::MAX) + queue.bytes(), 0);
}

#[test]
fn closing_returns_the_unwritten_requests() {
    let queue = CallQueue::new(usize::MAX);
    for (call, len) in [(1, 10), (2, 50_000)] {
        ask(&queue, call, len);
    }
    assert!(queue.collect(&mut Vec::new(), usize::MAX) > 0);
    for (call, len) in [(3, 10), (4, 50_000), (5, 2_048), (6, 2_049), (7, 0)] {
        ask(&queue, call, len);
        push(&queue, 100 + call, len, true).expect("has room");
    }
    queue.send_request(&request(8), Body::Lent(&[])).expect("has room");
    queue.guard(Duration::ZERO);
    std::thread::sleep(Duration::from_millis(1));
    assert!(!queue.is_held(), "the guard holds nothing until `collect` is called");
    assert_eq!(queue.collect(&mut Vec::new(), usize::MAX), 0);
    assert!(queue.is_held());
    queue.heard(clock::now() + Duration::from_secs(60));
    assert!(!queue.is_held());
    assert!(queue.collect(&mut Vec::new(), 1) > 0);
    assert_eq!(queue.close(), [5, 6, 7, 8], "requests 3 and 4 were collected together");
    assert!(queue.close().is_empty());
}

/// A queue whose peer has been silent for too long.
fn guarded_queue() -> Arc<CallQueue> {
    let queue = CallQueue::new(1 << 20);
    queue.guard(Duration::ZERO);
    let heard = clock::now();
    while clock::since(heard).is_zero() {
        std::hint::spin_loop();
    }
    queue
}

#[test]
fn replies_and_repeatable_requests_do_not_wait_for_a_silent_peer() {
    let queue = guarded_queue();
    queue.send_reply(&Reply::failure(1, sinew_wire::call::Status::Ok, "")).expect("has room");
    queue.send_repeatable(&request(2), Body::Lent(&[])).expect("has room");
    push(&queue, 2, 10, false).expect("has room");

    assert!(queue.collect(&mut Vec::new(), usize::MAX) > 0);
    assert_eq!((queue.bytes(), queue.is_held()), (0, false));
}

#[test]
fn other_frames_wait_only_while_a_guarded_request_is_queued() {
    let queue = guarded_queue();
    queue.send_request(&request(1), Body::Lent(&[])).expect("has room");
    queue.push_always(|out| sinew_wire::call::encode_cancel(1, out));
    assert_eq!(queue.collect(&mut Vec::new(), usize::MAX), 0);
    assert!(queue.is_held());

    assert_eq!(queue.recall(), [1]);
    assert!(queue.collect(&mut Vec::new(), usize::MAX) > 0);
    assert!(!queue.is_held());
}

#[test]
fn a_request_from_the_backlog_is_guarded() {
    let queue = guarded_queue();
    queue.allow_backlog(Arc::new(Budget::new(1 << 20)), 1 << 20);
    push(&queue, 1, 1 << 20, true).expect("any frame fits into an empty queue");
    queue.send_request(&request(2), Body::Lent(&[])).expect("the backlog has room");

    assert!(queue.collect(&mut Vec::new(), usize::MAX) > 0);
    assert_eq!(queue.collect(&mut Vec::new(), usize::MAX), 0);
    assert_eq!(queue.close(), [2]);
}

#[test]
fn a_full_queue_gives_back_what_it_cannot_hold() {
    let queue = CallQueue::new(10_000);
    push(&queue, 1, 50_000, true).expect("any frame fits into an empty queue");
    assert_eq!(push(&queue, 2, 0, false), Err(CallQueueError::Full));
    queue.push_always(|out| sinew_wire::call::encode_cancel(2, out));
    let mut chunks = Vec::new();
    assert!(queue.collect(&mut chunks, usize::MAX) > 50_000);
    assert_eq!(push(&queue, 3, 0, false), Ok(()));
    assert!(!queue.stuck());
}

#[test]
fn calls_in_the_backlog_take_turns_as_the_writer_makes_room() {
    let (queue, budget) = (CallQueue::new(4_000), Arc::new(Budget::new(1 << 20)));
    queue.allow_backlog(Arc::clone(&budget), 38_000);
    let send = |call| {
        let data = Data { call, flags: DataFlags::default(), body: &[] };
        queue.send_data(&data, Body::Lent(&[call as u8; 5_000]), false)
    };
    for call in [1, 1, 1, 1, 2, 2, 2, 3] {
        assert_eq!(send(call), Ok(()));
    }
    assert_eq!(send(4), Err(CallQueueError::Full));
    assert!(queue.discard((3, false)));
    let mut chunks = Vec::new();
    while queue.collect(&mut chunks, usize::MAX) > 0 {}
    assert_eq!(frames(&chunks.concat()), [1, 1, 1, 2, 2, 1, 2].map(|call| (call, 5_000)));
    assert_eq!(budget.used(), 0);
}

#[tokio::test]
async fn a_queue_that_is_never_read_gets_stuck() {
    let queue = CallQueue::new(100);
    for _ in 0..200_000 {
        queue.push_always(|out| sinew_wire::call::encode_cancel(2, out));
    }
    assert!(queue.stuck() && queue.bytes() < (1 << 20) + 200);
    assert_eq!(push(&queue, 1, 0, false), Err(CallQueueError::Closed));
    queue.woken().await;
    queue.close();
    assert!(queue.stuck() && queue.bytes() == 0);
    assert_eq!(queue.collect(&mut Vec::new(), 100), 0);
}

#[tokio::test]
async fn the_writer_is_woken_by_the_first_frame() {
    let queue = CallQueue::new(1 << 20);
    let writer = tokio::spawn({
        let queue = Arc::clone(&queue);
        async move {
            let mut got = Vec::new();
            while got.len() < 100 {
                let mut chunks = Vec::new();
                if queue.collect(&mut chunks, 64) == 0 {
                    queue.woken().await;
                }
                got.extend(frames(&chunks.concat()));
            }
            got.len()
        }
    });
    for call in 0..100 {
        push(&queue, call, 10, false).expect("has room");
        tokio::task::yield_now().await;
    }
    assert_eq!(writer.await.expect("ran"), 100);
    queue.shrink();
}
