//! Providers whose weights differ.

use std::time::{Duration, Instant};

use proptest::prelude::*;
use sinew_services::choice::{BalanceConfig, Balancer, Candidate, Choice, InstanceId, Outcome};
use sinew_wire::call::Strategy as How;
use sinew_wire::{PeerId, ProviderHealth};

const CALLS: usize = 4_000;

const STRATEGIES: [How; 4] = [How::Balanced, How::Fastest, How::RoundRobin, How::Sticky];

/// The provider of each call. The first provider is local, and the fastest.
fn picks(weights: &[u16], strategy: How, seed: u64) -> Vec<Option<usize>> {
    let now = Instant::now();
    let node = PeerId::from_public_key([1; 32]);
    let candidate = |(id, weight): (u64, &u16)| Candidate {
        local: id == 0,
        weight: *weight,
        ..Candidate::new(InstanceId { node, id })
    };
    let mut balancer = Balancer::new(BalanceConfig::default(), seed);
    balancer.set(&(0..).zip(weights).map(candidate).collect::<Vec<_>>(), now);
    assert_eq!(balancer.choose_all(now).count(), weights.len());

    let call = |key: usize| {
        let pick = balancer.choose(Choice { strategy, key: &key.to_le_bytes() }, &[], now)?;
        let latency = Duration::from_millis(if pick.id.id == 0 { 1 } else { 20 });
        balancer.started(&pick, now);
        balancer.finished(&pick, Outcome::Success { latency, load: 1, health: ProviderHealth::Good }, now);
        Some(pick.id.id as usize)
    };
    (0..CALLS).map(call).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn each_weight_gets_its_share(
        weights in prop::collection::vec(prop::sample::select(vec![0_u16, 5, 50, 100]), 0..4),
        strategy in prop::sample::select(STRATEGIES.to_vec()),
        seed: u64,
    ) {
        let weights = [&[5, 100], &weights[..]].concat();
        let picks = picks(&weights, strategy, seed);
        let total = f64::from(weights.iter().sum::<u16>());

        for weight in [0, 5, 50, 100] {
            let expected = f64::from(weights.iter().filter(|other| **other == weight).sum::<u16>()) / total;
            let got = picks.iter().filter(|pick| weights[pick.unwrap()] == weight).count() as f64 / CALLS as f64;
            // The ring itself spreads keys only almost evenly.
            let tolerance = 0.1 * expected.sqrt() * if strategy == How::Sticky { 2.0 } else { 1.0 };
            prop_assert!((got - expected).abs() <= tolerance, "weight {}: {} for {}", weight, got, expected);
        }
    }
}

#[test]
fn equal_weights_change_nothing() {
    for strategy in STRATEGIES {
        assert_eq!(picks(&[7, 7, 7], strategy, 1), picks(&[100, 100, 100], strategy, 1), "{strategy:?}");
    }
}

#[test]
fn a_weight_of_zero_is_no_last_resort() {
    for strategy in STRATEGIES {
        assert!(picks(&[0, 0], strategy, 1).iter().all(Option::is_none), "{strategy:?}");
        assert!(picks(&[0, 1], strategy, 1).iter().all(|pick| *pick == Some(1)), "{strategy:?}");
    }
}

#[test]
fn a_heavier_canary_only_takes_keys() {
    let (before, after) = (picks(&[100, 100, 5], How::Sticky, 1), picks(&[100, 100, 20], How::Sticky, 2));
    let moved: Vec<_> = before.iter().zip(&after).filter(|(before, after)| before != after).collect();
    assert!(!moved.is_empty() && moved.iter().all(|(_, after)| **after == Some(2)));
}
