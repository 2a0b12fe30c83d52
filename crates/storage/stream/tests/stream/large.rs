//! Jobs that are too large for one batch, and requests that are too large for one response.

use std::collections::BTreeMap;
use std::time::Duration;

use sinew_stream::{Item, PLAIN_WRITES_FORMAT};
use sinew_wire::stream::{
    Append, ConsumerRef, Fetch, Operation, Pull, Purge, Rejection, Response, StreamConfig, TopicQuery, Verdict, Which,
};

use crate::support::{TestLog, fetch, on, scope};

/// Messages with an id are a run each.
fn fill(log: &mut TestLog, topic: &str, runs: usize) {
    for done in (0..runs).step_by(1_000) {
        let append = Append { messages: (runs - done).min(1_000) as u32, any_id: true, ..on(topic) };
        let entries = crate::support::entries("", &vec!["x"; append.messages as usize]);
        assert!(matches!(log.execute(Operation::Append(append), &entries), Response::Appended(_)));
    }
}

/// 20,000 runs on `s.a`, between one on `s.first` and one on `s.z`.
fn large_stream() -> (TestLog, StreamConfig) {
    let config = StreamConfig::new("s", ["s.>"]);
    let mut log = TestLog::with(config.clone());
    [("s.first", 1), ("s.a", 20_000), ("s.z", 1)].into_iter().for_each(|(topic, runs)| fill(&mut log, topic, runs));
    (log, config)
}

fn messages(log: &TestLog) -> u64 {
    log.state.streams().last().unwrap().messages
}

#[test]
#[ignore = "slow"]
fn tighter_retention_takes_several_batches_and_survives_a_restart() {
    type Change = fn(&mut StreamConfig);
    let changes: [(Change, u64); 3] = [
        (|config| config.keep = Some(Duration::from_secs(1)), 0),
        (|config| config.keep_count = Some(5), 5),
        (|config| config.keep_last = Some(2), 4),
    ];
    for (change, left) in changes {
        let (mut log, mut config) = large_stream();
        change(&mut config);
        log.wait(5_000);
        log.execute(Operation::Update(config), &[]);
        assert!(messages(&log) > 10_000);
        log.restart();
        assert!(log.settle() > 2);
        assert_eq!((messages(&log), log.read_all(1).len() as u64), (left, left));
    }
}

#[test]
fn a_removed_stream_leaves_nothing_in_the_tables() {
    let (mut log, _) = large_stream();
    log.consume(3);
    log.append(Append { ttl_ms: 9_000_000, delay_ms: 9_000_000, ..on("s.b") }, "", &["x"]);
    log.pull(1, 1, 10);
    log.execute(Operation::Release { consumer: log.consumer.clone(), worker: 1, failed: true }, &[]);
    log.execute(Operation::Remove("s".to_owned()), &[]);
    assert!(log.entries() > 10_000);
    log.restart();
    log.settle();
    assert_eq!(log.entries(), 0);
}

#[test]
fn a_purge_takes_steps_and_needs_the_switch() {
    let (mut log, _) = large_stream();
    assert_eq!(log.purge("s.a", 0, u64::MAX, 19_999), (19_999, 10));
    assert_eq!(log.read_all(1).iter().map(|(seq, _)| *seq).collect::<Vec<_>>(), [1, 20_001, 20_002]);

    let purge = Operation::Purge(Purge { scope: scope("s"), from: 0, through: 1, limit: 1 });
    let refusal = TestLog::new(StreamConfig::new("s", ["s"]), false).execute(purge, &[]);
    assert!(matches!(refusal, Response::Rejected(Rejection::Invalid(why)) if why.contains("store upgrade")));
}

#[test]
#[ignore = "slow"]
fn a_new_consumer_counts_its_backlog_while_it_works() {
    let (mut log, _) = large_stream();
    fill(&mut log, "s.a", 40_000);
    log.consumer.topics = vec!["s.a".to_owned()];
    log.consume(3);
    let pending = |log: &TestLog| log.state.consumers("s").next().unwrap().pending;
    assert!(pending(&log) < 60_000);
    log.restart();
    assert_eq!(log.purge("s.a", 60_000, u64::MAX, u64::MAX).0, 3);
    assert_eq!(log.pull(1, 1, 2).len(), 2);
    log.settle();
    assert_eq!(pending(&log), 59_997);
}

#[test]
fn one_pull_gets_past_any_number_of_delayed_jobs() {
    let mut log = TestLog::with(StreamConfig::queue("q"));
    for delayed in [20_000, 10, 100] {
        log.append(on("$queue.q.5"), "", &["ready"]);
        for _ in 0..10 {
            log.append(Append { delay_ms: 1_000, ..on("$queue.q.5") }, "", &vec![""; delayed / 10]);
        }
    }
    log.append(on("$queue.q.5"), "", &["ready"]);
    log.restart();
    assert_eq!(log.pull(1, 1, 9).iter().map(|(seq, _)| *seq).collect::<Vec<_>>(), [1, 20_002, 20_013, 20_114]);
    log.wait(1_000);
    assert!(log.settle() > 2);
    assert_eq!(log.pull(2, 1, 2).iter().map(|(seq, _)| *seq).collect::<Vec<_>>(), [2, 3]);
}

#[test]
#[ignore = "slow"]
fn a_rare_topic_is_found_among_many_messages() {
    let (log, _) = large_stream();
    let rare = Fetch { topics: vec!["s.first".to_owned(), "s.z".to_owned()], filtered: true, ..fetch(1) };
    let page = log.state.fetch(&rare).unwrap();
    assert!(page.pieces.len() == 2 && page.page.at_end);
    assert_eq!(log.read(&Fetch { topics: vec!["s.a".to_owned()], ..rare }).len(), 20_000);

    assert_eq!(log.load(&log.state.select(&scope("*.first"), &Which::Last(u64::MAX)).unwrap())[0].0, 1);
    let some = log.state.select(&scope("s.a"), &Which::Numbers(vec![1, 7, 20_001, 30_000])).unwrap();
    assert_eq!(log.load(&some).iter().map(|(seq, _)| *seq).collect::<Vec<_>>(), [7, 20_001]);
}

#[test]
#[ignore = "slow"]
fn a_rare_prefix_is_found_in_one_step_and_any_other_wildcard_in_several() {
    let mut log = TestLog::with(StreamConfig::new("s", ["s.>"]));
    for (topic, runs) in [("s.w.b", 1), ("s.a", 20_000), ("s.w.c", 1), ("s.x.a", 3_000), ("s.w.a", 2), ("s.a", 20_000)]
    {
        fill(&mut log, topic, runs);
    }
    let on = |patterns: &[&str]| Fetch {
        topics: patterns.iter().map(ToString::to_string).collect(),
        filtered: true,
        ..fetch(1)
    };
    let numbers = |messages: Vec<(u64, String)>| messages.into_iter().map(|(seq, _)| seq).collect::<Vec<_>>();
    let page = log.state.fetch(&on(&["s.w.>", "s.w.*"])).unwrap();
    assert_eq!((numbers(log.load(&page)), page.page.at_end), (vec![1, 20_002, 23_003, 23_004], true));
    assert!(log.state.fetch(&on(&["s.none.>"])).unwrap().page.at_end);
    assert_eq!(numbers(log.read(&on(&["s.x.>"]))), (20_003..=23_002).collect::<Vec<_>>());
    assert_eq!(numbers(log.read(&on(&["s.*.c"]))), [20_002]);

    let last = |pattern, through| log.state.select(&scope(pattern), &Which::Last(through)).unwrap();
    assert_eq!(numbers(log.load(&last("s.w.>", u64::MAX))), [23_004]);
    assert_eq!(numbers(log.load(&last("s.w.>", 20_001))), [1]);
    let first = last("s.*.c", u64::MAX);
    assert!(first.pieces.is_empty() && !first.page.at_end);
    assert_eq!(numbers(log.load(&last("s.*.c", first.page.next))), [20_002]);
}

#[test]
#[ignore = "slow"]
fn topics_are_listed_in_pages_that_name_nothing_outside_the_filter() {
    let mut log = TestLog::with(StreamConfig::new("s", ["s.>"]));
    for (topic, runs) in [("s.a.yes", 70_000), ("s.c.yes", 2)] {
        fill(&mut log, topic, runs);
    }
    (0..300).for_each(|number| fill(&mut log, &format!("s.b{number}.no"), 250));
    for counted in [true, false] {
        let (mut query, mut found, mut pages) =
            (TopicQuery { after: None, through: 70_001, counted }, BTreeMap::new(), 0);
        while pages == 0 || query.after.is_some() {
            let Ok(Response::Topics(rows, after)) = log.state.topics(&scope("s.*.yes"), &query) else {
                panic!("refused")
            };
            assert!(after.iter().all(|(topic, _)| topic.ends_with("yes")));
            for row in rows {
                let known: &mut (u64, u64) = found.entry(row.topic).or_default();
                *known = (known.0 + row.messages, row.last_seq);
            }
            (query.after, pages) = (after, pages + 1);
        }
        let expected = [("s.a.yes", (70_000 * u64::from(counted), 70_000)), ("s.c.yes", (counted.into(), 70_001))];
        assert_eq!(
            (found, pages),
            (expected.map(|(topic, row)| (topic.to_owned(), row)).into(), 2 + usize::from(counted))
        );
    }
}

#[test]
fn a_purge_cannot_reach_a_stream_under_the_name_of_another() {
    let mut log = TestLog::with(StreamConfig::new("s", ["s.>"]));
    fill(&mut log, "s.a", 1);
    let mut purge = Purge { scope: scope("s.>"), from: 1, through: 1, limit: 1 };
    purge.scope.stream = "notes".to_owned();
    let refusal = log.execute(Operation::Purge(purge), &[]);
    assert_eq!((refusal, messages(&log)), (Response::Rejected(Rejection::NoSuchStream("notes".to_owned())), 1));
}

#[test]
fn a_read_cannot_reach_a_stream_under_the_name_of_another() {
    let mut log = TestLog::with(StreamConfig::new("s", ["s.>"]));
    fill(&mut log, "s.a", 1);
    let refusal = Some(Rejection::NoSuchStream("notes".to_owned()));

    let mut misnamed = scope("s.>");
    misnamed.stream = "notes".to_owned();
    let query = TopicQuery { after: None, through: u64::MAX, counted: false };
    assert_eq!(log.state.select(&misnamed, &Which::Last(u64::MAX)).err(), refusal);
    assert_eq!(log.state.topics(&misnamed, &query).err(), refusal);

    // A reader may wait for a stream that the replica does not have yet.
    let early = Fetch { stream: "notes".to_owned(), ..fetch(2) };
    assert!(log.read(&early).is_empty());
    log.execute(Operation::Create(StreamConfig::new("later", ["later"])), &[]);
    assert_eq!(log.state.fetch(&early).err(), refusal);
}

#[test]
fn from_format_6_on_a_consumer_cannot_be_reached_under_the_name_of_another_stream() {
    let mut log = TestLog::with(StreamConfig::new("s", ["s.>"]));
    fill(&mut log, "s.a", 1);
    let proper = log.consumer.clone();
    let misnamed = || ConsumerRef { stream: "notes".to_owned(), ..proper.clone() };

    // Before, only the leader refused it, so an old log is replayed without the check.
    log.consumer = misnamed();
    assert!(log.state.is_misnamed(1, "notes") && !log.state.is_misnamed(1, "s"));
    assert_eq!(log.consume(3), Response::Done);

    log.state.switch_format(PLAIN_WRITES_FORMAT);
    let refusal = Response::Rejected(Rejection::NoSuchStream("notes".to_owned()));
    let pull = Pull { consumer: misnamed(), worker: 1, number: 1, max: 1 };
    assert_eq!(log.consume(1), refusal);
    assert_eq!(log.respond(&Item::Pull(pull), &[]), refusal);
    for operation in [
        Operation::Ack { consumer: misnamed(), worker: 1, verdict: Verdict::Done, ranges: vec![(1, 1)] },
        Operation::Release { consumer: misnamed(), worker: 1, failed: true },
        Operation::Return { consumer: misnamed(), worker: 1, seqs: vec![1] },
        Operation::Dismiss(misnamed()),
    ] {
        assert_eq!(log.execute(operation.clone(), &[]), refusal, "{operation:?}");
    }

    log.consumer = proper;
    assert_eq!(log.pull(2, 1, 1).len(), 1);
}
