//! The configurations of Mosquitto and nats-server, with the files that they name. The crate's property test runs the
//! same function.
#![no_main]

#[path = "../../crates/adapters/import/tests/import/any_input.rs"]
mod any_input;

libfuzzer_sys::fuzz_target!(|input: &[u8]| any_input::exercise(input));
