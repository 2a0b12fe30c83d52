use bytes::BytesMut;
use proptest::prelude::*;
use sinew_wire::entry::Entry;
use sinew_wire::{PeerId, encode_header};

use super::*;

/// The entry bytes of each message.
const BYTES: u64 = 100;

/// One message for each value of the header `key`.
fn run(first_seq: u64, keys: &[u8], ack: u64) -> InboxItem {
    let mut entries = BytesMut::new();
    for key in keys {
        let mut headers = BytesMut::new();
        encode_header("key", &[*key], &mut headers).expect("is small");
        Entry { id: &[], headers: &headers, payload: &vec![0; 92 - headers.len()] }.encode(&mut entries);
    }
    InboxItem::Run(Arc::new(RunData {
        topic: Topic::parse("a").expect("is a topic"),
        topics: None,
        publisher: PeerId::from_public_key([1; 32]),
        instance: 1,
        first_seq,
        retained: false,
        messages: keys.len() as u32,
        entries: entries.freeze(),
        ack,
        link: 0,
        expiry: None,
    }))
}

fn text(item: InboxItem) -> String {
    match item {
        InboxItem::Run(run) => run.first_seq.to_string(),
        InboxItem::Lagged(missed) => format!("-{missed}"),
        InboxItem::Resumed => "resumed".to_owned(),
    }
}

fn read(latest: &mut Latest, now: Instant) -> Vec<String> {
    std::iter::from_fn(|| latest.pop(now)).map(text).collect()
}

#[test]
fn only_a_reader_that_is_behind_loses_messages() {
    let (mut latest, now) = (Latest::new(1 << 20, false), Instant::now());
    latest.push(run(1, b"aba", 0), now);
    assert_eq!(read(&mut latest, now), ["1", "2", "3"]);

    latest.push(run(4, b"aba", 0), now);
    assert_eq!(read(&mut latest, now + BEHIND), ["-1", "5", "6"]);
    let dues = latest.take_dues();
    assert_eq!((dues.credit, dues.frames), (6 * BYTES, vec![Control::Replaced { token: 0, messages: 1 }]));
}

#[test]
fn a_busy_key_keeps_its_place_and_a_message_follows_each_gap() {
    let (mut latest, now) = (Latest::new(1 << 20, false), Instant::now());
    latest.push(run(1, b"ab", 0), now);
    latest.push(run(3, b"a", 0), now + BEHIND);
    assert_eq!(latest.pop(now + BEHIND).map(text).as_deref(), Some("-1"));

    latest.push(run(4, b"a", 0), now + BEHIND);
    assert_eq!(read(&mut latest, now + BEHIND), ["4", "-1", "2"]);
}

#[test]
fn no_message_moves_ahead_of_a_resumption() {
    let (mut latest, now) = (Latest::new(1 << 20, false), Instant::now());
    latest.push(run(1, b"ab", 0), now);
    latest.push(InboxItem::Resumed, now);
    latest.push(run(3, b"a", 0), now + BEHIND);
    assert_eq!(read(&mut latest, now + BEHIND), ["-1", "2", "resumed", "3"]);
}

#[test]
fn a_replaced_message_settles_its_token_at_once() {
    let (mut latest, now) = (Latest::new(1 << 20, false), Instant::now());
    latest.push(run(1, b"a", 7), now);
    latest.push(run(2, b"a", 8), now + BEHIND);
    assert_eq!(latest.take_dues().frames, [Control::Replaced { token: 7, messages: 1 }]);
}

#[test]
fn credit_stops_at_the_capacity_and_a_new_link_adds_nothing_to_it() {
    let (mut latest, now) = (Latest::new(BYTES, false), Instant::now());
    latest.push(run(1, b"abcdefghij", 0), now);
    latest.pop(now);
    assert_eq!(latest.take_dues().credit, 0);
    latest.pop(now);
    assert_eq!(latest.take_dues().credit, 10 * BYTES);

    latest.push(run(11, b"kl", 0), now);
    latest.begin_link(1);
    assert_eq!(read(&mut latest, now)[..2], ["-2", "5"]);
}

proptest! {
    /// Each step is a run with these keys, a pause in milliseconds, and a number of reads.
    #[test]
    fn what_is_read_is_recent_and_every_loss_is_told(
        is_member: bool,
        steps in prop::collection::vec((prop::collection::vec(0..4_u8, 1..5), 0..80_u64, 0..4_usize), 1..40),
    ) {
        let (mut latest, mut now) = (Latest::new(1 << 20, is_member), Instant::now());
        let mut sent: Vec<(u8, Instant)> = Vec::new();
        let (mut got, mut missed, mut credit) = (Vec::<usize>::new(), 0, 0);

        for (keys, pause, reads) in steps.into_iter().chain([(vec![0], 0, usize::MAX)]) {
            latest.push(run(sent.len() as u64, &keys, 0), now);
            sent.extend(keys.iter().map(|key| (*key, now)));
            now += Duration::from_millis(pause);

            for _ in 0..reads {
                let popped = latest.pop(now);
                credit += latest.take_dues().credit;
                let number = match popped {
                    Some(InboxItem::Run(run)) => run.first_seq as usize,
                    Some(InboxItem::Lagged(more)) => {
                        missed += more as usize;
                        continue;
                    }
                    _ => break,
                };

                let (key, arrived) = sent[number];
                let is_newest = sent[number + 1..].iter().all(|(other, _)| *other != key);
                prop_assert!(is_newest || now < arrived + BEHIND);
                prop_assert!(got.iter().all(|before| *before < number || (!is_member && sent[*before].0 != key)));
                got.push(number);
                // With the credit for what it has read, a member has credited exactly all up to this message.
                prop_assert!(!is_member || credit / BYTES + got.len() as u64 == number as u64 + 1);
            }
        }

        prop_assert_eq!(got.len() + missed, sent.len());
        prop_assert_eq!(credit / BYTES, (if is_member { missed } else { sent.len() }) as u64);
        prop_assert!(latest.places.is_empty() && latest.bytes == 0);
    }
}
