//! Persistent retained values on their way through the neighbours.

use std::time::Duration;

use proptest::prelude::*;
use sinew_pubsub::{ForwardConfig, PubSubConfig, Replicas, RetainedMark};
use sinew_wire::Control;

use super::rt;
use crate::support::mesh::{Mesh, node_id};
use crate::support::{Client, Options, Seen, Service};

/// A large realm whose nodes are neighbours in a ring. Only neighbours have links.
fn ring(size: usize) -> Mesh {
    let mut mesh = Mesh::new(size);
    for node in 0..size {
        mesh.nodes[node].service.hub.persist_sdk_values();
        set_heirs(&mesh, node, &[usize::from(node == 0)]);
        for other in (0..size).filter(|other| *other != node) {
            mesh.inbound(node, other).note_link();
        }
        mesh.connect(node, (node + 1) % size);
    }
    mesh
}

/// Tells a node of a [`ring`] of its members.
fn set_heirs(mesh: &Mesh, node: usize, heirs: &[usize]) {
    let size = mesh.nodes.len();
    let replicas = Replicas {
        members: (0..size).filter(|other| *other != node).map(node_id).collect(),
        neighbours: Some(vec![node_id((node + 1) % size), node_id((node + size - 1) % size)]),
        heirs: heirs.iter().copied().map(node_id).collect(),
    };
    mesh.nodes[node].service.hub.set_replicas(&replicas, mesh.now);
}

fn close(mesh: &Mesh, nodes: impl IntoIterator<Item = usize>) {
    nodes.into_iter().for_each(|node| mesh.nodes[node].service.hub.hand_over_retained(mesh.now));
}

fn advance(mesh: &Mesh) {
    for node in &mesh.nodes {
        while node.service.hub.advance_retained(mesh.now).is_some_and(|at| at <= mesh.now) {}
    }
}

/// Returns the bytes that the last node has received.
fn run(mesh: &mut Mesh, seconds: u32) -> usize {
    let last = mesh.nodes.len() - 1;
    let mut bytes = 0;
    for _ in 0..seconds * 10 {
        advance(mesh);
        for from in 0..last {
            while mesh.write(from, last, 64 << 10) {}
            bytes += mesh.bytes_on_the_way(from, last);
        }
        mesh.flow();
        mesh.now += Duration::from_millis(100);
    }
    bytes
}

fn retain(client: &mut Client, topic: &str, payload: &str) {
    client.publish_with(topic, &[payload], Options { retain: true, ..Options::default() });
}

fn follow(mesh: &Mesh, node: usize) -> Client {
    let client = mesh.nodes[node].service.client(99);
    client.subscribe_with(1, "v.*", |spec| spec.last = true);
    client
}

fn assert_all_have(mesh: &Mesh, values: usize) {
    for node in &mesh.nodes {
        let stats = node.service.hub.retained_stats();
        assert_eq!((stats.values, stats.pending), (values, 0));
        assert_eq!(node.service.hub.retained_digest(), mesh.nodes[0].service.hub.retained_digest());
    }
}

#[tokio::test]
async fn values_and_deletions_reach_all_nodes_over_the_links_between_neighbours() {
    let mut mesh = ring(7);
    let mut publisher = mesh.nodes[0].service.client(1);
    retain(&mut publisher, "v.small", "1");
    retain(&mut publisher, "v.large", &"x".repeat(100_000));
    run(&mut mesh, 5);
    assert_all_have(&mesh, 2);

    retain(&mut publisher, "v.large", "");
    run(&mut mesh, 5);
    assert_all_have(&mesh, 1);
    assert_eq!(follow(&mesh, 3).payloads(1), ["1"]);
    assert!(mesh.nodes.iter().flat_map(|node| node.service.hub.remotes()).all(|remote| remote.is_idle()));
}

#[tokio::test]
async fn a_node_that_is_behind_gets_only_the_newest_version() {
    let mut mesh = ring(2);
    let mut publisher = mesh.nodes[0].service.client(1);
    for version in 10..50 {
        retain(&mut publisher, "v.map", &version.to_string().repeat(50_000));
        advance(&mesh);
    }

    // Two versions were queued before the link was known to be behind.
    assert_eq!(run(&mut mesh, 2) / 100_000, 3);
    assert!(follow(&mesh, 1).payloads(1)[0].starts_with("49"));
}

#[tokio::test]
async fn a_topic_that_changes_while_it_waits_for_room_keeps_its_turn() {
    let mut mesh = ring(4);
    mesh.disconnect(1, 2);
    mesh.disconnect(2, 3);

    // Two batches take all the room between the nodes 1 and 2.
    let mut publisher = mesh.nodes[0].service.client(1);
    for version in ["1", "2"] {
        retain(&mut publisher, "v.a", version);
        run(&mut mesh, 2);
    }
    for version in ["3", "4"] {
        retain(&mut publisher, "v.a", version);
        mesh.flow();
        advance(&mesh);
    }

    mesh.connect(1, 2);
    mesh.settle();
    advance(&mesh);
    mesh.flow();
    assert_eq!(follow(&mesh, 2).payloads(1), ["4"]);
}

#[tokio::test]
async fn refused_copies_are_counted_apart_from_the_refused_values_of_clients() {
    let config = PubSubConfig { retained_values: 1, ..PubSubConfig::default() };
    let mesh = Mesh::with(1, &config, &ForwardConfig::default(), 256 << 20);
    let full = &mesh.nodes[0].service;
    full.hub.persist_sdk_values();

    let mut client = full.client(1);
    retain(&mut client, "v.a", "1");
    retain(&mut client, "v.b", "1");
    assert_eq!((full.hub.retained_stats().refused, full.hub.retained_stats().refused_copies), (1, 0));

    // The headroom takes one of the two.
    let source = ring(2);
    let mut client = source.nodes[1].service.client(1);
    retain(&mut client, "v.c", "1");
    retain(&mut client, "v.d", "1");
    for records in source.nodes[1].service.hub.retained_since(&RetainedMark::default()) {
        full.repair(&records, mesh.now);
    }
    assert_eq!((full.hub.retained_stats().refused, full.hub.retained_stats().refused_copies), (2, 1));
}

#[tokio::test]
async fn a_large_value_reaches_a_node_once_with_or_without_a_subscriber() {
    for has_subscriber in [false, true] {
        let mut mesh = ring(4);
        let _subscriber = has_subscriber.then(|| follow(&mesh, 3));
        mesh.join();

        retain(&mut mesh.nodes[1].service.client(1), "v.map", &"x".repeat(50_000));
        assert_eq!(run(&mut mesh, 4) / 50_000, 1);
        assert_all_have(&mesh, 1);
    }
}

#[tokio::test]
async fn a_small_value_is_visible_before_its_publishers_next_message() {
    let mut mesh = ring(2);
    let subscriber = mesh.nodes[1].service.client(2);
    subscriber.subscribe(1, "go");
    mesh.join();

    let mut publisher = mesh.nodes[0].service.client(1);
    retain(&mut publisher, "v.a", "1");
    publisher.publish("go", &["!"]);
    mesh.write(0, 1, 64 << 10);
    mesh.read(0, 1, 1);

    assert_eq!(follow(&mesh, 1).payloads(1), ["1"]);
    assert!(subscriber.payloads(1).is_empty());
}

/// Node 0 has queued three messages for a subscriber on node 2, and has no link to that node. The copies have arrived.
fn overtaken() -> (Mesh, Client) {
    let mut mesh = ring(4);
    let subscriber = follow(&mesh, 2);
    mesh.share_interest();

    let mut publisher = mesh.nodes[0].service.client(1);
    for version in ["1", "2", "3"] {
        retain(&mut publisher, "v.a", version);
    }
    run(&mut mesh, 5);

    assert!(subscriber.payloads(1).is_empty());
    assert!(mesh.nodes[2].service.hub.retained_stats().pending > 0);
    (mesh, subscriber)
}

#[tokio::test]
async fn a_copy_waits_for_the_messages_that_it_has_overtaken() {
    let (mut mesh, subscriber) = overtaken();
    mesh.connect(0, 2);
    run(&mut mesh, 5);

    assert_eq!(subscriber.payloads(1), ["1", "2", "3"]);
    assert_all_have(&mesh, 1);
}

#[tokio::test]
async fn a_copy_replaces_messages_that_were_dropped() {
    let (mut mesh, subscriber) = overtaken();
    mesh.remote(0, 2).discard_queue();
    mesh.connect(0, 2);
    run(&mut mesh, 1);

    assert_eq!(subscriber.payloads(1), ["3"]);
}

#[tokio::test]
async fn a_copy_does_not_wait_for_a_node_that_has_gone() {
    let (mut mesh, subscriber) = overtaken();
    mesh.remove(0);
    advance(&mesh);

    assert_eq!(subscriber.payloads(1), ["3"]);
}

#[tokio::test]
async fn messages_that_come_after_their_copy_are_reported_instead_of_delivered() {
    let (mut mesh, subscriber) = overtaken();
    let plain = mesh.nodes[2].service.client(3);
    plain.subscribe(1, "v.*");
    run(&mut mesh, 20);
    assert_eq!(subscriber.payloads(1), ["3"]);

    mesh.connect(0, 2);
    run(&mut mesh, 1);
    assert_eq!(subscriber.read(), [Seen::Control(Control::Lagged { subscription: 1, missed: 2 })]);
    assert_eq!(plain.payloads(1), ["1", "2", "3"]);

    retain(&mut mesh.nodes[0].service.client(1), "v.a", "4");
    run(&mut mesh, 3);
    assert_eq!(subscriber.payloads(1), ["4"]);
}

#[tokio::test]
async fn a_repair_goes_on_from_neighbour_to_neighbour() {
    let source = ring(2);
    let mut mesh = ring(6);
    for (topic, size) in [("v.small", 1), ("v.large", 5_000)] {
        let mark = source.nodes[0].service.hub.retained_mark();
        retain(&mut source.nodes[0].service.client(1), topic, &"x".repeat(size));

        // A record starts with its time.
        let mut old = source.nodes[0].service.hub.retained_since(&mark).next().expect("a value").to_vec();
        old[..8].copy_from_slice(&1_u64.to_le_bytes());
        mesh.nodes[0].service.hub.restore_retained(&old, mesh.now).expect("valid");
    }
    let subscriber = follow(&mesh, 3);

    mesh.nodes[0].service.hub.offer_retained_repair(node_id(1), true, mesh.now);
    run(&mut mesh, 10);

    assert_all_have(&mesh, 2);
    assert_eq!(subscriber.payloads(1).len(), 2);
    assert!(mesh.remote(3, 0).is_idle(), "no message can be behind so old a value");
}

#[tokio::test]
async fn a_closing_node_hands_over_the_copies_that_wait_for_room() {
    let mut mesh = ring(2);
    let mut publisher = mesh.nodes[0].service.client(1);
    for number in 0..20 {
        retain(&mut publisher, &format!("v.{number}"), &"x".repeat(100_000));
    }

    mesh.nodes[0].service.hub.hand_over_retained(mesh.now);
    mesh.settle();
    assert_all_have(&mesh, 20);
}

#[tokio::test]
async fn a_closing_node_hands_over_the_values_of_dropped_messages() {
    let mut mesh = ring(2);
    let subscriber = follow(&mesh, 1);
    mesh.join();
    retain(&mut mesh.nodes[0].service.client(1), "v.a", "1");
    mesh.remote(0, 1).discard_queue();
    advance(&mesh);

    mesh.nodes[0].service.hub.hand_over_retained(mesh.now);
    mesh.settle();
    mesh.remove(0);
    advance(&mesh);
    assert_eq!(subscriber.payloads(1), ["1"]);
}

#[tokio::test]
async fn a_value_outlives_a_node_that_closes_together_with_its_neighbours() {
    let mut mesh = ring(6);
    mesh.connect(3, 0);
    retain(&mut mesh.nodes[3].service.client(1), "v.a", "1");

    close(&mesh, 2..=4);
    run(&mut mesh, 3);

    for staying in [0, 1, 5] {
        assert_eq!(follow(&mesh, staying).payloads(1), ["1"]);
    }
}

#[tokio::test]
async fn a_closing_node_goes_on_until_an_heir_stays_or_none_is_left() {
    let mut mesh = ring(8);
    mesh.connect(3, 0);
    mesh.connect(3, 6);
    retain(&mut mesh.nodes[3].service.client(1), "v.a", "1");
    let unconfirmed = |mesh: &Mesh| mesh.nodes[3].service.hub.retained_to_hand_over();

    close(&mesh, 0..=4);
    run(&mut mesh, 3);
    assert_eq!(unconfirmed(&mesh), 1);

    set_heirs(&mesh, 3, &[]);
    assert_eq!(unconfirmed(&mesh), 0);

    set_heirs(&mesh, 3, &[6]);
    assert_eq!(unconfirmed(&mesh), 1);
    run(&mut mesh, 3);
    assert_eq!(unconfirmed(&mesh), 0);

    for staying in 5..=7 {
        assert_eq!(follow(&mesh, staying).payloads(1), ["1"]);
    }
}

#[tokio::test]
async fn a_closing_node_asks_a_further_heir_if_the_first_is_late() {
    let mut mesh = ring(8);
    mesh.connect(3, 6);
    set_heirs(&mesh, 3, &[0, 6]);
    retain(&mut mesh.nodes[3].service.client(1), "v.a", "1");

    // Nothing reaches the first heir, which stays a member.
    close(&mesh, 2..=4);
    run(&mut mesh, 1);
    assert_eq!(mesh.nodes[3].service.hub.retained_at_risk(), 1);
    assert_eq!(mesh.nodes[6].service.hub.retained_stats().values, 0);

    run(&mut mesh, 1);
    assert_eq!(mesh.nodes[3].service.hub.retained_at_risk(), 0);
    assert_eq!(follow(&mesh, 6).payloads(1), ["1"]);
}

#[tokio::test]
async fn a_closing_node_asks_no_further_heir_until_a_neighbour_keeps_up() {
    let mut mesh = Mesh::new(8);
    mesh.nodes.iter().for_each(|node| node.service.hub.persist_sdk_values());
    mesh.connect(3, 6);
    set_heirs(&mesh, 3, &[0, 6]);
    retain(&mut mesh.nodes[3].service.client(1), "v.a", "1");

    close(&mesh, [3]);
    run(&mut mesh, 3);
    assert_eq!(mesh.nodes[6].service.hub.retained_stats().values, 0);

    mesh.connect(3, 4);
    run(&mut mesh, 2);
    assert_eq!(follow(&mesh, 6).payloads(1), ["1"]);
    assert_eq!(mesh.nodes[3].service.hub.retained_at_risk(), 0);
}

#[tokio::test]
async fn values_are_at_risk_until_one_neighbour_has_acknowledged_them() {
    let mut mesh = Mesh::new(3);
    let replicas = Replicas { members: vec![node_id(1), node_id(2)], ..Replicas::default() };
    mesh.nodes.iter().for_each(|node| node.service.hub.persist_sdk_values());
    mesh.nodes[0].service.hub.set_replicas(&replicas, mesh.now);

    let mut client = mesh.nodes[0].service.client(1);
    retain(&mut client, "v.small", "1");
    retain(&mut client, "v.large", &"x".repeat(100 << 10));
    close(&mesh, [0]);
    run(&mut mesh, 1);
    assert_eq!(mesh.nodes[0].service.hub.retained_at_risk(), 2);

    mesh.connect(0, 1);
    run(&mut mesh, 1);
    assert_eq!(mesh.nodes[1].service.hub.retained_stats().values, 2);
    assert_eq!(mesh.nodes[0].service.hub.retained_at_risk(), 0);
}

#[tokio::test]
async fn an_heir_that_closes_soon_hands_over_what_it_has_taken() {
    let mut mesh = ring(8);
    mesh.connect(3, 0);
    mesh.connect(0, 6);
    retain(&mut mesh.nodes[3].service.client(1), "v.a", "1");

    close(&mesh, [1, 2, 3, 4, 7]);
    run(&mut mesh, 1);
    assert_eq!(mesh.nodes[3].service.hub.retained_to_hand_over(), 0);
    assert_eq!(mesh.nodes[6].service.hub.retained_stats().values, 0);

    set_heirs(&mesh, 0, &[6]);
    close(&mesh, [0]);
    run(&mut mesh, 1);
    assert_eq!(follow(&mesh, 6).payloads(1), ["1"]);
}

/// Gives node 0 the changes of `source` since `mark` without spreading them, and lets it repair node 1. Returns the bytes
/// that node 1 has received.
fn repair_from(mesh: &mut Mesh, source: &Service, mark: &mut RetainedMark) -> usize {
    let hub = &mesh.nodes[0].service.hub;
    for records in source.hub.retained_since(mark) {
        hub.restore_retained(&records, mesh.now).expect("valid");
    }
    *mark = source.hub.retained_mark();

    hub.offer_retained_repair(node_id(1), true, mesh.now);
    run(mesh, 3)
}

fn lone_node() -> Service {
    let service = Service::start(PubSubConfig::default());
    service.hub.set_node(node_id(9));
    service.hub.persist_sdk_values();
    service
}

#[tokio::test(start_paused = true)]
async fn a_repair_sends_only_the_bucket_that_differs() {
    let (mut mesh, source, mut mark) = (ring(2), lone_node(), RetainedMark::default());
    let mut publisher = source.client(1);
    (0..5_000).for_each(|number| retain(&mut publisher, &format!("v.{number}"), "old"));
    let all = repair_from(&mut mesh, &source, &mut mark);

    retain(&mut publisher, "v.7", "new");
    let sent = repair_from(&mut mesh, &source, &mut mark);
    assert!(sent < all / 100, "{sent} of {all} bytes are one bucket");
    assert_all_have(&mesh, 5_000);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn repairs_rebuild_the_values(steps in prop::collection::vec((0..12_u8, any::<bool>(), any::<bool>()), 1..60)) {
        let runtime = rt();
        let _entered = runtime.enter();
        let (mut mesh, source, mut mark) = (ring(2), lone_node(), RetainedMark::default());
        let mut publisher = source.client(1);
        for (step, &(topic, deletes, repairs)) in steps.iter().enumerate() {
            retain(&mut publisher, &format!("v.{topic}"), &if deletes { String::new() } else { step.to_string() });
            if repairs || step + 1 == steps.len() {
                repair_from(&mut mesh, &source, &mut mark);
            }
        }

        assert_all_have(&mesh, source.hub.retained_stats().values);
        prop_assert_eq!(follow(&mesh, 1).payloads(1), follow(&mesh, 0).payloads(1));
        prop_assert_eq!(mesh.nodes[1].service.hub.retained_stats().bytes, source.hub.retained_stats().bytes);
    }
}
