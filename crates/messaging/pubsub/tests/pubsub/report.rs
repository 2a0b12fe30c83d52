//! Publish reports, which count queued messages without waiting for confirmations.

use std::time::Instant;

use crate::support::{Client, Options, Seen, Service};
use sinew_observe::DropReason;
use sinew_pubsub::{PubSubConfig, Wants};
use sinew_wire::{Control, Limit, Policy, PublishResult, RefusedRun};

fn report() -> Options {
    Options { wants: Some(Wants::Queued), ..Options::default() }
}

/// The results that have come, as (matched, delivered, dropped, unknown, duplicates).
fn results(client: &Client) -> Vec<(u64, u64, u64, u64, u32)> {
    let numbers = |PublishResult { matched, delivered, dropped, unknown, duplicates, refusal, .. }: PublishResult| {
        assert_eq!(refusal, None);
        (matched, delivered, dropped, unknown, duplicates)
    };
    let of = |seen| match seen {
        Seen::Control(Control::PublishResult(result)) => Some(numbers(result)),
        _ => None,
    };
    client.read().into_iter().filter_map(of).collect()
}

#[tokio::test]
async fn it_comes_even_if_there_is_no_memory_for_the_message() {
    let service = Service::with_memory(PubSubConfig::default(), 0);
    let (mut publisher, subscriber) = (service.client(1), service.client(2));
    subscriber.subscribe(1, "a");
    subscriber.subscribe_with(2, "*", |spec| spec.group = Some("workers".into()));
    publisher.publish_with("a", &["1", "2"], report());
    assert_eq!(results(&publisher), [(4, 0, 4, 0, 0)]);
    assert_eq!(service.dropped(DropReason::QueueMemory), 4);

    let acked = Options { wants: Some(Wants::Confirmed), ..Options::default() };
    publisher.publish_with("a", &["3"], acked);
    let refused = publisher.read();
    assert!(
        matches!(&refused[..], [Seen::Control(Control::PublishResult(result))] if result.refusal == Some(RefusedRun::QueueMemory)),
        "{refused:?}"
    );
    assert_eq!(service.metrics.limit_refused(Limit::QueueMemory).get(), 1);
}

#[tokio::test]
async fn what_a_full_queue_refuses_was_not_delivered() {
    let service = Service::start(PubSubConfig::default());
    let (mut publisher, subscriber) = (service.client(1), service.client(2));
    subscriber.subscribe_with(1, "newest", |spec| (spec.policy, spec.buffer) = (Policy::DropNewest, 2));
    subscriber.subscribe_with(2, "oldest", |spec| (spec.policy, spec.buffer) = (Policy::DropOldest, 2));
    subscriber.subscribe_with(3, "latest", |spec| spec.policy = Policy::Latest);
    for topic in ["newest", "oldest", "latest"] {
        publisher.publish_with(topic, &["1", "2", "3"], report());
    }
    assert_eq!(results(&publisher), [(3, 2, 1, 0, 0), (3, 2, 1, 0, 0), (3, 1, 2, 0, 0)]);
    // A message reported as queued stays delivered, even if it is evicted later.
    publisher.publish_with("oldest", &["4"], report());
    assert_eq!(results(&publisher), [(1, 1, 0, 0, 0)]);
}

#[tokio::test]
async fn what_one_member_of_a_group_leaves_to_another_is_reported_once() {
    let service = Service::start(PubSubConfig::default());
    let (mut publisher, subscriber) = (service.client(1), service.client(2));
    let member = subscriber.subscribe_with(1, "a", |spec| spec.group = Some("workers".into()));
    subscriber.subscribe_with(2, "a", |spec| (spec.policy, spec.buffer) = (Policy::Block, 1));
    publisher.publish("a", &["full"]);
    publisher.publish_with("a", &["reported"], report());
    assert!(publisher.publisher.is_blocked());
    // The message goes to the only member, and fails over to the next one.
    let heir = service.client(3);
    heir.subscribe_with(1, "a", |spec| spec.group = Some("workers".into()));
    service.hub.unsubscribe(&member);
    assert_eq!(results(&publisher), [], "one delivery is still open");
    assert_eq!(heir.payloads(1), ["full", "reported"]);
    subscriber.read();
    publisher.publisher.advance(Instant::now());
    assert_eq!(results(&publisher), [(2, 2, 0, 0, 0)]);
}

#[tokio::test]
async fn a_subscription_that_ends_while_a_message_waits_for_it_has_not_got_it() {
    let service = Service::start(PubSubConfig::default());
    let (mut publisher, subscriber) = (service.client(1), service.client(2));
    let blocked = subscriber.subscribe_with(1, "a", |spec| (spec.policy, spec.buffer) = (Policy::Block, 1));
    publisher.publish("a", &["full"]);
    publisher.publish_with("a", &["reported"], report());
    service.hub.unsubscribe(&blocked);
    publisher.publisher.advance(Instant::now());
    assert_eq!(results(&publisher), [(1, 0, 1, 0, 0)]);
}

#[tokio::test]
async fn what_is_refused_for_want_of_subscribers_leaves_no_trace() {
    let service = Service::start(PubSubConfig::default());
    let (mut publisher, subscriber) = (service.client(1), service.client(2));
    let required = || Options { ids: vec!["7"], retain: true, require_subscribers: true, ..report() };
    publisher.publish_with("a", &["too early"], required());
    let refused = publisher.read();
    assert!(
        matches!(&refused[..], [Seen::Control(Control::PublishResult(result))] if result.refusal == Some(RefusedRun::NoSubscribers)),
        "{refused:?}"
    );
    assert_eq!(service.hub.retained_values(), 0);

    subscriber.subscribe(1, "a");
    publisher.publish_with("a", &["in time"], required());
    assert_eq!(results(&publisher), [(1, 1, 0, 0, 0)]);
    assert_eq!(subscriber.payloads(1), ["in time"]);
    assert_eq!(service.hub.retained_values(), 1);
}

#[tokio::test]
async fn a_message_that_has_reached_nobody_does_not_use_up_its_id() {
    let service = Service::start(PubSubConfig::default());
    let (mut publisher, subscriber) = (service.client(1), service.client(2));
    let mut publish = |payload| publisher.publish_with("a", &[payload], Options { ids: vec!["7"], ..report() });

    publish("too early");
    subscriber.subscribe(1, "a");
    publish("in time");
    publish("again");
    assert_eq!(results(&publisher), [(0, 0, 0, 0, 0), (1, 1, 0, 0, 0), (0, 0, 0, 0, 1)]);
    assert_eq!(subscriber.payloads(1), ["in time"]);
}
