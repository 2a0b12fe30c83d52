//! The notes with which nodes spread retained values.

use bytes::BytesMut;
use proptest::prelude::*;
use sinew_wire::PeerId;
use sinew_wire::retained::{Record, Stamp};
use sinew_wire::spread::{Cause, MAX_LIST, Note, Place, Shared};
use sinew_wire::stamps::{StampReader, StampWriter, Stamped};

#[test]
fn notes_keep_their_layout_and_are_refused_when_cut_short() {
    let stamp = Stamp { time: 5, node: PeerId::from_public_key([9; 32]) };
    let record = Record { stamp, publisher: stamp.node, instance: 1, seq: 2, expires: 0, topic: "a", entry: &[0; 8] };
    let mut encoded_record = BytesMut::new();
    record.encode(&mut encoded_record);

    let five = 5_u64.to_le_bytes();
    let place = Place { walk: 3, topic: "a" };
    let notes: [(Note<'_>, &[&[u8]]); 14] = [
        (Note::Value(Cause::Own, record), &[&[0, 0], &encoded_record]),
        (Note::Offer(Cause::Update, stamp, "a"), &[&[1, 1], &five, &[9; 32], b"\x01\0a"]),
        (Note::Want(Cause::Repair, "a"), &[&[2, 2], b"\x01\0a"]),
        (Note::Compare { with_recent: true, sum: 5 }, &[&[3, 1], &five]),
        (Note::Flush(5), &[&[6], &five]),
        (Note::Flushed(5), &[&[7], &five]),
        (Note::HandOver, &[&[8]]),
        (Note::TakenOver, &[&[9]]),
        (Note::Compared(5), &[&[12], &five]),
        (Note::Shared(Shared { before: 5, confirmed: 0 }), &[&[13], &five, &[0; 8]]),
        (Note::Forgotten(stamp, "a"), &[&[14], &five, &[9; 32], b"\x01\0a"]),
        (
            Note::List { number: 5, with_recent: true, from: place, sums: &[[7; 8]; 256] },
            &[&[10], &five, b"\x01\x03\0\0\0\x01\0a", &[7; 2_048]],
        ),
        (Note::Stamps { number: 5, next: None, list: &[] }, &[&[11], &five, &[0; 5]]),
        (
            Note::Stamps { number: 5, next: Some(place), list: b"xy" },
            &[&[11], &five, b"\x01\x03\0\0\0\x01\0a", b"\x02\0\0\0xy"],
        ),
    ];

    for (note, layout) in notes {
        let mut encoded = BytesMut::new();
        note.encode(&mut encoded);
        assert_eq!(encoded, layout.concat());

        let mut rest = &encoded[..];
        assert_eq!(Note::decode(&mut rest), Ok(note));
        assert!(rest.is_empty());
        assert!((0..encoded.len()).all(|len| Note::decode(&mut &encoded[..len]).is_err()));
    }
    assert!(Note::decode(&mut &[15][..]).is_err());
}

#[test]
fn a_list_of_stamps_has_a_bound() {
    for (len, is_valid) in [(MAX_LIST, true), (MAX_LIST + 1, false)] {
        let mut encoded = BytesMut::new();
        Note::Stamps { number: 1, next: None, list: &vec![0; len] }.encode(&mut encoded);
        assert_eq!(Note::decode(&mut &encoded[..]).is_ok(), is_valid);
    }
}

fn stamped(topic: &str, time: u64, node: u8, record_len: u32) -> Stamped<'_> {
    Stamped { topic, stamp: Stamp { time, node: PeerId::from_public_key([node; 32]) }, record_len }
}

#[test]
fn a_list_of_stamps_keeps_its_layout() {
    let mut list = StampWriter::default();
    list.push(stamped("a.b", 5, 9, 300));
    list.push(stamped("a.c", 3, 9, 1));
    assert_eq!(list.as_bytes(), [&b"\0\x03a.b\0"[..], &[9; 32], &[10, 0xac, 2], b"\x02\x01c\0\x03\x01"].concat());
}

#[test]
fn malformed_stamps_are_refused() {
    let with_node = |start: &[u8], end: &[u8]| [start, &[9; 32], end].concat();
    assert!(StampReader::new(&with_node(b"\0\x01a\0", &[0, 0])).read().is_ok());

    for (list, fault) in [
        (with_node(b"\x01\x01a\0", &[0, 0]), "shares a byte with no topic"),
        (with_node(b"\0\x01\xff\0", &[0, 0]), "is not UTF-8"),
        (with_node(b"\0\x01a\x01", &[0, 0]), "skips a node"),
        (with_node(b"\0\x01a\0", &[0]), "is cut short"),
        (with_node(b"\0\x01a\0", &[0, 0xff, 0xff, 0xff, 0xff, 0x10]), "has too long a record"),
        (vec![0x80; 20], "has an endless number"),
    ] {
        assert!(StampReader::new(&list).read().is_err(), "{fault}");
    }
}

proptest! {
    #[test]
    fn stamps_survive_their_list(
        entries in prop::collection::vec(("[aäö.]{0,6}", any::<u64>(), 0..4_u8, any::<u32>()), 0..20),
    ) {
        let entries = entries.iter().map(|(topic, time, node, len)| stamped(topic, *time, *node, *len));
        let mut list = StampWriter::default();
        entries.clone().for_each(|entry| list.push(entry));

        let mut reader = StampReader::new(list.as_bytes());
        for entry in entries {
            prop_assert_eq!(reader.read(), Ok(Some(entry)));
        }
        prop_assert_eq!(reader.read(), Ok(None));
    }
}
