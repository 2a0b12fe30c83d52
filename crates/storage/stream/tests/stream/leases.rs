//! Who holds a job, requeuing for one consumer, and cancelling.

use std::time::Duration;

use sinew_stream::{Item, LEASES_FORMAT, MemoryTables, State, Tables};
use sinew_wire::codec;
use sinew_wire::stream::{
    Breach, ConsumerRef, ConsumerRules, JETSTREAM_WORKERS, JobState, Operation, OrderBy, Rejection, Response,
    Retention, Sequence, Start, StreamConfig, StreamRules, Verdict,
};

use crate::formats::stored;
use crate::jobs::{Files, files_of, listed, order, queue};
use crate::ruled::{consume, numbers, with_rules};
use crate::support::{CLIENT, TestLog, on};

const LETTERS: u64 = 2;
const JOBS: &str = "$queue.s.5";

/// A queue in which worker 1 holds job 1, with the id `a`.
fn held(max_deliveries: u32) -> TestLog {
    let mut log = queue(max_deliveries);
    log.state.switch_format(LEASES_FORMAT);
    log.append(on(JOBS), "a", &["a"]);
    log.pull(1, 1, 1);
    log
}

/// A stream of at most two messages, in which worker 1 holds message 1.
fn short_stream() -> TestLog {
    let mut config = StreamConfig::new("s", ["s.>"]);
    config.keep_count = Some(2);

    let mut log = TestLog::with(config);
    log.state.switch_format(LEASES_FORMAT);
    log.consume(5);
    log.append(on("s.a"), "", &["a"]);
    log.pull(1, 1, 1);
    log
}

/// The milliseconds that are left for message 1.
fn renew(log: &mut TestLog, worker: u64, attempt: u32) -> Option<u64> {
    match log.execute(Operation::Renew { consumer: log.consumer.clone(), worker, deliveries: vec![(1, attempt)] }, &[])
    {
        Response::Renewed { left_ms, .. } => Some(left_ms),
        Response::Rejected(Rejection::Lost) => None,
        other => panic!("{other:?}"),
    }
}

fn retry(log: &mut TestLog, attempt: u32, delay: u64) {
    log.execute(Operation::verdict(log.consumer.clone(), 1, attempt, Verdict::Retry(Some(delay)), vec![(1, 1)]), &[]);
}

fn disconnect(log: &mut TestLog, last_write: u64) {
    let consumer = log.consumer.clone();
    log.execute(Operation::Disconnect { consumer, worker: 1, instance: CLIENT.instance, last_write }, &[]);
}

fn set_ack_wait(log: &mut TestLog, seconds: u64) {
    let consumer = log.consumer.clone();
    let ack_wait = Some(Duration::from_secs(seconds));
    log.execute(
        Operation::Consume { consumer, filtered: true, start: Start::First, ack_wait, max_deliveries: None },
        &[],
    );
}

fn set_dedup(log: &mut TestLog, queue: &str) {
    let mut config = StreamConfig::queue(queue);
    config.dedup = Duration::from_secs(9);
    assert_eq!(log.execute(Operation::Update(config), &[]), Response::Done);
}

fn requeue(log: &mut TestLog, seq: u64) -> Response {
    log.execute(Operation::Requeue { stream_id: LETTERS, seq }, &[])
}

fn running(log: &TestLog) -> Vec<u64> {
    listed(log, Some(JobState::Running)).iter().map(|job| job.seq).collect()
}

#[test]
fn a_renewal_or_a_retry_counts_until_the_next_delivery() {
    let mut log = held(9);
    log.wait(30_000);
    assert_eq!([renew(&mut log, 2, 1), renew(&mut log, 1, 1)], [None, Some(30_000)]);

    log.wait(30_000);
    retry(&mut log, 1, 500);
    assert_eq!(renew(&mut log, 1, 1), None);
    assert!(log.pull(1, 2, 1).is_empty());

    log.wait(500);
    log.pull(1, 3, 1);
    retry(&mut log, 1, 0);
    assert_eq!([renew(&mut log, 1, 1), renew(&mut log, 1, 2)], [None, Some(30_000)]);
}

#[test]
fn giving_back_an_earlier_delivery_leaves_the_later_one() {
    let undo = |log: &mut TestLog, attempt| {
        log.execute(Operation::Undo { consumer: log.consumer.clone(), worker: 1, seq: 1, attempt }, &[]);
    };
    let mut log = held(9);
    retry(&mut log, 1, 500);
    log.wait(500);
    log.pull(1, 2, 1);

    undo(&mut log, 1);
    assert_eq!(running(&log), [1]);

    undo(&mut log, 2);
    assert!(running(&log).is_empty());
}

/// These bytes are those of the first version, and must never change.
#[test]
fn an_undone_delivery_keeps_its_format() {
    let stored = [
        &b"\x1e\0\0\0"[..],
        b"\x01\0\0\0\0\0\0\0s\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0c\0\0\0\0\0\0\0\0",
        b"\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04\0\0\0",
    ];
    let consumer = ConsumerRef { stream: "s".to_owned(), stream_id: 1, name: "c".to_owned(), topics: Vec::new() };

    let operation: Operation = codec::decode(&stored.concat()).unwrap();
    assert_eq!(operation, Operation::Undo { consumer, worker: 2, seq: 3, attempt: 4 });
}

#[test]
fn only_the_current_connection_releases_a_worker() {
    let mut log = held(9);
    let sequence = Sequence { number: 8, previous: 0, oldest: 8 };
    let operation = Operation::verdict(log.consumer.clone(), 1, 0, Verdict::Progress, Vec::new());
    log.respond(&Item::Write { client: CLIENT, session: 2, sequence, operation }, &[]);

    disconnect(&mut log, 7);
    assert_eq!(running(&log), [1]);
    disconnect(&mut log, 8);
    assert!(running(&log).is_empty());
}

#[test]
fn a_lease_outlasts_one_outage_and_a_late_acknowledgement_withdraws_the_letter() {
    let mut log = held(1);
    log.wait(600_000);
    assert_eq!(running(&log), [1]);

    log.wait(600_000);
    assert_eq!(numbers(log.read_all(LETTERS)), [1]);
    log.ack(1, Verdict::Done, 1);
    assert_eq!(log.entries(), 0);
}

#[test]
fn a_lower_ack_wait_shortens_only_the_leases_of_jetstream() {
    let mut log = held(9);
    log.append(on(JOBS), "", &["b"]);
    log.pull(JETSTREAM_WORKERS, 1, 1);
    set_ack_wait(&mut log, 1);
    log.restart();

    log.wait(1_000);
    assert_eq!(running(&log), [1]);
    assert_eq!(renew(&mut log, 1, 1), Some(30_000));
}

#[test]
fn a_cancelled_job_frees_its_id_at_once_and_its_key_when_it_has_stopped() {
    let mut log = held(1);
    order(&mut log, OrderBy::Topic);
    set_dedup(&mut log, "s");
    log.purge(JOBS, 1, 1, 1);
    log.append(on(JOBS), "a", &["again"]);

    for number in 1..4 {
        assert_eq!(renew(&mut log, 1, 1), None);
        log.wait(15_000);
        assert!(log.pull(2, number, 1).is_empty());
    }
    retry(&mut log, 1, 60_000);
    assert_eq!(numbers(log.pull(2, 4, 1)), [2]);
    assert!(log.read_all(LETTERS).is_empty());
}

#[test]
fn retention_takes_no_job_from_its_worker() {
    let mut log = short_stream();
    log.append(on("s.a"), "", &["b", "c"]);
    assert_eq!(renew(&mut log, 1, 1), Some(30_000));

    retry(&mut log, 1, 0);
    assert_eq!(Vec::from_iter(log.state.consumers("s").map(|info| (info.pending, info.missed))), [(2, 1)]);
}

#[test]
fn a_requeued_message_outlives_its_original_and_can_fail_again() {
    let mut log = short_stream();
    for letter in 1..=2 {
        log.ack(1, Verdict::Dead, 1);
        requeue(&mut log, letter);
        log.append(on("s.b"), "", &["b", "c"]);
        log.restart();
        assert_eq!(log.pull(1, 1 + letter, 1), [(1, "a".to_owned())]);
    }
    assert_eq!(numbers(log.read_all(1)), [4, 5]);

    log.purge("s.>", 1, u64::MAX, u64::MAX);
    assert_eq!((renew(&mut log, 1, 1), log.entries()), (None, 0));
}

#[test]
fn a_requeued_message_does_not_block_a_full_consumer() {
    let mut log = with_rules(StreamRules { retention: Retention::WorkQueue, ..StreamRules::default() });
    log.state.switch_format(LEASES_FORMAT);
    consume(&mut log, Start::First, ConsumerRules { max_unacknowledged: Some(1), ..ConsumerRules::default() }, None);
    log.append(on("s.a"), "", &["a", "b"]);
    for (seq, verdict) in [(1, Verdict::Dead), (2, Verdict::Retry(None))] {
        log.pull(1, seq, 1);
        log.ack(1, verdict, seq);
    }

    requeue(&mut log, 1);
    for seq in [2, 1] {
        assert_eq!(numbers(log.pull(2, seq, 9)), [seq]);
        log.ack(2, Verdict::Done, seq);
    }
    assert_eq!(log.entries(), 0);
}

#[test]
fn a_letter_stays_if_its_consumer_or_stream_is_gone() {
    let mut log = short_stream();
    log.ack(1, Verdict::Dead, 1);
    log.execute(Operation::RemoveConsumer { stream: "s".to_owned(), name: "workers".to_owned() }, &[]);
    assert!(matches!(requeue(&mut log, 1), Response::Rejected(Rejection::NoSuchConsumer(_))));

    log.execute(Operation::Remove("s".to_owned()), &[]);
    log.wait(1);
    log.execute(Operation::Create(StreamConfig::new("s", ["s.>"])), &[]);
    assert!(matches!(requeue(&mut log, 1), Response::Rejected(Rejection::Conflict(_))));
    assert_eq!(numbers(log.read_all(LETTERS)), [1]);
}

#[test]
fn an_older_log_keeps_its_rules() {
    let mut log = queue(9);
    log.append(on(JOBS), "", &["a"]);
    log.pull(1, 1, 1);
    log.wait(600_000);
    log.ack(1, Verdict::Retry(Some(500)), 1);

    assert_eq!(numbers(log.pull(2, 1, 1)), [1]);
    assert_eq!(requeue(&mut log, 1), Response::Rejected(Breach::Format.into()));
}

/// It has each new operation, record and entry.
fn sample() -> TestLog {
    let mut log = short_stream();
    log.ack(1, Verdict::Dead, 1);
    requeue(&mut log, 1);
    log.pull(1, 2, 1);
    disconnect(&mut log, 1);
    log.pull(2, 1, 1);
    retry(&mut log, 1, 0);
    renew(&mut log, 2, 2);
    set_ack_wait(&mut log, 1);

    log.execute(Operation::Create(StreamConfig::queue("q")), &[]);
    set_dedup(&mut log, "q");
    log
}

/// The file was written by the first version that had these leases, and must never change.
#[test]
fn the_leases_of_format_7_are_still_read_and_written() {
    let file = stored("leases-7");
    assert_eq!(codec::encode(&files_of(&sample()))[..], file[..]);

    let (_, snapshot, entries): Files = codec::decode(&file).unwrap();
    let mut tables = MemoryTables::default();
    entries.iter().for_each(|(key, value)| tables.insert(key, value));
    let mut log = TestLog { state: State::restore(&snapshot, Box::new(tables), &mut || {}).unwrap(), ..sample() };
    log.state.switch_format(LEASES_FORMAT);
    assert_eq!(renew(&mut log, 2, 2), Some(30_000));

    log.execute(Operation::Remove("s".to_owned()), &[]);
    assert_eq!(log.entries(), 0);
}
