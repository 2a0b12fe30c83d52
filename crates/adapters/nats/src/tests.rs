use std::time::{Duration, Instant};

use bytes::BytesMut;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use sinew_core::session::{Codec, Item};
use sinew_wire::{Refusal, encode_header};

use crate::fuzzing::{Loopback, fuzz};

#[allow(clippy::disallowed_methods, reason = "an Instant has no other constructor")]
fn start() -> Instant {
    Instant::now()
}

fn connected(now: Instant) -> Loopback {
    let mut client = Loopback::new(now);
    let connect = "CONNECT {\"verbose\":false,\"pedantic\":false,\"headers\":true,\"protocol\":1,\"user\":null}\r\n";
    assert_eq!(send(&mut client, connect), "");
    client
}

fn send(client: &mut Loopback, input: &str) -> String {
    String::from_utf8_lossy(&client.send([input.as_bytes()])).into_owned()
}

fn answer(input: &str) -> String {
    send(&mut connected(start()), input)
}

fn tick(client: &mut Loopback, now: Instant) -> (String, Result<(), Refusal>) {
    let mut output = BytesMut::new();
    let result = client.codec.tick(&mut output, now);
    (String::from_utf8_lossy(&output).into_owned(), result)
}

#[test]
fn a_client_without_connect_is_verbose_and_pedantic_and_gets_no_headers() {
    let input = "sub\ta  x\n\nhpub a 18 20\r\nNATS/1.0\r\nk: v\r\n\r\nhi\npub a..b 0\n\n";
    let output = "+OK\r\n+OK\r\n-ERR 'Invalid Publish Subject'\r\nMSG a x 2\r\nhi\r\n";
    assert_eq!(send(&mut Loopback::new(start()), input), output);
}

#[test]
fn status_reply_and_repeated_headers_arrive_unchanged() {
    let rest = "r.1 36 37\r\nNATS/1.0 404 None\r\nK: ü\r\nK: 1:2\r\n\r\n!\r\n";
    assert_eq!(answer(&format!("SUB a 7\r\nHPUB a {rest}")), format!("HMSG a 7 {rest}"));
}

#[test]
fn a_mail_header_is_no_reply_subject() {
    let rest = "27 27\r\nNATS/1.0\r\nReply-To: a@b\r\n\r\n\r\n";
    assert_eq!(answer(&format!("SUB a 7\r\nHPUB a {rest}")), format!("HMSG a 7 {rest}"));
}

#[test]
fn an_own_reply_to_header_stays_a_header() {
    for reply in ["", "r "] {
        let rest = format!("{reply}27 27\r\nNATS/1.0\r\nreply-to: a@b\r\n\r\n\r\n");
        assert_eq!(answer(&format!("SUB a 7\r\nHPUB a {rest}")), format!("HMSG a 7 {rest}"));
    }
}

#[test]
fn a_java_client_gets_only_ascii_headers() {
    let input = "CONNECT {\"verbose\":false,\"headers\":true,\"lang\":\"java\"}\r\nSUB a 1\r\nHPUB a 19 19\r\nNATS/1.0\r\nK: ü\r\n\r\n\r\n";
    assert_eq!(answer(input), "HMSG a 1 23 23\r\nNATS/1.0\r\nK: %C3%BC\r\n\r\n\r\n");
}

#[test]
fn subjects_that_are_no_sinew_names_arrive_unchanged() {
    for subject in ["user.cre*", "route.a->b", "**.>>", "$app.a", "files/2a/3e", "~a~"] {
        let input = format!("SUB {subject} 1\r\nPUB other 0\r\n\r\nPUB {subject} {subject} 0\r\n\r\n");
        assert_eq!(answer(&input), format!("MSG {subject} 1 {subject} 0\r\n\r\n"));
    }
    assert_eq!(answer("SUB a.* 1\r\nSUB a.b 2\r\nPUB a.* 0\r\n\r\n"), "MSG a.* 1 0\r\n\r\n");
}

#[test]
fn queued_messages_survive_unsub_and_precede_the_pong() {
    let input = "SUB a 1\r\nPUB a 1\r\nx\r\nUNSUB 1\r\nPUB a 1\r\ny\r\nSUB b 1\r\nPUB b 0\r\n\r\nPING\r\n";
    assert_eq!(answer(input), "MSG a 1 1\r\nx\r\nMSG b 1 0\r\n\r\nPONG\r\n");
}

#[test]
fn the_maximum_of_unsub_counts_from_the_start_of_the_subscription() {
    let (mut client, publish) = (connected(start()), "PUB a 0\r\n\r\n");
    send(&mut client, &format!("SUB a 1\r\n{publish}"));
    assert_eq!(send(&mut client, &format!("UNSUB 1 3\r\n{}", publish.repeat(5))), "MSG a 1 0\r\n\r\n".repeat(2));
    assert!(client.session.subscriptions.is_empty());
}

#[test]
fn only_the_next_message_reports_a_gap() {
    let mut client = connected(start());
    send(&mut client, "SUB a 1\r\n");
    client.codec.write(Item::Gap { subscription: 1, missed: 12 }, &mut client.session, &mut BytesMut::new(), start());
    let output = "HMSG a 1 30 30\r\nNATS/1.0\r\nSinew-Missed: 12\r\n\r\n\r\nMSG a 1 0\r\n\r\n";
    assert_eq!(send(&mut client, &"PUB a 0\r\n\r\n".repeat(2)), output);
}

#[test]
fn a_gap_of_unknown_size_does_not_hide_a_count() {
    let mut client = connected(start());
    send(&mut client, "SUB a 1\r\n");
    for missed in [2, sinew_core::session::UNCOUNTED, 1] {
        client.codec.write(Item::Gap { subscription: 1, missed }, &mut client.session, &mut BytesMut::new(), start());
    }

    let output = send(&mut client, "PUB a 0\r\n\r\n");
    assert!(output.contains("Sinew-Missed: 3\r\nSinew-Gap: unknown\r\n"), "{output}");
}

#[test]
fn errors_have_the_texts_that_clients_expect() {
    for (input, error) in [
        ("POST / HTTP/1.1\r\n", "Unknown Protocol Operation'"),
        ("PUB a 1\r\nxy\r\n", "Unknown Protocol Operation'"),
        ("HPUB a 2 1\r\n", "Unknown Protocol Operation'"),
        ("PUB a 1025\r\n", "Maximum Payload Violation'"),
        ("PUB a 99999999999999999999999\r\n", "Maximum Payload Violation'"),
        (&"a".repeat(4_098), "maximum control line exceeded'"),
        ("CONNECT {\"no_responders\":true}\r\n", "no responders requires headers support'"),
        ("SUB a. 1\r\n", "Invalid Subject'"),
        ("SUB $every.x.a q 1\r\n", "Permissions Violation for Subscription to \"$every.x.a\" using queue \"q\": "),
        ("SUB $every.0.5s.a 1\r\n", "Permissions Violation for Subscription to \"$every.0.5s.a\": "),
        ("SUB $every.soon.a 1\r\n", "Permissions Violation for Subscription to \"$every.soon.a\": "),
        ("HPUB a 1 1\r\nx\r\n", "Permissions Violation for Publish to \"a\": "),
    ] {
        let output = answer(input);
        assert!(output.starts_with(&format!("-ERR '{error}")), "{input:?}: {output:?}");
    }
}

#[test]
fn a_silent_client_is_pinged_and_stale_after_six_minutes() {
    let now = start();
    let mut client = connected(now);
    let mut at = |seconds| tick(&mut client, now + Duration::from_secs(seconds));
    assert_eq!([at(29).0, at(30).0, at(60).0], ["", "PING\r\n", "PING\r\n"]);
    assert!((3..12).all(|ping| at(ping * 30) == ("PING\r\n".to_owned(), Ok(()))));
    assert_eq!(at(360), ("-ERR 'Stale Connection'\r\n".to_owned(), Err(Refusal::Idle(360_000))));
}

#[test]
fn a_second_info_waits_for_the_first_pong() {
    let now = start();
    let (mut client, later) = (connected(now), now + Duration::from_secs(1));
    client.codec.set_connect_urls(vec!["b:4222".to_owned()]);
    assert_eq!(tick(&mut client, later).0, "");
    assert_eq!(send(&mut client, "PING\r\n"), "PONG\r\n");
    assert!(tick(&mut client, later).0.contains(r#""connect_urls":["b:4222"]"#));
    assert_eq!(tick(&mut client, later).0, "");
}

fn protocol_text() -> impl Strategy<Value = Vec<u8>> {
    let whole = [
        "PUB a 1\r\nx\r\n",
        "HPUB a r 15 15\r\nNATS/1.0\r\nk:\r\r\n\r\n",
        "SUB * q 2\r\n",
        "UNSUB 1 2\r\n",
        "PING\r\n",
    ];
    let parts = ["PUB ", "SUB ", "MSG ", "a", "1", "503", " ", "\r", "\n", "\r\n", ":"];
    let piece = prop_oneof![
        8 => select(whole.to_vec()).prop_map(Vec::from),
        4 => select(parts.to_vec()).prop_map(Vec::from),
        1 => vec(any::<u8>(), 1..4),
    ];
    vec(piece, 0..12).prop_map(|pieces| pieces.concat())
}

proptest! {
    #[test]
    fn any_input_gives_valid_output_however_it_is_split(input in protocol_text()) {
        fuzz(&input, start());
    }

    #[test]
    fn headers_cannot_add_protocol_lines(
        headers in vec((select(vec!["reply-to", ":status", "Correlation-Id", "k", "k\r\n"]), protocol_text()), 1..4),
    ) {
        let mut encoded = BytesMut::new();
        for (key, value) in headers {
            encode_header(key, &value, &mut encoded)?;
        }
        fuzz(&encoded, start());
    }
}
