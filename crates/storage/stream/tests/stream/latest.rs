//! Reads that take no time in proportion to their stream: its last messages, its keys, and a page with a limit.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sinew_wire::stream::{Append, Fetch, Latest, PAGE_BYTES, Response, Scope, StreamConfig};

use crate::size::size;
use crate::support::{TestLog, fetch, on, scope};

/// The last messages up to `through`, and the number of requests that they took.
fn last(log: &TestLog, pattern: &str, mut through: u64, wanted: usize) -> (Vec<(u64, String)>, usize) {
    let (mut found, mut requests) = (Vec::new(), 0);
    while through > 0 && found.len() < wanted {
        let max = (wanted - found.len()) as u32;
        let selection = log.state.latest(&Latest { scope: scope(pattern), through, max, stale: false }).unwrap();
        assert!(selection.page.next < through && !selection.page.at_end);

        found.splice(..0, log.load(&selection));
        (through, requests) = (selection.page.next, requests + 1);
    }
    (found, requests)
}

#[test]
fn the_last_messages_are_those_that_a_reader_gets_last() {
    for seed in 0..size(4, 100) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut log = TestLog::with(StreamConfig::new("s", ["s.>"]));
        for _ in 0..600 {
            let topic = match random.random_range(0..200) {
                0..2 => "s.rare.a".to_owned(),
                2..40 => format!("s.{}.a", random.random_range(0..5)),
                _ => "s.busy.b".to_owned(),
            };
            let length = if random.random_ratio(1, 100) { 40_000 } else { 3 };
            log.append(on(&topic), "", &vec!["x".repeat(length); random.random_range(1..6)]);
        }
        log.purge("s.>", 1, random.random_range(1..200), u64::MAX);
        log.purge("s.busy.b", 700, random.random_range(700..1_000), u64::MAX);

        for pattern in ["s.>", "s.rare.a", "s.*.a", "s.busy.b", "s.3.>", "s.none"] {
            let all = log.read(&Fetch { topics: vec![pattern.to_owned()], filtered: true, ..fetch(1) });
            for _ in 0..6 {
                let (through, wanted) = (random.random_range(0..2_000), 1 << random.random_range(0..11));
                let end = all.partition_point(|(seq, _)| *seq <= through);
                let expected = &all[end.saturating_sub(wanted)..end];
                assert!(
                    last(&log, pattern, through, wanted).0 == expected,
                    "{seed}: {wanted} of {pattern} to {through}"
                );
            }
        }
    }
}

#[test]
fn one_request_finds_the_last_messages_of_quiet_topics() {
    let mut log = TestLog::with(StreamConfig::new("s", ["s.>"]));
    for room in 0..1_500 {
        log.append(on(&format!("s.rooms.{room}.{}", if room % 100 == 0 { "open" } else { "shut" })), "", &["a", "b"]);
    }
    (0..20_000).for_each(|_| _ = log.append(on("s.busy"), "", &[""]));

    // The wildcard has too many topics for jumps.
    for (pattern, wanted, first, count) in [("s.rooms.700.open", 9, 1_401, 2), ("s.rooms.*.open", 5, 2_402, 5)] {
        let (found, requests) = last(&log, pattern, u64::MAX, wanted);
        assert_eq!((found[0].0, found.len(), requests), (first, count, 1), "{pattern}");
    }
}

#[test]
fn the_keys_of_a_bucket_are_those_with_a_value() {
    let mut config = StreamConfig::bucket("s");
    config.keep_last = Some(3);
    let mut log = TestLog::with(config);
    let topic = |number: u32| format!("$kv.s.{number:0200}");
    let delete = |number| Append { delete: true, ..on(&topic(number)) };
    for number in (0..2_500).chain(0..2_500) {
        log.append(on(&topic(number)), "", &["value"]);
    }
    (0..2_500).step_by(2).for_each(|number| _ = log.append(delete(number), "", &[""]));
    log.append(on(&topic(0)), "", &["again"]);

    let (bucket, mut after) = (Scope { filtered: false, ..scope("$kv.s.>") }, None);
    let mut pages = Vec::new();
    while pages.is_empty() || after.is_some() {
        let Ok(Response::Topics(rows, next)) = log.state.keys(&bucket, after) else { panic!("no page") };
        pages.push(rows.into_iter().map(|row| row.topic).collect::<Vec<_>>());
        after = next;
    }

    let mut keys = pages.concat();
    keys.dedup();
    assert!(pages.len() > 1 && keys.into_iter().eq([0].into_iter().chain((1..2_500).step_by(2)).map(topic)));
}

#[test]
fn a_page_ends_at_its_limit_of_runs() {
    let mut log = TestLog::with(StreamConfig::new("s", ["s.>"]));
    (0..10).for_each(|_| _ = log.append(on("s.a"), "", &["x"]));

    for (from, runs, next, at_end) in [(1, 4, 5, false), (7, 4, 11, true), (9, 2, 11, true)] {
        let selection = log.state.fetch_up_to(&Fetch { from, ..fetch(1) }, PAGE_BYTES, 4).unwrap();
        assert_eq!((selection.pieces.len(), selection.page.next, selection.page.at_end), (runs, next, at_end));
    }
}
