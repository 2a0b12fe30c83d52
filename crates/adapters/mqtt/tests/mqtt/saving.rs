//! Saved sessions, and copies of a table of them.

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use sinew_mqtt::saved::{Follower, Record, Status, Table};

use crate::exercise::config;
use crate::support::{Server, connect_v3, entry};

fn subscribed(qos: u8) -> Server {
    let mut server = Server::connected(&connect_v3());
    server.send(0x82, &[b"\0\x01\0\x01t", &[qos][..]].concat());
    server
}

#[test]
fn a_restored_session_continues_both_directions_of_qos_2() {
    let mut server = subscribed(2);
    for payload in [b"a", b"b"] {
        server.deliver("t", &entry(&[("mqtt-qos", b"2")], payload), None);
    }
    server.take();
    assert_eq!(server.send(0x50, b"\0\x01"), b"\x62\x02\0\x01");
    server.send(0x34, b"\0\x01u\0\x09once");
    crate::publishing::report(&mut server, 1);
    server.codec.go_offline();

    let mut moved = Server::restored(&server.saved(), server.clock()).unwrap();
    moved.deliver("t", &entry(&[("mqtt-qos", b"1")], b"c"), None);
    moved.resume(&connect_v3());
    let (connack, resent, release, new) =
        (b"\x20\x02\x01\0", b"\x3c\x06\0\x01t\0\x02b", b"\x62\x02\0\x01", b"\x32\x06\0\x01t\0\x03c");
    assert_eq!(moved.take(), [&connack[..], resent, release, new].concat());
    assert_eq!(moved.send(0x3c, b"\0\x01u\0\x09once"), b"\x50\x02\0\x09");
    assert!(moved.session.published.is_empty(), "the repetition is not published again");
}

#[derive(Debug, Clone)]
enum Step {
    Start(usize),
    End(usize),
    Store(usize),
    /// The client connects, gets its messages and leaves.
    Visit(usize),
    /// Copies a piece of about this size.
    Copy(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        1 => (0..3_usize).prop_map(Step::Start),
        1 => (0..3_usize).prop_map(Step::End),
        5 => (0..3_usize).prop_map(Step::Store),
        1 => (0..3_usize).prop_map(Step::Visit),
        3 => (1..200_usize).prop_map(Step::Copy),
    ];
    proptest::collection::vec(step, 0..60)
}

/// The encoding of each record, by key.
fn contents(table: &Table, server: &Server) -> Vec<BytesMut> {
    let encode = |(key, record): (&Bytes, &Record)| {
        let mut one = Table::default();
        one.insert(key.clone(), record.clone());
        Follower::new(&one).changes(&one, usize::MAX, server.clock())
    };
    let mut all: Vec<_> = table.iter().map(encode).collect();
    all.sort();
    all
}

proptest! {
    #[test]
    fn a_copy_that_has_caught_up_equals_its_table(steps in steps()) {
        let (mut table, mut copy, mut follower) = (Table::default(), Table::default(), Follower::default());
        let (mut sessions, budget, any) = ([None, None, None], config().budget, subscribed(1));
        for (number, step) in steps.into_iter().enumerate() {
            let (Step::Start(at) | Step::End(at) | Step::Store(at) | Step::Visit(at) | Step::Copy(at)) = step;
            let key = Bytes::from(at.to_string());
            match (step, sessions.get_mut(at).and_then(Option::as_mut)) {
                (Step::Copy(enough), _) => {
                    copy.apply(&follower.changes(&table, enough, any.clock()), &budget, any.clock()).unwrap();
                    continue;
                }
                (Step::Start(_), _) => {
                    let mut server = subscribed(1);
                    server.codec.go_offline();
                    let record = Record::new(Status::default(), server.codec.state(false, any.clock()));
                    sessions[at] = Some((table.insert(key.clone(), record), server));
                }
                (Step::End(_), _) => (_, sessions[at]) = (table.remove(&key), None),
                (Step::Store(_), Some((serial, server))) => {
                    server.deliver("t", &entry(&[("mqtt-qos", b"1")], number.to_string().as_bytes()), None);
                    table.update(&key, *serial, |record| server.codec.save_messages(record));
                }
                (Step::Visit(_), Some((serial, server))) => {
                    server.resume(&connect_v3());
                    server.codec.go_offline();
                    table.update(&key, *serial, |record| {
                        record.set_head(Record::new(Status::default(), server.codec.state(false, any.clock())));
                        server.codec.save_messages(record);
                    });
                }
                (_, None) => {}
            }
            follower.note(&key);
        }
        while !follower.is_current() {
            copy.apply(&follower.changes(&table, 1, any.clock()), &budget, any.clock()).unwrap();
        }
        prop_assert_eq!(contents(&copy, &any), contents(&table, &any));
        prop_assert_eq!(copy.state_bytes(), table.state_bytes());
    }
}
