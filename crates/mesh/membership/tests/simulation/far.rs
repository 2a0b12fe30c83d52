//! Members that are far away, or whose answers wait behind their data.

use std::time::Duration;

use sinew_membership::MembershipConfig;

use crate::world::World;
use crate::world::net::Net;

const STEP: Duration = Duration::from_millis(250);

/// Nodes that have had time to meet and to measure.
fn realm(seed: u64, nodes: usize, round_trip_ms: u64) -> World {
    let one_way = round_trip_ms * 500;
    let net = Net { loss: 0.0, duplicates: 0.0, delay: (one_way, one_way * 11 / 10), cuts: Default::default() };
    let mut world = World::new(seed, nodes, net, MembershipConfig::new("simulated"));
    world.start(0, &[]);
    for node in 1..nodes {
        world.start(node, &[0]);
    }
    world.run(Duration::from_secs(40));
    world
}

#[test]
#[ignore = "slow"]
fn a_far_member_is_never_suspected_and_its_death_is_noticed() {
    for (seed, nodes, round_trip) in
        (0..10).flat_map(|seed| [(seed, 2, 600), (seed, 5, 600), (seed, 2, 2_000), (seed, 5, 2_000)])
    {
        let (mut world, case) =
            (realm(seed, nodes, round_trip), format!("seed {seed}, {nodes} nodes, {round_trip} ms"));
        for _ in 0..240 {
            world.run(STEP);
            for node in &world.nodes {
                assert_eq!(node.view.len(), nodes - 1, "{case}");
                assert_eq!(node.membership.as_ref().expect("runs").suspects().count(), 0, "{case}");
            }
        }
        assert!(world.nodes.iter().all(|node| node.lost.is_empty()), "{case}");
        world.crash(0);
        world.run(Duration::from_millis(round_trip * 35));
        assert!(world.nodes[1..].iter().all(|node| node.view.len() == nodes - 2), "{case}");
    }
}

#[test]
fn a_member_whose_data_arrives_has_not_failed() {
    let mut world = realm(1, 2, 1);
    let other = world.nodes[1].membership.as_ref().expect("runs").record().peer();
    world.cut(0, 1);
    world.cut(1, 0);
    for _ in 0..120 {
        world.run(STEP);
        world.nodes[0].membership.as_mut().expect("runs").heard(other, world.now);
    }
    assert!(world.nodes[0].lost.is_empty());
    world.run(Duration::from_millis(4_100));
    assert!(world.nodes[0].view.is_empty(), "it has been silent for the time of a suspicion");
}
