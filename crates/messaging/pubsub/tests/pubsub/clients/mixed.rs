//! Runs with a topic for each message, and the plans that topics share.

use sinew_observe::DropReason;
use sinew_topic::TopicList;
use sinew_wire::{Features, Policy};

use super::*;

/// What every kind of subscriber gets, on the publisher's node and another, and what the nodes count.
fn outcome(publish: impl Fn(&mut Client, &[&str])) -> Vec<String> {
    let mut mesh = Mesh::new(2);
    let mut clients = Vec::new();
    let mut sessions = Vec::new();
    for (node, group) in mesh.nodes.iter().zip(["near.*", "far.*"]) {
        let new = node.service.client_with(2, Features::OURS);
        new.subscribe(1, ">");
        new.subscribe(2, "a.1");
        new.subscribe_with(3, group, in_group);
        new.subscribe_with(4, "latest.*", |spec| spec.policy = Policy::Latest);
        new.subscribe_with(5, "thin.*", |spec| spec.every = interval("100s"));
        new.subscribe_with(6, "a.*", |spec| spec.buffer = 5);
        let old = node.service.client(3);
        old.subscribe(1, "old.*");
        clients.extend([new, old]);

        let (queue, client) = session(&node.service, 1_000);
        client.subscribe(1, "a.*");
        sessions.push(queue);
    }
    let mut publisher = mesh.nodes[0].service.client_with(1, Features::OURS);
    publisher.subscribe_with(1, "own.*", |spec| spec.no_local = true);
    mesh.join();

    let firsts = ["a", "near", "far", "latest", "a", "thin", "old", "own", "b"];
    let topics: Vec<_> =
        firsts.iter().flat_map(|first| [2, 3, 3, 4, 1, 2, 5].map(|last| format!("{first}.{last}"))).collect();
    publish(&mut publisher, &topics.iter().map(String::as_str).collect::<Vec<_>>());
    mesh.settle();

    let mut all = vec![format!("credit {}", publisher.publisher.take_processed())];
    all.extend(clients.iter().chain([&publisher]).flat_map(Client::read).map(|seen| format!("{seen:?}")));
    for queue in &sessions {
        while let Some(Queued::Messages { slice, .. }) = queue.pop(usize::MAX, usize::MAX, Instant::now()) {
            all.extend(Entries::new(slice.block()).map(|(_, entry)| format!("{} {entry:?}", slice.run().topic)));
        }
    }
    for service in mesh.nodes.iter().map(|node| &node.service) {
        let mut topics = service.hub.topics();
        topics.sort_by_key(|info| info.topic.clone());
        all.push(format!("{topics:?} {} {}", service.metrics.published.get(), service.dropped(DropReason::QueueFull)));
    }
    all
}

#[tokio::test]
async fn a_mixed_run_has_the_effect_of_its_single_messages() {
    let singles = outcome(|client, topics| topics.iter().for_each(|topic| client.publish(topic, &[topic])));
    assert!(singles.len() > 150, "{singles:?}");

    assert_eq!(outcome(Client::publish_mixed), singles);
}

#[tokio::test]
async fn topics_with_the_same_subscribers_share_a_frame() {
    let mut mesh = Mesh::new(2);
    let far = mesh.nodes[1].service.client_with(2, Features::OURS);
    far.subscribe(1, "a.*");
    mesh.join();

    let mut publisher = mesh.nodes[0].service.client(1);
    publisher.publish_mixed(&["a.1", "a.2", "a.3"]);
    mesh.write(0, 1, 1 << 20);
    assert_eq!(mesh.on_the_way(0, 1), 1);

    // Two runs with the same list must not be merged under one header.
    publisher.publish_mixed(&["a.1", "a.2", "a.3"]);
    mesh.settle();
    assert_eq!(received(&far), ["a.1", "a.2", "a.3"].repeat(2));
}

#[tokio::test]
async fn a_slow_subscriber_has_the_block_timeout_for_each_topic_and_loses_nothing() {
    let service = service();
    let mut publisher = service.client(1);
    let slow = service.client_with(2, Features::OURS);
    slow.subscribe_with(1, "*.*", |spec| {
        spec.policy = Policy::Block;
        spec.buffer = 1;
    });
    service.client_with(3, Features::OURS).subscribe(1, "b.*");

    let topics = ["a.1", "a.2", "a.3", "a.4", "a.5", "b.1", "a.1", "b.2", "a.2"];
    let mut now = Instant::now();
    publisher.publish_mixed(&topics[..7]);
    publisher.publish_mixed(&topics[7..]);
    assert_eq!(publisher.publisher.take_processed(), 0);

    for topic in topics {
        assert_eq!(received(&slow), [topic]);
        now += Duration::from_secs(3);
        publisher.publisher.advance(now);
    }
    assert_eq!(publisher.publisher.take_processed(), 11 * topics.len() as u64);
}

#[tokio::test]
async fn each_subscriber_learns_of_its_own_part_of_a_lost_run() {
    for memory in [0, 1 << 20] {
        let service = Service::with_memory(PubSubConfig::default(), memory);
        let [a, b] = [2, 3].map(|instance| service.client_with(instance, Features::OURS));
        b.subscribe(1, "b.*");
        a.subscribe_with(1, "a.*", |spec| {
            spec.policy = Policy::Block;
            spec.buffer = 1;
        });

        let mut publisher = service.client(1);
        publisher.publish_mixed(&["a.1", "a.2", "b.1", "a.3", "b.2"]);
        publisher.publish_mixed(&["b.3", "a.4", "c.1"]);
        drop(publisher);

        assert_eq!(received(&a).join(", "), if memory == 0 { "missed 4" } else { "missed 3, a.1" });
        assert_eq!(received(&b), ["missed 3"]);
    }
}

#[tokio::test]
async fn a_flood_of_new_topics_is_delivered_and_follows_the_subscriptions() {
    let service = Service::start(PubSubConfig { shards: 1, plan_cache: 4, ..PubSubConfig::default() });
    let mut publisher = service.client(1);
    let clients = [2, 3].map(|instance| service.client_with(instance, Features::OURS));
    let topics: Vec<_> = (0..3_000).map(|number| format!("a.{number}")).collect();

    for client in &clients {
        client.subscribe(1, "a.*");
        for topics in topics.chunks(TopicList::MAX_LEN) {
            publisher.publish_mixed(&topics.iter().map(String::as_str).collect::<Vec<_>>());
        }
        assert_eq!(received(client), topics);
    }
    assert_eq!(service.hub.topics().len(), 4);
}

#[test]
fn a_list_has_one_ordinary_topic_for_each_message() {
    let list = TopicList::parse("a é.b é.b", 3).expect("is a list");
    assert_eq!((list.name(1), list.repeats(1..3), list.part(1..3).name(1)), ("é.b", 2, "é.b"));

    for text in ["a", "a b c", "a ", " a", "a  b", "a b.*", "a $live.x", "_INBOX.x a", "a _R.1.b"] {
        assert_eq!(TopicList::parse(text, 2), None, "{text}");
    }
    assert_eq!(TopicList::parse(&["a"; 257].join(" "), 257), None);
}
