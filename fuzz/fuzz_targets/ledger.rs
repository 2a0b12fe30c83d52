//! What other operators send to a ledger: raw bytes, and correctly signed lies. The crate's tests run the same function.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| sinew_ledger::fuzz_messages(input));
