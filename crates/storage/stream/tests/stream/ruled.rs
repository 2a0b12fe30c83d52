//! Streams and consumers with rules.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;
use sinew_stream::{ANY_WORKER, JOBS_FORMAT, RULES_FORMAT, State, UNBOUNDED_FORMAT};
use sinew_wire::stream::{
    Acks, Append, Breach, ConsumerDefinition, ConsumerDetails, ConsumerRef, ConsumerRules, Mark, Operation, Purge,
    Push, Put, Rejection, Response, Retention, Rollup, Scan, Start, StreamConfig, StreamDefinition, StreamRules,
    Verdict, WhenFull,
};

use crate::formats::stored;
use crate::size::size;
use crate::support::{TestLog, entries, on, scope};

fn define(log: &mut TestLog, config: StreamConfig, rules: StreamRules) -> Response {
    let rules = StreamRules { alias: "s".to_owned(), ..rules };
    log.execute(Operation::Define(Box::new(StreamDefinition { config, rules, exists: true, next_seq: 0 })), &[])
}

fn config() -> StreamConfig {
    StreamConfig::new("s", ["s.>"])
}

pub(crate) fn with_rules(rules: StreamRules) -> TestLog {
    let mut log = TestLog::with(config());
    assert_eq!(define(&mut log, config(), rules), Response::Done);
    log
}

/// Makes this the consumer that `log` pulls from.
fn name(log: &mut TestLog, name: &str, pattern: &str) {
    log.consumer = ConsumerRef { name: name.to_owned(), topics: vec![pattern.to_owned()], ..log.consumer.clone() };
}

pub(crate) fn consume(log: &mut TestLog, start: Start, rules: ConsumerRules, replaces: Option<&str>) -> Response {
    let (ack_wait, replaces) = (Duration::from_secs(30), replaces.map(|pattern| vec![pattern.to_owned()]));
    let definition = ConsumerDefinition { filtered: true, start, ack_wait, max_deliveries: u32::MAX, rules, replaces };
    log.execute(Operation::DefineConsumer(log.consumer.clone(), Box::new(definition)), &[])
}

pub(crate) fn details(log: &TestLog) -> Option<ConsumerDetails> {
    let Ok(Response::ConsumerDetails(_, mut found, _)) = log.state.consumer_details("s", Some(&log.consumer.name), "")
    else {
        panic!()
    };
    found.pop()
}

pub(crate) fn numbers(messages: Vec<(u64, String)>) -> Vec<u64> {
    messages.into_iter().map(|(seq, _)| seq).collect()
}

fn put(log: &mut TestLog, append: Append, put: Put) -> Response {
    log.execute(Operation::Put(append, Box::new(put)), &entries("", &["x"]))
}

#[test]
fn a_log_of_format_3_refuses_rules_and_wide_names() {
    let mut log = TestLog::with(config());
    log.state.switch_format(UNBOUNDED_FORMAT);
    let refused = Response::Rejected(Breach::Format.into());
    assert_eq!(define(&mut log, config(), StreamRules::default()), refused);
    assert_eq!(log.execute(Operation::Create(StreamConfig::new("a:b", ["t"])), &[]), refused);
    assert!(matches!(log.execute(Operation::Create(StreamConfig::new("o", ["$O.o.>"])), &[]), Response::Rejected(_)));
}

#[test]
fn a_condition_counts_the_marker_of_a_deleted_key() {
    let mut log = TestLog::with(StreamConfig::bucket("s"));
    assert_eq!(define(&mut log, StreamConfig::bucket("s"), StreamRules::default()), Response::Done);
    log.append(on("$kv.s.a"), "", &["1"]);
    log.append(Append { delete: true, ..on("$kv.s.a") }, "", &[""]);
    log.wait(2 * 3_600_000);
    let expecting = |seq| Put { if_last_on: Some(("$kv.s.a".to_owned(), seq)), ..Put::default() };
    let wrong = Response::Rejected(Rejection::WrongRevision { expected: 0, current: 2 });
    assert_eq!(put(&mut log, on("$kv.s.a"), expecting(0)), wrong);
    assert!(matches!(put(&mut log, on("$kv.s.a"), expecting(2)), Response::Appended(_)));
}

#[test]
fn a_large_rollup_goes_on_after_a_restart() {
    let mut log = with_rules(StreamRules { allow_rollup: true, ..StreamRules::default() });
    (0..12_000).for_each(|number| drop(log.append(on(if number == 7 { "s.b" } else { "s.a" }), "", &["x"])));
    put(&mut log, on("s.a"), Put { rollup: Some(Rollup::Topic), ..Put::default() });
    log.restart();
    assert!(log.settle() > 0);
    assert_eq!(numbers(log.read_all(1)), [8, 12_001]);
}

#[test]
fn an_import_keeps_numbers_and_times_and_takes_nothing_else() {
    let mut log = with_rules(StreamRules { importing: true, ..StreamRules::default() });
    let at = |seq, time| Put { original: Some((seq, time)), ..Put::default() };
    assert_eq!(log.append(on("s.a"), "", &["x"]), Response::Rejected(Breach::Importing.into()));
    assert!(matches!(put(&mut log, on("s.a"), at(70, 400)), Response::Appended(stored) if stored.first_seq == 70));
    assert!(matches!(put(&mut log, on("s.a"), at(70, 400)), Response::Rejected(_)));
    put(&mut log, on("s.a"), at(90, 900));
    let mut aged = config();
    aged.keep = Some(Duration::from_millis(500));
    define(&mut log, aged, StreamRules::default());
    assert_eq!(numbers(log.read_all(1)), [90]);
}

#[test]
fn a_consumer_numbers_its_deliveries_and_reuses_those_that_it_takes_back() {
    let mut log = with_rules(StreamRules::default());
    log.append(on("s.a"), "", &["a", "b", "c", "d"]);
    consume(
        &mut log,
        Start::First,
        ConsumerRules { max_unacknowledged: Some(3), backoff_ms: vec![50, 900], ..ConsumerRules::default() },
        None,
    );
    assert_eq!(numbers(log.pull(1, 1, 9)), [1, 2, 3]);
    log.execute(Operation::Return { consumer: log.consumer.clone(), worker: 1, seqs: vec![3] }, &[]);
    log.ack(1, Verdict::Done, 1);
    log.wait(50);
    assert_eq!(numbers(log.pull(1, 2, 9)), [2, 3, 4]);
    let found = details(&log).unwrap();
    assert_eq!((found.delivered, found.acknowledged), (Mark { delivery: 5, seq: 4 }, Mark { delivery: 1, seq: 1 }));
    assert_eq!((found.unacknowledged, found.redelivered, found.undelivered), (3, 1, 0));
    log.wait(50);
    assert_eq!(numbers(log.pull(1, 3, 9)), [3, 4]);
}

#[test]
fn a_consumer_can_start_with_the_last_message_of_each_topic() {
    let mut log = with_rules(StreamRules::default());
    (0..9_000).for_each(|number| drop(log.append(on(&format!("s.{}", number.min(2))), "", &["old", "new"])));
    consume(&mut log, Start::Last, ConsumerRules { acks: Acks::None, ..ConsumerRules::default() }, None);
    log.append(on("s.0"), "", &["live"]);
    log.restart();
    log.settle();
    assert_eq!(numbers(log.pull(1, 1, 9)), [2, 4, 18_000, 18_001]);
    assert_eq!(details(&log).unwrap().unacknowledged, 0);
}

#[test]
fn an_idle_consumer_is_removed_unless_the_log_stood_still() {
    let mut log = with_rules(StreamRules::default());
    consume(&mut log, Start::First, ConsumerRules { idle_ms: 3_000, ..ConsumerRules::default() }, None);
    log.wait(60_000);
    assert!(details(&log).is_some());
    log.wait(4_000);
    assert!(details(&log).is_none());
}

#[test]
fn a_scan_gets_a_key_that_is_overwritten_after_its_start() {
    let mut bucket = config();
    bucket.keep_last = Some(1);
    let mut log = TestLog::with(bucket);
    ["s.a", "s.a", "s.b", "s.c"].into_iter().for_each(|topic| drop(log.append(on(topic), "", &["x"])));
    let (except, from, started_at) = (vec!["s.c".to_owned()], Start::First, Some(4));
    let scan = Scan {
        scope: scope("s.>"),
        except,
        from,
        started_at,
        last_per_topic: true,
        max: 1,
        count_from: None,
        wait_ms: 0,
    };
    let first = log.state.scan(&scan).unwrap();
    assert_eq!((first.counts.messages, first.page.next, first.counts.has_more), (2, 3, true));
    log.append(on("s.b"), "", &["y"]);
    let rest = log.state.scan(&Scan { from: Start::Seq(3), max: 9, ..scan }).unwrap();
    assert_eq!((rest.pieces.len(), rest.counts.messages, rest.page.at_end), (2, 2, true));
}

/// Every operation of format 4, in batches at one time.
fn sample() -> TestLog {
    let rules = StreamRules {
        retention: Retention::Interest,
        allow_rollup: true,
        marker_ttl_ms: 5,
        notes: "{}".to_owned(),
        ..StreamRules::default()
    };
    let mut log = with_rules(StreamRules { max_consumers: Some(9), max_message_bytes: Some(99), ..rules });
    let push = Some(Push { topic: "out".to_owned(), group: Some("g".to_owned()) });
    let rules = ConsumerRules {
        acks: Acks::All,
        backoff_ms: vec![9_000],
        idle_ms: 60_000,
        ephemeral: true,
        push,
        ..ConsumerRules::default()
    };
    for consumer in ["gone", "workers"] {
        name(&mut log, consumer, "s.>");
        consume(&mut log, Start::First, rules.clone(), None);
    }
    log.execute(Operation::Dismiss(ConsumerRef { name: "gone".to_owned(), ..log.consumer.clone() }), &[]);
    ["s.a", "s.b", "s.c", "s.c", "s.c"].into_iter().for_each(|topic| drop(log.append(on(topic), "", &["x"])));
    let (if_last_on, rollup) = (Some(("s.a".to_owned(), 1)), Some(Rollup::Topic));
    put(&mut log, on("s.a"), Put { if_last: Some(5), if_last_on, rollup, original: None });
    log.execute(Operation::Clear(Purge { scope: scope("s.b"), from: 0, through: 9, limit: 9 }), &[]);
    log.pull(1, 1, 3);
    log.execute(Operation::Return { consumer: log.consumer.clone(), worker: 1, seqs: vec![5] }, &[]);
    log.ack(ANY_WORKER, Verdict::Retry(Some(0)), 3);
    log
}

/// The files were written by the first version of format 4, and must never change.
#[test]
fn format_4_is_still_read_and_written() {
    let whole = sample();
    let (batch, mut replayed) = (stored("batch-4"), State::default());
    assert_eq!(whole.batches.concat(), batch);
    replayed.switch_format(RULES_FORMAT);
    replayed.apply(0, 1_000, &batch).unwrap();
    assert_eq!(replayed.snapshot(), stored("snapshot-4"));

    let mut log = TestLog { state: replayed, batches: vec![batch[..].into()], ..whole };
    log.restart();
    assert_eq!(details(&log).unwrap().delivered, Mark { delivery: 2, seq: 4 });
    assert_eq!(numbers(log.pull(2, 1, 9)), [3, 5, 6]);
}

#[derive(Debug, Clone)]
enum Step {
    Append { topic: usize, messages: usize },
    Pull { consumer: usize, max: u32 },
    Finish { consumer: usize, verdict: Verdict },
    Return { consumer: usize },
    Timeout,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let verdict = prop::sample::select(vec![Verdict::Done, Verdict::Done, Verdict::Dead, Verdict::Retry(Some(0))]);
    prop_oneof![
        3 => (0..3_usize, 1..4_usize).prop_map(|(topic, messages)| Step::Append { topic, messages }),
        3 => (0..2_usize, 1..6_u32).prop_map(|(consumer, max)| Step::Pull { consumer, max }),
        4 => (0..2_usize, verdict).prop_map(|(consumer, verdict)| Step::Finish { consumer, verdict }),
        1 => (0..2_usize).prop_map(|consumer| Step::Return { consumer }),
        1 => Just(Step::Timeout),
        1 => Just(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(32, 256)))]

    /// An interest stream has exactly what a consumer needs, and each consumer gets all of that, within its limit.
    #[test]
    fn an_interest_stream_keeps_what_is_needed(steps in prop::collection::vec(step(), 1..80)) {
        const FILTERS: [&str; 2] = ["s.x.*", "s.*.a"];
        const TOPICS: [(&str, [bool; 2]); 3] = [("s.x.a", [true, true]), ("s.x.b", [true, false]), ("s.y.b", [false, false])];
        let mut log = with_rules(StreamRules { retention: Retention::Interest, ..StreamRules::default() });
        let select = |log: &mut TestLog, consumer: usize| name(log, &format!("c{consumer}"), FILTERS[consumer]);
        for consumer in 0..2 {
            select(&mut log, consumer);
            consume(&mut log, Start::First, ConsumerRules { max_unacknowledged: Some(4), ..ConsumerRules::default() }, None);
        }
        let (mut needed, mut held, mut last) = ([BTreeSet::new(), BTreeSet::new()], [Vec::new(), Vec::new()], 0);
        for (number, step) in (1..).zip(steps) {
            if let Step::Pull { consumer, .. } | Step::Finish { consumer, .. } | Step::Return { consumer } = step {
                select(&mut log, consumer);
            }
            match step {
                Step::Append { topic, messages } => {
                    log.append(on(TOPICS[topic].0), "", &vec!["x"; messages]);
                    (0..2).filter(|consumer| TOPICS[topic].1[*consumer]).for_each(|consumer| needed[consumer].extend(last + 1..=last + messages as u64));
                    last += messages as u64;
                }
                Step::Pull { consumer, max } => {
                    let expected = needed[consumer].iter().filter(|seq| !held[consumer].contains(*seq));
                    let expected: Vec<u64> = expected.copied().take((max as usize).min(4 - held[consumer].len())).collect();
                    let got = numbers(log.pull(1, number, max));
                    prop_assert_eq!(&got, &expected);
                    held[consumer].extend(got);
                }
                Step::Finish { consumer, verdict } if !held[consumer].is_empty() => {
                    let seq = held[consumer].remove(0);
                    log.ack(1, verdict, seq);
                    if verdict != Verdict::Retry(Some(0)) {
                        needed[consumer].remove(&seq);
                    }
                }
                Step::Return { consumer } => {
                    let seqs = held[consumer].pop().into_iter().collect();
                    log.execute(Operation::Return { consumer: log.consumer.clone(), worker: 1, seqs }, &[]);
                }
                Step::Timeout => {
                    log.wait(30_000);
                    held = Default::default();
                }
                Step::Restart => log.restart(),
                Step::Finish { .. } => {}
            }
            prop_assert_eq!(numbers(log.read_all(1)), needed[0].union(&needed[1]).copied().collect::<Vec<_>>());
            for (consumer, needed) in needed.iter().enumerate() {
                select(&mut log, consumer);
                let found = details(&log).unwrap();
                prop_assert_eq!(found.unacknowledged + found.undelivered, needed.len() as u64);
            }
        }
        name(&mut log, "c0", FILTERS[1]);
        prop_assert_eq!(consume(&mut log, Start::New, ConsumerRules::default(), Some(FILTERS[0])), Response::Done);
        log.execute(Operation::RemoveConsumer { stream: "s".to_owned(), name: "c1".to_owned() }, &[]);
        log.wait(30_000);
        let left = numbers(log.read_all(1));
        prop_assert!(left.iter().all(|seq| needed[0].contains(seq) || needed[1].contains(seq)));
        prop_assert_eq!(numbers(log.pull(2, 1, 999)), left);
    }
}

#[test]
fn interest_keeps_a_message_that_was_given_up_until_its_own_consumer_finishes_it() {
    let mut log = with_rules(StreamRules { retention: Retention::Interest, ..StreamRules::default() });
    log.state.switch_format(JOBS_FORMAT);
    name(&mut log, "billing", "s.>");
    log.consume(1);
    log.append(on("s.a"), "", &["1", "2"]);
    log.pull(1, 1, 2);
    log.wait(60_000);
    log.restart();

    name(&mut log, "look", "s.>");
    consume(&mut log, Start::First, ConsumerRules::default(), None);
    assert_eq!(numbers(log.pull(2, 1, 2)), [1, 2]);
    log.ack(2, Verdict::Done, 1);
    log.execute(Operation::RemoveConsumer { stream: "s".to_owned(), name: "look".to_owned() }, &[]);
    assert_eq!(numbers(log.read_all(1)), [1, 2]);

    name(&mut log, "billing", "s.>");
    log.ack(1, Verdict::Done, 1);
    assert_eq!(numbers(log.read_all(1)), [2]);
}

#[test]
fn a_message_without_acknowledgement_comes_again_only_if_it_is_given_back() {
    let mut log = with_rules(StreamRules { retention: Retention::Interest, ..StreamRules::default() });
    log.state.switch_format(JOBS_FORMAT);
    consume(&mut log, Start::First, ConsumerRules { acks: Acks::None, ..ConsumerRules::default() }, None);
    log.append(on("s.a"), "", &["1", "2"]);
    log.pull(1, 1, 2);
    log.execute(Operation::Return { consumer: log.consumer.clone(), worker: 1, seqs: vec![2] }, &[]);

    log.wait(60_000);
    assert_eq!(numbers(log.read_all(1)), [2]);
    assert_eq!(numbers(log.pull(1, 2, 2)), [2]);
}

#[test]
fn a_switch_to_interest_removes_only_what_a_consumer_has_finished() {
    let mut log = with_rules(StreamRules::default());
    log.state.switch_format(JOBS_FORMAT);
    name(&mut log, "billing", "s.a");
    consume(&mut log, Start::First, ConsumerRules::default(), None);
    for topic in ["s.a", "s.a", "s.b"] {
        log.append(on(topic), "", &["x"]);
    }
    log.pull(1, 1, 1);
    log.ack(1, Verdict::Done, 1);

    define(&mut log, config(), StreamRules { retention: Retention::Interest, ..StreamRules::default() });
    assert_eq!(numbers(log.read_all(1)), [2, 3]);
}

#[test]
fn a_full_interest_stream_refuses_only_what_it_would_keep() {
    let mut log = with_rules(StreamRules::default());
    log.state.switch_format(JOBS_FORMAT);
    let mut small = config();
    small.keep_count = Some(1);
    small.full = WhenFull::Refuse;
    define(&mut log, small, StreamRules { retention: Retention::Interest, ..StreamRules::default() });
    name(&mut log, "billing", "s.a");
    consume(&mut log, Start::First, ConsumerRules::default(), None);

    let taken = ["s.a", "s.a", "s.b"].map(|topic| matches!(log.append(on(topic), "", &["x"]), Response::Appended(_)));
    assert_eq!(taken, [true, false, true]);
}
