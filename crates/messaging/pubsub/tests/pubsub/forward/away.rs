//! Nodes that are away: their subscribers miss messages and learn how many.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;
use sinew_observe::DropReason;
use sinew_pubsub::{ForwardConfig, PubSubConfig, SubscriptionSpec};
use sinew_wire::Control;

use super::{acked, confirm_all, pattern, results, rt, wide_open};
use crate::size::size;
use crate::support::mesh::Mesh;
use crate::support::{Client, Seen};

/// Messages received, and how many were missed.
fn sum(client: &Client, number: u32) -> (usize, u64) {
    let (mut received, mut missed) = (0, 0);
    for seen in client.read() {
        match seen {
            Seen::Message { subscription, .. } if subscription == number => received += 1,
            Seen::Control(Control::Lagged { subscription, missed: more }) if subscription == number => missed += more,
            _ => {}
        }
    }
    (received, missed)
}

#[tokio::test]
async fn subscribers_of_a_node_that_was_away_learn_exactly_what_they_missed() {
    let mut mesh = Mesh::new(2);
    let service = &mesh.nodes[1].service;
    let (all, one, leaver) = (service.client(2), service.client(3), service.client(4));
    all.subscribe(1, "sensors.>");
    one.subscribe(1, "sensors.*.7");
    let leaving = leaver.subscribe(1, "sensors.>");
    mesh.join();
    let mut publisher = mesh.nodes[0].service.client(1);
    publisher.publish("sensors.a.7", &["received"]);
    mesh.settle();
    // Messages in flight, queued, and published while it is away, on more topics than the per-topic limit.
    publisher.publish("sensors.a.7", &["1", "2"]);
    mesh.write(0, 1, 1 << 20);
    mesh.disconnect(0, 1);
    publisher.publish("sensors.a.7", &["3"]);
    mesh.away(0, 1);
    for number in 0..5_000 {
        publisher.publish(&format!("sensors.b.{number}"), &["4"]);
    }
    mesh.nodes[1].service.hub.unsubscribe(&leaving);
    mesh.share_interest();
    let late = mesh.nodes[1].service.client(5);
    late.subscribe(1, "sensors.>");
    mesh.share_interest();
    mesh.back(0, 1);
    mesh.join();
    publisher.publish("sensors.a.7", &["again"]);
    mesh.settle();
    assert_eq!(sum(&all, 1), (2, 5_003));
    assert_eq!(sum(&one, 1), (2, 4));
    assert_eq!(sum(&late, 1), (1, 0), "it has missed nothing since it is known");
    // Two subscriptions to everything, and one to a seventh.
    let dropped = |reason| mesh.nodes[0].service.dropped(reason);
    // Messages queued earlier are counted separately from those published while it was away.
    assert_eq!((dropped(DropReason::NodeGone), dropped(DropReason::NodeAway)), (2 * 3 + 3, 2 * 5_000 + 1));
    assert_eq!(mesh.remote(0, 1).stats().unattributed + mesh.remote(1, 0).stats().unattributed, 0);
}

/// The node had received some runs in flight without acknowledging them.
#[tokio::test]
async fn what_a_node_had_taken_before_it_was_away_is_not_missed() {
    let mut mesh = Mesh::new(2);
    let there = mesh.nodes[1].service.client(2);
    there.subscribe(1, "a");
    mesh.join();
    let mut publisher = mesh.nodes[0].service.client(1);
    for payload in ["1", "2", "3"] {
        publisher.publish("a", &[payload]);
        mesh.write(0, 1, 1 << 20);
    }
    mesh.read(0, 1, 2);
    mesh.away(0, 1);
    mesh.back(0, 1);
    mesh.join();
    assert_eq!(sum(&there, 1), (2, 1));
    assert_eq!(mesh.nodes[0].service.dropped(DropReason::NodeGone), 1);
}

#[tokio::test]
async fn nobody_waits_for_a_node_that_is_away() {
    let mut mesh = Mesh::new(3);
    let group = |spec: &mut SubscriptionSpec| spec.group = Some("g".into());
    let there = mesh.nodes[1].service.client(2);
    there.subscribe(1, "a");
    there.subscribe_with(2, "a", group);
    mesh.share_interest();
    let mut publisher = mesh.nodes[0].service.client(1);
    publisher.publish_with("a", &["1"], acked());
    mesh.away(0, 1);
    let result = results(&publisher)[0];
    assert_eq!((result.matched, result.dropped, result.unknown), (2, 2, 0), "it was queued");
    publisher.publish_with("a", &["2"], acked());
    let result = results(&publisher)[0];
    assert_eq!((result.matched, result.dropped), (2, 2));
    let other = mesh.nodes[2].service.client(3);
    other.subscribe_with(1, "a", group);
    mesh.join();
    publisher.publish_with("a", &["3"], acked());
    mesh.settle();
    assert_eq!(confirm_all(&other), 1);
    mesh.settle();
    assert_eq!(results(&publisher)[0].delivered, 1);
    mesh.back(0, 1);
    mesh.join();
    assert_eq!(sum(&there, 1), (0, 3));
}

#[tokio::test]
async fn a_queue_group_whose_only_members_are_away_learns_what_it_missed() {
    let mut mesh = Mesh::new(2);
    let there = mesh.nodes[1].service.client(2);
    there.subscribe_with(1, "jobs.>", |spec| spec.group = Some("g".into()));
    mesh.share_interest();
    let mut publisher = mesh.nodes[0].service.client(1);
    publisher.publish("jobs.1", &["1", "2"]);
    mesh.away(0, 1);
    publisher.publish("jobs.2", &["3"]);
    mesh.back(0, 1);
    mesh.join();
    assert_eq!(sum(&there, 1), (0, 3));
    let dropped = |reason| mesh.nodes[0].service.dropped(reason);
    assert_eq!(dropped(DropReason::NodeGone) + dropped(DropReason::NodeAway), 3);
}

#[derive(Debug, Clone)]
enum Step {
    Publish {
        node: usize,
        topic: usize,
        messages: usize,
    },
    Write {
        from: usize,
        to: usize,
        bytes: usize,
    },
    Read {
        from: usize,
        to: usize,
        frames: usize,
    },
    Break {
        a: usize,
        b: usize,
    },
    Connect {
        a: usize,
        b: usize,
    },
    Away {
        a: usize,
        b: usize,
    },
    Back {
        a: usize,
        b: usize,
    },
    /// A client subscribes and unsubscribes again.
    Passer {
        node: usize,
        pattern: usize,
        comes: bool,
    },
    Flow,
}

const NODES: usize = 3;
const TOPICS: [&str; 4] = ["a", "a.b", "b", "b.c"];
const PATTERNS: [&str; 5] = ["a", "a.>", "*", ">", "b.c"];

fn step() -> impl Strategy<Value = Step> {
    let pair = || (0..NODES, 1..NODES).prop_map(|(a, ahead)| (a, (a + ahead) % NODES));
    prop_oneof![
        8 => (0..NODES, 0..TOPICS.len(), 1..40_usize)
            .prop_map(|(node, topic, messages)| Step::Publish { node, topic, messages }),
        4 => (pair(), 50..2000_usize).prop_map(|((from, to), bytes)| Step::Write { from, to, bytes }),
        4 => (pair(), 1..10_usize).prop_map(|((from, to), frames)| Step::Read { from, to, frames }),
        1 => pair().prop_map(|(a, b)| Step::Break { a, b }),
        2 => pair().prop_map(|(a, b)| Step::Connect { a, b }),
        2 => pair().prop_map(|(a, b)| Step::Away { a, b }),
        2 => pair().prop_map(|(a, b)| Step::Back { a, b }),
        1 => (0..NODES, 0..PATTERNS.len(), any::<bool>())
            .prop_map(|(node, pattern, comes)| Step::Passer { node, pattern, comes }),
        2 => Just(Step::Flow),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(32, 256)))]

    /// Whatever nodes and links do, every subscriber that stays knows of every message.
    #[test]
    fn received_and_missed_make_sent(steps in prop::collection::vec(step(), 1..150)) {
        let runtime = rt();
        let _guard = runtime.enter();
        let mut mesh = Mesh::with(NODES, &PubSubConfig::default(), &ForwardConfig::default(), 256 << 20);
        let subscribers: Vec<Client> =
            (0..PATTERNS.len() * 2).map(|i| mesh.nodes[i % NODES].service.client(100 + i as u64)).collect();
        for (i, client) in subscribers.iter().enumerate() {
            client.subscribe_with(1, PATTERNS[i % PATTERNS.len()], wide_open);
        }
        mesh.join();
        let mut publishers: Vec<Client> = (0..NODES).map(|i| mesh.nodes[i].service.client(i as u64)).collect();
        let mut sent: BTreeMap<&str, u64> = BTreeMap::new();
        let mut passers = Vec::new();
        for step in steps {
            match step {
                Step::Publish { node, topic, messages } => {
                    publishers[node].publish(TOPICS[topic], &vec!["x"; messages]);
                    *sent.entry(TOPICS[topic]).or_default() += messages as u64;
                }
                Step::Write { from, to, bytes } => _ = mesh.write(from, to, bytes),
                Step::Read { from, to, frames } => mesh.read(from, to, frames),
                Step::Break { a, b } => mesh.disconnect(a, b),
                Step::Connect { a, b } if !mesh.is_away(a, b) => mesh.connect(a, b),
                Step::Away { a, b } if !mesh.is_away(a, b) => mesh.away(a, b),
                Step::Back { a, b } => mesh.back(a, b),
                Step::Passer { node, pattern, comes: true } => {
                    let client = mesh.nodes[node].service.client(1000 + passers.len() as u64);
                    let subscription = client.subscribe_with(1, PATTERNS[pattern], wide_open);
                    passers.push((node, client, subscription));
                }
                Step::Passer { node, comes: false, .. } => {
                    if let Some(at) = passers.iter().position(|(at, ..)| *at == node) {
                        let (_, _, subscription) = passers.swap_remove(at);
                        mesh.nodes[node].service.hub.unsubscribe(&subscription);
                    }
                }
                Step::Connect { .. } | Step::Away { .. } => {}
                Step::Flow => mesh.join(),
            }
        }
        for (a, b) in [(0, 1), (0, 2), (1, 2)] {
            mesh.back(a, b);
        }
        mesh.join();
        for (i, client) in subscribers.iter().enumerate() {
            let pattern = pattern(PATTERNS[i % PATTERNS.len()]);
            let due: u64 = sent.iter().filter(|(topic, _)| pattern.matches(topic)).map(|(_, count)| count).sum();
            let (received, missed) = sum(client, 1);
            prop_assert_eq!(received as u64 + missed, due, "at {}", pattern.as_str());
        }
    }
}

#[tokio::test]
async fn cached_routes_let_go_of_a_removed_node() {
    for was_away in [false, true] {
        let mut mesh = Mesh::new(2);
        let here = mesh.nodes[0].service.client(2);
        let there = mesh.nodes[1].service.client(3);
        here.subscribe(1, "a");
        there.subscribe(1, "a");
        mesh.join();
        if was_away {
            mesh.away(0, 1);
        }

        mesh.nodes[0].service.client(1).publish("a", &["1"]);
        let removed = Arc::downgrade(mesh.remote(0, 1));
        mesh.remove(1);

        let hub = &mesh.nodes[0].service.hub;
        hub.release_removed_nodes().await;
        assert_eq!(removed.strong_count(), 0);

        let topics = hub.topics();
        assert_eq!((topics[0].published, topics[0].matched), (1, 1));
    }
}
