//! How soon two live nodes reunite after declaring each other down.

use std::time::Duration;

use sinew_membership::MembershipConfig;

use crate::world::World;
use crate::world::net::Net;

/// Interval between checks.
const STEP: Duration = Duration::from_millis(50);

/// A pair that loses every fifth packet each way.
fn lossy_pair(seed: u64) -> World {
    let net = Net { loss: 0.2, duplicates: 0.0, delay: (50, 5_000), cuts: Default::default() };
    let mut world = World::new(seed, 2, net, MembershipConfig::new("simulated"));
    world.start(0, &[]);
    world.start(1, &[0]);
    world.run(Duration::from_secs(5));
    assert!(are_one(&world), "seed {seed}: they have not found each other");
    world
}

fn are_one(world: &World) -> bool {
    world.nodes.iter().all(|node| node.view.len() == 1)
}

fn cut(world: &mut World) {
    world.cut(0, 1);
    world.cut(1, 0);
}

/// A typical TCP stall under packet loss is shorter than the suspicion timeout.
#[test]
fn a_standstill_of_three_seconds_is_no_death() {
    for seed in 0..200 {
        let mut world = lossy_pair(seed);
        cut(&mut world);
        world.run(Duration::from_secs(3));
        world.heal();
        world.run(Duration::from_secs(5));
        let lost = world.nodes.iter().filter(|node| !node.lost.is_empty()).count();
        assert_eq!(lost, 0, "seed {seed}: {lost} of 2 took the other for gone");
    }
}

/// No connection event signals that the path works again. Reuniting takes four messages, any of which may be lost.
#[test]
fn who_was_taken_for_gone_is_back_in_about_a_second() {
    let mut took: Vec<Duration> = (0..200).map(back).collect();
    took.sort_unstable();
    let (half, most) = (took[took.len() / 2], took[took.len() * 95 / 100]);
    assert!(half <= Duration::from_millis(1_000), "half of them took up to {half:?}");
    assert!(most <= Duration::from_millis(2_500), "19 of 20 took up to {most:?}");
}

/// After a cut during which both declared each other down.
fn back(seed: u64) -> Duration {
    let mut world = lossy_pair(seed);
    cut(&mut world);
    world.run(Duration::from_secs(12));
    assert!(world.nodes.iter().all(|node| node.view.is_empty()), "seed {seed}: not noticed in 12 s");
    // Vary the phase relative to the periodic work.
    world.run(Duration::from_millis(seed * 37 % 2_000));
    world.heal();
    let healed = world.now;
    while !are_one(&world) {
        assert!(world.now - healed < Duration::from_secs(60), "seed {seed}: never");
        world.run(STEP);
    }
    world.now - healed
}
