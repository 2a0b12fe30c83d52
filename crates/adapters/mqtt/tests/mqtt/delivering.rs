use sinew_core::session::{Codec, Item, Messages};

use crate::support::{Server, connect_v3, connect_v5, entry, packet};

const QOS_1: &[(&str, &[u8])] = &[("mqtt-qos", b"1")];
const QOS_2: &[(&str, &[u8])] = &[("mqtt-qos", b"2")];

fn subscribed_v5(properties: &[u8]) -> Server {
    let mut server = Server::connected(&connect_v5(properties));
    assert_eq!(server.send(0x82, b"\0\x01\0\0\x01#\x02"), b"\x90\x04\0\x01\0\x02");
    server
}

#[test]
fn a_puback_frees_the_window_and_confirms_to_an_acked_publisher() {
    let mut server = subscribed_v5(b"\x21\0\x01");
    server.deliver("a", &entry(&[], b"x"), Some(9));
    assert_eq!(server.take(), packet(0x32, b"\0\x01a\0\x01\0x"));
    assert_eq!((server.codec.room(), server.session.confirmed.len()), (0, 0));
    server.send(0x40, b"\0\x01");
    assert_eq!((server.codec.room(), server.session.confirmed), (1, vec![9]));
}

#[test]
fn an_identifier_in_flight_is_skipped_after_the_wrap() {
    let (mut server, message) = (subscribed_v5(b""), entry(QOS_1, b""));
    server.deliver("a", &message, None);
    server.take();
    for expected in (2..=u16::MAX).chain(2..4).map(u16::to_be_bytes) {
        server.deliver("a", &message, None);
        assert_eq!(server.take()[5..7], expected);
        server.send(0x40, &expected);
    }
}

#[test]
fn a_resumed_session_resends_and_then_sends_the_newest_stored_messages() {
    let mut server = Server::connected(&connect_v3());
    server.send(0x82, b"\0\x01\0\x01#\x02");
    server.deliver("a", &entry(QOS_1, b"unacknowledged"), None);
    server.deliver("a", &entry(QOS_2, b"received"), None);
    server.send(0x50, b"\0\x02");
    server.codec.go_offline();
    for (headers, payload) in [(QOS_1, b"1"), (QOS_1, b"2"), (&[], b"0"), (QOS_2, b"3")] {
        server.deliver("a", &entry(headers, payload), None);
    }
    server.resume(&connect_v3());
    let expected = [
        packet(0x20, b"\x01\0"),
        packet(0x3a, b"\0\x01a\0\x01unacknowledged"),
        packet(0x62, b"\0\x02"),
        packet(0x32, b"\0\x01a\0\x032"),
        packet(0x34, b"\0\x01a\0\x043"),
    ];
    assert_eq!((server.take(), server.session.dropped), (expected.concat(), 2));
}

#[test]
fn a_message_above_the_maximum_packet_size_is_dropped_and_reported() {
    let mut server = subscribed_v5(b"\x27\0\0\0\x20");
    server.deliver("a", &entry(&[], &[0; 27]), None);
    server.deliver("a", &entry(&[], &[0; 26]), None);
    assert_eq!((server.take().len(), server.session.dropped), (32, 1));
    server.deliver("a", &entry(&[], b""), None);
    assert_eq!(server.take(), packet(0x30, b"\0\x01a\x12\x26\0\x0cSinew-Missed\0\x011"));
}

#[test]
fn the_first_topics_get_aliases() {
    let mut server = subscribed_v5(b"\x22\0\x01");
    for (topic, body) in [("a", &b"\0\x01a\x03\x23\0\x01"[..]), ("b", b"\0\x01b\0"), ("a", b"\0\0\x03\x23\0\x01")] {
        server.deliver(topic, &entry(&[], b""), None);
        assert_eq!(server.take(), packet(0x30, body));
    }
}

#[test]
fn headers_cannot_make_a_packet_invalid() {
    let mut server = subscribed_v5(b"");
    let headers: [(&str, &[u8]); 3] = [("reply-to", b"a.#"), ("content-type", b"a\0\xff\n"), ("Content-Type", b"b")];
    server.deliver("a", &entry(&headers, b""), None);
    assert_eq!(server.take(), packet(0x30, b"\0\x01a\x19\x03\0\x04a   \x26\0\x0cContent-Type\0\x01b"));
}

#[test]
fn user_properties_with_special_names_stay_user_properties() {
    let (mut server, body) = (subscribed_v5(b""), b"\0\x01a\x1c\x26\0\x08mqtt-qos\0\x012\x26\0\x08reply-to\0\x01x");
    server.send(0x30, body);
    let (name, message) = server.session.published.remove(0);
    server.deliver(&name, &message, None);
    assert_eq!(server.take(), packet(0x30, body));
}

#[test]
fn many_subscriptions_are_spread_over_several_reads() {
    let mut server = Server::connected(&connect_v3());
    let filters: Vec<u8> = (b'a'..=b'h').flat_map(|name| [0, 1, name, 1]).collect();
    let (first, second) = (packet(0x82, &[b"\0\x01", &filters[..]].concat()), packet(0x82, b"\0\x02\0\x01z\0"));
    let input = [&first[..], &second].concat();
    assert_eq!(server.read(&input), Ok(0));
    assert_eq!((server.session.subscriptions.len(), server.codec.is_paused(), server.codec.room()), (4, true, 0));
    assert_eq!(server.read(&input), Ok(first.len()));
    assert_eq!(server.take(), packet(0x90, &[0, 1, 1, 1, 1, 1, 1, 1, 1, 1]));
    assert_eq!(server.read(&second), Ok(second.len()));
    assert_eq!((server.session.subscriptions.len(), server.codec.is_paused()), (9, false));

    assert_eq!(server.read(&first), Ok(0));
    server.codec.go_offline();
    assert!(!server.codec.is_paused());
}

/// Delivers a message of an SDK to an offline session for each letter. Capitals have QoS 1.
fn queued_of(letters: &str) -> String {
    let mut server = Server::connected(&connect_v3());
    server.send(0x82, b"\0\x01\0\x01#\x01");
    server.codec.go_offline();
    for letter in letters.bytes() {
        let Server { codec, session, output, now } = &mut server;
        let (subscriptions, entries) = (&session.subscriptions.clone(), &entry(&[], &[letter]));
        let durable = letter.is_ascii_uppercase();
        let run = Messages { topic: "/", subscriptions, entries, count: 1, durable, ..Messages::default() };
        codec.write(Item::Messages(Messages { reaches_offline: true, ..run }), session, output, *now);
    }

    let mut moved = Server::restored(&server.saved(), server.clock()).unwrap();
    moved.resume(&connect_v3());

    let (mut output, mut payloads) = (moved.output.split_off(4), String::new());
    while let Some(&len) = output.get(1) {
        payloads.extend(output.split_to(2 + usize::from(len)).last().copied().map(char::from));
    }
    payloads
}

#[test]
fn level_fire_never_takes_the_place_of_another_level_in_an_offline_queue() {
    // The queue holds two messages.
    let queued = ["abc", "Abcd", "aBcd", "AbC", "abCD", "ABc", "ABcD"].map(queued_of);
    assert_eq!(queued, ["bc", "Ad", "Bd", "AC", "CD", "AB", "BD"]);
}
