//! Streams that are copied between a leaf and its hub.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sinew_stream::{COPIES_FORMAT, CopyStep, CopyTarget, INCARNATIONS_FORMAT, Item, LEASES_FORMAT, State, incarnation};
use sinew_wire::stream::{
    Append, Breach, CopiedRun, CopyDirection, CopyInfo, List, Operation, Position, Rejection, Response, StreamConfig,
    WhenFull,
};

use crate::formats::stored;
use crate::support::{CLIENT, TestLog, entries, on};

fn log(config: StreamConfig, direction: Option<CopyDirection>) -> TestLog {
    let (stream, mut log) = (config.name.clone(), TestLog::with(config));
    log.state.switch_format(COPIES_FORMAT);
    assert_eq!(log.execute(Operation::SetCopy { stream, direction }, &[]), Response::Done);
    log
}

fn at(seq: u64) -> Position {
    Position { born: 1_000, stream_id: 1, seq }
}

fn info(log: &TestLog) -> CopyInfo {
    let list = List { name: Some(log.consumer.stream.clone()), ..List::default() };
    let Ok(Response::Copies(mut found, _)) = log.state.copies(&list) else { panic!("is not listed") };
    found.remove(0)
}

fn leaf(names: &[&str]) -> CopyTarget {
    CopyTarget::Topics { source: names.iter().map(ToString::to_string).collect() }
}

fn mirror(is_restart: bool) -> CopyTarget {
    CopyTarget::Mirror { stream: "b".to_owned(), keep_last: Some(1), is_restart, missed: 0 }
}

fn step(log: &mut TestLog, step: CopyStep, entries: &[u8]) -> Response {
    log.respond(&Item::Copy(CLIENT.peer, Box::new(step)), entries)
}

/// Stores one message per run, whose payload is its number in the source. Returns the position's number.
fn store(
    log: &mut TestLog,
    target: CopyTarget,
    expected: Option<u64>,
    page: &[(&str, u64)],
) -> Result<Option<u64>, Rejection> {
    let blocks: Vec<_> = page.iter().map(|(_, seq)| entries("same id", &[seq.to_string()])).collect();
    let run = |(&(topic, first_seq), bytes): (&(&str, u64), u32)| CopiedRun {
        topic: topic.to_owned(),
        first_seq,
        messages: 1,
        bytes,
        ttl_ms: 0,
        delay_ms: 0,
        deleted: false,
    };
    let runs = page.iter().zip(blocks.iter().map(|block| block.len() as u32)).map(run).collect();
    let next = at(page.last().map_or(0, |(_, seq)| *seq));
    match step(log, CopyStep::Store { target, expected: expected.map(at), next, runs }, &blocks.concat()) {
        Response::Copied(copied) => Ok(copied.position.map(|position| position.seq)),
        Response::Rejected(rejection) => Err(rejection),
        other => panic!("{other:?}"),
    }
}

fn contents(log: &TestLog) -> Vec<String> {
    log.read_all(info(log).stream.id).into_iter().map(|(seq, payload)| format!("{seq}={payload}")).collect()
}

#[test]
fn a_page_is_stored_once_however_often_it_is_sent() {
    let mut hub = log(StreamConfig::new("s", ["s.>"]), None);
    assert_eq!(store(&mut hub, leaf(&["key"]), None, &[]), Ok(None));
    for _ in 0..2 {
        assert_eq!(store(&mut hub, leaf(&["key"]), None, &[("s.a", 5), ("s.b", 6)]), Ok(Some(6)));
        hub.wait(100 * 86_400_000);
        hub.restart();
    }
    assert_eq!(store(&mut hub, leaf(&["key"]), Some(7), &[("s.a", 8)]), Ok(Some(6)), "a page before it is missing");
    assert_eq!(store(&mut hub, leaf(&["name", "key"]), Some(6), &[("s.a", 7)]), Ok(Some(7)));
    assert_eq!(store(&mut hub, leaf(&["name", "new key"]), None, &[]), Ok(Some(7)));
    assert_eq!(store(&mut hub, leaf(&["other"]), None, &[("s.a", 1)]), Ok(Some(1)));
    assert_eq!(contents(&hub), ["1=5", "2=6", "3=7", "4=1"]);
}

/// 19 leaves copy 30 messages each. Requests are late and overtake each other, answers are lost, and both sides are killed.
/// Returns whether the hub has them all, once and in order. `is_apart` plants a bug: the position has a write of its own.
fn simulate(seed: u64, is_apart: bool) -> bool {
    let (mut random, mut hub) = (StdRng::seed_from_u64(seed), log(StreamConfig::new("s", ["s.>"]), None));
    hub.execute(Operation::Create(StreamConfig::new("positions", ["position"])), &[]);
    // What each leaf takes for its position. After a kill it has none, and the hub's answer tells it.
    let (mut positions, mut flying) = ([None::<u64>; 19], Vec::new());
    let (first, last) = (|number: usize| number as u64 * 100 + 1, |number: usize| number as u64 * 100 + 30);
    while let Some(number) = (random.random_range(0..19)..19).chain(0..19).find(|at| positions[*at] != Some(last(*at)))
    {
        let from = positions[number].map_or_else(|| first(number), |seq| seq + 1);
        flying.push((number, positions[number], from..=last(number).min(from + random.random_range(0..20))));
        if random.random_ratio(1, 20) {
            positions[number] = None;
        }
        while flying.len() > random.random_range(0..4) {
            let (number, expected, seqs) = flying.swap_remove(random.random_range(0..flying.len()));
            let (own, is_killed) = (leaf(&[&number.to_string()]), random.random_ratio(1, 100));
            let mut page: Vec<_> = seqs.clone().map(|seq| ("s.a", seq)).collect();
            if is_apart && store(&mut hub, own.clone(), None, &[]) == Ok(expected) {
                let nobody = leaf(&[&format!("nobody {}", hub.batches.len())]);
                store(&mut hub, nobody, None, &page).unwrap();
                page = if is_killed { Vec::new() } else { vec![("position", *seqs.end())] };
            }
            let answer = store(&mut hub, own, expected, &page).unwrap();
            if is_killed {
                hub.restart();
            } else if random.random_ratio(9, 10) {
                positions[number] = answer;
            }
        }
    }
    let mut stored: Vec<u64> = hub.read_all(1).into_iter().map(|(_, payload)| payload.parse().unwrap()).collect();
    stored.sort_by_key(|seq| seq / 100);
    stored.into_iter().eq((0..19).flat_map(|number| first(number)..=last(number)))
}

#[test]
#[ignore = "slow"]
fn many_leaves_store_each_message_once_and_in_order_through_kills() {
    (0..200).for_each(|seed| assert!(simulate(seed, false), "seed {seed}"));
}

#[test]
fn the_simulation_finds_a_position_that_is_stored_apart_from_its_messages() {
    assert!((0..200).any(|seed| !simulate(seed, true)));
}

#[test]
fn the_position_stops_at_the_first_message_that_is_refused() {
    let mut config = StreamConfig::new("s", ["s.>"]);
    (config.keep_count, config.full) = (Some(2), WhenFull::Refuse);
    let mut hub = log(config, None);
    assert_eq!(store(&mut hub, leaf(&["a"]), None, &[("s.a", 1), ("t", 2), ("s.a", 3)]), Ok(Some(1)));
    assert_eq!(store(&mut hub, leaf(&["a"]), Some(1), &[("t", 2)]), Err(Rejection::NoStreamFor("t".to_owned())));
    assert_eq!(store(&mut hub, leaf(&["a"]), Some(1), &[("s.a", 2), ("s.a", 3)]), Ok(Some(2)));
    assert_eq!(store(&mut hub, leaf(&["a"]), Some(2), &[("s.a", 3)]), Err(Rejection::Full("s".to_owned())));
}

fn bucket() -> TestLog {
    let mut copy = log(StreamConfig::bucket("b"), Some(CopyDirection::FromHub));
    assert_eq!(store(&mut copy, mirror(false), None, &[("$kv.b.x", 3), ("$kv.b.y", 7), ("$kv.b.z", 8)]), Ok(Some(8)));
    let prune = CopyStep::Prune { stream: "b".to_owned(), within: (1, 7), kept: vec![(2, 4)] };
    assert_eq!(step(&mut copy, prune, &[]), Response::Purged { messages: 1, next: None });
    copy
}

#[test]
fn a_bucket_from_the_hub_keeps_its_revisions_and_refuses_writes() {
    let mut copy = bucket();
    copy.restart();
    assert_eq!(contents(&copy), ["3=3", "8=8"]);
    assert!(matches!(copy.append(on("$kv.b.x"), "", &["mine"]), Response::Rejected(Rejection::Conflict(_))));
    assert_eq!(store(&mut copy, mirror(true), Some(8), &[("$kv.b.new", 1)]), Ok(Some(1)));
    assert_eq!(contents(&copy), ["1=1"]);
}

#[test]
fn a_deletion_waits_for_the_hub() {
    let mut source = log(StreamConfig::bucket("b"), Some(CopyDirection::ToHub));
    source.append(Append { delete: true, ..on("$kv.b.x") }, "", &[""]);
    source.wait(30 * 86_400_000);
    assert_eq!(info(&source).stream.messages, 1);
}

#[test]
fn jobs_that_the_hub_has_are_finished_and_not_missed() {
    let mut queue = log(StreamConfig::queue("q"), Some(CopyDirection::ToHub));
    queue.append(Append { messages: 3, ..on("$queue.q.a") }, "", &["a", "b", "c"]);
    for messages in [2, 0] {
        let confirm = CopyStep::Confirm { stream: "q".to_owned(), position: at(2), missed: 5 };
        assert_eq!(step(&mut queue, confirm, &[]), Response::Purged { messages, next: None });
    }
    let workers = queue.state.consumers("q").next().unwrap();
    assert_eq!((workers.pending, workers.missed, info(&queue).copy.unwrap().missed), (1, 0, 5));
}

#[test]
fn a_restore_is_remembered_and_an_earlier_format_has_no_copies() {
    let mut source = log(StreamConfig::new("s", ["s"]), Some(CopyDirection::ToHub));
    source.append(on("s"), "", &["a"]);
    source.state.renew_stream_ids(5_000);
    source.restart();
    assert_eq!(info(&source).lineage.restores, [(1, 1)]);
    let mut old = TestLog::with(StreamConfig::new("s", ["s"]));
    assert_eq!(store(&mut old, leaf(&["a"]), None, &[("s", 1)]), Err(Breach::Format.into()));
}

/// The files were written by the first version of format 5, and must never change.
#[test]
fn format_5_is_still_read_and_written() {
    let mut whole = bucket();
    whole.execute(Operation::Create(StreamConfig::new("s", ["s"])), &[]);
    whole.execute(Operation::SetCopy { stream: "s".to_owned(), direction: Some(CopyDirection::ToHub) }, &[]);
    store(&mut whole, leaf(&["anna/log"]), None, &[("s", 4)]).unwrap();
    step(
        &mut whole,
        CopyStep::Confirm { stream: "s".to_owned(), position: Position { stream_id: 2, ..at(1) }, missed: 2 },
        &[],
    );
    let (batch, mut replayed) = (stored("batch-5"), State::default());
    assert_eq!(whole.batches.concat(), batch);
    replayed.switch_format(COPIES_FORMAT);
    replayed.apply(0, 1_000, &batch).unwrap();
    assert_eq!(replayed.snapshot(), stored("snapshot-5"));

    let mut log = TestLog { state: replayed, batches: vec![batch[..].into()], ..whole };
    log.restart();
    assert_eq!(contents(&log), ["3=3", "8=8"]);
    assert_eq!(store(&mut log, leaf(&["anna/log"]), None, &[]), Ok(Some(4)));
}

#[test]
fn a_stream_that_is_created_again_has_an_incarnation_from_format_6_on() {
    let mut log = log(StreamConfig::bucket("b"), None);
    let create_again = |log: &mut TestLog, format| {
        log.state.switch_format(format);
        log.execute(Operation::Remove("b".to_owned()), &[]);
        log.restart();
        log.state.switch_format(format);
        log.execute(Operation::Create(StreamConfig::bucket("b")), &[]);
        incarnation(&info(log).lineage)
    };
    assert_eq!(create_again(&mut log, COPIES_FORMAT), None);
    assert_eq!(create_again(&mut log, INCARNATIONS_FORMAT), Some(3));
    assert_eq!(create_again(&mut log, INCARNATIONS_FORMAT), Some(4));

    // The snapshot holds the hashes of `b` and `$kv.b.>`, which must never change.
    let snapshot = log.state.snapshot();
    for hash in [0x509c_20b3_79fe_0e5a, 0xae3c_5c6b_89da_dec6] {
        assert!(snapshot.windows(8).any(|bytes| bytes == u64::to_le_bytes(hash)));
    }

    (0..40).for_each(|clock| log.state.renew_stream_ids(clock));
    assert_eq!(incarnation(&info(&log).lineage), Some(4));
}

/// A full stream of four messages, of which the hub has two.
fn outbox(limit: fn(&mut StreamConfig), format: u8) -> TestLog {
    let mut config = StreamConfig::new("s", ["s.>"]);
    config.full = WhenFull::Refuse;
    limit(&mut config);

    let mut leaf = log(config, Some(CopyDirection::ToHub));
    leaf.state.switch_format(format);
    leaf.append(on("s.a"), "", &["a", "b", "c", "d"]);
    step(&mut leaf, CopyStep::Confirm { stream: "s".to_owned(), position: at(2), missed: 0 }, &[]);
    leaf
}

#[test]
fn only_copied_messages_make_room_and_only_from_format_6_on() {
    let limits: [fn(&mut StreamConfig); 2] = [|it| it.keep_count = Some(4), |it| it.keep_bytes = Some(36)];
    for limit in limits {
        let mut leaf = outbox(limit, INCARNATIONS_FORMAT);
        leaf.append(on("s.a"), "", &["e"]);
        assert_eq!(contents(&leaf), ["2=b", "3=c", "4=d", "5=e"]);
        assert!(leaf.state.can_make_room("s"));

        leaf.append(on("s.a"), "", &["f", "g"]);
        assert_eq!(contents(&leaf), ["3=c", "4=d", "5=e", "6=f"]);
        assert!(!leaf.state.can_make_room("s"));

        let refused = outbox(limit, COPIES_FORMAT).append(on("s.a"), "", &["e"]);
        assert_eq!(refused, Response::Rejected(Rejection::Full("s".to_owned())));
    }
}

#[test]
fn a_copied_message_stays_while_a_consumer_needs_it() {
    let mut leaf = outbox(|config| config.keep_count = Some(4), INCARNATIONS_FORMAT);
    leaf.consume(5);
    leaf.pull(1, 1, 2);
    leaf.ack(1, sinew_wire::stream::Verdict::Done, 1);

    leaf.append(on("s.a"), "", &["e", "f"]);
    assert_eq!(contents(&leaf), ["2=b", "3=c", "4=d", "5=e"]);
}

fn pass(hub: &mut TestLog, leaf: &str, seq: u64) -> Result<u64, Rejection> {
    let stream_id = info(hub).stream.id;
    match step(hub, CopyStep::Pass { stream: "s".to_owned(), stream_id, leaf: leaf.to_owned(), seq }, &[]) {
        Response::Copied(copied) => Ok(copied.position.unwrap().seq),
        Response::Rejected(rejection) => Err(rejection),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_hub_remembers_the_furthest_position_of_each_leaf_as_long_as_the_stream() {
    let mut hub = log(StreamConfig::new("s", ["s.>"]), None);
    hub.append(on("s.a"), "", &["1", "2", "3"]);
    assert_eq!(pass(&mut hub, "anna", 2), Err(Breach::Format.into()));

    hub.state.switch_format(LEASES_FORMAT);
    assert_eq!(pass(&mut hub, "anna", 2), Ok(2));
    hub.restart();
    assert_eq!(pass(&mut hub, "anna", 0), Ok(2));
    assert_eq!(pass(&mut hub, "bert", 0), Ok(0));
    assert_eq!(pass(&mut hub, "bert", 9), Ok(3));

    hub.execute(Operation::Remove("s".to_owned()), &[]);
    hub.settle();
    assert_eq!(hub.entries(), 0);
}

#[test]
fn a_copy_takes_a_former_topic_from_format_7_on_and_gives_it_to_no_other_stream() {
    let mut copy = log(StreamConfig::new("b", ["new.>"]), Some(CopyDirection::FromHub));
    copy.execute(Operation::Create(StreamConfig::new("other", ["old.>"])), &[]);
    let page = [("old.a", 1), ("new.a", 2)];
    assert_eq!(store(&mut copy, mirror(false), None, &page), Err(Rejection::NoStreamFor("old.a".to_owned())));

    copy.state.switch_format(LEASES_FORMAT);
    assert_eq!(store(&mut copy, mirror(false), None, &page), Ok(Some(2)));
    assert_eq!(contents(&copy), ["1=1", "2=2"]);
    assert!(copy.read_all(2).is_empty());
}

/// These bytes are those of the first version, and must never change.
#[test]
fn the_position_of_a_leaf_keeps_its_format() {
    let stored = b"\x0a\0\0\0\x01\0\0\0\0\0\0\0s\x01\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0anna\x02\0\0\0\0\0\0\0";
    let mut hub = log(StreamConfig::new("s", ["s.>"]), None);
    hub.state.switch_format(LEASES_FORMAT);
    hub.append(on("s.a"), "", &["1", "2", "3"]);

    step(&mut hub, sinew_wire::codec::decode(stored).unwrap(), &[]);
    assert_eq!(hub.state.tables().get(b"\x91\x01\x01anna\0"), Some(vec![1, 2]));
}
