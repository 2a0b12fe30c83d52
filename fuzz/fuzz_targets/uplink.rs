//! The greeting, frames and messages of an uplink. A test of `sinew-uplink` runs the same function.
#![no_main]

#[path = "../../crates/sites/uplink/tests/uplink/untrusted.rs"]
mod untrusted;

libfuzzer_sys::fuzz_target!(|input: &[u8]| untrusted::check(input));
