//! Subscribers that the publisher's node learns of late get a gap of unknown size, and nobody else does.

use std::time::{Duration, Instant};

use sinew_pubsub::{ForwardConfig, PubSubConfig};
use sinew_wire::{Control, Features};

use crate::support::mesh::Mesh;
use crate::support::{Client, Seen};

fn gaps_after_healing(mesh: &mut Mesh, client: &Client) -> Vec<(u32, u64)> {
    mesh.share_interest();
    mesh.back(0, 1);
    mesh.now = mesh.now.max(Instant::now());
    mesh.join();
    gaps(client)
}

/// Each `Lagged` as the subscription's number and the count.
fn gaps(client: &Client) -> Vec<(u32, u64)> {
    let gap = |seen| match seen {
        Seen::Control(Control::Lagged { subscription, missed }) => Some((subscription, missed)),
        _ => None,
    };
    let mut gaps: Vec<_> = client.read().into_iter().filter_map(gap).collect();
    gaps.sort_unstable();
    gaps
}

#[tokio::test]
async fn only_subscriptions_that_are_older_than_a_matching_message_have_a_gap() {
    let mut mesh = Mesh::new(2);
    let client = mesh.nodes[1].service.client_with(2, Features::UNCOUNTED_GAPS);
    client.subscribe(1, "a.b");
    mesh.join();
    mesh.away(0, 1);

    client.subscribe(2, "a.b");
    client.subscribe(3, "*.b");
    client.subscribe(4, "a.quiet");
    mesh.nodes[0].service.client(1).publish("a.b", &["1", "2"]);

    // Ages are sent in microseconds.
    tokio::time::sleep(Duration::from_millis(1)).await;
    client.subscribe(5, "a.b");
    client.subscribe(6, "a.>");

    assert_eq!(gaps_after_healing(&mut mesh, &client), [(1, 2), (2, 0), (3, 0)]);
}

#[tokio::test]
async fn a_group_has_a_gap_only_if_no_other_member_took_its_messages() {
    let mut mesh = Mesh::new(2);
    mesh.away(0, 1);
    let mut near = mesh.nodes[0].service.client(1);
    let far = mesh.nodes[1].service.client_with(2, Features::UNCOUNTED_GAPS);
    near.subscribe_with(1, "jobs", |spec| spec.group = Some("both".into()));
    far.subscribe_with(1, "jobs", |spec| spec.group = Some("both".into()));
    far.subscribe_with(2, "jobs", |spec| spec.group = Some("far".into()));

    near.publish("jobs", &["1"]);

    assert_eq!(gaps_after_healing(&mut mesh, &far), [(2, 0)]);
}

#[tokio::test]
async fn a_message_counts_when_its_route_has_left_the_cache() {
    let config = PubSubConfig { plan_cache: 1, shards: 1, ..PubSubConfig::default() };
    let mut mesh = Mesh::with(2, &config, &ForwardConfig::default(), 256 << 20);
    mesh.away(0, 1);
    let mut steady = mesh.nodes[0].service.client(1);
    steady.publish("a", &["before"]);
    mesh.nodes[0].service.client(3).publish("b", &["evicts the route that the other keeps"]);

    let client = mesh.nodes[1].service.client_with(2, Features::UNCOUNTED_GAPS);
    client.subscribe(1, "a");
    steady.publish("a", &["lost"]);

    assert_eq!(gaps_after_healing(&mut mesh, &client), [(1, 0)]);
}

#[tokio::test]
async fn a_gap_on_a_topic_reaches_its_subscribers_on_all_nodes_and_one_member_of_each_group() {
    let mut mesh = Mesh::new(2);
    let near = mesh.nodes[0].service.client_with(1, Features::UNCOUNTED_GAPS);
    let far = mesh.nodes[1].service.client_with(2, Features::UNCOUNTED_GAPS);
    for client in [&near, &far] {
        client.subscribe(1, "a.*");
        client.subscribe(2, "a.quiet");
        client.subscribe_with(3, "a.b", |spec| spec.group = Some("both".into()));
    }
    far.subscribe_with(4, "a.b", |spec| spec.group = Some("far".into()));
    mesh.join();

    near.publisher.report_gap(&near.publisher.topic("a.b").unwrap());
    mesh.join();

    assert_eq!(gaps(&near), [(1, 0), (3, 0)]);
    assert_eq!(gaps(&far), [(1, 0), (4, 0)]);
}
