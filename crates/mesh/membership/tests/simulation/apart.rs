//! Partitions that outlast what the nodes keep of each other.

use std::sync::Arc;
use std::time::Duration;

use sinew_membership::{Counters, Key, MembershipConfig, NodeInfo, RecordFilter, ServiceSummary, Value};
use sinew_wire::PeerId;

use crate::world::World;
use crate::world::net::Net;

const MINUTE: Duration = Duration::from_secs(60);

/// Four nodes that have run for an hour, and room for more.
fn realm(spare: usize) -> World {
    let net = Net { loss: 0.0, duplicates: 0.0, delay: (50, 5_000), cuts: Default::default() };
    let mut world = World::new(1, 4 + spare, net, MembershipConfig::new("simulated"));

    world.start(0, &[]);
    for node in 1..4 {
        world.start(node, &[0]);
    }

    world.run(60 * MINUTE);
    assert_eq!(world.unconverged(), None);
    world
}

/// Cuts the nodes with even numbers off from the others.
fn halve(world: &mut World) {
    let count = world.nodes.len();
    for from in 0..count {
        for to in (0..count).filter(|to| to % 2 != from % 2) {
            world.cut(from, to);
        }
    }
}

fn counters(world: &World, node: usize) -> Counters {
    world.nodes[node].membership.as_ref().expect("it runs").counters()
}

fn heals_within_two_minutes(world: &mut World) {
    for node in world.alive() {
        assert_eq!(counters(world, node).members, 1);
        assert_eq!(counters(world, node).remembered, 0);
        world.set(node, Key::Service(format!("of.{node}")), Some(Value::Service(ServiceSummary { instances: 1 })));
    }

    world.heal();
    world.run(2 * MINUTE);

    assert_eq!(world.unconverged(), None);
    assert!(world.problems.is_empty(), "{:?}", world.problems);
}

#[test]
#[ignore = "slow"]
fn two_halves_are_one_mesh_after_a_day_apart() {
    let mut world = realm(0);
    halve(&mut world);
    world.run(24 * 60 * MINUTE);

    heals_within_two_minutes(&mut world);
    assert_eq!(counters(&world, 0).lost, 0);
}

#[test]
#[ignore = "slow"]
fn short_lived_nodes_do_not_crowd_out_the_other_half() {
    let mut world = realm(100);
    halve(&mut world);

    for node in 4..104 {
        world.start(node, &[node % 2]);
        world.run(Duration::from_secs(10));
        world.crash(node);
    }
    world.run(20 * MINUTE);
    assert_eq!(counters(&world, 0).lost, 32);

    heals_within_two_minutes(&mut world);
}

struct Revoked(PeerId);

impl RecordFilter for Revoked {
    fn admits(&self, info: &NodeInfo) -> bool {
        self.readmits(info.peer)
    }

    fn readmits(&self, peer: PeerId) -> bool {
        peer != self.0
    }
}

#[test]
fn those_that_left_or_were_revoked_are_forgotten() {
    let mut world = realm(0);
    world.leave(2);
    world.crash(3);
    world.run(20 * MINUTE);
    assert_eq!(counters(&world, 0).lost, 1);

    let filter = Arc::new(Revoked(world.nodes[3].peer));
    world.nodes[0].membership.as_mut().expect("it runs").set_filter(filter);
    world.run(MINUTE);

    assert_eq!(counters(&world, 0).lost, 0);
    assert_eq!(counters(&world, 1).lost, 1);
}
