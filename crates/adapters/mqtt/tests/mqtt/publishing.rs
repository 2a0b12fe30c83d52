use sinew_core::session::{Codec, Item};
use sinew_wire::PublishResult;

use crate::support::{Server, connect_v3, connect_v5};

pub(crate) fn report(server: &mut Server, first_seq: u64) -> Vec<u8> {
    let result = PublishResult {
        first_seq,
        messages: 1,
        matched: 0,
        delivered: 0,
        dropped: 0,
        unknown: 0,
        duplicates: 0,
        refusal: None,
    };
    server.codec.write(Item::Published(&result), &mut server.session, &mut server.output, server.now);
    server.take()
}

#[test]
fn acknowledgements_wait_for_results_and_keep_their_order() {
    let mut server = Server::connected(&connect_v5(b""));
    assert_eq!(server.send(0x32, b"\0\x01a\0\x07\0"), b"");
    assert_eq!(server.send(0x32, b"\0\x06denied\0\x08\0"), b"");
    assert_eq!(server.send(0x32, b"\0\x01b\0\x09\0"), b"");
    assert_eq!(report(&mut server, 2), b"");
    assert_eq!(report(&mut server, 1), b"\x40\x02\0\x07\x40\x04\0\x08\x87\0\x40\x02\0\x09");
}

#[test]
fn a_repeated_qos_2_message_is_published_once_across_connections() {
    let mut server = Server::connected(&connect_v3());
    server.send(0x34, b"\0\x01a\0\x07");
    server.codec.go_offline();
    server.resume(&connect_v3());
    assert_eq!(server.take(), b"\x20\x02\x01\0");
    assert_eq!(server.send(0x3c, b"\0\x01a\0\x07"), b"", "the first copy has no result yet");
    assert_eq!(report(&mut server, 1), b"\x50\x02\0\x07");
    assert_eq!(server.send(0x62, b"\0\x07"), b"\x70\x02\0\x07");
    assert_eq!(server.session.published.len(), 1);
    server.send(0x34, b"\0\x01a\0\x07");
    assert_eq!(server.session.published.len(), 2, "the identifier is free after the PUBREL");
}

#[test]
fn the_release_of_a_refused_message_is_no_success() {
    let mut server = Server::connected(&connect_v5(b""));
    assert_eq!(server.send(0x34, b"\0\x06denied\0\x08\0"), b"\x50\x04\0\x08\x87\0");
    assert_eq!(server.send(0x62, b"\0\x08"), b"\x70\x04\0\x08\x92\0");

    server.send(0x34, b"\0\x01a\0\x08\0");
    assert_eq!(report(&mut server, 1), b"\x50\x02\0\x08");
    assert_eq!(server.send(0x62, b"\0\x08"), b"\x70\x02\0\x08");
}

#[test]
fn aliases_and_plain_topics_can_alternate() {
    let mut server = Server::connected(&connect_v5(b""));
    for body in [&b"\0\x03a/b\x03\x23\0\x01"[..], b"\0\x01c\0", b"\0\0\x03\x23\0\x01", b"\0\x01c\0"] {
        server.send(0x30, body);
    }
    assert!(server.session.published.iter().map(|(name, _)| name).eq(["a.b", "c", "a.b", "c"]));
}
