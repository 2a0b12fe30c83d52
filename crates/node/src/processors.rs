//! How many processors the process may use.

use std::thread::available_parallelism;

use crate::cgroup::Controller;

/// Only cgroup v2 is read. For v1, whose quota spans two files, the standard library's whole number is used.
const CPU: Controller = Controller { name: "cpu", v2: &["cpu.max"], v1: &[] };

/// Processors available to this process, by its affinity and its control group quota. May be fractional.
pub(crate) fn available() -> f64 {
    let whole = available_parallelism().map_or(1, usize::from);
    limit(whole, CPU.read().iter().filter_map(|text| quota(text)))
}

/// Prefers the exact quota to `whole`, for which the standard library rounds it down to an integer of at least 1.
fn limit(whole: usize, quotas: impl Iterator<Item = f64>) -> f64 {
    let whole = whole as f64;
    quotas
        .fold(None, |least: Option<f64>, quota| Some(least.map_or(quota, |least| least.min(quota))))
        .filter(|quota| *quota < whole + 1.0)
        .unwrap_or(whole)
}

/// Converts `QUOTA PERIOD`, both in microseconds, to a number of processors.
///
/// Source: Linux, "Control Group v2", `cpu.max`.
fn quota(text: &str) -> Option<f64> {
    let (time, period) = text.trim().split_once(' ')?;
    let [time, period]: [f64; 2] = [time.parse().ok()?, period.parse().ok()?];
    (time > 0.0 && period > 0.0).then(|| time / period)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_has_the_smallest_share_of_its_groups_and_never_more_than_the_machine() {
        let texts = |texts: &[&str]| texts.iter().filter_map(|text| quota(text)).collect::<Vec<_>>();
        assert_eq!(texts(&["max 100000\n", "50000 100000\n", "300000 200000\n", "", "x y", "1 0"]), [0.5, 1.5]);
        for (whole, quotas, expected) in
            [(1, vec![1.5, 0.5], 0.5), (1, vec![1.5], 1.5), (8, vec![], 8.0), (2, vec![16.0], 2.0), (2, vec![2.0], 2.0)]
        {
            assert_eq!(limit(whole, quotas.iter().copied()), expected, "{whole} {quotas:?}");
        }
    }
}
