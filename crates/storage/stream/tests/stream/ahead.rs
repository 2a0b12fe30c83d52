//! Messages that are leased before their worker asks for them.

use std::time::Duration;

use proptest::prelude::*;
use sinew_stream::{AHEAD_MS, ANY_WORKER, Ahead, Item, JOBS_FORMAT, LEASES_FORMAT, Outcome, Piece, Selection};
use sinew_wire::stream::{
    Acks, ConsumerDefinition, ConsumerRules, Operation, OrderBy, Pull, Response, Start, StreamRules, Verdict,
};

use crate::formats::stored;
use crate::ruled::{consume, details, numbers, with_rules};
use crate::size::size;
use crate::support::{TestLog, on};

const WORKER: u64 = u64::MAX - 1;
const FILTERS: [&str; 3] = ["s.a", "s.b", "s.>"];

/// A log, and what its leader keeps in memory.
struct Leader {
    log: TestLog,
    ahead: Option<Ahead>,
    pulls: u64,
}

impl Leader {
    /// Its consumer wants the messages 1 to 3, 7 to 9, and so on.
    fn new() -> Self {
        let mut log = with_rules(StreamRules::default());
        log.state.switch_format(LEASES_FORMAT);
        log.consumer.topics = vec![FILTERS[0].to_owned()];
        assert_eq!(consume(&mut log, Start::First, ConsumerRules::default(), None), Response::Done);
        for run in 0..16 {
            log.append(on(FILTERS[run % 2]), "", &["x", "y", "z"]);
        }
        Self { log, ahead: None, pulls: 0 }
    }

    fn next_pull(&mut self, max: u32) -> Pull {
        self.pulls += 1;
        Pull { consumer: self.log.consumer.clone(), worker: WORKER, number: self.pulls, max }
    }

    fn leased_by(&mut self, item: &Item) -> Selection {
        let Outcome::Leased(selection) = self.log.apply(item, &[]) else { panic!("refused {item:?}") };
        selection
    }

    fn lease(&mut self, max: u32) -> u64 {
        let pull = self.next_pull(max);
        let Some(plan) = self.log.state.plan_ahead(&pull) else { return 0 };
        let left = self.leased_by(&Item::LeaseAhead(Box::new(plan.clone()))).pieces.iter().map(Piece::messages).sum();
        self.ahead = Some(Ahead { left, ..plan });
        left
    }

    fn recall(&mut self) {
        if let Some(ahead) = self.ahead.take().filter(|ahead| ahead.left > 0) {
            assert_eq!(self.log.respond(&Item::Recall(Box::new(ahead)), &[]), Response::Done);
        }
    }

    /// The message, its payload, the number of its delivery, and how many are pending.
    fn pull(&mut self) -> Option<(u64, String, u64, u64)> {
        let handed_out = self.ahead.as_mut().and_then(|ahead| self.log.state.hand_out(ahead, 1));
        let selection = handed_out.unwrap_or_else(|| {
            self.recall();
            let pull = self.next_pull(1);
            self.leased_by(&Item::Pull(pull))
        });
        let (seq, payload) = self.log.load(&selection).pop()?;
        Some((seq, payload, selection.counts.first_delivery, selection.counts.messages))
    }

    fn define(&mut self, filter: &str, paused_until: u64, change: impl FnOnce(&mut ConsumerDefinition)) {
        let mut definition = ConsumerDefinition {
            filtered: true,
            start: Start::First,
            ack_wait: Duration::from_secs(30),
            max_deliveries: u32::MAX,
            rules: ConsumerRules::default(),
            replaces: Some(std::mem::replace(&mut self.log.consumer.topics, vec![filter.to_owned()])),
        };
        change(&mut definition);

        let operation = Operation::Pause(self.log.consumer.clone(), Box::new(definition), paused_until);
        assert_eq!(self.log.execute(operation, &[]), Response::Done);
    }

    fn disturb(&mut self, kind: u8, number: u64, delivered: u64) {
        let filter = self.log.consumer.topics[0].clone();
        match kind {
            0 => self.log.ack(ANY_WORKER, Verdict::Done, delivered),
            1 => self.log.ack(ANY_WORKER, Verdict::Retry(None), delivered),
            2 => _ = self.log.purge("s.>", number, number + number % 5, u64::MAX),
            3 => _ = self.log.append(on(FILTERS[number as usize % 2]), "", &["v", "w"]),
            4 => self.define(&filter, (number % 2) << 50, |_| {}),
            5 => self.define(&filter, 0, |new| new.rules.max_unacknowledged = Some(number)),
            _ => self.define(FILTERS[number as usize % 3], 0, |_| {}),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(32, 256)))]

    #[test]
    fn nobody_can_tell_that_messages_were_leased_ahead(steps in prop::collection::vec((0..18_u8, 1..50_u64), 0..60)) {
        let mut plain = Leader::new();
        let mut eager = Leader::new();
        let mut delivered = 0;

        for (kind, number) in steps.into_iter().chain([(7, 1)]).chain([(17, 1); 50]) {
            match kind {
                0..7 => {
                    plain.disturb(kind, number, delivered);
                    eager.disturb(kind, number, delivered);
                }
                7..11 => {
                    eager.recall();
                    prop_assert_eq!(details(&eager.log), details(&plain.log));
                    eager.lease(number as u32);
                }
                _ => {
                    let expected = plain.pull();
                    prop_assert_eq!(&eager.pull(), &expected);
                    delivered = expected.map_or(delivered, |message| message.0);
                }
            }
        }
    }
}

#[test]
fn nothing_is_leased_ahead_where_a_crash_could_cost_a_message_or_its_order() {
    let leased = |change: fn(&mut ConsumerDefinition)| {
        let mut leader = Leader::new();
        leader.define(FILTERS[0], 0, change);
        leader.lease(8)
    };
    assert_eq!(leased(|_| {}), 8);
    assert_eq!(leased(|new| new.rules.max_unacknowledged = Some(6)), 3);
    assert_eq!(leased(|new| new.rules.max_unacknowledged = Some(1)), 0);
    assert_eq!(leased(|new| new.max_deliveries = 100), 0);
    assert_eq!(leased(|new| new.rules.acks = Acks::All), 0);
    assert_eq!(leased(|new| new.rules.acks = Acks::None), 0);
    assert_eq!(leased(|new| new.rules.backoff_ms = vec![1_000]), 0);

    let mut ordered = Leader::new();
    ordered.log.execute(Operation::Order(ordered.log.consumer.clone(), OrderBy::Tokens(vec![2])), &[]);
    assert_eq!(ordered.lease(8), 0);

    let mut older = Leader::new();
    older.log.state.switch_format(JOBS_FORMAT);
    assert_eq!(older.lease(8), 0);
}

#[test]
fn without_a_recall_the_messages_come_again_and_none_too_early() {
    let mut leader = Leader::new();
    leader.lease(2);
    leader.log.wait(30_000 + AHEAD_MS - 1);
    assert_eq!(numbers(leader.log.pull(1, 1, 1)), [3]);

    leader.log.wait(1);
    assert_eq!(numbers(leader.log.pull(1, 2, 3)), [1, 2, 7]);
}

#[test]
fn a_recall_leaves_the_messages_of_a_later_pull_alone() {
    let mut leader = Leader::new();
    leader.lease(3);
    leader.pull();
    assert_eq!(numbers(leader.log.pull(1, 1, 1)), [7]);

    leader.recall();
    assert_eq!(numbers(leader.log.pull(1, 2, 3)), [2, 3, 8]);
}

/// The file has the items of the first version that leased ahead, and must never change.
#[test]
fn the_items_of_format_7_are_still_read_and_written() {
    let file = stored("batch-7-ahead");
    let mut writer = Leader::new();
    let start = writer.log.batches.len();
    writer.lease(4);
    writer.pull();
    writer.recall();
    let written: Vec<u8> = writer.log.batches[start..].iter().flat_map(|batch| batch.to_vec()).collect();
    assert_eq!(written, file);

    let mut log = Leader::new().log;
    log.state.apply(start as u64, log.now, &file).unwrap();
    assert_eq!(numbers(log.pull(1, 1, 3)), [2, 3, 7]);
}
