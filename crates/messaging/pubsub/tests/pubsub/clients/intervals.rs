use sinew_wire::Policy;

use super::*;

#[tokio::test(start_paused = true)]
async fn each_topic_and_key_gets_its_first_and_newest_message() {
    // With many other subscriptions the delivery workers do the thinning.
    for others in [0, 200] {
        let service = service();
        let ((client, _), mut source) = (viewer(&service, "*", "1s"), service.client(1));
        (0..others).for_each(|number| _ = service.client(3).subscribe(number, "*"));
        source.publish("a", &["a1", "a2", "a3"]);
        let keys = vec!["x", "y", "x", "x"];
        source.publish_with("b", &["x1", "y1", "x2", "x3"], Options { keys, ..wants(Wants::Queued) });
        wait(990).await;
        assert_eq!(received(&client), ["a1", "x1", "y1"]);
        assert_eq!(received(&source), [format!("{0} of {0}", 4 * (others + 1))]);
        assert_eq!(service.metrics.thinning_topics.get(), 3);
        wait(20).await;
        assert_eq!(received(&client), ["a3", "x3"]);
        wait(1_000).await;
        let metrics = &service.metrics;
        assert_eq!((metrics.thinned.get(), metrics.dropped_sum(), metrics.thinning_topics.get()), (2, 0, 0));
        assert_eq!(service.hub.topics().iter().map(|topic| topic.thinned).collect::<Vec<_>>(), [1, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_keeps_the_newest_message_and_lets_acked_ones_pass() {
    let service = service();
    let ((client, subscription), mut source) = (viewer(&service, "*", "pause"), service.client(1));
    source.publish("a", &["a1", "a2"]);
    source.publish("b", &["older than the acked ones"]);
    source.publish_with("b", &["b2", "b3"], wants(Wants::Confirmed));
    wait(600_000).await;
    assert_eq!(received(&client), ["b2", "b3"]);
    service.hub.set_every(&subscription, interval("1m")).expect("allowed");
    source.publish("a", &["a3"]);
    assert_eq!(received(&client), ["a2"]);
    service.hub.set_every(&subscription, Interval::ZERO).expect("allowed");
    source.publish("a", &["a4", "a5"]);
    assert_eq!(received(&client), ["a3", "a4", "a5"]);
}

#[tokio::test(start_paused = true)]
async fn a_full_table_delivers_early_and_a_stalled_client_gets_only_the_newest() {
    let service = service();
    let (client, mut source) = (service.client(2), service.client(1));
    let subscription =
        client.subscribe_with(1, "*", |spec| (spec.every, spec.buffer, spec.window) = (Interval::PAUSED, 1, 1));
    source.publish("a", &["a"]);
    source.publish("b", &["b"]);
    assert_eq!(received(&client), ["a"]);
    assert_eq!(service.metrics.thinning_evicted.get(), 1);
    service.hub.set_every(&subscription, interval("10ms")).expect("allowed");
    for payload in ["1", "2", "3"] {
        source.publish("b", &[payload]);
        wait(100).await;
    }
    subscription.grant(9).expect("was spent");
    wait(100).await;
    assert_eq!(received(&client), ["3"]);
}

#[tokio::test]
async fn options_that_need_every_message_refuse_an_interval() {
    let service = service();
    let options: [fn(&mut SubscriptionSpec); 3] =
        [in_group, |spec| spec.policy = Policy::Block, |spec| spec.policy = Policy::DropNewest];
    for option in options {
        let client = service.client(1);
        assert!(service.hub.set_every(&client.subscribe_with(1, "a", option), interval("1s")).is_err());
        let both = |spec: &mut SubscriptionSpec| {
            option(spec);
            spec.every = interval("1s");
        };
        assert!(try_subscribe(&service, &client, "a", both).is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn eight_of_ten_messages_a_second_arrive_over_one_node_and_two() {
    let mut mesh = Mesh::new(2);
    let viewers = [0, 1].map(|node| viewer(&mesh.nodes[node].service, "a", "125ms").0);
    let (recorder, _) = viewer(&mesh.nodes[0].service, "a", "0");
    let mut source = mesh.nodes[0].service.client(1);
    mesh.join();
    for number in 1..=1_000 {
        source.publish("a", &[&number.to_string()]);
        run_for(&mut mesh, 100).await;
    }
    run_for(&mut mesh, 45).await;
    for got in viewers.iter().map(received) {
        assert!(got.len().abs_diff(800) <= 2, "{}", got.len());
        assert_eq!(got.last().expect("some"), "1000");
    }
    assert_eq!(received(&recorder).len(), 1_000);
    assert!(mesh.remote(0, 1).stats().forwarded < 810);
}

/// Node 0 thins `a.b` for a viewer of `a.*` on node 1.
async fn thinned_link(every: &str) -> (Mesh, Client, Client, Arc<Subscription>) {
    let mut mesh = Mesh::new(2);
    let (client, subscription) = viewer(&mesh.nodes[1].service, "a.*", every);
    let mut source = mesh.nodes[0].service.client(1);
    mesh.join();
    assert_eq!(forwarded_of_ten(&mut mesh, &mut source), 10);
    assert!(forwarded_of_ten(&mut mesh, &mut source) <= 1);
    run_for(&mut mesh, 5_000).await;
    received(&client);
    (mesh, source, client, subscription)
}

fn forwarded_of_ten(mesh: &mut Mesh, source: &mut Client) -> u64 {
    mesh.settle();
    let before = mesh.remote(0, 1).stats().forwarded;
    source.publish("a.b", &["x"; 10]);
    mesh.settle();
    mesh.remote(0, 1).stats().forwarded - before
}

#[tokio::test(start_paused = true)]
async fn a_recorder_is_settled_only_when_the_other_node_has_stopped_thinning() {
    // The second round reuses a pattern that lost its last subscription a moment ago.
    for viewer_leaves in [false, true] {
        let (mut mesh, mut source, _, subscription) = thinned_link("1s").await;
        let hub = mesh.nodes[1].service.hub.clone();
        if viewer_leaves {
            hub.unsubscribe(&subscription);
            mesh.join();
        }
        let (recorder, _) = viewer(&mesh.nodes[1].service, "a.*", "0");
        mesh.write(1, 0, 1 << 20);
        mesh.disconnect(0, 1);
        assert_eq!(hub.settle_intervals(Duration::from_secs(1)).await, 1);
        mesh.join();
        assert_eq!(hub.settle_intervals(Duration::from_secs(1)).await, 0);
        assert_eq!(forwarded_of_ten(&mut mesh, &mut source), 10);
        assert_eq!(received(&recorder), ["x"; 10]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unused_interval_is_reset_after_ten_seconds() {
    let (mut mesh, mut source, _, subscription) = thinned_link("1s").await;
    mesh.nodes[1].service.hub.unsubscribe(&subscription);
    wait(9_000).await;
    assert!(mesh.remote(1, 0).is_idle());
    wait(2_000).await;
    assert!(!mesh.remote(1, 0).is_idle());
    viewer(&mesh.nodes[1].service, "a.*", "0");
    mesh.join();
    assert_eq!(forwarded_of_ten(&mut mesh, &mut source), 10);
}

#[tokio::test(start_paused = true)]
async fn the_fastest_of_overlapping_patterns_decides() {
    let (mut mesh, mut source, slow, _) = thinned_link("pause").await;
    let (fast, subscription) = viewer(&mesh.nodes[1].service, "a.b", "pause");
    mesh.join();
    assert_eq!(forwarded_of_ten(&mut mesh, &mut source), 10, "the new pattern counts as 0");
    assert_eq!(forwarded_of_ten(&mut mesh, &mut source), 0);
    source.publish("a.b", &["held for the other pattern"]);
    mesh.nodes[1].service.hub.set_every(&subscription, interval("100ms")).expect("allowed");
    run_for(&mut mesh, 150).await;
    assert_eq!(received(&fast), ["x", "held for the other pattern"]);
    assert_eq!(received(&slow), NOTHING);
}

#[tokio::test(start_paused = true)]
async fn a_queue_group_beside_a_viewer_gets_every_message() {
    let (mut mesh, mut source, client, _) = thinned_link("1s").await;
    let worker = mesh.nodes[1].service.client(3);
    worker.subscribe_with(1, "a.*", in_group);
    mesh.join();
    forwarded_of_ten(&mut mesh, &mut source);
    assert_eq!((received(&worker).len(), received(&client).len()), (10, 1));
}

#[tokio::test(start_paused = true)]
async fn intervals_end_when_the_requesting_node_has_forgotten_them() {
    let (mut mesh, mut source, ..) = thinned_link("1s").await;
    mesh.remove(0);
    mesh.meet(1, 0);
    let (recorder, _) = viewer(&mesh.nodes[1].service, "a.*", "0");
    mesh.join();
    forwarded_of_ten(&mut mesh, &mut source);
    assert_eq!(received(&recorder), ["x"; 10]);
}

#[tokio::test(start_paused = true)]
async fn a_draining_node_forwards_the_messages_that_it_held_back() {
    let (mut mesh, mut source, client, subscription) = thinned_link("pause").await;
    source.publish("a.b", &["last"]);
    mesh.nodes[0].service.hub.stop_thinning_for_nodes();
    mesh.settle();
    mesh.nodes[1].service.hub.set_every(&subscription, Interval::ZERO).expect("allowed");
    assert_eq!(received(&client), ["last"]);
}

#[tokio::test]
async fn a_message_that_expires_while_held_back_is_thinned_and_not_missed() {
    let service = service();
    let (client, subscription) = viewer(&service, "a", "pause");
    service.client(1).publish_with("a", &["1"], Options { ttl: Some(Duration::from_millis(1)), ..Options::default() });
    wait(5).await;
    service.hub.set_every(&subscription, Interval::ZERO).expect("allowed");
    assert_eq!(received(&client), NOTHING);
    assert_eq!(service.metrics.thinned.get(), 1);
}
