//! The rules of format 10.

use sinew_stream::{CODES_FORMAT, Item, MemoryTables, ORDER_FORMAT, PlainRun, State, Tables};
use sinew_wire::codec;
use sinew_wire::stream::{Operation, OrderBy, Response, SkipReason, StreamConfig, Verdict, job_topic};

use crate::formats::stored;
use crate::jobs::order;
use crate::support::{CLIENT, TestLog, entries, on};

/// Creates the queue `q` in this format, with a job for each key.
fn queue(format: u8, keys: &[Option<&str>]) -> TestLog {
    let mut log = TestLog::with(StreamConfig::new("s", ["s.>"]));
    log.state.switch_format(format);
    assert_eq!(log.execute(Operation::Create(StreamConfig::queue("q")), &[]), Response::Done);

    let info = log.state.streams().find(|stream| stream.config.name == "q").unwrap();
    (log.consumer.stream, log.consumer.stream_id) = (info.config.name, info.id);
    (log.consumer.name, log.consumer.topics) = ("workers".to_owned(), info.config.topics);
    for key in keys {
        log.append(on(&job_topic("q", *key)), "", &["job"]);
    }
    log
}

fn pulled(log: &mut TestLog, number: u64) -> Vec<u64> {
    log.pull(1, number, 10).into_iter().map(|(seq, _)| seq).collect()
}

fn finish(log: &mut TestLog, seq: u64) {
    let ack = Operation::verdict(log.consumer.clone(), 1, 1, Verdict::Done, vec![(seq, seq)]);
    log.execute(ack, &[]);
}

const MIXED: [Option<&str>; 5] = [Some("ann"), None, Some("ann"), None, Some("bob")];

#[test]
fn a_new_queue_orders_only_the_jobs_with_a_key() {
    assert_eq!(pulled(&mut queue(CODES_FORMAT, &MIXED), 1), [1, 2, 3, 4, 5]);

    let mut log = queue(ORDER_FORMAT, &MIXED);
    assert_eq!(pulled(&mut log, 1), [1, 2, 4, 5]);
    finish(&mut log, 2);
    assert_eq!(pulled(&mut log, 2), [0; 0]);
    finish(&mut log, 1);
    assert_eq!(pulled(&mut log, 3), [3]);
}

#[test]
fn the_order_by_key_can_be_set_while_jobs_run_and_covers_those_without_a_key() {
    let mut log = queue(ORDER_FORMAT, &MIXED[..3]);
    assert_eq!(pulled(&mut log, 1), [1, 2]);
    assert_eq!(order(&mut log, OrderBy::Topic), Response::Done);

    log.append(on(&job_topic("q", None)), "", &["job"]);
    assert_eq!(pulled(&mut log, 2), [0; 0]);
    finish(&mut log, 1);
    finish(&mut log, 2);
    assert_eq!(pulled(&mut log, 3), [3, 4]);
}

#[test]
fn the_order_can_be_turned_off_and_on_again() {
    let mut log = queue(ORDER_FORMAT, &MIXED);
    assert_eq!(order(&mut log, OrderBy::None), Response::Done);
    assert_eq!(order(&mut log, OrderBy::KEYED), Response::Done);
    assert_eq!(pulled(&mut log, 1), [1, 2, 4, 5]);

    assert!(matches!(order(&mut queue(CODES_FORMAT, &[]), OrderBy::KEYED), Response::Rejected(_)));
}

#[test]
fn a_plain_publish_with_the_id_of_another_topic_is_refused() {
    for (format, refused) in [(CODES_FORMAT, Vec::new()), (ORDER_FORMAT, vec![(2, SkipReason::Refused)])] {
        let block = entries("id", &[b"message".to_vec()]);
        let run = |topic: &str| PlainRun {
            publisher: CLIENT.peer,
            topic: topic.to_owned(),
            messages: 1,
            bytes: block.len() as u32,
            any_id: true,
        };

        let write = Item::Plain { writer: CLIENT, number: 1_000, runs: ["s.a", "s.a", "s.b"].map(run).into() };
        let skipped = match queue(format, &[]).respond(&write, &block.repeat(3)) {
            Response::Skipped(skipped, _) => skipped.iter().map(|range| (range.first, range.reason)).collect(),
            _ => Vec::new(),
        };
        assert_eq!(skipped, refused);
    }
}

#[test]
fn the_order_of_a_new_queue_is_still_read_and_written() {
    let mut log = queue(ORDER_FORMAT, &MIXED);
    pulled(&mut log, 1);

    let mut rows = Vec::new();
    log.state.tables().scan(&[], &[0xFF], &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        true
    });
    let written = [log.batches.concat(), log.state.snapshot(), codec::encode(&rows)];
    let files = ["batch", "snapshot", "tables"].map(|part| stored(&format!("{part}-10")));
    assert_eq!(written, files);

    let mut tables = Box::<MemoryTables>::default();
    rows.iter().for_each(|(key, value)| tables.insert(key, value));
    log.state = State::restore(&files[1], tables, &mut || {}).unwrap();
    log.state.switch_format(ORDER_FORMAT);
    finish(&mut log, 1);
    assert_eq!(pulled(&mut log, 2), [3]);
}
