use super::*;

async fn changes(follower: &Client) -> Vec<String> {
    wait(300).await;
    received(follower)
}

#[tokio::test(start_paused = true)]
async fn demand_is_the_shortest_interval() {
    let service = service();
    let (follower, _) = viewer(&service, "$demand.a.b", "0");
    assert_eq!(changes(&follower).await, ["5000 20 nobody"]);
    assert!(service.hub.interest().snapshot().is_empty());
    let (_, low) = viewer(&service, ">", "2s");
    assert_eq!(changes(&follower).await, ["2000 10"]);
    let (_, medium) = viewer(&service, "a.*", "500ms");
    viewer(&service, "a.bc", "0");
    assert_eq!(changes(&follower).await, ["500 5"]);
    let worker = service.client(1).subscribe_with(1, "a.b", in_group);
    assert_eq!(changes(&follower).await, ["0 1"]);
    service.hub.end(&worker);
    service.hub.end(&medium);
    service.hub.set_every(&low, Interval::PAUSED).expect("allowed");
    assert_eq!(changes(&follower).await, ["5000 20 nobody"]);
    for pattern in ["$demand.a.*", "$demand.$live.events"] {
        assert!(matches!(try_subscribe(&service, &follower, pattern, |_| {}), Err(SubscribeError::Invalid(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn rapid_changes_are_merged_but_the_first_is_prompt_and_the_last_arrives() {
    let service = service();
    let ((_, tile), (follower, _)) = (viewer(&service, "a", "1s"), viewer(&service, "$demand.a", "0"));
    for millis in 101..=200 {
        service.hub.set_every(&tile, Interval::from_millis(millis).expect("valid")).expect("allowed");
        wait(10).await;
        if millis == 101 {
            assert_eq!(received(&follower), ["1000 5", "101 1"]);
        }
    }
    wait(90).await;
    let got = received(&follower);
    assert!(got.len() <= 10 && got.last().expect("some") == "200 2", "{got:?}");
}

#[tokio::test(start_paused = true)]
async fn demand_follows_a_viewer_on_another_node_through_a_partition() {
    let mut mesh = Mesh::new(2);
    let (_, tile) = viewer(&mesh.nodes[1].service, "a", "500ms");
    mesh.join();
    let (mut source, _) = viewer(&mesh.nodes[0].service, "$demand.a", "0");
    source.publish("a", &["1", "2", "3"]);
    mesh.settle();
    assert_eq!(changes(&source).await, ["0 1", "500 5"]);
    mesh.away(0, 1);
    assert_eq!(changes(&source).await, ["5000 20 nobody"]);
    mesh.nodes[1].service.hub.set_every(&tile, interval("100ms")).expect("allowed");
    mesh.back(0, 1);
    mesh.join();
    assert_eq!(changes(&source).await, ["100 1"]);
    wait(600_000).await;
    assert_eq!(changes(&source).await, NOTHING, "an interval needs no renewal");
}

#[tokio::test(start_paused = true)]
async fn the_load_factor_rises_at_once_and_falls_after_ten_seconds() {
    let service = service();
    viewer(&service, "a", "100ms");
    viewer(&service, "b", "0");
    let [follower, recorded] = ["$demand.a", "$demand.b"].map(|pattern| viewer(&service, pattern, "0").0);
    for (percent, advice) in [(49, "100 1"), (51, "150 1"), (71, "300 1"), (86, "500 1")] {
        let _used = service.budget.try_reserve(service.budget.limit() / 100 * percent).expect("fits");
        assert_eq!(changes(&follower).await, [advice]);
    }
    wait(9_000).await;
    assert_eq!(changes(&follower).await, NOTHING);
    wait(1_000).await;
    assert_eq!(changes(&follower).await, ["100 1"]);
    assert_eq!(received(&recorded), ["0 1"]);
}

#[tokio::test]
async fn advice_has_the_qos_that_an_offline_mqtt_session_stores() {
    let service = service();
    let (queue, device) = session(&service, 10);
    device.subscribe(1, "$demand.a");
    let Some(Queued::Messages { slice, .. }) = queue.pop(1, usize::MAX, Instant::now()) else { panic!("no advice") };
    let (_, entry) = Entries::new(slice.block()).next().expect("a message");
    assert_eq!(Headers::decode(entry.headers).expect("valid").get("mqtt-qos"), Some(&b"1"[..]));
}
