//! In a large realm, a record reaches each node once.

use std::time::Duration;

use crate::large::{SECOND, announce, converges, realm};
use crate::world::World;

const NODES: usize = 40;

fn duplicates(world: &World) -> u64 {
    world.nodes.iter().filter_map(|node| node.membership.as_ref()).map(|one| one.counters().duplicates).sum()
}

/// Each node has sent a few records.
fn grown(seed: u64) -> World {
    let mut world = realm(seed, NODES, 1);
    for node in (0..NODES).chain(0..NODES) {
        announce(&mut world, node, 1);
        world.run(SECOND / 2);
    }
    world
}

#[test]
fn a_record_comes_from_one_neighbour_as_fast_as_from_all() {
    let mut world = grown(1);
    let before = duplicates(&world);

    for node in 0..NODES {
        announce(&mut world, node, 2);
        converges(&mut world, Duration::from_millis(100));
        world.run(SECOND);
    }

    // A flood brings each node two duplicates.
    let count = duplicates(&world) - before;
    assert!(count < (NODES * NODES / 10) as u64, "{count} duplicates");
}

#[test]
fn a_crash_that_is_not_known_yet_delays_a_record_by_less_than_half_a_second() {
    let mut world = grown(2);
    world.crash(0);
    (1..NODES).for_each(|node| announce(&mut world, node, 2));
    world.run(SECOND / 2);

    for (holder, origin) in (1..NODES).flat_map(|holder| (1..NODES).map(move |origin| (holder, origin))) {
        let seen = world.nodes[holder].view.get(&world.nodes[origin].peer);
        assert!(seen.is_none_or(|seen| seen.keys == world.nodes[origin].truth), "{holder} lacks the news of {origin}");
    }
}
