//! The header of a WebSocket frame. One that is accepted reads the same after it was written again.
#![no_main]

#[allow(dead_code, reason = "the handshake is not fuzzed")]
#[path = "../../crates/base/link/src/web/frame.rs"]
mod frame;

use frame::Header;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let Ok(Some((header, len))) = Header::parse(input) else { return };
    assert!(matches!(Header::parse(&input[..len - 1]), Ok(None)));

    let mut written = bytes::BytesMut::new();
    header.write(&mut written);

    let (again, len) = Header::parse(&written).unwrap().unwrap();
    assert_eq!(len, written.len());
    assert_eq!(format!("{again:?}"), format!("{header:?}"));
});
