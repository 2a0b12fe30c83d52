//! The NATS codec: no input and no header may make it panic or write a line that is not its own.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| sinew_nats::fuzz(input, std::time::Instant::now()));
