//! The frames of streams. The stored files of `sinew-stream` pin the operations and settings within them.

use bytes::BytesMut;

use super::{assert_plain_enum, hex, unhex};
use crate::stream::{
    Appended, Fetch, List, Operation, Page, Rejection, Replies, Request, Response, Sequence, StreamKind, StreamLimit,
    WhenFull, decode, encode_frame,
};
use crate::{HEADER_LEN, codec};

const ZERO: &str = "0000000000000000";
const A: &str = "0100000000000000 61";

fn assert_bytes(value: &impl serde::Serialize, golden: &str) {
    assert_eq!(hex(&codec::encode(value)), hex(&unhex(golden)));
}

#[test]
fn frame() {
    let mut frame = BytesMut::new();
    encode_frame(9, &Request::Store, b"ab", &mut frame);
    assert_eq!(frame, unhex("13000000 07 00 0900000000000000 04000000 07000000 6162"));
    assert_eq!(decode(&frame[HEADER_LEN..]), Ok((9, Request::Store, &b"ab"[..])));
}

#[test]
fn requests() {
    let a = || "a".to_owned();
    let fetch = Fetch {
        stream: a(),
        stream_id: 2,
        topics: Vec::new(),
        filtered: true,
        from: 3,
        since_ms: 0,
        live_after: 4,
        current_only: false,
        wait: true,
    };
    let fetched = format!("{A} 0200000000000000 {ZERO} 01 0300000000000000 {ZERO} 0400000000000000 00 01");
    let write = Request::Write(Sequence { number: 2, previous: 0, oldest: 1 }, Operation::Remove(a()));
    for (request, golden) in [
        (write, format!("00000000 0200000000000000 {ZERO} 0100000000000000 03000000 {A}")),
        (Request::Fetch(fetch.clone()), format!("01000000 {fetched}")),
        (Request::FetchPages(fetch, 4), format!("0e000000 {fetched} 04")),
        (Request::Replies(a()), format!("14000000 {A}")),
        (Request::Backup { part: 0 }, format!("15000000 {ZERO}")),
        (Request::Get { topic: a(), stale: true }, format!("03000000 {A} 01")),
        (Request::List(List { name: Some(a()), ..List::default() }), format!("04000000 01 {A} 00 {ZERO} 00")),
        (Request::Consumers { stream: a(), after: String::new() }, format!("05000000 {A} {ZERO}")),
        (Request::Prepare { stream: a(), replicas: 3, without: Vec::new() }, format!("06000000 {A} 03 {ZERO}")),
    ] {
        assert_bytes(&request, &golden);
    }
}

#[test]
fn responses() {
    let appended = Appended { first_seq: 2, messages: 3, duplicate: true, session: 0, voters: 5 };
    let page = Page { missed: 2, next: 3, at_end: true, ..Page::default() };
    for (response, golden) in [
        (Response::Done, "00000000".to_owned()),
        (
            Response::Rejected(Rejection::WrongRevision { expected: 0, current: 2 }),
            format!("01000000 06000000 {ZERO} 0200000000000000"),
        ),
        (Response::unavailable("a"), format!("02000000 0b000000 {A}")),
        (Response::Interrupted, "03000000".to_owned()),
        (Response::Appended(appended), format!("04000000 0200000000000000 03000000 01 {ZERO} 05")),
        (Response::Page(page), format!("05000000 {ZERO} 0200000000000000 0300000000000000 01 {ZERO}")),
        (Response::Streams(Vec::new(), None), format!("06000000 {ZERO} 00")),
        (Response::Replicas(Vec::new()), format!("08000000 {ZERO}")),
    ] {
        assert_bytes(&response, &golden);
    }
}

#[test]
fn enums_without_fields() {
    use StreamLimit::{Clients, Consumers, Ids, Keys, OpenWrites, Runs, Streams};
    assert_plain_enum(&[Streams, Consumers, Keys, Ids, Clients, OpenWrites, Runs]);
    assert_plain_enum(&[StreamKind::Stream, StreamKind::Bucket, StreamKind::Queue]);
    assert_plain_enum(&[Replies::Always, Replies::IfUnanswered, Replies::Never]);
    assert_plain_enum(&[WhenFull::DropOldest, WhenFull::Refuse]);
}
