//! A whole MQTT session, and the record of a retained value. The codec's property test runs the same function.
#![no_main]

#[path = "../../crates/adapters/mqtt/tests/mqtt/exercise.rs"]
mod exercise;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    exercise::exercise(input);
    let _ = sinew_wire::retained::Record::decode(&mut &input[..]);
    let _ = sinew_wire::spread::Note::decode(&mut &input[..]);

    let mut stamps = sinew_wire::stamps::StampReader::new(input);
    while let Ok(Some(_)) = stamps.read() {}
});
