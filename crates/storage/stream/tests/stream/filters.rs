//! Many consumers with narrow filters.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sinew_stream::{FILTERS_FORMAT, Item, RULES_FORMAT};
use sinew_topic::{Pattern, overlaps};
use sinew_wire::stream::{
    Breach, ConsumerRules, Fetch, Operation, Request, Response, Retention, Start, StreamConfig, StreamRules, Verdict,
};

use crate::ruled::{consume, with_rules};
use crate::size::size;
use crate::support::{CLIENT, TestLog, entries, fetch, on};

fn stream(format: u8) -> TestLog {
    let mut log = TestLog::with(StreamConfig::new("s", ["s.>"]));
    log.state.switch_format(format);
    log
}

fn join(log: &mut TestLog, name: &str, filter: &[&str]) {
    name.clone_into(&mut log.consumer.name);
    log.consumer.topics = filter.iter().map(ToString::to_string).collect();
    assert_eq!(log.consume(3), Response::Done);
}

fn numbers(messages: &[(u64, String)]) -> Vec<u64> {
    messages.iter().map(|(seq, _)| *seq).collect()
}

#[test]
fn a_write_changes_only_the_consumers_that_match_it_and_the_others_move_past_it() {
    let mut log = stream(FILTERS_FORMAT);
    for device in 0..2_000 {
        join(&mut log, &device.to_string(), &[&format!("s.{device}.>"), &format!("s.{device}.a")]);
    }

    let mut batch = bytes::BytesMut::new();
    Item::Unnumbered(CLIENT.peer, Operation::Append(on("s.7.a"))).encode(1, &entries("", &["x"]), &mut batch);
    let effects = log.state.apply(log.batches.len() as u64, log.now, &batch).unwrap();
    assert_eq!(effects.consumers, [(1, "7".into())]);

    for _ in 0..2 {
        assert_eq!(log.state.consumers("s").map(|consumer| consumer.pending).sum::<u64>(), 1);
        assert_eq!(log.state.first_unfinished("s", "7"), Some(1));
        assert_eq!(log.state.first_unfinished("s", "8"), Some(2));
        log.restart();
    }
}

#[test]
#[ignore = "slow"]
fn a_new_consumer_finds_a_device_in_one_step_but_not_in_a_log_that_older_replicas_apply() {
    for (format, found) in [(FILTERS_FORMAT, 3), (RULES_FORMAT, 1)] {
        let mut log = stream(format);
        for topic in ["s.7.b", "s.7.a", "s.7.b"] {
            log.append(on(topic), "", &[""]);
            (0..17_000).for_each(|_| _ = log.append(on("s.70.a"), "", &[""]));
        }

        join(&mut log, "device", &["s.7.>"]);
        assert_eq!(log.settle() == 0, format == FILTERS_FORMAT);
        assert_eq!(log.pull(1, 1, 9).len(), found);
    }
}

#[test]
fn consumers_and_readers_get_what_a_scan_finds() {
    const FILTERS: [&[&str]; 6] =
        [&["s.0.>"], &["s.1.>"], &["s.1.0", "s.12.>", "s.12.1"], &["s.*.2"], &["s.3.1"], &["s.none.>"]];

    for seed in 0..size(1, 12) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut log = stream(FILTERS_FORMAT);
        let mut stored = Vec::new();
        let mut delivered = vec![Vec::new(); FILTERS.len()];

        for round in 1..=20 {
            let others = [0.01, 0.1, 0.9][random.random_range(0..3)];
            for _ in 0..random.random_range(0..400) {
                let device = if random.random_bool(others) { random.random_range(1..14) } else { 20 * (seed % 2) };
                let topic = format!("s.{device}.{}", random.random_range(0..if device % 20 == 0 { 2 } else { 3 }));
                let messages = random.random_range(1..3);
                log.append(on(&topic), "", &vec![""; messages]);
                stored.extend(std::iter::repeat_n(topic, messages));
            }
            if random.random_bool(0.1) {
                log.restart();
                log.state.switch_format(FILTERS_FORMAT);
            }

            let which = random.random_range(0..FILTERS.len());
            let patterns: Vec<_> = FILTERS[which].iter().map(|text| Pattern::parse(text).unwrap()).collect();
            let matching = (1..).zip(&stored).filter(|(_, topic)| patterns.iter().any(|it| it.matches(topic)));
            let expected: Vec<u64> = matching.map(|(seq, _)| seq).collect();

            join(&mut log, &which.to_string(), FILTERS[which]);
            let reader = Fetch { topics: log.consumer.topics.clone(), filtered: true, ..fetch(1) };
            assert_eq!(numbers(&log.read(&reader)), expected, "seed {seed}");

            let max = random.random_range(1..40);
            let total = expected.len().min(delivered[which].len() + max as usize);
            for seq in numbers(&log.pull(1, round, max)) {
                log.ack(1, Verdict::Done, seq);
                delivered[which].push(seq);
            }
            assert_eq!(delivered[which], expected[..total], "seed {seed}");

            let info = log.state.consumers("s").find(|info| info.config.name == log.consumer.name).unwrap();
            assert_eq!(info.pending, (expected.len() - total) as u64, "seed {seed}");
        }
    }
}

#[test]
fn a_work_queue_refuses_exactly_the_filters_that_overlap() {
    const TOKENS: [&str; 7] = ["a", "a-", "a0", "!", "b", "*", ">"];

    let mut random = StdRng::seed_from_u64(1);
    let mut log = with_rules(StreamRules { retention: Retention::WorkQueue, ..StreamRules::default() });
    let mut filters: Vec<Option<Pattern>> = vec![None; 12];

    for _ in 0..3_000 {
        let mut tokens = vec!["s"];
        tokens.extend((0..random.random_range(0..3)).map(|_| TOKENS[random.random_range(0..6_usize)]));
        tokens.push(TOKENS[random.random_range(0..7_usize)]);
        let new = Pattern::parse(&tokens.join(".")).unwrap();

        let which = random.random_range(0..filters.len());
        let old = filters[which].take();
        let is_shared = filters.iter().flatten().any(|other| overlaps(other, &new));

        log.consumer.name = which.to_string();
        log.consumer.topics = vec![new.as_str().to_owned()];
        let response = consume(&mut log, Start::First, ConsumerRules::default(), old.as_ref().map(Pattern::as_str));
        assert_eq!(response, if is_shared { Response::Rejected(Breach::SharedTopics.into()) } else { Response::Done });
        filters[which] = if is_shared { old } else { Some(new) };
    }
}

#[test]
fn one_consumer_is_found_without_listing_the_others() {
    let highest = format!("a{}", char::MAX.to_string().repeat(63));
    let names = ["!", "a", "a!", "a0", "az", &highest, "b", "é", "\u{D7FF}", "\u{E000}"];
    let mut log = stream(FILTERS_FORMAT);
    names.iter().for_each(|name| join(&mut log, name, &["s.a"]));

    for name in names {
        let Request::Consumers { stream, after } = Request::one_consumer("s", name) else { panic!() };
        let Ok(Response::Consumers(_, page, _)) = log.state.list_consumers(&stream, &after) else { panic!() };
        assert_eq!(page.iter().map(|found| found.config.name.as_str()).collect::<Vec<_>>(), [name]);
    }
}

#[test]
fn consumers_that_fall_idle_together_release_only_their_own_messages() {
    let mut log = with_rules(StreamRules { retention: Retention::Interest, ..StreamRules::default() });
    log.state.switch_format(FILTERS_FORMAT);
    for device in 0..100 {
        log.consumer.name = device.to_string();
        log.consumer.topics = vec![format!("s.{device}")];
        let rules = ConsumerRules { idle_ms: if device == 7 { 0 } else { 3_000 }, ..ConsumerRules::default() };
        assert_eq!(consume(&mut log, Start::First, rules, None), Response::Done);
        log.append(on(&format!("s.{device}")), "", &[""]);
    }

    log.wait(4_000);
    let left = log.state.streams().find(|stream| stream.config.name == "s").unwrap();
    assert_eq!((left.consumers, left.messages, left.first_seq), (1, 1, 8));
}
