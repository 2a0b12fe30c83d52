use sinew_observe::DropReason;
use sinew_wire::Features;

use super::*;

#[tokio::test]
async fn subscriptions_and_barriers_keep_their_common_order() {
    let service = service();
    let (queue, mut client) = session(&service, 100);
    let first = client.subscribe(1, "a");
    client.subscribe(2, "b");
    client.publish("b", &["1"]);
    client.publish("a", &["2"]);
    service.hub.unsubscribe(&first);
    client.publisher.barrier(7);
    client.publish("a", &["too late"]);
    client.publish_with("b", &["3"], wants(Wants::Queued));
    assert_eq!(drain(&queue), ["1 of 1", "1[2]", "2[1]", "barrier 7", "3[2]"]);
    assert!(queue.is_empty());
}

#[tokio::test]
async fn a_barrier_waits_for_the_delivery_workers() {
    let service = service();
    let (queue, mut client) = session(&service, 100);
    (0..200).for_each(|number| _ = service.client(2).subscribe(number, "a"));
    client.subscribe(1, "a");
    client.publish("a", &["1"]);
    client.publisher.barrier(7);
    while client.publisher.is_blocked() {
        client.publisher.woken().notified().await;
        client.publisher.advance(Instant::now());
    }
    assert_eq!(drain(&queue), ["1[1]", "barrier 7"]);
}

#[tokio::test]
async fn overlapping_patterns_share_one_copy_and_no_local_leaves_out_own_messages() {
    let service = service();
    let (queue, mut client) = session(&service, 100);
    client.subscribe(1, "a.*");
    client.subscribe(2, "a.b");
    client.subscribe_with(3, ">", |spec| spec.no_local = true);
    client.publish("a.b", &["own"]);
    service.client(2).publish("a.b", &["other"]);
    assert_eq!(drain(&queue), ["own[1, 2]", "other[1, 2, 3]"]);
    let topic = "c".parse().expect("a topic");
    assert!(!client.publisher.has_subscribers(&topic));
    assert!(service.client(2).publisher.has_subscribers(&topic));
}

#[tokio::test]
async fn own_jobs_of_a_no_local_member_go_to_the_others() {
    let service = service();
    let ((queue, mut client), other) = (session(&service, 100), service.client(2));
    client.subscribe_with(1, "a", |spec| (spec.group, spec.no_local) = (Some("workers".into()), true));
    other.subscribe_with(1, "a", in_group);
    client.publish("a", &["1", "2", "3"]);
    assert_eq!(drain(&queue), NOTHING);
    assert_eq!(received(&other), ["1", "2", "3"]);
}

#[tokio::test]
async fn a_full_queue_drops_the_oldest_messages_but_no_barrier() {
    let service = service();
    let (queue, mut client) = session(&service, 2);
    client.subscribe(1, "a");
    client.subscribe(2, "b");
    client.publish("a", &["1", "2"]);
    client.publisher.barrier(7);
    client.publish("b", &["3", "4", "5"]);
    assert_eq!(drain(&queue), ["missed 2[1]", "missed 1[2]", "barrier 7", "4[2]", "5[2]"]);
    assert_eq!((service.dropped(DropReason::QueueFull), queue.lagging().missed), (3, 3));
}

#[tokio::test]
async fn a_reporting_publisher_can_be_made_to_wait_for_room() {
    let service = service();
    let ((queue, client), mut publisher) = (session(&service, 2), service.client(2));
    queue.block_reported(true);
    client.subscribe(1, "a");
    publisher.publish_with("a", &["1", "2", "3"], wants(Wants::Queued));
    assert!(publisher.publisher.is_blocked() && queue.pop(0, usize::MAX, Instant::now()).is_none());
    assert!(queue.pop(1, usize::MAX, Instant::now()).is_some());
    publisher.publisher.woken().notified().await;
    publisher.publisher.advance(Instant::now());
    assert_eq!(drain(&queue), ["2[1]", "3[1]"]);
    assert_eq!(received(&publisher), ["3 of 3"]);
}

#[tokio::test]
async fn the_jobs_of_a_dropped_queue_fail_over() {
    let service = service();
    let ((queue, mut client), other) = (session(&service, 100), service.client(2));
    let member = client.subscribe_with(1, "a", in_group);
    client.publish("a", &["1", "2"]);
    other.subscribe_with(1, "a", in_group);
    service.hub.unsubscribe(&member);
    drop(queue);
    assert_eq!(received(&other), ["1", "2"]);
}

#[tokio::test]
async fn a_client_without_the_feature_misses_only_the_messages_with_large_headers() {
    let mut mesh = Mesh::new(2);
    let [new, old, far] = [(0, Features::OURS), (0, Features::default()), (1, Features::OURS)]
        .map(|(node, features)| mesh.nodes[node].service.client_with(2, features));
    [&new, &old, &far].iter().for_each(|client| _ = client.subscribe(1, "a"));
    mesh.join();
    let headers = [4_092, 4_093, 1].map(|len| ("k", "x".repeat(len))).to_vec();
    mesh.nodes[0].service.client(1).publish_with("a", &["1", "2", "3"], Options { headers, ..Options::default() });
    mesh.settle();
    assert_eq!(received(&new), ["1", "2", "3"]);
    assert_eq!(received(&old), ["1", "missed 1", "3"]);
    assert_eq!(received(&far), ["1", "2", "3"]);
    assert_eq!(mesh.nodes[0].service.dropped(DropReason::HeadersTooLarge), 1);
}

#[tokio::test]
async fn a_publisher_learns_how_far_a_reader_on_another_node_is_behind() {
    let mut mesh = Mesh::new(2);
    let (queue, reader) = session(&mesh.nodes[1].service, 1_000);
    reader.subscribe(1, "a");
    mesh.join();
    let (mut publisher, mut other) = (mesh.nodes[0].service.client(1), mesh.nodes[0].service.client(2));
    let quarter = "x".repeat(256 << 10);
    let mut publish = |mesh: &mut Mesh, count| {
        for _ in 0..count {
            publisher.publish("a", &[&quarter]);
            mesh.flow();
        }
        let now = Instant::now();
        [now, now + Duration::from_secs(2)].map(|at| publisher.publisher.fullest_queue(at))
    };
    assert_eq!(publish(&mut mesh, 1), [0.25, 0.0], "a report holds only for a while");
    assert_eq!(drain(&queue).len(), 1);
    assert_eq!(publish(&mut mesh, 3), [0.75, 0.0]);
    other.publish("a", &["small"]);
    assert_eq!(other.publisher.fullest_queue(Instant::now()), 0.0);
}
