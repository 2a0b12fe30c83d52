//! Parsing and verifying a peer's certificate never panics, and a valid certificate contains its peer's key.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|der: &[u8]| {
    if let Some(peer) = sinew_link::fuzz_certificate(der) {
        assert!(der.windows(32).any(|bytes| bytes == peer.public_key()));
    }
});
