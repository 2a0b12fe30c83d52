//! Publish results for subscribers on other nodes.

use std::time::Duration;

use sinew_observe::DropReason;
use sinew_pubsub::{ForwardConfig, PubSubConfig, SubscriptionSpec};
use sinew_wire::{Policy, PublishResult};

use super::{acked, confirm_all, report, results};
use crate::support::Options;
use crate::support::mesh::Mesh;

#[tokio::test]
async fn acknowledgements_cross_nodes_and_correct_what_was_expected() {
    let mut mesh = Mesh::new(2);
    let mut publisher = mesh.nodes[0].service.client(1);
    let (here, there) = (mesh.nodes[0].service.client(2), mesh.nodes[1].service.client(3));
    here.subscribe(1, "a");
    there.subscribe(1, "a");
    mesh.join();
    // The publisher's node does not know these two yet.
    there.subscribe(2, "*");
    there.subscribe(3, ">");
    publisher.publish_with("a", &["1", "2"], acked());
    mesh.settle();
    assert_eq!(confirm_all(&here), 2);
    assert!(results(&publisher).is_empty(), "the other node has not answered");
    assert_eq!(confirm_all(&there), 6);
    mesh.settle();
    let result = results(&publisher)[0];
    assert_eq!((result.matched, result.delivered, result.dropped, result.unknown), (8, 8, 0, 0));

    // A remote subscriber never confirms. The publisher's deadline applies on both nodes.
    publisher.publish_with("a", &["3"], Options { deadline: Some(Duration::from_secs(1)), ..acked() });
    mesh.settle();
    confirm_all(&here);
    there.read();
    mesh.now = mesh.after(Duration::from_secs(2));
    let now = mesh.now;
    mesh.inbound(1, 0).advance(now);
    mesh.settle();
    let result = results(&publisher)[0];
    assert_eq!((result.matched, result.delivered, result.unknown), (4, 1, 3));
}

#[tokio::test]
async fn a_result_that_was_sent_makes_room_for_the_next_one() {
    let forwarding = ForwardConfig { max_open_results: 2, ..ForwardConfig::default() };
    let mut mesh = Mesh::with(2, &PubSubConfig::default(), &forwarding, 256 << 20);
    let there = mesh.nodes[1].service.client(3);
    there.subscribe(1, "a");
    mesh.join();
    let mut publisher = mesh.nodes[0].service.client(1);
    for payload in ["1", "2", "3"] {
        publisher.publish_with("a", &[payload], acked());
        mesh.settle();
        assert_eq!(confirm_all(&there), 1);
        mesh.settle();
        let result = results(&publisher)[0];
        assert_eq!((result.delivered, result.unknown), (1, 0), "message {payload}");
    }
}

#[tokio::test]
async fn a_report_waits_for_room_on_the_other_node_until_its_deadline() {
    let mut mesh = Mesh::new(2);
    let there = mesh.nodes[1].service.client(3);
    there.subscribe_with(1, "a", |spec| (spec.policy, spec.buffer) = (Policy::Block, 1));
    mesh.join();
    let mut publisher = mesh.nodes[0].service.client(1);
    let within = |seconds| Options { deadline: Some(Duration::from_secs(seconds)), ..report() };
    let tally = |result: PublishResult| (result.matched, result.delivered, result.unknown);

    publisher.publish("a", &["full"]);
    publisher.publish_with("a", &["in time"], within(2));
    mesh.settle();
    assert!(results(&publisher).is_empty(), "there is no room yet");
    there.read();
    mesh.settle();
    assert_eq!(results(&publisher).into_iter().map(tally).collect::<Vec<_>>(), [(1, 1, 0)]);

    publisher.publish_with("a", &["too late"], within(2));
    mesh.settle();
    mesh.disconnect(0, 1);
    publisher.publisher.advance(mesh.after(Duration::from_secs(2)));
    assert_eq!(results(&publisher).into_iter().map(tally).collect::<Vec<_>>(), [(1, 0, 1)]);
}

#[tokio::test]
async fn what_a_member_leaves_to_one_on_another_node_is_reported_once() {
    let mut mesh = Mesh::new(2);
    let (here, there) = (mesh.nodes[0].service.client(2), mesh.nodes[1].service.client(3));
    let workers = |spec: &mut SubscriptionSpec| spec.group = Some("workers".into());
    let member = here.subscribe_with(1, "a", workers);
    here.subscribe_with(2, "a", |spec| (spec.policy, spec.buffer) = (Policy::Block, 1));
    let mut publisher = mesh.nodes[0].service.client(1);
    publisher.publish("a", &["full"]);
    publisher.publish_with("a", &["reported"], report());
    assert!(publisher.publisher.is_blocked());
    there.subscribe_with(1, "a", workers);
    mesh.join();
    mesh.nodes[0].service.hub.unsubscribe(&member);
    mesh.settle();
    assert_eq!(there.payloads(1), ["full", "reported"]);
    assert_eq!(results(&publisher), [], "one delivery is still open");
    here.read();
    publisher.publisher.advance(mesh.now);
    let result = results(&publisher)[0];
    assert_eq!((result.matched, result.delivered, result.dropped), (2, 2, 0));
}

#[tokio::test]
async fn a_member_that_left_meanwhile_is_a_drop_and_not_silence() {
    let mut mesh = Mesh::new(2);
    let there = mesh.nodes[1].service.client(3);
    let group = there.subscribe_with(1, "a", |spec| spec.group = Some("g".into()));
    let direct = there.subscribe(2, "a");
    mesh.join();
    mesh.nodes[1].service.hub.unsubscribe(&group);
    mesh.nodes[1].service.hub.unsubscribe(&direct);
    let mut publisher = mesh.nodes[0].service.client(1);
    publisher.publish_with("a", &["1", "2"], acked());
    mesh.settle();
    let result = results(&publisher)[0];
    assert_eq!((result.matched, result.delivered, result.dropped), (2, 0, 2), "the group was due, the other not");
    assert_eq!(mesh.nodes[1].service.dropped(DropReason::SubscriberGone), 2);
}
