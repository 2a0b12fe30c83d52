//! The marks of the MQTT sessions that have published messages.

use sinew_stream::{Item, LEASES_FORMAT, MARKS_FORMAT, MemoryTables, NO_SESSION, PlainRun, State, Tables, shown_mark};
use sinew_wire::codec;
use sinew_wire::stream::{Operation, Response, StreamConfig};

use crate::formats::stored;
use crate::support::{CLIENT, TestLog, entries, fetch, on};

fn log_of(format: u8) -> TestLog {
    let mut log = TestLog::with(StreamConfig::new("s", ["s.>"]));
    log.state.switch_format(format);
    log
}

/// A round of three runs, of which the first two have a mark.
fn round(number: u64) -> (Item, Vec<u8>) {
    let block = entries("", &["x"]);
    let bytes = block.len() as u32;
    let run = PlainRun { publisher: CLIENT.peer, topic: "s.a".to_owned(), messages: 1, bytes, any_id: false };
    (Item::MarkedPlain { writer: CLIENT, number, runs: vec![run; 3], marks: vec![7, 1 << 28] }, block.repeat(3))
}

/// Stores a round, a will, a durable message, and the round of a node that knows no marks.
fn store_each_kind(log: &mut TestLog) {
    let (marked, block) = round(1);
    assert_eq!(log.respond(&marked, &block), Response::Done);

    log.respond(&Item::Marked(CLIENT.peer, 9, Operation::Append(on("s.will"))), &entries("", &["gone"]));
    log.append(on("s.b"), "", &["durable"]);

    let (marked, block) = round(2);
    let Item::MarkedPlain { writer, number, runs, .. } = marked else { unreachable!() };
    assert_eq!(log.respond(&Item::Plain { writer, number, runs }, &block), Response::Done);
}

const EACH_KIND: [Option<u32>; 8] =
    [Some(7), Some(1 << 28), Some(NO_SESSION), Some(9), Some(NO_SESSION), None, None, None];

fn deliveries(state: &State, shows_marks: bool) -> Vec<u32> {
    let mut selection = state.fetch(&fetch(1)).unwrap();
    if shows_marks {
        selection.show_marks();
    }
    selection.pieces.iter().map(|piece| piece.extract(&[], &mut Vec::new()).deliveries).collect()
}

fn marks(state: &State) -> Vec<Option<u32>> {
    deliveries(state, true).into_iter().map(shown_mark).collect()
}

#[test]
fn messages_from_before_an_upgrade_have_no_mark_and_readers_see_none() {
    let mut log = log_of(LEASES_FORMAT);
    log.append(on("s.b"), "", &["old"]);
    log.state.switch_format(MARKS_FORMAT);
    store_each_kind(&mut log);

    assert_eq!(marks(&log.state), [&[None], &EACH_KIND[..]].concat());
    assert_eq!(deliveries(&log.state, false), [0; 9]);
}

#[test]
fn the_marks_of_format_8_are_still_read_and_written() {
    let mut log = log_of(MARKS_FORMAT);
    store_each_kind(&mut log);

    let mut rows = Vec::new();
    log.state.tables().scan(&[], &[0xFF], &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        true
    });

    let written = [log.batches.concat(), log.state.snapshot(), codec::encode(&rows)];
    let files = ["batch", "snapshot", "tables"].map(|part| stored(&format!("{part}-8-marks")));
    assert_eq!(written, files);

    let mut tables = Box::<MemoryTables>::default();
    rows.iter().for_each(|(key, value)| tables.insert(key, value));
    let state = State::restore(&files[1], tables, &mut || {}).unwrap();
    assert_eq!(marks(&state), EACH_KIND);
}
