//! Two copies of one session, and what a node remembers of ended ones.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use sinew_core::session::{Codec, Item, Messages};
use sinew_mqtt::saved::{Past, Seen, Table};

use crate::exercise::config;
use crate::support::{Server, connect_v3, entry};

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// Delivers a message for each letter, at a time that follows the alphabet. Capitals have QoS 2.
fn deliver(server: &mut Server, letters: &str) {
    for letter in letters.bytes() {
        let qos = if letter.is_ascii_uppercase() { b"2" } else { b"1" };
        let entries = &entry(&[("mqtt-qos", qos)], &[letter]);
        let messages = Messages {
            topic: "t",
            subscriptions: &[2],
            entries,
            count: 1,
            origin: letter.into(),
            ..Messages::default()
        };
        let at = server.now + Duration::from_secs((letter % 32).into());
        server
            .codec
            .without_limits(|codec| codec.write(Item::Messages(messages), &mut server.session, &mut server.output, at));
    }
}

/// A session that has stored these messages, and its copy on another node.
fn copies(letters: &str) -> (Server, Server) {
    let mut first = Server::connected(&connect_v3());
    first.send(0x82, b"\0\x01\0\x01t\x02");
    first.codec.go_offline();
    deliver(&mut first, letters);

    let second = Server::restored(&first.saved(), first.clock()).unwrap();
    (first, second)
}

/// Acknowledges all that was sent, and returns it.
fn receive(server: &mut Server) -> String {
    let mut letters = String::new();
    for packet in server.take().chunks(8) {
        letters.push(packet[7].into());
        let answers: &[u8] = if packet[7].is_ascii_uppercase() { &[0x50, 0x70] } else { &[0x40] };
        answers.iter().for_each(|kind| drop(server.send(*kind, &packet[5..7])));
    }
    letters
}

fn wake(server: &mut Server) -> String {
    server.resume(&connect_v3());
    let _connack = server.output.split_to(4);
    receive(server)
}

fn merge(better: &mut Server, mut other: Server) {
    other.codec.go_offline();
    let moved = Server::restored(&other.saved(), other.clock()).unwrap();
    better.codec.merge_subscriptions(&moved.codec, &mut better.session, better.now);
    better.codec.merge(&moved.codec, &mut better.session, better.now);
}

#[test]
fn copies_merge_in_order_and_each_message_once() {
    let (mut first, mut second) = copies("aB");
    deliver(&mut first, "dFh");
    deliver(&mut second, "cEFgI");

    merge(&mut first, second);
    deliver(&mut first, "Ij");
    assert_eq!(wake(&mut first), "aBcdEFghIj");
}

#[test]
fn what_either_copy_knows_as_acknowledged_is_left_out() {
    for is_better in [true, false] {
        let (mut used, mut unused) = copies("aB");
        deliver(&mut unused, "cDE");
        deliver(&mut used, "E");
        assert_eq!(wake(&mut used), "aBE");
        used.codec.go_offline();

        let (mut better, other) = if is_better { (used, unused) } else { (unused, used) };
        merge(&mut better, other);
        assert_eq!(wake(&mut better), "cD");
    }
}

#[test]
fn older_messages_are_followed_by_the_newest_of_their_topic() {
    for (queued, expected) in [("cde", "ce"), ("de", "")] {
        let (mut used, mut unused) = copies("");
        deliver(&mut unused, queued);
        deliver(&mut used, "de");
        assert_eq!(wake(&mut used), "de");
        used.codec.go_offline();

        merge(&mut used, unused);
        assert_eq!(wake(&mut used), expected);
    }
}

#[test]
fn of_the_messages_in_flight_only_qos_1_repeats() {
    let (mut first, mut second) = copies("aB");
    second.resume(&connect_v3());
    deliver(&mut second, "cD");

    merge(&mut first, second);
    assert_eq!(wake(&mut first), "ac");
}

#[test]
fn a_busy_session_takes_no_qos_2_that_it_may_have_sent() {
    let (mut first, mut second) = copies("a");
    deliver(&mut first, "B");
    deliver(&mut second, "Bc");
    assert_eq!(wake(&mut first), "aB");
    deliver(&mut first, &"z".repeat(200));
    receive(&mut first);
    first.codec.go_offline();

    merge(&mut first, second);
    assert_eq!((wake(&mut first), first.session.dropped), ("c".to_owned(), 1));
}

#[test]
fn a_merge_brings_nothing_for_an_ended_subscription() {
    let (mut first, mut second) = copies("");
    wake(&mut first);
    first.send(0xa2, b"\0\x02\0\x01t");
    first.codec.go_offline();
    wake(&mut second);
    second.codec.go_offline();
    deliver(&mut second, "a");

    merge(&mut first, second);
    assert_eq!(wake(&mut first), "");
}

#[test]
fn an_end_is_saved_and_remembered_for_seven_days() {
    let clock = copies("").0.clock();
    let key = Bytes::from("key");
    let mut past = Past::default();
    past.note(&key, Seen { ended_ms: 8, ..Seen::default() }, clock.now);
    past.note(&key, Seen::connection(11), clock.now);

    let mut saved = BytesMut::new();
    past.changes(&mut 0, usize::MAX, clock, &mut saved);
    let mut table = Table::default();
    table.apply(&saved, &config().budget, clock).unwrap();

    let seen = table.past.get(&key, clock.now + 6 * DAY).unwrap();
    assert_eq!(seen, Seen { connected_ms: 10, ended_ms: 8, will_ms: 0 });
    assert_eq!(seen.next(0), 12);
    assert_eq!(table.past.get(&key, clock.now + 7 * DAY), None);
}
