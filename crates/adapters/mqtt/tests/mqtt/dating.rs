//! What orders two connections when their dates cannot, because a clock was ahead.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use sinew_mqtt::saved::{Clock, Past, Seen, Status, Table};

use crate::exercise::config;
use crate::support::{Server, connect_v3};

const KEY: Bytes = Bytes::from_static(b"key");
const MINUTE: Duration = Duration::from_secs(60);

fn clock() -> Clock {
    Server::connected(&connect_v3()).clock()
}

#[test]
fn only_a_later_connection_resets_the_age() {
    let start = clock().now;
    let mut past = Past::default();
    past.note(&KEY, Seen::connection(10), start);
    past.note(&KEY, Seen { ended_ms: 12, ..Seen::connection(10) }, start + MINUTE);
    assert_eq!(past.age(&KEY, start + 2 * MINUTE), 2 * MINUTE);

    past.note(&KEY, Seen::connection(14), start + 2 * MINUTE);
    assert_eq!(past.age(&KEY, start + 3 * MINUTE), MINUTE);
    assert_eq!(past.age(b"unknown", start + 3 * MINUTE), Duration::ZERO);

    past.set_began(&KEY, 10, start);
    assert_eq!(past.age(&KEY, start + 3 * MINUTE), MINUTE);
    past.set_began(&KEY, 14, start);
    assert_eq!(past.age(&KEY, start + 3 * MINUTE), 3 * MINUTE);
}

#[test]
fn an_age_is_never_too_high_after_a_restart() {
    let saved = clock();
    let mut past = Past::default();
    let mut file = BytesMut::new();
    past.note(&KEY, Seen::connection(10), saved.now);
    past.changes(&mut 0, usize::MAX, saved, &mut file);

    // The clock may have been set while the node was down.
    let started = Clock { now: saved.now + MINUTE, unix_ms: saved.unix_ms + 3_600_000 };
    let mut table = Table::default();
    table.apply(&file, &config().budget, started).unwrap();
    assert!(table.past.age(&KEY, started.now) <= MINUTE);
}

#[test]
fn a_new_date_takes_a_clean_start_and_the_end_of_the_connection_along() {
    let mut clean = Status { used_ms: 11, cleared_ms: 10, ..Status::default() };
    clean.redate(20);
    assert_eq!((clean.used_ms, clean.cleared_ms), (21, 20));

    let mut resumed = Status { used_ms: 10, cleared_ms: 4, ..Status::default() };
    resumed.redate(20);
    resumed.redate(16);
    assert_eq!((resumed.used_ms, resumed.cleared_ms), (20, 4));
}
