//! Every decoder of `sinew-access`: list, signature, proof, certificate, logins, the messages between nodes, and the
//! invite, join, realm key and password files. None may panic or accept a forgery. The crate's property test runs the
//! same function.
#![no_main]

#[path = "../../crates/base/access/tests/access/decoders.rs"]
mod decoders;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    decoders::exercise(input);
    // A client's `NAME.id`.
    let _parsed = sinew_link::Identity::parse(&String::from_utf8_lossy(input));
});
