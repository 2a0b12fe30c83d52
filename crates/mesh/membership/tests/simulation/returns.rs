//! What the return of nodes that were cut off costs the others.

use std::ops::Range;

use sinew_membership::Event;

use crate::large::{SECOND, announce, converges, realm};
use crate::size::size;
use crate::world::World;
use crate::world::keys::peer;

/// Cuts the first nodes off from the others.
fn part(world: &mut World, apart: usize, nodes: usize) {
    for (one, other) in (0..apart).flat_map(|one| (apart..nodes).map(move |other| (one, other))) {
        world.cut(one, other);
        world.cut(other, one);
    }
}

fn renewals(world: &World, nodes: Range<usize>) -> u64 {
    world.nodes[nodes].iter().filter_map(|node| node.membership.as_ref()).map(|one| one.counters().renewals).sum()
}

#[test]
fn only_the_nodes_that_were_cut_off_take_a_new_identity() {
    let cases = [(3, 1, 15), (8, 1, 30), (8, 3, 30), (30, 1, 12), (30, 1, 20), (30, 1, 60), (30, 4, 40)];
    for (nodes, apart, seconds) in cases {
        for seed in 0..size(1, 10) {
            let mut world = realm(seed, nodes, 1);
            part(&mut world, apart, nodes);
            world.run(seconds * SECOND);
            announce(&mut world, nodes - 1, 3);
            world.heal();
            converges(&mut world, 5 * SECOND);

            let case = format!("seed {seed}: {apart} of {nodes} apart for {seconds} s");
            assert_eq!(renewals(&world, apart..nodes), 0, "{case}");
            assert!(renewals(&world, 0..apart) <= 2 * apart as u64, "{case}");
        }
    }
}

#[test]
fn equal_halves_and_three_thirds_become_one_realm() {
    for (nodes, parts) in [(4, 2), (6, 3), (40, 2), (60, 3)] {
        for seed in 0..size(1, 5) {
            let mut world = realm(seed, nodes, 1);
            for (one, other) in (0..nodes).flat_map(|one| (0..nodes).map(move |other| (one, other))) {
                if one % parts != other % parts {
                    world.cut(one, other);
                }
            }
            world.run(40 * SECOND);
            (0..parts).for_each(|node| announce(&mut world, node, 3));

            world.heal();
            converges(&mut world, 8 * SECOND);

            // Each may have missed messages, and learns it in this way.
            assert!((0..nodes).all(|node| renewals(&world, node..node + 1) > 0), "seed {seed}: {nodes} in {parts}");
        }
    }
}

#[test]
fn a_member_that_has_died_meanwhile_stays_down() {
    for nodes in [6, 30] {
        let mut world = realm(1, nodes, 1);
        part(&mut world, 1, nodes);
        world.run(40 * SECOND);
        world.crash(2);
        world.leave(3);
        world.run(15 * SECOND);

        world.told.clear();
        world.heal();
        converges(&mut world, 5 * SECOND);

        let is_revived = |event: &Event| matches!(event, Event::Back(of) if [peer(2), peer(3)].contains(&of.peer()));
        assert!(!world.told.iter().any(|told| is_revived(&told.event)), "{nodes} nodes");
    }
}

#[test]
fn a_member_comes_back_only_with_its_current_record() {
    let mut world = realm(1, 30, 1);
    part(&mut world, 1, 30);
    world.run(60 * SECOND);
    (1..30).for_each(|node| announce(&mut world, node, 2));
    world.run(SECOND);

    world.told.clear();
    world.heal();
    converges(&mut world, 5 * SECOND);

    let versions = world.told.iter().filter(|told| told.node == 0).filter_map(|told| match &told.event {
        Event::Back(record) => Some((record.version, world.nodes[world.index(&record.peer())?].version)),
        _ => None,
    });
    assert_eq!(versions.filter(|(held, current)| held == current).count(), 29);
}

#[test]
fn the_survivors_of_a_great_crash_agree() {
    for seed in 0..size(1, 10) {
        let mut world = realm(seed, 60, 0);
        (0..50).for_each(|node| world.crash(node));
        converges(&mut world, 30 * SECOND);
    }
}
