//! Keeps refused leaves from flooding the hub's log. Such a leaf dials again every few seconds.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use sinew_wire::{PeerId, stable_hash};

/// A leaf's refusal for one reason is logged once in this time.
const PERIOD: Duration = Duration::from_secs(3_600);

/// The most refusals that are logged in one period. The metric counts all of them.
const MAX_LOGGED: usize = 1_000;

#[derive(Debug, Default)]
pub(crate) struct Refusals {
    period_ends: Option<Instant>,
    /// The leaves, with the hashes of the reasons.
    logged: HashSet<(PeerId, u64)>,
}

impl Refusals {
    /// Whether to log this refusal.
    pub(crate) fn is_news(&mut self, leaf: PeerId, problem: &str, now: Instant) -> bool {
        if self.period_ends.is_none_or(|end| end <= now) {
            *self = Self { period_ends: Some(now + PERIOD), logged: HashSet::new() };
        }
        self.logged.len() < MAX_LOGGED && self.logged.insert((leaf, stable_hash(&[problem.as_bytes()])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_leaf_and_reason_is_logged_once_in_a_period_up_to_a_limit() {
        let (mut refusals, now) = (Refusals::default(), Instant::now());
        let [anna, berta] = [1, 2].map(|key| PeerId::from_public_key([key; 32]));
        let attempts = [(anna, "old"), (anna, "old"), (berta, "old"), (anna, "clone"), (anna, "old")];
        let logged = attempts.map(|(leaf, problem)| refusals.is_news(leaf, problem, now));
        assert_eq!(logged, [true, false, true, true, false]);

        let others = (0..2 * MAX_LOGGED).filter(|number| refusals.is_news(anna, &number.to_string(), now));
        assert_eq!(others.count(), MAX_LOGGED - 3);
        assert!(refusals.is_news(anna, "old", now + PERIOD));
    }
}
