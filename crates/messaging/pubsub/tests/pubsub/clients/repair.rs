//! Persistent retained values that arrive after a subscription has started.

use super::*;

/// Retains a value on another node. Returns a function that repairs a node with it.
pub(crate) fn repair_with(publisher: PeerId, topic: &str, payload: &str) -> impl Fn(&Service) {
    let other = service();
    other.hub.set_node(PeerId::from_public_key([9; 32]));
    let (queue, _) = session(&other, 1);
    let mut client = other.client_of(Arc::clone(queue.client()), publisher, 1);
    client.publish_with(topic, &[payload], Options { retain: true, ..Options::default() });
    let records = other.hub.retained_since(&sinew_pubsub::RetainedMark::default()).next().expect("a value");
    move |service| service.repair(&records, Instant::now())
}

const PUBLISHER: PeerId = PeerId::from_public_key([8; 32]);

#[tokio::test(start_paused = true)]
async fn a_repaired_value_replaces_an_older_message_that_is_held_back() {
    let service = service();
    let client = service.client(2);
    client.subscribe_with(1, "a", |spec| (spec.last, spec.every) = (true, interval("1s")));
    service.client(1).publish("a", &["1", "2"]);
    repair_with(PUBLISHER, "a", "3")(&service);
    wait(3_000).await;
    assert_eq!(received(&client), ["1", "3"]);
}

#[tokio::test]
async fn a_repaired_value_arrives_if_any_overlapping_subscription_asked_for_it() {
    let service = service();
    let (queue, client) = session(&service, 10);
    client.subscribe(1, "*");
    client.subscribe_with(2, "a", |spec| spec.last = true);
    repair_with(PUBLISHER, "a", "value")(&service);
    assert_eq!(drain(&queue), ["value[1, 2]"]);
}

#[tokio::test]
async fn a_will_loses_to_an_update_on_another_node_after_a_clock_was_ahead() {
    let values = |service: &Service| service.hub.retained_since(&sinew_pubsub::RetainedMark::default()).next();
    let publish = |service: &Service, payload: &str, is_will: bool| {
        let (_queue, mut client) = session(service, 1);
        client.set_silent(is_will);
        client.publish_with("status", &[payload], Options { retain: true, ..Options::default() });
        values(service).expect("a value")
    };
    let node = |id: u8| {
        let service = service();
        service.hub.set_node(PeerId::from_public_key([id; 32]));
        service
    };

    // A record starts with its time.
    let mut ahead = publish(&node(1), "online 1", false).to_vec();
    ahead[..8].copy_from_slice(&(u64::MAX / 2).to_le_bytes());

    for ids in [[2, 3], [3, 2]] {
        let [left, joined] = ids.map(node);
        left.repair(&ahead, Instant::now());
        joined.repair(&ahead, Instant::now());

        let will = publish(&left, "offline 1", true);
        let update = publish(&joined, "online 2", false);
        left.repair(&update, Instant::now());
        joined.repair(&will, Instant::now());

        for service in [left, joined] {
            assert!(values(&service).expect("a value").ends_with(b"online 2"), "{ids:?}");
        }
    }
}

#[tokio::test]
async fn the_latest_update_of_a_partition_wins_after_a_clock_was_ahead() {
    let start = Instant::now();
    let value = |service: &Service| service.hub.retained_since(&sinew_pubsub::RetainedMark::default()).next().unwrap();
    let publish = |service: &Service, payload: &str, second: u64| {
        let (_queue, mut client) = session(service, 1);
        client.set_silent(payload.starts_with("offline"));
        let options = Options { retain: true, ..Options::default() };
        client.publish_at("status", &[payload], options, start + Duration::from_secs(second));
    };
    let [first, busy, quiet] = [1, 2, 3].map(|id| {
        let service = service();
        service.hub.set_node(PeerId::from_public_key([id; 32]));
        service
    });

    // A record starts with its time.
    publish(&first, "online 1", 0);
    let mut ahead = value(&first).to_vec();
    ahead[..8].copy_from_slice(&(u64::MAX / 2).to_le_bytes());
    busy.repair(&ahead, start);
    quiet.repair(&ahead, start);

    publish(&busy, "online 2", 100);
    publish(&busy, "online 3", 101);
    publish(&quiet, "offline 1", 102);
    publish(&quiet, "online 4", 103);

    let healed = start + Duration::from_secs(104);
    quiet.repair(&value(&busy), healed);
    busy.repair(&value(&quiet), healed);
    assert!(value(&busy).ends_with(b"online 4"));
    assert!(value(&quiet).ends_with(b"online 4"));
}
