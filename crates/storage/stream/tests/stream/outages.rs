//! From format 8 on, outages do not age message ids, and full disks cost no attempts.

use proptest::prelude::*;
use sinew_stream::{LEASES_FORMAT, MemoryTables, OUTAGES_FORMAT, State, Tables, references};
use sinew_wire::codec;
use sinew_wire::stream::{
    Operation, OrderBy, Part, Purge, Rejection, Response, Scope, StreamConfig, Transaction, Verdict,
};

use crate::formats::stored;
use crate::jobs::{listed, order};
use crate::support::{TestLog, entries, on, scope};

const TOPIC: &str = "$queue.s.key";
const WINDOW_MS: u64 = 120_000;

fn queue(format: u8) -> TestLog {
    let mut log = TestLog::with(StreamConfig::queue("s"));
    log.state.switch_format(format);
    // A real log starts with an election too.
    elect(&mut log);
    log.consume(2);
    log
}

/// An election leaves a gap in the indexes of the batches.
fn elect(log: &mut TestLog) {
    log.batches.push(Default::default());
}

/// Lets time pass under a leader that adds each batch when it is due.
fn idle(log: &mut TestLog, ms: u64) {
    let end = log.now + ms;
    while let Some(due) = log.state.next_due().filter(|due| *due <= end) {
        log.wait(due.saturating_sub(log.now));
    }
    log.now = end;
}

fn is_duplicate(log: &mut TestLog, id: &str) -> bool {
    match log.append(on(TOPIC), id, &["payment"]) {
        Response::Appended(appended) => appended.duplicate,
        other => panic!("{other:?}"),
    }
}

proptest! {
    /// Each step is some working time, and then an outage that ends with an election or is long.
    #[test]
    fn an_id_lasts_for_its_window_of_working_time(
        steps in prop::collection::vec((0..40_000_u64, 1..10_000_000_u64, any::<bool>(), any::<bool>()), 1..6),
    ) {
        let mut log = queue(OUTAGES_FORMAT);
        prop_assert!(!is_duplicate(&mut log, "a"));

        let mut worked = 0;
        for (working_ms, outage_ms, has_election, restarts) in steps {
            let working_ms = working_ms.min(WINDOW_MS - 1 - worked);
            idle(&mut log, working_ms);
            worked += working_ms;

            log.now += outage_ms;
            if has_election || outage_ms < 40_000 {
                elect(&mut log);
            }
            if restarts {
                log.restart();
            }
            prop_assert!(is_duplicate(&mut log, "a"));
        }

        idle(&mut log, WINDOW_MS + 1);
        prop_assert!(!is_duplicate(&mut log, "a"));
    }
}

#[test]
fn an_idle_log_forgets_an_id_in_time_and_then_rests() {
    let mut log = queue(OUTAGES_FORMAT);
    is_duplicate(&mut log, "a");
    let before = log.batches.len();
    idle(&mut log, WINDOW_MS + 1);
    assert!(!is_duplicate(&mut log, "a"));
    assert!(log.batches.len() - before < 15);

    idle(&mut log, 2 * WINDOW_MS);
    assert_eq!(log.state.next_due(), None);
}

#[test]
fn before_format_8_an_outage_ages_ids_and_the_upgrade_revives_none() {
    let mut log = queue(LEASES_FORMAT);
    is_duplicate(&mut log, "a");
    assert_eq!(log.state.next_due(), None);

    for format in [LEASES_FORMAT, OUTAGES_FORMAT] {
        log.now += WINDOW_MS + 1;
        elect(&mut log);
        log.state.switch_format(format);
        assert!(!is_duplicate(&mut log, "a"));
    }
}

/// Has one id from before each of two outages, and one from after them.
fn with_outages() -> TestLog {
    let mut log = queue(OUTAGES_FORMAT);
    is_duplicate(&mut log, "a");
    for id in ["b", "c"] {
        log.now += 1_000_000;
        is_duplicate(&mut log, id);
    }
    log
}

#[test]
fn cancelling_a_job_frees_its_id_across_outages() {
    let mut log = with_outages();
    let purge =
        Purge { scope: Scope { topics: log.consumer.topics.clone(), ..scope("") }, from: 1, through: 3, limit: 9 };
    assert_eq!(log.execute(Operation::Purge(purge), &[]), Response::Purged { messages: 3, next: None });
    assert_eq!(["a", "b", "c"].map(|id| is_duplicate(&mut log, id)), [false; 3]);
}

#[test]
fn the_outages_of_format_8_are_still_read_and_written() {
    let mut log = with_outages();
    let files = ["snapshot", "tables"].map(|part| stored(&format!("{part}-8-outages")));
    assert_eq!(log.state.snapshot(), files[0]);

    let rows: Vec<(Vec<u8>, Vec<u8>)> = codec::decode(&files[1]).unwrap();
    let mut written = Vec::new();
    log.state.tables().scan(&[], &[0xFF], &mut |key, value| {
        written.push((key.to_vec(), value.to_vec()));
        true
    });

    // The stored runs have no marks yet. All other rows, and the keys of the runs, are still written as they were.
    let is_reference = |key: &&Vec<u8>| references::location(key).is_some();
    let runs: Vec<_> =
        rows.iter().map(|(key, _)| key).filter(is_reference).map(|key| references::run_key(key)).collect();
    let comparable = |(key, value): &(Vec<u8>, Vec<u8>)| (key.clone(), (!runs.contains(key)).then(|| value.clone()));
    assert_eq!(written.iter().map(comparable).collect::<Vec<_>>(), rows.iter().map(comparable).collect::<Vec<_>>());

    let mut tables = Box::<MemoryTables>::default();
    rows.iter().for_each(|(key, value)| tables.insert(key, value));
    log.state = State::restore(&files[0], tables, &mut || {}).unwrap();
    log.state.switch_format(OUTAGES_FORMAT);
    assert_eq!(["a", "b", "c"].map(|id| is_duplicate(&mut log, id)), [true; 3]);
}

/// Fails the first job, if it is delivered, and returns whether it was.
fn attempt(log: &mut TestLog, error: &str) -> bool {
    log.wait(5_000);
    if log.pull(1, log.batches.len() as u64, 10).first().is_none_or(|(seq, _)| *seq != 1) {
        return false;
    }

    let verdict = Verdict::Retry(None);
    let fail = Operation::Fail { consumer: log.consumer.clone(), worker: 1, seq: 1, verdict, error: error.to_owned() };
    log.execute(fail, &[]) == Response::Done
}

#[test]
fn a_refusal_by_full_disks_costs_no_attempt_and_keeps_the_order() {
    let refused = format!("exit status 1: sinew: {}", Rejection::DiskFull);
    let start = |format| {
        let mut log = queue(format);
        order(&mut log, OrderBy::Topic);
        log.append(on(TOPIC), "", &["first", "second"]);
        log
    };

    let mut log = start(LEASES_FORMAT);
    assert_eq!([(); 3].map(|()| attempt(&mut log, &refused)), [true, true, false]);

    let mut log = start(OUTAGES_FORMAT);
    for error in [&refused, &refused, "a bug", &refused, &refused] {
        assert!(attempt(&mut log, error));
        log.restart();
    }
    assert_eq!(log.pull(2, 1, 10), []);
    assert_eq!(listed(&log, None).iter().map(|job| job.attempts).collect::<Vec<_>>(), [1, 0]);
    assert_eq!([(); 2].map(|()| attempt(&mut log, "a bug")), [true, false]);
}

#[test]
fn a_transaction_needs_no_space_if_it_finishes_a_larger_job() {
    let mut log = queue(OUTAGES_FORMAT);
    log.append(on(TOPIC), "", &[[0; 1_000]]);

    let needs_no_space = |results: &[usize], jobs: &[u64]| {
        let parts = results.iter().map(|_| Part { append: on(TOPIC), put: None }).collect();
        let finishes = jobs.iter().map(|seq| (log.consumer.clone(), *seq)).collect();
        let payloads: Vec<_> = results.iter().map(|bytes| vec![0; *bytes]).collect();
        log.state.needs_no_space(&Operation::Commit(Transaction { parts, finishes }), &entries("", &payloads))
    };
    assert!(needs_no_space(&[999], &[1]) && needs_no_space(&[10, 10], &[1]));
    assert!(!needs_no_space(&[1_000], &[1]) && !needs_no_space(&[1_500], &[1, 1]));
    assert!(!needs_no_space(&[0; 50], &[1]));
    assert!(!needs_no_space(&[1], &[]) && !needs_no_space(&[1], &[2]));
}
