//! More retained values than a queue holds, and their exchange between nodes.

use proptest::prelude::*;
use sinew_pubsub::RetainedMark;

use super::*;

const MANY: usize = 5_000;

fn node(key: u8, persists: bool) -> Service {
    let service = Service::start(PubSubConfig { shards: 3, ..PubSubConfig::default() });
    service.hub.set_node(PeerId::from_public_key([key; 32]));
    if persists {
        service.hub.persist_sdk_values();
    }
    service
}

fn retain(client: &mut Client, topic: &str, payload: &str) {
    client.publish_with(topic, &[payload], Options { retain: true, ..Options::default() });
}

/// The topics `home.0000` and up, each with its number as the value.
fn filled(persists: bool) -> (Service, Client) {
    let service = node(1, persists);
    let mut publisher = service.client(1);
    (0..MANY).for_each(|number| retain(&mut publisher, &format!("home.{number:04}"), &number.to_string()));
    (service, publisher)
}

fn values(service: &Service) -> Vec<String> {
    let reader = service.client(9);
    let subscription = reader.subscribe_with(1, ">", |spec| spec.last = true);
    let mut values = received(&reader);
    service.hub.unsubscribe(&subscription);
    values.sort();
    values
}

async fn drain_pages(queue: &SessionQueue) -> Vec<String> {
    let mut all = drain(queue);
    while queue.is_searching() {
        queue.ready().await;
        all.extend(drain(queue));
    }
    all
}

#[tokio::test]
async fn a_short_queue_gets_all_values_and_then_the_updates() {
    for persists in [false, true] {
        let (service, mut publisher) = filled(persists);
        assert_eq!(service.budget.used(), 0, "values take no queue memory");
        let reader = service.client(2);
        reader.subscribe_with(1, "*.*", |spec| (spec.last, spec.buffer) = (true, 10));
        publisher.publish("home.4998", &["plain"]);
        retain(&mut publisher, "home.4999", "new");
        let expected = (0..MANY - 1).map(|number| number.to_string()).chain(["plain".into(), "new".into()]);
        assert_eq!(received(&reader), expected.collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn values_keep_their_place_in_a_shared_queue() {
    let (service, mut publisher) = filled(true);
    let (queue, mut client) = session(&service, 10);
    client.subscribe(1, "other");
    publisher.publish("other", &["before"]);
    client.subscribe_with(2, "home.>", |spec| spec.last = true);
    client.publisher.barrier(7);
    publisher.publish("other", &["after"]);
    let values = (0..MANY).map(|number| format!("{number}[2]"));
    let expected = ["before[1]".into()].into_iter().chain(values).chain(["barrier 7".into(), "after[1]".into()]);
    assert_eq!(drain_pages(&queue).await, expected.collect::<Vec<_>>());
}

#[tokio::test]
async fn a_long_search_is_interrupted_and_finds_the_last_value() {
    let (service, _) = filled(true);
    let (queue, client) = session(&service, 10);
    client.subscribe_with(1, "*.4999", |spec| spec.last = true);
    assert_eq!(drain(&queue), NOTHING);
    assert_eq!(drain_pages(&queue).await, ["4999[1]"]);

    let reader = service.client(2);
    reader.subscribe_with(1, "*.4999", |spec| spec.last = true);
    assert_eq!(received(&reader), ["4999"]);
}

#[tokio::test]
async fn the_values_of_an_ended_subscription_can_be_skipped() {
    let (service, _) = filled(true);
    let (queue, client) = session(&service, 10);
    client.subscribe_with(1, ">", |spec| spec.last = true);
    client.subscribe_with(2, "home.0007", |spec| spec.last = true);
    queue.skip_retained(|number| number == 1);
    assert_eq!(drain(&queue), ["7[2]"]);
}

#[tokio::test]
async fn only_what_has_changed_is_saved() {
    let (service, mut publisher) = filled(true);
    let (all, mark) = (service.hub.retained_stats().record_bytes, service.hub.retained_mark());
    retain(&mut publisher, "home.0007", "new");
    let changed: usize = service.hub.retained_since(&mark).map(|chunk| chunk.len()).sum();
    assert!(changed > 0 && changed < 2 * all / MANY, "{changed} bytes are one record");
}

#[tokio::test]
async fn a_deletion_that_is_forgotten_before_it_is_saved_is_reported() {
    let service = Service::start(PubSubConfig { shards: 1, retained_values: 2, ..PubSubConfig::default() });
    service.hub.set_node(PeerId::from_public_key([1; 32]));
    service.hub.persist_sdk_values();
    let (mut publisher, mark) = (service.client(1), service.hub.retained_mark());
    for (topic, is_forgotten) in [("a", false), ("b", false), ("c", true)] {
        retain(&mut publisher, topic, "");
        assert_eq!(service.hub.forgot_retained_since(&mark), is_forgotten);
    }
    assert!(!service.hub.forgot_retained_since(&service.hub.retained_mark()));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn saved_changes_rebuild_the_values(
        steps in prop::collection::vec((0..12_u8, any::<bool>(), any::<bool>()), 1..60),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let _entered = runtime.enter();
        let [source, restarted] = [1, 1].map(|key| node(key, true));
        let (mut publisher, mut saved) = (source.client(1), RetainedMark::default());
        for (step, &(topic, deletes, saves)) in steps.iter().enumerate() {
            retain(&mut publisher, &format!("{topic}.x"), &if deletes { String::new() } else { step.to_string() });
            if saves || step + 1 == steps.len() {
                for chunk in source.hub.retained_since(&saved) {
                    restarted.hub.restore_retained(&chunk, Instant::now()).unwrap();
                }
                saved = source.hub.retained_mark();
            }
        }
        prop_assert_eq!(values(&restarted), values(&source));
        prop_assert_eq!(restarted.hub.retained_digest(), source.hub.retained_digest());
        prop_assert_eq!(restarted.hub.retained_stats().bytes, source.hub.retained_stats().bytes);
    }
}
