//! Last attempts, the causes of failures, and finished jobs.

use sinew_stream::{JOBS_FORMAT, MemoryTables, State, Tables};
use sinew_wire::entry::Entries;
use sinew_wire::stream::{
    Append, Breach, ConsumerRules, DEAD_LETTERS, Fetch, JobInfo, JobQuery, JobState, Operation, OrderBy, Response,
    Retention, Start, StreamConfig, StreamRules, Verdict, requeue_id,
};
use sinew_wire::{Headers, codec};

use crate::formats::stored;
use crate::ruled::{consume, numbers, with_rules};
use crate::support::{TestLog, fetch, on};

/// The id of the stream of dead letters.
const LETTERS: u64 = 2;

pub(crate) fn queue(max_deliveries: u32) -> TestLog {
    let mut log = TestLog::with(StreamConfig::queue("s"));
    log.state.switch_format(JOBS_FORMAT);
    log.consume(max_deliveries);
    log
}

pub(crate) fn order(log: &mut TestLog, by: OrderBy) -> Response {
    log.execute(Operation::Order(log.consumer.clone(), by), &[])
}

pub(crate) fn listed(log: &TestLog, state: Option<JobState>) -> Vec<JobInfo> {
    let mut jobs = Vec::new();
    let mut next = Some(0);
    while let Some(from) = next {
        let page = log.state.jobs(&JobQuery { consumer: log.consumer.clone(), state, from, max: 700 }).unwrap();
        jobs.extend(page.jobs);
        next = page.next;
    }
    jobs
}

fn fail(log: &mut TestLog, seq: u64, verdict: Verdict, error: &str) -> Response {
    log.execute(
        Operation::Fail { consumer: log.consumer.clone(), worker: 1, seq, verdict, error: error.to_owned() },
        &[],
    )
}

/// The values of each dead letter's headers.
fn causes(log: &TestLog) -> Vec<String> {
    let mut entries = Vec::new();
    let letters = Fetch { stream: DEAD_LETTERS.to_owned(), ..fetch(LETTERS) };
    for piece in log.state.fetch(&letters).unwrap().pieces {
        let at = piece.location().unwrap();
        piece.extract(&log.batches[at.batch as usize][at.offset as usize..][..at.len as usize], &mut entries);
    }

    let headers = Entries::new(&entries).map(|(_, entry)| Headers::decode(entry.headers).unwrap());
    headers
        .map(|all| all.iter().map(|(_, value)| str::from_utf8(value).unwrap()).collect::<Vec<_>>().join(" "))
        .collect()
}

#[test]
fn a_crash_buries_only_the_job_that_was_begun() {
    let mut log = queue(2);
    log.append(on("$queue.s.5"), "", &["a", "b", "c"]);
    for (worker, expected) in [(1, &[1, 2, 3][..]), (2, &[1])] {
        assert_eq!(numbers(log.pull(worker, 1, 9)), expected);
        log.execute(Operation::Release { consumer: log.consumer.clone(), worker, failed: true }, &[]);
    }

    assert_eq!(causes(&log), ["2 the worker crashed or lost its connection"]);
}

#[test]
fn a_letter_keeps_a_bounded_cause() {
    let mut log = queue(1);
    log.append(on("$queue.s.5"), "", &["a", "b", "c"]);
    (1..=3).for_each(|number| drop(log.pull(1, number, 1)));
    fail(&mut log, 1, Verdict::Retry(None), &"€".repeat(1_000));
    log.ack(1, Verdict::Dead, 2);
    log.wait(30_000);
    log.restart();

    let cut = format!("1 {}", "€".repeat(341));
    assert_eq!(
        causes(&log),
        [cut.as_str(), "1 the worker gave no reason", "1 the worker did not answer within ack-wait"]
    );
}

#[test]
fn an_older_log_keeps_its_rules() {
    let mut log = TestLog::with(StreamConfig::queue("s"));
    log.consume(1);
    log.append(on("$queue.s.5"), "", &["a", "b"]);
    assert_eq!(order(&mut log, OrderBy::Topic), Response::Rejected(Breach::Format.into()));
    assert_eq!(numbers(log.pull(1, 1, 9)), [1, 2]);

    log.wait(30_000);
    assert_eq!(causes(&log), ["", ""]);
}

#[test]
fn an_exhausted_job_leaves_a_work_queue_when_it_is_finished_or_requeued() {
    let mut log = with_rules(StreamRules { retention: Retention::WorkQueue, ..StreamRules::default() });
    log.state.switch_format(JOBS_FORMAT);
    consume(&mut log, Start::First, ConsumerRules::default(), None);
    log.consume(1);
    log.append(on("s.a"), "", &["late", "requeued", "failed", "unseen"]);
    log.pull(1, 1, 3);
    log.wait(30_000);

    log.ack(1, Verdict::Done, 1);
    log.ack(1, Verdict::Done, 4);
    log.append(on("s.a"), &requeue_id(LETTERS, 2), &["requeued"]);
    assert_eq!(numbers(log.read_all(1)), [3, 4, 5]);
}

/// A queue with a dead letter, and a job in each state.
fn sample() -> TestLog {
    let mut log = queue(5);
    order(&mut log, OrderBy::Tokens(vec![4]));
    for key in ["dead", "a", "a", "b", "c"] {
        log.append(on(&format!("$queue.s.5.{key}")), "", &[key]);
    }
    log.append(Append { delay_ms: 50, ..on("$queue.s.5") }, "", &["later"]);

    log.pull(1, 1, 3);
    fail(&mut log, 1, Verdict::Dead, "malformed");
    fail(&mut log, 2, Verdict::Retry(Some(7)), "busy");
    log
}

fn check_sample(log: &TestLog) {
    let row = |job: &JobInfo| format!("{} {} {} {:?} {:?}", job.seq, job.state, job.attempts, job.due_ms, job.error);
    let expected = [
        r#"2 retrying 1 Some(1007) Some("busy")"#,
        "3 blocked 0 None None",
        "4 running 1 Some(31000) None",
        "5 waiting 0 None None",
        "6 delayed 0 Some(1050) None",
    ];
    let jobs = listed(log, None);
    assert_eq!(jobs.iter().map(row).collect::<Vec<_>>(), expected);
    for job in jobs {
        assert_eq!(listed(log, Some(job.state)), [job]);
    }
    assert_eq!(causes(log), ["1 malformed"]);
}

#[test]
fn each_job_is_listed_with_its_state() {
    check_sample(&sample());
}

/// The batches, the snapshot, and the entries of the tables.
pub(crate) type Files = (Vec<Vec<u8>>, Vec<u8>, Vec<(Vec<u8>, Vec<u8>)>);

pub(crate) fn files_of(log: &TestLog) -> Files {
    let mut entries = Vec::new();
    log.state.tables().scan(&[], &[0xFF], &mut |key, value| {
        entries.push((key.to_vec(), value.to_vec()));
        true
    });
    (log.batches.iter().map(|batch| batch.to_vec()).collect(), log.state.snapshot(), entries)
}

/// The file was written by the first version that had an order per key, and must never change.
#[test]
fn lines_and_causes_are_still_read_and_written() {
    let file = stored("jobs-6");
    assert_eq!(codec::encode(&files_of(&sample()))[..], file[..]);

    let (_, snapshot, entries): Files = codec::decode(&file).unwrap();
    let mut tables = MemoryTables::default();
    entries.iter().for_each(|(key, value)| tables.insert(key, value));
    let state = State::restore(&snapshot, Box::new(tables), &mut || {}).unwrap();
    check_sample(&TestLog { state, ..sample() });
}
