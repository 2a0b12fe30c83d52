//! A series has the effect of its writes.

use proptest::prelude::*;
use sinew_stream::{Item, PLAIN_WRITES_FORMAT, Refill};
use sinew_wire::stream::{Append, Operation, Rejection, Response, Sequence, Series, StreamConfig, WhenFull};

use crate::formats::stored;
use crate::size::size;
use crate::support::{CLIENT, TestLog, entries, on};

type Write = (Operation, Vec<u8>);

fn log_for(messages: u64) -> TestLog {
    let mut config = StreamConfig::new("s", ["s.>"]);
    config.keep_count = Some(messages);
    config.full = WhenFull::Refuse;

    let mut log = TestLog::with(config);
    log.state.switch_format(PLAIN_WRITES_FORMAT);
    log
}

fn write(topic: &str, id: &str, payload: &str) -> Write {
    (Operation::Append(Append { any_id: !id.is_empty(), ..on(topic) }), entries(id, &[payload]).to_vec())
}

fn sequence(position: usize) -> Sequence {
    Sequence { number: position as u64 + 1, previous: position as u64, oldest: 1 }
}

fn together(log: &mut TestLog, first: usize, writes: &[Write]) -> Vec<Response> {
    let (series, entries) =
        Series::join(sequence(first), writes.iter().map(|(operation, entries)| (operation, &entries[..])));
    log.respond(&Item::Series { client: CLIENT, session: 3, series }, &entries).for_each_of(writes.len()).collect()
}

fn singly(log: &mut TestLog, first: usize, writes: &[Write]) -> Vec<Response> {
    let mut responses = Vec::new();
    for ((operation, entries), position) in writes.iter().cloned().zip(first..) {
        let item = Item::Write { client: CLIENT, session: 3, sequence: sequence(position), operation };
        responses.push(log.respond(&item, &entries));
    }
    responses
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(32, 256)))]

    #[test]
    fn writes_have_one_effect_however_they_are_joined_lost_and_repeated(
        messages in prop::collection::vec(("s\\.a|s\\.b|other", "[xy]?", "[a-z]{0,9}"), 16),
        requests in prop::collection::vec((0..10_usize, 1..7_usize, any::<bool>()), 0..12),
    ) {
        let writes: Vec<_> = messages.iter().map(|(topic, id, payload)| write(topic, id, payload)).collect();
        let mut log = log_for(6);
        let mut model = log_for(6);

        for (first, count, joins) in [(0, 3, true)].into_iter().chain(requests).chain([(0, 16, true)]) {
            let writes = &writes[first..first + count];
            let responses = if joins { together(&mut log, first, writes) } else { singly(&mut log, first, writes) };
            prop_assert_eq!(responses, singly(&mut model, first, writes));
            log.restart();
        }
        prop_assert_eq!(log.read_all(1), model.read_all(1));
    }
}

#[test]
fn the_limit_on_open_writes_counts_those_of_a_series() {
    let mut log = log_for(10_000);
    let writes = vec![write("s.a", "", ""); 250];
    let responses: Vec<_> = (0..17).flat_map(|round| together(&mut log, round * 250, &writes)).collect();

    assert!(matches!(responses[Series::OPEN_WRITES], Response::NotExecuted(Rejection::Limit { allowed: 4_096, .. })));
    assert_eq!(log.state.streams().next().unwrap().messages, 4_096);
}

#[test]
fn a_malformed_series_has_no_effect() {
    let mut log = log_for(9);
    let (append, entries) = write("s.a", "", "x");
    for (number, writes) in [
        (1, vec![]),
        (1, vec![(append.clone(), 8)]),
        (1, vec![(append.clone(), u32::MAX), (append.clone(), 10)]),
        (1, vec![(append.clone(), 9), (Operation::Remove("s".to_owned()), 0)]),
        (u64::MAX, vec![(append, 9)]),
    ] {
        let series = Series { first: Sequence { number, ..sequence(0) }, writes };
        let response = log.respond(&Item::Series { client: CLIENT, session: 3, series }, &entries);
        assert!(matches!(response, Response::NotExecuted(Rejection::Invalid(_))), "{response:?}");
    }
    assert_eq!(log.read_all(1), []);
}

#[test]
fn a_stored_series_is_read_and_fills_a_lost_index_once() {
    let batch = stored("batch-6-series");
    let mut log = log_for(9);
    together(&mut log, 0, &[write("s.a", "", "x"), write("s.b", "", "y")]);
    assert_eq!(log.batches[1], batch);
    assert_eq!(log.read_all(1), [(1, "x".to_owned()), (2, "y".to_owned())]);

    let mut refill = Refill::new(log_for(9).state, 0, 0, 1_000);
    (1..3).for_each(|index| refill.add(index, 1_000, &batch).unwrap());
    assert_eq!(refill.finish().streams().next().unwrap().messages, 2);
}
