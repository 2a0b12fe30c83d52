//! A transaction has all of its effects, or none.

use bytes::BytesMut;
use sinew_stream::{Item, MemoryTables, PLAIN_WRITES_FORMAT, REPLIES_FORMAT, State, Tables};
use sinew_wire::codec;
use sinew_wire::stream::{
    Append, Breach, Operation, Part, Purge, Put, Rejection, Response, Scope, Sequence, StreamConfig, Transaction,
    WhenFull,
};

use crate::formats::stored;
use crate::jobs::{Files, files_of};
use crate::support::{CLIENT, TestLog, entries, on, scope};

const JOB: &str = "$queue.q.5";

/// A full queue whose first job is running, and a bucket with room for two keys.
fn shop() -> TestLog {
    let limited = |mut config: StreamConfig| {
        config.keep_count = Some(2);
        config.full = WhenFull::Refuse;
        config
    };

    let mut log = TestLog::with(limited(StreamConfig::queue("q")));
    log.state.switch_format(REPLIES_FORMAT);
    let mut bucket = limited(StreamConfig::bucket("b"));
    bucket.keep_last = Some(1);
    assert_eq!(log.execute(Operation::Create(bucket), &[]), Response::Done);

    log.append(on(JOB), "known", &["first"]);
    log.append(on(JOB), "", &["second"]);
    assert_eq!(log.pull(1, 1, 1).len(), 1);
    log
}

fn key(name: &str, revision: u64) -> (Append, &'static str) {
    (Append { if_revision: Some(revision), ..on(&format!("$kv.b.{name}")) }, "")
}

/// Each message comes with its id, and has its topic as its payload.
fn transaction(log: &TestLog, messages: &[(Append, &str)], jobs: &[u64]) -> (Operation, BytesMut) {
    let finishes = jobs.iter().map(|seq| (log.consumer.clone(), *seq)).collect();
    let mut parts = Vec::new();
    let mut all = BytesMut::new();
    for (append, id) in messages {
        parts.push(Part { append: Append { any_id: !id.is_empty(), ..append.clone() }, put: None });
        all.extend_from_slice(&entries(id, &[&append.topic]));
    }
    (Operation::Commit(Transaction { parts, finishes }), all)
}

fn commit(log: &mut TestLog, messages: &[(Append, &str)], jobs: &[u64]) -> Result<Vec<u64>, Rejection> {
    let contents = |log: &TestLog| (log.state.streams().collect::<Vec<_>>(), log.entries());
    let before = contents(log);

    let (operation, entries) = transaction(log, messages, jobs);
    match log.execute(operation, &entries) {
        Response::Committed(committed) => Ok(committed.seqs),
        Response::Rejected(rejection) => {
            assert_eq!(contents(log), before, "{rejection}");
            Err(rejection)
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn one_bad_part_refuses_all() {
    let mut log = shop();
    for (bad, rejection) in [
        (key("y", 3), Rejection::WrongRevision { expected: 3, current: 0 }),
        (key("x", 0), Breach::LateCondition.into()),
        ((on("nowhere"), ""), Rejection::NoStreamFor("nowhere".to_owned())),
        ((on(JOB), "known"), Rejection::Duplicate(JOB.to_owned())),
        ((on(JOB), "new"), Rejection::Duplicate(JOB.to_owned())),
        ((on(JOB), ""), Rejection::Full("q".to_owned())),
    ] {
        assert_eq!(commit(&mut log, &[key("x", 0), (on(JOB), "new"), bad], &[1, 1]), Err(rejection));
    }

    assert_eq!(commit(&mut log, &[key("x", 0), (on(JOB), "new")], &[1]), Ok(vec![1, 3]));
    assert_eq!(log.read_all(1), [(2, "second".to_owned()), (3, JOB.to_owned())]);
}

#[test]
fn only_a_delivered_job_is_finished_and_only_once() {
    let mut log = shop();
    assert_eq!(commit(&mut log, &[key("x", 0)], &[2]), Err(Rejection::Lost));

    // Its lease has ended, but it is still open.
    log.wait(60_000);
    assert_eq!(commit(&mut log, &[key("x", 0)], &[1]), Ok(vec![1]));
    assert_eq!(commit(&mut log, &[key("x", 0)], &[1]), Err(Rejection::Lost));
}

#[test]
fn a_cancelled_job_stores_nothing() {
    let mut log = shop();
    let scope = Scope { stream: "q".to_owned(), ..scope(JOB) };
    log.execute(Operation::Purge(Purge { scope, from: 1, through: 1, limit: 1 }), &[]);
    assert_eq!(commit(&mut log, &[key("x", 0)], &[1]), Err(Rejection::Lost));
}

#[test]
fn a_full_bucket_takes_new_values_for_its_keys() {
    let mut log = shop();
    assert_eq!(commit(&mut log, &[key("x", 0), key("y", 0), key("z", 0)], &[]), Err(Rejection::Full("b".to_owned())));
    assert_eq!(commit(&mut log, &[key("x", 0), key("y", 0)], &[]), Ok(vec![1, 2]));
    assert_eq!(commit(&mut log, &[key("x", 1), key("y", 2)], &[]), Ok(vec![3, 4]));
}

/// Three writes of one client: one is committed, one has a known id, and one a finished job.
fn write_samples(log: &mut TestLog) -> [Response; 3] {
    [(1, "new", vec![1]), (2, "known", Vec::new()), (3, "", vec![1])].map(|(number, id, jobs)| {
        let (mut operation, entries) = transaction(log, &[(on(JOB), id), key("x", 0)], &jobs);
        if let Operation::Commit(all) = &mut operation {
            all.parts[0].put = Some(Put { if_last: Some(2), ..Put::default() });
        }

        let sequence = Sequence { number, previous: number - 1, oldest: 1 };
        log.respond(&Item::Write { client: CLIENT, session: 5, sequence, operation }, &entries)
    })
}

/// The file was written by the first version that had transactions, and must never change.
#[test]
fn the_transactions_of_format_7_are_still_read_and_written() {
    let mut log = shop();
    let answers = write_samples(&mut log);
    assert!(matches!(&answers[0], Response::Committed(first) if first.seqs == [3, 1] && first.session == 5));
    assert_eq!(answers[1..], [Rejection::Duplicate(JOB.to_owned()), Rejection::Lost].map(Response::Rejected));

    let file = stored("transactions-7");
    assert_eq!(codec::encode(&files_of(&log))[..], file[..]);

    let (_, snapshot, rows): Files = codec::decode(&file).unwrap();
    let mut tables = MemoryTables::default();
    rows.iter().for_each(|(key, value)| tables.insert(key, value));
    log.state = State::restore(&snapshot, Box::new(tables), &mut || {}).unwrap();
    log.state.switch_format(REPLIES_FORMAT);

    // A repeated write gets its first answer, and has no effect.
    assert_eq!(write_samples(&mut log), answers);
    assert_eq!(log.read_all(1), [(2, "second".to_owned()), (3, JOB.to_owned())]);
}

#[test]
fn an_earlier_format_has_none() {
    let mut log = TestLog::with(StreamConfig::bucket("b"));
    log.state.switch_format(PLAIN_WRITES_FORMAT);
    assert_eq!(commit(&mut log, &[key("x", 0)], &[]), Err(Breach::Format.into()));
}
