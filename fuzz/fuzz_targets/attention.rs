//! Intervals and demand as text: no panic, and whatever is accepted survives being written and read again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use sinew_core::{Advice, Interval};

fuzz_target!(|bytes: &[u8]| {
    if let Ok(every) = String::from_utf8_lossy(bytes).parse::<Interval>() {
        assert_eq!(every.to_string().parse(), Ok(every));
    }
    if let Some(advice) = Advice::parse(bytes) {
        assert_eq!(Advice::parse(advice.to_string().as_bytes()), Some(advice));
    }
});
