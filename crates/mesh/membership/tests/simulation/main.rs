//! The membership in a simulated realm: virtual time, everything drawn from a seed, and a network that loses, delays,
//! repeats, reorders and cuts; nodes that crash, leave, come back, and get no CPU.
//!
//! `SINEW_SEEDS` sets the number of seeds for small realms, and `SINEW_SEED` selects one. See
//! `docs/internals/simulation.md`.

mod apart;
mod back;
mod broadcasts;
mod far;
mod invariants;
mod large;
mod providers;
mod returns;
mod scenario;
#[path = "../../../../../tests/harness/size.rs"]
mod size;
mod trees;
mod world;

use std::time::Duration;

use scenario::Scenario;

use crate::size::size;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs seeds until one fails, and says how to run that one again.
fn run(test: &str, seeds: impl Iterator<Item = u64>, scenario: impl Fn(u64) -> Scenario) {
    let only = number("SINEW_SEED");
    for seed in seeds.filter(|seed| only.is_none_or(|only| only == *seed)) {
        let scenario = scenario(seed);
        if let Err(wrong) = scenario.run() {
            panic!(
                "seed {seed}, {} nodes: {wrong}\nrepeat it: SINEW_SEED={seed} cargo test -p sinew-membership --test simulation {test} -- --include-ignored",
                scenario.nodes
            );
        }
    }
}

/// A quarter of the seeds for small realms: four tests, so that they run side by side.
fn small(test: &str, quarter: u64) {
    let default = size(40, 1_000);
    let most = number("SINEW_SEED").map_or(0, |seed| seed + 1).max(number("SINEW_SEEDS").unwrap_or(default));
    run(test, (0..most).filter(|seed| seed % 4 == quarter), Scenario::small);
}

#[test]
fn small_realms_a() {
    small("small_realms_a", 0);
}

#[test]
fn small_realms_b() {
    small("small_realms_b", 1);
}

#[test]
fn small_realms_c() {
    small("small_realms_c", 2);
}

#[test]
fn small_realms_d() {
    small("small_realms_d", 3);
}

#[test]
fn a_hundred_nodes() {
    run("a_hundred_nodes", 0..size(2, 4), |seed| Scenario::large(seed, 100));
}

#[test]
#[ignore = "slow"]
fn a_thousand_nodes() {
    let mut world = Scenario::huge(0).run().expect("no rule is broken");
    world.net.loss = 0.0;
    world.run(world::connections::IDLE + Duration::from_secs(5));

    // All have started at the same moment, and met many on the way to their places on the rings.
    let handshakes = world.connections.handshakes;
    println!("{handshakes} handshakes");
    assert!(handshakes < 15 * 1_000);
    assert_eq!(world.connections.most(world.now), 4);
}
