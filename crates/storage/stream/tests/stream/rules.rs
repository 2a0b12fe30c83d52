//! Limits, ids, and the checks of settings.

use sinew_stream::Item;
use sinew_wire::stream::{
    Append, Fetch, List, Operation, Rejection, Response, Sequence, StreamConfig, StreamLimit, Verdict,
};

use crate::support::{CLIENT, TestLog, fetch, on};

fn stream() -> TestLog {
    TestLog::with(StreamConfig::new("s", ["s.>"]))
}

fn limit(limit: StreamLimit) -> Rejection {
    Rejection::Limit { limit, allowed: limit.allowed() as u64 }
}

#[test]
fn an_id_is_remembered_for_the_dedup_time() {
    let mut log = stream();
    for (wait, expected) in [(0, (1, false)), (119_999, (1, true)), (1, (2, false))] {
        log.wait(wait);
        assert!(
            matches!(log.append(on("s.a"), "id", &[""]), Response::Appended(run) if (run.first_seq, run.duplicate) == expected)
        );
    }
}

#[test]
fn invalid_settings_are_rejected() {
    for (name, topics, reason) in [
        ("t", &["*.a"][..], "overlaps s.>"),
        ("t", &["t.*", "t.a"], "overlaps t.*"),
        ("t", &["$kv.t.>"], "reserved"),
        ("t", &[], "1 to 1024"),
        ("t", &["t..a"], "invalid pattern"),
        ("t u", &["t"], "invalid name"),
        ("dead-letters", &["t"], "cannot be chosen"),
    ] {
        let response = stream().execute(Operation::Create(StreamConfig::new(name, topics.iter().copied())), &[]);
        assert!(matches!(&response, Response::Rejected(why) if why.to_string().contains(reason)), "{response:?}");
    }
}

#[test]
fn consumers_are_limited_and_listed_in_pages() {
    let mut log = stream();
    for number in 0..=1_000 {
        log.consumer.name = number.to_string();
        assert_eq!(
            log.consume(1),
            if number < 1_000 {
                Response::Done
            } else {
                Response::Rejected(Rejection::Limit { limit: StreamLimit::Consumers, allowed: 1_000 })
            }
        );
    }
    let Ok(Response::Consumers(_, first, Some(last))) = log.state.list_consumers("s", "") else { panic!("one page") };
    assert!(
        matches!(log.state.list_consumers("s", &last), Ok(Response::Consumers(_, rest, None)) if first.len() + rest.len() == 1_000)
    );
    let list = List { pattern: Some(">".to_owned()), ..List::default() };
    assert!(matches!(log.state.list(&list), Ok(Response::Streams(streams, None)) if streams.len() == 1));
}

#[test]
fn the_responses_to_a_client_are_limited_and_expire() {
    let mut log = stream();
    let mut write = |number, oldest| {
        let (sequence, operation) = (Sequence { number, previous: 0, oldest }, Operation::Remove("t".to_owned()));
        log.respond(&Item::Write { client: CLIENT, session: 1, sequence, operation }, &[])
    };
    assert!((1..=1_024).all(|number| matches!(write(number, 1), Response::Rejected(_))));
    assert_eq!(write(1_025, 1), Response::NotExecuted(limit(StreamLimit::OpenWrites)));
    assert!(matches!(write(1_025, 2), Response::Rejected(_)));
    assert!(matches!(write(1, 1), Response::NotExecuted(Rejection::Conflict(_))));
    for (wait, clients) in [(3_599_999, 1), (60_000, 0)] {
        log.wait(wait);
        log.respond(&Item::Closed(CLIENT), &[]);
        assert_eq!(log.state.used(StreamLimit::Clients), clients);
    }
}

#[test]
fn a_worker_holds_at_most_1000_messages_and_must_name_all_topics() {
    let mut log = stream();
    log.consume(1);
    log.append(on("s.a"), "", &[""; 1_500]);
    assert_eq!([log.pull(1, 1, u32::MAX).len(), log.pull(1, 2, 9).len()], [1_000, 0]);
    log.ack(1, Verdict::Done, 5);
    assert_eq!(log.pull(1, 3, 9).len(), 1);
    log.consumer.topics = vec!["s.b".to_owned()];
    assert!(matches!(log.consume(1), Response::Rejected(Rejection::Conflict(_))));
}

#[test]
fn a_full_bucket_allows_replacing_and_deleting() {
    let mut config = StreamConfig::bucket("b");
    config.keep_count = Some(1);
    let mut log = TestLog::with(config);
    for (key, delete, fits) in
        [("a", false, true), ("b", false, false), ("a", false, true), ("a", true, true), ("b", false, true)]
    {
        let response = log.append(Append { delete, ..on(&format!("$kv.b.{key}")) }, "", &[""]);
        assert_eq!(matches!(response, Response::Appended(_)), fits, "{key}: {response:?}");
    }
}

#[test]
fn a_reader_starts_at_a_time() {
    let mut log = stream();
    for payload in ["old", "new"] {
        log.wait(10);
        log.append(on("s.a"), "", &[payload]);
    }
    assert_eq!(log.load(&log.state.fetch(&Fetch { since_ms: log.now, ..fetch(1) }).unwrap()), [(2, "new".to_owned())]);
}
