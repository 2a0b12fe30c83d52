//! The frames, batches and snapshots of streams. None may cause a panic, and a restored state must behave like the
//! original. The crate's tests run the same function.
#![no_main]

#[path = "../../crates/storage/stream/tests/stream/decoders.rs"]
mod decoders;

libfuzzer_sys::fuzz_target!(|input: &[u8]| decoders::exercise(input));
