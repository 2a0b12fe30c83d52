//! Messages between replicas, and corrupted log files. The unit tests of both crates run the same functions.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    sinew_replica::fuzz_envelope(input);
    sinew_store::fuzz_files(input).expect("one damaged file can always be salvaged");
});
