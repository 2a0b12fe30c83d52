use proptest::prelude::*;
use sinew_wire::entry::{Entries, EntryLimits, validate};
use sinew_wire::{FrameHeader, FrameKind, FrameLimits};

use super::*;

const fn message(payload: &[u8]) -> Entry<'_> {
    Entry { id: &[], headers: &[], payload }
}

/// A decoded frame.
#[derive(Debug, PartialEq)]
enum Read {
    Run { topic: String, options: RunOptions, first_seq: u64, payloads: Vec<Vec<u8>> },
    Control(Control),
}

fn read(frames: &[u8]) -> Vec<Read> {
    let mut rest = frames;
    let mut all = Vec::new();
    while let Some((header, after)) = rest.split_first_chunk::<HEADER_LEN>() {
        let header = FrameHeader::decode(*header, &FrameLimits::default()).expect("is a frame");
        let (body, after) = after.split_at(header.len);
        rest = after;
        if header.kind == FrameKind::Control {
            all.push(Read::Control(Control::decode(body).expect("is valid")));
            continue;
        }
        let (run, entries) = PublishHeader::decode(body).expect("is a run");
        let summary = validate(entries, &EntryLimits::default()).expect("is valid");
        assert_eq!(summary.messages, run.messages as usize);
        all.push(Read::Run {
            topic: run.topic.to_owned(),
            options: RunOptions {
                flags: run.flags,
                ttl_ms: run.ttl_ms.into(),
                deadline_ms: run.deadline_ms,
                ..RunOptions::default()
            },
            first_seq: run.first_seq,
            payloads: Entries::new(entries).map(|(_, entry)| entry.payload.to_vec()).collect(),
        });
    }
    all
}

fn take_all(batch: &mut Batch) -> Vec<u8> {
    let mut chunks = Vec::new();
    batch.take(BytesMut::new(), &mut chunks);
    chunks.concat()
}

fn runs(batch: &mut Batch) -> Vec<(String, u64, usize)> {
    read(&take_all(batch))
        .into_iter()
        .filter_map(|read| match read {
            Read::Run { topic, first_seq, payloads, .. } => Some((topic, first_seq, payloads.len())),
            Read::Control(Control::Timing(_)) => None,
            Read::Control(control) => panic!("unexpected {control:?}"),
        })
        .collect()
}

#[test]
fn only_plain_messages_share_a_run_across_topics() {
    let mut batch = Batch::default();
    let plain = RunOptions::default();
    let kept = RunOptions { flags: Flags::RETAIN, ..plain };
    let brief = RunOptions { ttl_ms: 5, ..plain };
    for (seq, topic, options) in [
        (1, "a", plain),
        (2, "a", plain),
        (3, "ab", plain),
        (4, "ab", kept),
        (5, "a", kept),
        (6, "a", brief),
        (7, "a", brief),
    ] {
        batch.append(topic, options, seq, &message(b"x"));
    }
    let found = runs(&mut batch);
    let expected = [("a a ab", 1, 3), ("ab", 4, 1), ("a", 5, 1), ("a", 6, 2)];
    assert_eq!(found, expected.map(|(topic, seq, count)| (topic.to_owned(), seq, count)));
}

#[test]
fn a_run_ends_at_its_size() {
    let mut batch = Batch::default();
    let payload = [0; 1_000];
    for seq in 1..=100 {
        batch.append("a", RunOptions::default(), seq, &message(&payload));
    }
    let max = RUN_BYTES / 1_008;
    assert_eq!(runs(&mut batch), [("a".to_owned(), 1, max), ("a".to_owned(), max as u64 + 1, 100 - max)]);
    // An oversized message gets its own run.
    let large = vec![0; 2 * RUN_BYTES];
    for (seq, payload) in [(1, &payload[..]), (2, &large), (3, &payload)] {
        batch.append("a", RunOptions::default(), seq, &message(payload));
    }
    assert_eq!(runs(&mut batch).len(), 3);
}

#[test]
fn control_frames_stay_in_their_place() {
    let mut batch = Batch::default();
    batch.append("a", RunOptions::default(), 1, &message(b"1"));
    batch.control(&Control::Ping { nonce: 9 });
    batch.append("a", RunOptions::default(), 2, &message(b"2"));
    let run = |first_seq, payload: &[u8]| Read::Run {
        topic: "a".to_owned(),
        options: RunOptions::default(),
        first_seq,
        payloads: vec![payload.to_vec()],
    };
    let expected = [run(1, b"1"), Read::Control(Control::Ping { nonce: 9 }), run(2, b"2")];
    assert_eq!(read(&take_all(&mut batch)), expected);
    assert_eq!(batch.len(), 0);
}

#[test]
fn shared_bodies_keep_their_place_and_are_not_copied() {
    let body = Bytes::from(b"body".to_vec());
    let mut batch = Batch::default();
    batch.frames(|out| out.extend_from_slice(b"a"));
    batch.share(|out| out.extend_from_slice(b"b"), body.clone());
    batch.share(|out| out.extend_from_slice(b"c"), body.clone());
    assert_eq!((batch.len(), batch.total_len()), (3, 11));

    let mut chunks = Vec::new();
    batch.take(BytesMut::new(), &mut chunks);
    assert_eq!(chunks, ["ab", "body", "c", "body", ""]);
    assert_eq!((chunks[1].as_ptr(), batch.total_len()), (body.as_ptr(), 0));

    batch.share(|out| out.extend_from_slice(b"d"), body);
    batch.clear();
    assert!(batch.total_len() == 0 && take_all(&mut batch).is_empty());
}

#[test]
fn knows_the_topic_of_the_open_run() {
    let mut batch = Batch::default();
    assert!(!batch.has_topic("a"));
    batch.append("a", RunOptions::default(), 1, &message(b""));
    assert!(batch.has_topic("a") && !batch.has_topic("ab"));
    batch.close_run();
    assert!(!batch.has_topic("a"));
    batch.append("a", RunOptions::default(), 2, &message(b""));
    batch.clear();
    assert!(!batch.has_topic("a") && take_all(&mut batch).is_empty());
}

proptest! {
    #[test]
    fn what_goes_in_comes_out_in_order(
        steps in prop::collection::vec((0..3_usize, 0..3_u64, prop::collection::vec(any::<u8>(), 0..200), any::<bool>()), 1..60)
    ) {
        let topics = ["a", "b.c", "longer.topic.name"];
        let mut batch = Batch::default();
        let mut frames = Vec::new();
        for (seq, (topic, ttl_ms, payload, take)) in steps.iter().enumerate() {
            let options = RunOptions { ttl_ms: *ttl_ms, ..RunOptions::default() };
            batch.append(topics[*topic], options, seq as u64, &message(payload));
            if *take {
                frames.extend_from_slice(&take_all(&mut batch));
            }
        }
        frames.extend_from_slice(&take_all(&mut batch));
        let mut seq = 0;
        for read in read(&frames) {
            let Read::Run { topic, options, first_seq, payloads } = read else { continue };
            prop_assert_eq!(first_seq, seq as u64);
            for (payload, topic) in payloads.into_iter().zip(topic.split(' ').cycle()) {
                let (in_topic, in_ttl, in_payload, _) = &steps[seq];
                prop_assert_eq!((topic, options.ttl_ms, &payload), (topics[*in_topic], *in_ttl, in_payload));
                seq += 1;
            }
        }
        prop_assert_eq!(seq, steps.len());
    }
}

fn publish(confirmations: &mut Confirmations, messages: usize, bytes: usize) {
    for _ in 0..messages {
        confirmations.publish(bytes, false);
    }
    confirmations.mark();
}

#[test]
fn credit_confirms_whole_batches() {
    let mut confirmations = Confirmations::default();
    publish(&mut confirmations, 2, 10_000);
    publish(&mut confirmations, 3, 10_000);
    assert_eq!(confirmations.unconfirmed(), 5);
    confirmations.credit(19_999);
    assert_eq!(confirmations.unconfirmed(), 5);
    confirmations.credit(1);
    assert_eq!(confirmations.unconfirmed(), 3);
    confirmations.credit(30_000);
    assert_eq!(confirmations.unconfirmed(), 0);
}

#[test]
fn a_pong_confirms_up_to_its_ping() {
    let mut confirmations = Confirmations::default();
    publish(&mut confirmations, 2, 100);
    let pinged = confirmations.messages();
    publish(&mut confirmations, 1, 100);
    confirmations.confirm(pinged);
    assert_eq!(confirmations.unconfirmed(), 1);
    confirmations.credit(100);
    assert_eq!(confirmations.unconfirmed(), 1, "credit for less takes nothing back");
}

#[test]
fn messages_with_a_result_are_not_counted() {
    let mut confirmations = Confirmations::default();
    confirmations.publish(100, true);
    confirmations.publish(100, false);
    confirmations.mark();
    assert_eq!(confirmations.unconfirmed(), 1);
    confirmations.credit(200);
    assert_eq!(confirmations.unconfirmed(), 0);
}

#[test]
fn marks_are_bounded_by_the_window_and_not_by_the_batches() {
    let mut confirmations = Confirmations::default();
    let window = 1 << 20;
    for _ in 0..window / 16 {
        publish(&mut confirmations, 1, 16);
    }
    assert!(confirmations.marks.len() as u64 <= window as u64 / MARK_BYTES + 1, "{}", confirmations.marks.len());
    confirmations.credit(window as u64);
    assert_eq!((confirmations.unconfirmed(), confirmations.marks.len()), (0, 0));
}

#[test]
fn a_buffer_is_reused_once_released() {
    let mut spares = SpareBuffers::default();
    let mut spare = BytesMut::new();
    let batch = Bytes::from(vec![1; 10_000]);
    spares.keep(std::slice::from_ref(&batch));
    spares.refill(&mut spare);
    assert_eq!(spare.capacity(), 0, "the transport still has it");
    drop(batch);
    spares.refill(&mut spare);
    assert!(spare.is_empty() && spare.capacity() >= 10_000);
    spares.keep(&[Bytes::from_static(b"small")]);
    assert!(spares.0.is_empty());
}
