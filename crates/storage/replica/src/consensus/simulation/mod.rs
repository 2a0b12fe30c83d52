//! Replicas in virtual time, with seeded faults. It runs the real core, files, recovery, compaction and copying.
//!
//! `SINEW_SEEDS=0..20000` selects other seeds than the default ones.

mod checks;
mod damage;
mod faults;
mod keys;
mod node;
mod world;

use std::ops::Range;
use std::panic::catch_unwind;

use self::world::World;
use crate::bugs::{Bug, PLANTED};
use crate::size::size;

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("SINEW_SEEDS") else { return 0..size(10, 100) };
    let (from, to) = text.split_once("..").expect("SINEW_SEEDS is FROM..TO");
    from.parse().expect("a number")..to.parse().expect("a number")
}

fn simulate(seed: u64) -> Result<checks::Totals, String> {
    catch_unwind(|| faults::run(World::new(seed))).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
        format!("seed {seed}: {}", text.unwrap_or("panic"))
    })
}

#[test]
fn no_fault_loses_or_changes_a_committed_batch() {
    let (mut totals, mut failures) = (checks::Totals::new(), Vec::new());
    for seed in seeds() {
        match simulate(seed) {
            Ok(counts) => counts.into_iter().for_each(|(name, count)| *totals.entry(name).or_default() += count),
            Err(failure) => failures.push(failure),
        }
    }
    println!("{totals:?}");
    assert!(failures.is_empty(), "{failures:#?}");
    if seeds().count() >= 100 {
        let events =
            ["batches", "catch-ups", "changes", "crashes", "fetches", "leaders", "reads", "rewrites", "switches"];
        let damage = ["damaged tables", "deletions", "flips", "older copies", "truncations", "wipes", "zeroed ends"];
        for name in events.into_iter().chain(damage) {
            assert!(totals.contains_key(name), "no seed had {name}");
        }
    }
}

#[test]
fn three_of_five_replicas_elect_a_leader_within_one_and_a_half_seconds() {
    for seed in 0..size(50, 1_000) {
        let millis = faults::failover_ms(World::new(seed));
        assert!(millis <= 1_500, "seed {seed}: the election took {millis} ms");
    }
}

#[test]
fn a_replica_on_a_slow_link_is_sent_what_it_has_missed_once() {
    for seed in 0..6 {
        let bytes = faults::catch_up_bytes(World::new(seed));
        assert!((4_000_000..4_100_000).contains(&bytes), "seed {seed}: {bytes} bytes");
    }
}

#[test]
fn replicas_whose_histories_differ_say_so_when_they_meet() {
    for seed in seeds() {
        assert!(catch_unwind(|| damage::split_history(World::new(seed))).is_ok(), "seed {seed}");
    }
}

#[test]
fn a_seed_always_gives_the_same_run() {
    assert_eq!(simulate(7), simulate(7));
}

#[test]
#[ignore = "slow"]
fn every_planted_bug_is_found() {
    for bug in [
        Bug::LeaderCountsUnsyncedCopy,
        Bug::AcknowledgementBeforeSync,
        Bug::VoteBeforeSync,
        Bug::SoleVoterSendsBeforeSync,
        Bug::OnlyNewMajorityCounts,
        Bug::DamagedReplicaKeepsId,
        Bug::CommitIndexNotStored,
        Bug::ReadWithoutLeader,
        Bug::LostTailTakenForTornWrite,
    ] {
        PLANTED.set(Some(bug));
        let found = (0..300).find_map(|seed| Some((seed, simulate(seed).err()?)));
        PLANTED.set(None);
        let (seed, failure) = found.unwrap_or_else(|| panic!("{bug:?} was not found"));
        println!("{bug:?}: {failure}");
        simulate(seed).expect("the seed passes without the bug");
    }
}
