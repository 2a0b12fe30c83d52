//! A question, and another node's answer to a search. A property test of `sinew-search` runs the same function.
#![no_main]

#[path = "../../crates/messaging/search/tests/search/untrusted.rs"]
mod untrusted;

libfuzzer_sys::fuzz_target!(|input: &[u8]| untrusted::check(input));
