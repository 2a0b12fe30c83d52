use std::time::Duration;

use bytes::BytesMut;
use proptest::prelude::*;
use proptest::sample::Index;
use sinew_core::session::Codec;
use sinew_mqtt::Connect;
use sinew_wire::Refusal;

use crate::exercise::exercise;
use crate::support::{Server, connect_v3, connect_v5, packet};

#[test]
fn an_invalid_connect_gets_the_code_of_its_version() {
    let cases: [(&str, Vec<u8>, &[u8]); 10] = [
        ("an unknown level", packet(0x10, b"\0\x06MQIsdp\x02\x02\0\0\0\x01c"), b"\x20\x02\0\x01"),
        ("empty will topic", packet(0x10, b"\0\x04MQTT\x04\x06\0\0\0\0\0\0\0\0"), b""),
        ("persistent without an id", packet(0x10, b"\0\x04MQTT\x04\0\0\0\0\0"), b"\x20\x02\0\x02"),
        ("reserved flag", packet(0x10, b"\0\x04MQTT\x04\x03\0\0\0\0"), b""),
        ("will of QoS 3", packet(0x10, b"\0\x04MQTT\x04\x1e\0\0\0\0\0\x01w\0\0"), b""),
        ("Receive Maximum 0", connect_v5(b"\x21\0\0"), b"\x20\x03\0\x82\0"),
        ("repeated property", connect_v5(b"\x21\0\x01\x21\0\x01"), b"\x20\x03\0\x82\0"),
        ("authentication method", connect_v5(b"\x15\0\x01x"), b"\x20\x03\0\x8c\0"),
        ("256 MiB announced", b"\x10\xff\xff\xff\x7f".to_vec(), b""),
        ("the first byte of an HTTP POST", b"P".to_vec(), b""),
    ];
    for (case, input, expected) in cases {
        let mut output = BytesMut::new();
        assert!(Connect::read(&input, &mut output).is_err(), "{case}");
        assert_eq!(output, expected, "{case}");
    }
}

#[test]
fn a_violation_ends_with_a_disconnect_that_names_it() {
    let cases = [
        (packet(0x36, b"\0\x01a\0\x01\0"), 0x81),
        (packet(0x30, b"\0\x01\xff\0"), 0x81),
        (packet(0x82, b"\0\x01\0"), 0x81),
        (packet(0x32, b"\0\x01a\0\0\0"), 0x82),
        (packet(0x38, b"\0\x01a\0"), 0x81),
        (packet(0x82, b"\0\x01\0\0\0\0"), 0x81),
        (packet(0xa2, b"\0\x01\0\0\0"), 0x81),
        (connect_v5(b""), 0x82),
        (packet(0x30, b"\0\x01#\0"), 0x90),
        (packet(0x30, b"\0\x01a\x03\x23\0\0"), 0x94),
        (b"\x30\xff\x7f".to_vec(), 0x95),
    ];
    for (input, code) in cases {
        let mut server = Server::connected(&connect_v5(b""));
        assert!(server.read(&input).is_err());
        assert_eq!((server.output[0], server.output[2]), (0xe0, code), "{input:02x?}");
    }
}

#[test]
fn mqtt_3_1_may_repeat_a_subscribe_and_gets_no_session_flag() {
    let connect = packet(0x10, b"\0\x06MQIsdp\x03\0\0\0\0\x01c");
    let mut server = Server::connected(&connect);
    assert_eq!(server.send(0x8a, b"\0\x01\0\x01a\x01"), b"\x90\x03\0\x01\x01");
    server.codec.go_offline();
    server.resume(&connect);
    assert_eq!(server.take(), b"\x20\x02\0\0");
}

#[test]
fn a_client_times_out_after_one_and_a_half_keep_alives() {
    let Server { mut codec, mut output, now, .. } = Server::connected(&connect_v3());
    assert_eq!(codec.tick(&mut output, now + Duration::from_millis(14_999)), Ok(()));
    assert_eq!(codec.tick(&mut output, now + Duration::from_secs(15)), Err(Refusal::Idle(15_000)));
}

#[test]
fn only_a_normal_disconnect_discards_the_will() {
    for (code, has_will) in [(0x00, false), (0x04, true), (0x80, true)] {
        let mut server = Server::connected(&packet(0x10, b"\0\x04MQTT\x05\x06\0\0\0\0\0\0\0\x01w\0\0"));
        assert_eq!(server.read(&packet(0xe0, &[code])), Err(Refusal::Closed));
        assert_eq!(server.codec.will_delay().is_some(), has_will);
    }
}

/// Sessions that use every packet type. They also seed the fuzzer.
const SESSIONS: [&[u8]; 2] =
    [include_bytes!("../../../../../fuzz/seeds/mqtt/v3"), include_bytes!("../../../../../fuzz/seeds/mqtt/v5")];

#[test]
fn the_seed_sessions_are_valid() {
    for input in SESSIONS {
        let (mut server, len) = Server::start(input).unwrap();
        assert_eq!((server.read(&input[len..]), server.session.published.len()), (Err(Refusal::Closed), 3));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_000))]
    #[test]
    fn damaged_input_yields_only_whole_packets(session in 0..2_usize, damage in prop::collection::vec(any::<(Index, u8)>(), 0..4)) {
        let mut input = SESSIONS[session].to_vec();
        damage.iter().for_each(|(at, byte)| *at.get_mut(&mut input) = *byte);
        exercise(&input);
    }
}
