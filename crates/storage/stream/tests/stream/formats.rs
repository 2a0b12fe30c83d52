//! The stored formats. The files in `stored` were written by the first version, and must never change.

use std::path::Path;

use sinew_stream::{FormatError, Item, State};
use sinew_wire::stream::{Append, Operation, Sequence, StreamConfig, Verdict};

use crate::decoders::{exercise, restore_whole};
use crate::support::{CLIENT, TestLog, entries, on};

pub(crate) fn stored(name: &str) -> Vec<u8> {
    std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored").join(name)).unwrap()
}

/// A batch with every kind of item, operation and verdict.
fn sample() -> Vec<u8> {
    let mut log = TestLog::new(StreamConfig::queue("q"), false);
    log.consume(5);
    log.append(Append { delay_ms: 9, ..on("$queue.q.5") }, "", &["later"]);
    log.append(on("$queue.q.5"), "", &["a", "b", "c", "d", "e"]);
    log.pull(1, 1, 4);
    log.pull(2, 1, 1);
    (2..)
        .zip([Verdict::Done, Verdict::Retry(Some(7)), Verdict::Progress, Verdict::Dead])
        .for_each(|(seq, verdict)| log.ack(1, verdict, seq));
    let operations = [
        Operation::Release { consumer: log.consumer.clone(), worker: 2, failed: true },
        Operation::Create(StreamConfig::bucket("b")),
        Operation::Append(Append { any_id: true, if_revision: Some(0), ttl_ms: 5_000, ..on("$kv.b.k") }),
        Operation::Create(StreamConfig::new("s", ["s"])),
        Operation::Update(StreamConfig::new("s", ["t.>"])),
        Operation::RemoveConsumer { stream: "s".to_owned(), name: "c".to_owned() },
        Operation::Remove("s".to_owned()),
    ];
    for (number, operation) in (1..).zip(operations) {
        let entries = entries("id", &["value"][..usize::from(matches!(operation, Operation::Append(_)))]);
        let sequence = Sequence { number, previous: number - 1, oldest: 1 };
        log.respond(&Item::Write { client: CLIENT, session: 3, sequence, operation }, &entries);
    }
    log.respond(&Item::Closed(CLIENT), &[]);
    log.batches.concat()
}

#[test]
fn the_first_format_is_still_read_and_written() {
    let (batch, snapshot, mut replayed) = (stored("batch-1"), stored("snapshot-1"), State::default());
    assert_eq!(sample(), batch);
    replayed.apply(0, 1_000, &batch).unwrap();
    assert_eq!(replayed.whole_snapshot(), snapshot);

    let (state, batches) = (restore_whole(&snapshot).unwrap(), vec![batch[..].into()]);
    let mut log = TestLog { state, batches, ..TestLog::with(StreamConfig::queue("q")) };
    assert_eq!(log.load(&log.state.get("$kv.b.k").unwrap()), [(1, "value".to_owned())]);
    assert_eq!(log.read_all(2), [(1, "d".to_owned())]);
    assert_eq!(log.pull(3, 1, 9), [(6, "e".to_owned())]);
}

#[test]
fn unknown_versions_and_truncated_snapshots_are_refused() {
    assert_eq!(restore_whole(&[3]).unwrap_err(), FormatError::Version(3));
    let snapshot = stored("snapshot-1");
    assert!((0..snapshot.len()).all(|len| restore_whole(&snapshot[..len]).is_err()));
}

#[test]
#[ignore = "slow"]
fn no_changed_byte_causes_a_panic() {
    for original in [stored("batch-1"), stored("snapshot-1"), stored("batch-4"), stored("batch-5")] {
        for at in 0..original.len() {
            let mut changed = original.clone();
            changed[at] ^= [0xff, 1, 2][at % 3];
            exercise(&changed);
        }
    }
}
