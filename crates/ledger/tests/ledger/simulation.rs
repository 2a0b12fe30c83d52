//! `SINEW_LEDGER_SEEDS=10000` searches wider.

use sinew_ledger::Bug;

use crate::world::{Failure, Setting, World};

fn seeds(usual: u64) -> std::ops::Range<u64> {
    0..std::env::var("SINEW_LEDGER_SEEDS").map_or(usual, |seeds| seeds.parse().unwrap())
}

fn holds(size: u8, usual_seeds: u64) {
    let (mut fast, mut ordinary, mut late, mut crashes, mut proofs) = (0, 0, 0, 0, 0);
    for seed in seeds(usual_seeds) {
        let outcome = World::run(Setting::of(size), seed).unwrap_or_else(|failure| panic!("seed {seed}: {failure:?}"));
        for decided in &outcome.chain {
            *if decided.certificate.is_fast() { &mut fast } else { &mut ordinary } += 1;
            late += usize::from(decided.certificate.0[0].statement.round > 0);
        }
        (crashes, proofs) = (crashes + outcome.crashes, proofs + outcome.proofs);
    }
    println!(
        "n={size}: {fast} fast, {ordinary} ordinary, of those {late} after round 0; {crashes} crashes, {proofs} proofs"
    );
    assert!([fast, ordinary, late, crashes, proofs].iter().all(|count| *count > 0), "the runs miss a case");
}

#[test]
fn four_agree_and_decide_despite_a_liar_and_crashes() {
    holds(4, 100);
}

#[test]
fn seven_agree_and_decide_despite_two_liars_and_crashes() {
    holds(7, 20);
}

fn finds(setting: Setting, expected: &Failure) {
    let seed = (0..2_000).find(|seed| World::run(setting, *seed).err().as_ref() == Some(expected));
    println!("{setting:?}: {expected:?} with seed {seed:?}");
    assert!(seed.is_some(), "{setting:?} went unnoticed");
}

#[test]
fn each_unsafe_rule_is_found() {
    for bug in [Bug::FastOnQuorum, Bug::NoJustification, Bug::RememberedValidity] {
        for size in [4, 7] {
            finds(Setting { bug: Some(bug), ..Setting::of(size) }, &Failure::TwoValues);
        }
    }
}

#[test]
fn sending_before_syncing_is_found() {
    finds(Setting { skips_sync: true, ..Setting::of(4) }, &Failure::SignedTwice);
}

#[test]
fn the_fast_path_saves_a_hop() {
    for size in [4, 13] {
        let median = |fast_path| {
            let setting = Setting { calm: Some(25), fast_path, entries: 4 * usize::from(size), ..Setting::of(size) };
            let mut outcome = World::run(setting, 0).unwrap();
            assert_eq!(outcome.chain.len(), setting.entries, "an idle ledger has made batches");
            assert!(outcome.chain.iter().all(|decided| decided.certificate.is_fast() == fast_path));
            outcome.latencies.sort_unstable();
            outcome.latencies[setting.entries / 2]
        };
        assert_eq!((median(true), median(false)), (50, 75));
    }
}
