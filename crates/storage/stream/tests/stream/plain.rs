//! A node's writes of plain publishes.

use proptest::prelude::*;
use sinew_stream::{Item, MemoryTables, PLAIN_WRITES_FORMAT, PlainRun, State};
use sinew_wire::PeerId;
use sinew_wire::stream::{Operation, Response, SkipReason, StreamConfig, StreamLimit, WhenFull};

use crate::formats::stored;
use crate::support::{CLIENT, TestLog, entries};

/// The publisher, the topic, and the size of each payload.
type Published = (u8, &'static str, Vec<usize>);

/// Its stream refuses more than 100 bytes. A message takes 8 more than its payload.
fn small_log() -> TestLog {
    let mut config = StreamConfig::new("s", ["s.>"]);
    config.keep_bytes = Some(100);
    config.full = WhenFull::Refuse;

    let mut log = TestLog::with(config);
    log.state.switch_format(PLAIN_WRITES_FORMAT);
    log
}

/// Returns for each message why it was skipped.
fn write(log: &mut TestLog, number: u64, published: &[Published]) -> Vec<Option<SkipReason>> {
    let mut all = Vec::new();
    let mut runs = Vec::new();
    for (publisher, topic, sizes) in published {
        let block = entries("", &sizes.iter().map(|size| vec![b'x'; *size]).collect::<Vec<_>>());
        all.extend_from_slice(&block);
        runs.push(PlainRun {
            publisher: PeerId::from_public_key([*publisher; 32]),
            topic: (*topic).to_owned(),
            messages: sizes.len() as u32,
            bytes: block.len() as u32,
            any_id: false,
        });
    }

    let mut reasons = vec![None; runs.iter().map(|run| run.messages as usize).sum()];
    match log.respond(&Item::Plain { writer: CLIENT, number, runs }, &all) {
        Response::Skipped(skipped, _) => {
            for range in skipped {
                reasons[range.first as usize..][..range.messages as usize].fill(Some(range.reason));
            }
        }
        other => assert_eq!(other, Response::Done),
    }
    reasons
}

fn mixed() -> [Published; 5] {
    [
        (1, "s.a", vec![20, 200, 20]),
        (1, "other", vec![1]),
        (2, "s.a", vec![60]),
        (2, "s.a", vec![1]),
        (3, "s.a", vec![1]),
    ]
}

#[test]
fn each_message_has_its_own_outcome_and_none_overtakes_a_refused_one() {
    use SkipReason::{Full, NoStream, Refused};
    let mut log = small_log();

    assert_eq!(write(&mut log, 1, &mixed()), [None, Some(Refused), None, Some(NoStream), Some(Full), Some(Full), None]);
    assert_eq!(log.state.used(StreamLimit::Clients), 1);
}

/// The files were written by the first version of format 6, and must never change.
#[test]
fn format_6_is_still_read_and_written() {
    let mut log = small_log();
    write(&mut log, 1, &mixed());
    assert_eq!(log.batches.concat(), stored("batch-6"));

    let mut replayed = State::default();
    replayed.switch_format(PLAIN_WRITES_FORMAT);
    assert_eq!(replayed.apply(0, 1_000, &stored("batch-6")).unwrap().stored, 3);
    assert_eq!(replayed.snapshot(), stored("snapshot-6"));
}

#[test]
fn a_snapshot_of_format_6_remembers_removed_streams() {
    let mut log = small_log();
    log.execute(Operation::Remove("s".to_owned()), &[]);
    log.execute(Operation::Create(StreamConfig::new("s", ["s.>"])), &[]);

    let restored = State::restore(&stored("snapshot-6-removed"), Box::<MemoryTables>::default(), &mut || {}).unwrap();
    assert_eq!(restored.snapshot(), log.state.snapshot());
}

fn published() -> impl Strategy<Value = Published> {
    let sizes = prop::collection::vec(prop_oneof![4 => 0..20_usize, 1 => 80..120_usize], 1..4);
    (0..3_u8, prop::sample::select(&["s.a", "s.b", "other"][..]), sizes)
}

proptest! {
    #[test]
    fn what_is_not_skipped_is_stored_once_however_often_it_is_repeated(
        writes in prop::collection::vec(prop::collection::vec(published(), 1..4), 1..4),
    ) {
        let mut log = small_log();
        let mut confirmed = 0;
        for (published, number) in writes.iter().zip(1..) {
            let reasons = write(&mut log, number, published);
            confirmed += reasons.iter().filter(|reason| reason.is_none()).count() as u64;

            log.restart();
            prop_assert_eq!(write(&mut log, number, published), reasons);
            prop_assert_eq!(log.state.streams().next().unwrap().messages, confirmed);
        }
    }
}
