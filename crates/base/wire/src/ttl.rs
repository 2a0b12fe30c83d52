//! The time to live of a message, in milliseconds. 0 stands for none.
//!
//! The header of a run has 32 bits for it, which hold 49.7 days. For a longer time the header has [`LONG`], and a
//! [`Timing::ExpiresLate`](crate::Timing::ExpiresLate) in front of the run has the time itself. Wherever the time
//! cannot be carried, the message expires late or never, but not early.

use std::time::Duration;

use crate::Features;

/// The longest time that is counted: 200 years. Every clock can add that much.
pub const MAX: u64 = 200 * 365 * 24 * 60 * 60 * 1_000;

/// In a field of 32 bits: at least this long. Clients without [`Features::RELEASE_0_1_7`] also send it for any longer time.
pub const LONG: u32 = u32::MAX;

/// Rounds up to at least 1 ms. A time beyond [`MAX`] becomes none.
pub fn of(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).map_or(0, |millis| bounded(millis.max(1)))
}

/// Turns a time beyond [`MAX`] into none.
pub const fn bounded(millis: u64) -> u64 {
    if millis > MAX { 0 } else { millis }
}

/// Whether a field of 32 bits cannot hold the time.
pub const fn is_long(millis: u64) -> bool {
    millis >= LONG as u64
}

/// Whether a peer with these features can be told the time. If not, it gets the message without one.
pub const fn reaches(millis: u64, features: Features) -> bool {
    !is_long(millis) || features.contains(Features::RELEASE_0_1_7)
}

/// The value for a field of 32 bits.
pub const fn narrow(millis: u64) -> u32 {
    if is_long(millis) { LONG } else { millis as u32 }
}

/// The longest time that a field of 32 bits may stand for.
pub const fn widen(field: u32) -> u64 {
    if field == LONG { MAX } else { field as u64 }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_conversion_shortens_a_time(seconds: u64, shift in 0..64, nanos in 0..1_000_000_000_u32) {
            let asked = Duration::new(seconds >> shift, nanos);
            for millis in [of(asked), widen(narrow(of(asked)))] {
                prop_assert!(millis <= MAX);
                prop_assert!(Duration::from_millis(millis) >= asked || (millis == 0 && asked.as_millis() >= MAX.into()));
            }
        }
    }
}
