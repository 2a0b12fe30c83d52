//! Piece frames: never a panic, the data lies within a bounded run, and what was decoded encodes to the same bytes.
#![no_main]

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use sinew_wire::HEADER_LEN;
use sinew_wire::piece::{MAX_TOTAL, PieceHeader, SLOTS};

fuzz_target!(|body: &[u8]| {
    let Ok((header, data)) = PieceHeader::decode(body) else { return };
    assert!(usize::from(header.slot) < SLOTS);
    assert!(header.total as usize <= MAX_TOTAL);
    assert!(header.offset as usize + data.len() <= header.total as usize);

    let mut frame = BytesMut::new();
    header.encode(data.len(), &mut frame);
    frame.extend_from_slice(data);
    assert_eq!(&frame[HEADER_LEN..], body);
});
