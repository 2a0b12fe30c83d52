use sinew_wire::live::DELIVER_BOUNDS_US;

/// A quantile of a histogram over [`DELIVER_BOUNDS_US`], interpolated linearly within its bucket. The last bucket
/// yields its lower bound. `None` if the histogram is empty.
pub(crate) fn histogram_quantile(counts: &[u64], share: f64) -> Option<u64> {
    let total = counts.iter().copied().fold(0, u64::saturating_add);
    let rank = (share * total as f64).ceil().max(1.0);
    let mut below = 0.0;
    for (place, n) in counts.iter().enumerate().filter(|(_, n)| **n > 0) {
        let low = place.checked_sub(1).and_then(|place| DELIVER_BOUNDS_US.get(place)).copied().unwrap_or(0);
        let high = DELIVER_BOUNDS_US.get(place).copied().unwrap_or(low);
        let n = *n as f64;
        if below + n >= rank || place + 1 == counts.len() {
            return Some(low + ((rank - below).min(n) / n * (high - low) as f64) as u64);
        }
        below += n;
    }
    None
}
