//! Realms in which a node is in contact only with its neighbours.

use std::time::Duration;

use sinew_membership::{Event, Key, MembershipConfig, ServiceSummary, Value};

use crate::invariants;
use crate::world::World;
use crate::world::connections::IDLE;
use crate::world::net::Net;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// More keys than a record carries.
const MANY: usize = 30;

/// Nodes that have joined through the first, each with some services, and room for one more.
pub(crate) fn realm(seed: u64, nodes: usize, services: usize) -> World {
    let net = Net { loss: 0.0, duplicates: 0.0, delay: (200, 2_000), cuts: Default::default() };
    let mut world = World::new(seed, nodes + 1, net, MembershipConfig::new("simulated"));
    world.judge = Some(invariants::ignorant);

    for node in 0..nodes {
        world.start(node, if node == 0 { &[] } else { &[0] });
        announce(&mut world, node, services);
        world.run(Duration::from_millis(2));
    }

    converges(&mut world, 10 * SECOND + IDLE);
    world.told.clear();
    world
}

pub(crate) fn announce(world: &mut World, node: usize, services: usize) {
    for number in 0..services {
        world.set(
            node,
            Key::Service(format!("of.{node}.{number}")),
            Some(Value::Service(ServiceSummary { instances: 1 })),
        );
    }
}

#[track_caller]
pub(crate) fn converges(world: &mut World, time: Duration) {
    world.run(time);
    assert_eq!(world.unconverged(), None);
    assert_eq!(world.problems.first(), None);
}

#[track_caller]
fn settles(world: &mut World, node: usize) {
    world.told.clear();
    world.settle(node);
    converges(world, 3 * SECOND);

    let told = world.told.iter().find(|told| matches!(told.event, Event::Settled { missing: 0, .. }));
    assert_eq!(told.expect("all have confirmed").wrong, None);
}

/// The pairs of a node and a member that it has declared down.
pub(crate) fn verdicts(world: &World) -> impl Iterator<Item = (usize, usize)> {
    world.told.iter().filter_map(|told| match &told.event {
        Event::Down { peer, .. } => Some((told.node, world.index(peer)?)),
        _ => None,
    })
}

/// The bytes that an idle node sends in a second. It needs no handshake for them.
fn idle_bytes(world: &mut World, seconds: u32) -> u64 {
    let sent = |world: &World| -> u64 {
        let counters = world.nodes.iter().filter_map(|node| Some(node.membership.as_ref()?.counters()));
        counters.map(|counters| counters.bytes_out + counters.request_bytes_out).sum()
    };

    let before = sent(world);
    let handshakes = world.connections.handshakes;
    world.run(seconds * SECOND);

    assert_eq!(world.connections.handshakes, handshakes);
    (sent(world) - before) / u64::from(seconds) / world.alive().len() as u64
}

#[test]
fn an_idle_node_needs_four_connections_and_a_joiner_five_handshakes() {
    let mut world = realm(1, 150, 0);
    let handshakes = world.connections.handshakes;
    let bytes = idle_bytes(&mut world, 10);

    assert!(handshakes < 6 * 150);
    assert_eq!(world.connections.most(world.now), 4);
    // A probe or its answer has 10 bytes. Whole messages would take about 200 bytes a second.
    assert!(bytes <= 40, "{bytes} bytes");

    world.start(150, &[0]);
    settles(&mut world, 150);
    assert!(world.connections.handshakes <= handshakes + 5);
}

#[test]
#[ignore = "slow"]
fn a_joiner_exchanges_large_states_with_all_through_its_neighbours() {
    let mut world = realm(1, 60, MANY);
    let handshakes = world.connections.handshakes;

    world.start(60, &[0]);
    converges(&mut world, SECOND);
    announce(&mut world, 60, MANY);
    settles(&mut world, 60);

    assert!(world.connections.handshakes <= handshakes + 5, "{} more", world.connections.handshakes - handshakes);
}

#[test]
#[ignore = "slow"]
fn twenty_crashes_are_known_within_ten_seconds() {
    let mut world = realm(1, 200, 0);
    (0..20).for_each(|node| world.crash(node));

    converges(&mut world, 10 * SECOND);
    assert_eq!(verdicts(&world).find(|(_, member)| *member >= 20), None);
}

#[test]
#[ignore = "slow"]
fn a_frozen_half_returns() {
    let mut world = realm(1, 100, 0);
    (0..50).for_each(|node| world.starve(node, 30 * SECOND));

    world.run(25 * SECOND);
    assert!(world.nodes[50..100].iter().all(|node| node.view.len() == 49));

    converges(&mut world, 25 * SECOND);
    assert_eq!(verdicts(&world).find(|(_, member)| *member >= 50), None);
}

#[test]
#[ignore = "slow"]
fn the_verdicts_of_nodes_that_were_cut_off_harm_nobody_else() {
    for (apart, seconds) in [(1, 7), (1, 30), (5, 30), (30, 8), (30, 30)] {
        let mut world = realm(seconds.into(), 60, 1);
        for (one, other) in (0..apart).flat_map(|one| (apart..60).map(move |other| (one, other))) {
            world.cut(one, other);
            world.cut(other, one);
        }

        world.run(seconds * SECOND);
        world.heal();
        converges(&mut world, 8 * SECOND);

        let wrong = verdicts(&world).find(|(node, member)| (*node < apart) == (*member < apart));
        assert_eq!(wrong, None, "{apart} apart for {seconds} s");
    }
}

#[test]
fn a_goodbye_outweighs_a_verdict_whichever_comes_first() {
    for (nodes, silence) in [(6, 0), (6, 12), (40, 0), (40, 10)] {
        let mut world = realm(1, nodes, 1);
        world.starve(1, silence * SECOND);
        world.run(silence * SECOND * 99 / 100);
        assert_eq!(verdicts(&world).count(), if silence > 0 { nodes - 1 } else { 0 });

        world.cut(1, 3);
        world.leave(1);
        converges(&mut world, SECOND);
        assert!(
            world.nodes.iter().filter_map(|node| node.membership.as_ref()).all(|one| one.failed().next().is_none())
        );
    }
}

/// Nodes that have just joined, ten in a second.
fn crowd(nodes: usize, can_wait: bool) -> World {
    let net = Net { loss: 0.0, duplicates: 0.0, delay: (200, 2_000), cuts: Default::default() };
    let mut world = World::new(1, nodes, net, MembershipConfig { can_wait, ..MembershipConfig::new("simulated") });
    world.judge = Some(invariants::ignorant);

    for node in 0..nodes {
        world.start(node, if node == 0 { &[] } else { &[0] });
        world.run(SECOND / 10);
    }
    world
}

#[test]
fn the_news_of_a_crowd_of_joins_shares_its_messages() {
    let [unpaced, paced] = [false, true].map(|can_wait| {
        let mut world = crowd(100, can_wait);
        converges(&mut world, 10 * SECOND);
        assert_eq!(verdicts(&world).next(), None);

        let members = world.nodes.iter().filter_map(|node| node.membership.as_ref());
        members.map(|member| member.counters().messages_out).sum::<u64>()
    });

    assert!(2 * paced < unpaced, "{paced} messages instead of {unpaced}");
}

#[test]
fn a_change_of_a_client_does_not_wait_for_the_news_of_joins() {
    // The last node has only just joined, and most members have not heard of it.
    for node in [7, 59] {
        let mut world = crowd(60, true);
        world.told.clear();
        announce(&mut world, node, 1);
        world.run(SECOND / 2);

        let peer = crate::world::keys::peer(node);
        let is_change = |event: &Event| matches!(event, Event::Changed { peer: of, .. } if *of == peer);
        assert_eq!(world.told.iter().filter(|told| is_change(&told.event)).count(), 59, "node {node}");
    }
}

#[test]
fn a_settle_covers_the_members_whose_news_is_held_back() {
    for node in [7, 59] {
        let mut world = crowd(60, true);
        world.told.clear();
        announce(&mut world, node, 1);
        world.settle(node);
        converges(&mut world, 10 * SECOND);

        let told = world.told.iter().find(|told| matches!(told.event, Event::Settled { missing: 0, .. }));
        assert_eq!(told.expect("all have confirmed").wrong, None);
    }
}

#[test]
#[ignore = "slow"]
fn a_crash_is_known_as_soon_among_a_crowd_of_joins() {
    // The suspicion of the last node may overtake the news of its join.
    for node in [7, 219] {
        let mut world = crowd(220, true);
        world.run(SECOND / 10);
        world.crash(node);
        world.run(10 * SECOND);

        let peer = crate::world::keys::peer(node);
        let members = world.nodes.iter().filter_map(|node| node.membership.as_ref());
        let listing = members.filter(|member| member.member(&peer).is_some_and(|crashed| crashed.is_up()));
        assert_eq!(listing.count(), 0, "node {node}");

        converges(&mut world, 10 * SECOND);
    }
}
