//! Random choices of members.

use chacha20::ChaCha8Rng;
use rand_core::Rng;
use sinew_wire::PeerId;

/// A random sample without replacement.
pub(crate) fn sample(from: &[PeerId], wanted: usize, rng: &mut ChaCha8Rng) -> Vec<PeerId> {
    // Floyd's algorithm, which needs only `wanted` draws.
    let wanted = wanted.min(from.len());
    let mut chosen: Vec<usize> = Vec::with_capacity(wanted);
    for top in from.len() - wanted..from.len() {
        let drawn = usize::try_from(rng.next_u64() % (top as u64 + 1)).unwrap_or(top);
        chosen.push(if chosen.contains(&drawn) { top } else { drawn });
    }
    chosen.into_iter().filter_map(|index| from.get(index).copied()).collect()
}
