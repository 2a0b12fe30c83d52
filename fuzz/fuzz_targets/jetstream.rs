//! The subjects, JSON and headers of JetStream's API: no input may make them panic.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| sinew_jetstream::format::fuzz(input));
