//! Sources, transforms and pauses.

use proptest::prelude::*;
use sinew_stream::{Item, MemoryTables, PLAIN_WRITES_FORMAT, REPLIES_FORMAT, State};
use sinew_topic::{Pattern, Transform};
use sinew_wire::stream::{
    ConsumerDefinition, ConsumerRules, Feed, Mapping, Operation, Rejection, Response, Source, Start, StreamConfig,
    StreamDefinition, StreamRules,
};

use crate::formats::stored;
use crate::support::{CLIENT, TestLog, on};

/// The id of the stream that copies `s`.
const COPY: u64 = 2;

fn declare(log: &mut TestLog, exists: bool) {
    let config = StreamConfig::new("copy", [""; 0]);
    let rules = StreamRules { alias: "copy".to_owned(), ..StreamRules::default() };
    let mappings = vec![Mapping { from: "s.*".to_owned(), to: "t.$1".to_owned() }];
    let source = Source { origin: "s".to_owned(), mappings, start: Start::First, allowed: vec!["s.*".to_owned()] };

    let definition = Box::new(StreamDefinition { config, rules, exists, next_seq: 0 });
    let feed = Box::new(Feed { sources: vec![source], ..Feed::default() });
    assert_eq!(log.execute(Operation::Declare(definition, feed), &[]), Response::Done);
}

fn with_source(config: StreamConfig) -> TestLog {
    let mut log = TestLog::with(config);
    log.state.switch_format(PLAIN_WRITES_FORMAT);
    declare(&mut log, false);
    log
}

/// What a leader would propose.
fn next_page(log: &TestLog) -> Option<(Item, Vec<u8>)> {
    let (mut page, mut selection) = log.state.begin_source_page(COPY, 0)?;
    let mut entries = Vec::new();
    for piece in &selection.pieces {
        let at = piece.location().unwrap();
        let block = &log.batches[at.batch as usize][at.offset as usize..][..at.len as usize];
        selection.page.runs.push(piece.extract(block, &mut entries));
    }

    let entries = log.state.fill_source_page(&mut page, &selection.page, &entries)?;
    Some((Item::Copy(CLIENT.peer, Box::new(log.state.source_step(page, |_| true))), entries.to_vec()))
}

fn catch_up(log: &mut TestLog) {
    while let Some((item, entries)) = next_page(log) {
        assert_eq!(log.respond(&item, &entries), Response::Done);
    }
}

fn pause(log: &mut TestLog, until: u64) {
    let definition = ConsumerDefinition {
        filtered: false,
        start: Start::First,
        ack_wait: std::time::Duration::from_secs(30),
        max_deliveries: 5,
        rules: ConsumerRules { idle_ms: 100, ..ConsumerRules::default() },
        replaces: None,
    };
    assert_eq!(log.execute(Operation::Pause(log.consumer.clone(), Box::new(definition), until), &[]), Response::Done);
}

proptest! {
    #[test]
    fn late_and_repeated_pages_store_each_message_once(steps in prop::collection::vec((0..6, 0..8_usize), 1..60)) {
        let mut log = with_source(StreamConfig::new("s", ["s.>"]));
        let mut pages = Vec::new();
        for (number, (step, choice)) in steps.into_iter().enumerate() {
            match step {
                0 => drop(log.append(on("s.a"), "", &vec![number.to_string(); choice + 1])),
                1 => pages.extend(next_page(&log)),
                2 => log.restart(),
                3 if choice == 0 => declare(&mut log, true),
                _ => drop(pages.iter().nth_back(choice / 3).map(|(item, entries)| log.respond(item, entries))),
            }
        }

        catch_up(&mut log);
        prop_assert_eq!(log.read_all(COPY), log.read_all(1));
    }

    /// Permissions are checked for the image.
    #[test]
    fn the_image_of_a_pattern_matches_all_its_new_names(
        from in r"(a\.)?\*\.>",
        to in r"((x|\$1|\{\{(partition\(3,1\)|split\(1,b\)|(right|sliceFromLeft|splitFromRight)\(1,1\))\}\})\.){0,3}>",
        pattern in r"((a|\*|\$kv)\.){0,2}>",
        topic in r"(a|\$kv)(\.(a|\$kv|abé|b)){1,3}",
    ) {
        let transform = Transform::new(Pattern::parse(&from).unwrap(), &to).unwrap();
        let pattern = Pattern::parse(&pattern).unwrap();
        if pattern.matches(&topic) && transform.covers(&topic) && let Some(name) = transform.apply(&topic) {
            prop_assert!(transform.image(&pattern).unwrap().matches(&name), "{}", name);
        }
    }
}

#[test]
fn what_the_origin_removes_first_is_counted() {
    let mut config = StreamConfig::new("s", ["s.>"]);
    config.keep_count = Some(1);
    let mut log = with_source(config);
    catch_up(&mut log);

    log.append(on("s.a"), "", &["a", "b", "c"]);
    catch_up(&mut log);
    assert_eq!(log.read_all(COPY), [(1, "c".to_owned())]);
    assert_eq!(log.state.source_states(COPY).unwrap()[0].missed, 2);
}

#[test]
fn a_pause_ends_by_itself_and_does_not_count_as_idle() {
    let mut log = with_source(StreamConfig::new("s", ["s.>"]));
    log.append(on("s.a"), "", &["a"]);
    pause(&mut log, 1_500);
    log.restart();

    log.wait(499);
    assert_eq!(log.pull(1, 1, 1), []);
    assert_eq!(log.state.next_due(), Some(1_500));
    log.wait(1);
    assert_eq!(log.pull(1, 2, 1), [(1, "a".to_owned())]);
}

#[test]
fn the_sources_and_pauses_of_format_6_are_still_read_and_written() {
    let mut log = with_source(StreamConfig::new("s", ["s.>"]));
    log.append(on("s.a"), "", &["a", "b"]);
    catch_up(&mut log);
    pause(&mut log, 5_000);
    assert_eq!(log.batches.concat(), stored("batch-6-sources"));
    assert_eq!(log.state.snapshot(), stored("snapshot-6-sources"));

    log.state = State::restore(&stored("snapshot-6-sources"), Box::<MemoryTables>::default(), &mut || {}).unwrap();
    log.state.switch_format(PLAIN_WRITES_FORMAT);
    assert_eq!(next_page(&log), None);
    assert_eq!(log.state.next_due(), Some(5_000));
    assert_eq!(log.append(on("t.a"), "", &["c"]), Response::Rejected(Rejection::NoStreamFor("t.a".to_owned())));
}

#[test]
fn the_sources_with_ids_of_format_7_are_still_read_and_written() {
    let mut log = with_source(StreamConfig::new("s", ["s.>"]));
    log.state.switch_format(REPLIES_FORMAT);
    log.append(on("s.a"), "", &["a", "b"]);
    catch_up(&mut log);

    assert_eq!(log.batches.concat(), stored("batch-7-sources"));
    assert_eq!(log.read_all(COPY), log.read_all(1));
}
