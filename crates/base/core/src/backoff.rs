use std::time::Duration;

/// The delay after `failures` failures in a row: `first` after one, and twice as long after each further one, up to
/// `longest`. The caller adds jitter.
pub fn backoff(first: Duration, failures: u32, longest: Duration) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1))).min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_doubles_up_to_the_longest_and_never_overflows() {
        let millis = |failures| backoff(Duration::from_millis(250), failures, Duration::from_secs(3)).as_millis();
        assert_eq!([0, 1, 2, 3, 4, 5, 33, u32::MAX].map(millis), [250, 250, 500, 1_000, 2_000, 3_000, 3_000, 3_000]);
    }
}
