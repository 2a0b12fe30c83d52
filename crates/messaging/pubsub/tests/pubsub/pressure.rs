//! Full queues: blocking, timeouts, drop reports and memory use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::support::{Client, Options, Seen, Service};
use sinew_connection::{Next, WriteBatch};
use sinew_observe::DropReason;
use sinew_pubsub::{PubSubConfig, SubscribeError, SubscriptionSpec, Wants};
use sinew_topic::Pattern;
use sinew_wire::{Control, Limit, Policy, PublishResult, Refusal, RefusedRun};

fn service() -> Service {
    Service::start(PubSubConfig::default())
}

fn acked() -> Options {
    Options { wants: Some(Wants::Confirmed), ..Options::default() }
}

fn result(client: &Client) -> PublishResult {
    match client.read().as_slice() {
        [Seen::Control(Control::PublishResult(result))] => *result,
        other => panic!("expected one result, got {other:?}"),
    }
}

fn tight(spec: &mut SubscriptionSpec) {
    (spec.buffer, spec.window) = (2, 1);
}

#[tokio::test]
async fn an_acknowledged_run_is_settled_when_every_subscriber_has_confirmed() {
    let service = service();
    let (mut publisher, one, two) = (service.client(1), service.client(2), service.client(3));
    one.subscribe(1, "a");
    two.subscribe(1, "a");
    publisher.publish_with("a", &["1", "2"], acked());
    let token = |client: &Client| match client.read().as_slice() {
        [Seen::Message { ack, .. }, Seen::Message { ack: same, .. }] if ack == same => *ack,
        other => panic!("{other:?}"),
    };
    one.state.confirm(token(&one));
    one.state.confirm(12345);
    assert!(publisher.read().is_empty(), "one of two is not enough");
    two.state.confirm(token(&two));
    let result = result(&publisher);
    assert_eq!((result.matched, result.delivered, result.dropped, result.unknown), (4, 4, 0, 0));
}

#[tokio::test]
async fn a_lost_subscriber_and_a_passed_deadline_are_unknown() {
    let service = service();
    let (mut publisher, lost, silent) = (service.client(1), service.client(2), service.client(3));
    lost.subscribe(1, "a");
    silent.subscribe(1, "a");
    publisher.publish_with("a", &["1"], acked());
    lost.read();
    silent.read();
    lost.state.abandon();
    assert!(publisher.read().is_empty());
    let deadline = publisher.publisher.deadline().expect("one is open");
    publisher.publisher.advance(deadline);
    let result = result(&publisher);
    assert_eq!((result.matched, result.delivered, result.unknown), (2, 0, 2));
}

#[tokio::test]
async fn who_never_confirms_is_not_remembered_for_ever() {
    let service = service();
    let (mut publisher, silent) = (service.client(1), service.client(2));
    silent.subscribe(1, "a");
    let after_the_deadline = Instant::now() + Duration::from_secs(60);
    for _ in 0..5_000 {
        publisher.publish_with("a", &["1"], acked());
        silent.read_at(after_the_deadline);
    }
    let outgoing = Arc::clone(publisher.state.outgoing());
    drop(publisher);
    assert!(Arc::strong_count(&outgoing) < 2_000, "{} results are still to be sent", Arc::strong_count(&outgoing));
}

#[tokio::test]
async fn nobody_there_is_a_result_of_its_own() {
    let service = service();
    let mut publisher = service.client(1);
    publisher.publish_with("a", &["1"], acked());
    assert_eq!(result(&publisher).matched, 0);
    publisher.publish_with("a", &["1"], Options { require_subscribers: true, wants: Some(Wants::Queued), ..acked() });
    assert_eq!(result(&publisher).refusal, Some(RefusedRun::NoSubscribers));
}

#[tokio::test]
async fn policy_block_holds_the_publisher_back_and_keeps_order() {
    let service = service();
    let (mut publisher, slow, quick) = (service.client(1), service.client(2), service.client(3));
    let blocking = slow.subscribe_with(1, "a", |spec| {
        tight(spec);
        spec.policy = Policy::Block;
    });
    quick.subscribe(1, ">");
    for payload in ["1", "2", "3", "4"] {
        publisher.publish("a", &[payload]);
    }
    publisher.publish("b", &["5"]);
    publisher.publisher.barrier(9);
    assert!(publisher.publisher.is_blocked());
    assert_eq!(publisher.publisher.take_processed(), 2 * 9, "no credit for what waits");
    assert_eq!(quick.payloads(1), ["1", "2", "3"], "the fourth waits behind the third");

    let mut got = Vec::new();
    while got.len() < 4 {
        got.extend(slow.payloads(1));
        publisher.publisher.advance(Instant::now());
        blocking.grant(9).expect("credit for what was sent");
    }
    assert_eq!(got, ["1", "2", "3", "4"]);
    assert_eq!(quick.payloads(1), ["4", "5"]);
    assert_eq!(publisher.read(), [Seen::Control(Control::Pong { nonce: 9 })], "after all that was before it");
    assert_eq!(publisher.publisher.take_processed(), 3 * 9);
    assert_eq!(service.dropped(DropReason::QueueFull), 0);
}

#[tokio::test]
async fn policy_block_lags_after_its_patience_until_it_was_empty() {
    let service = service();
    let (mut publisher, slow) = (service.client(1), service.client(2));
    let blocking = slow.subscribe_with(1, "a", |spec| {
        tight(spec);
        spec.policy = Policy::Block;
    });
    publisher.publish("a", &["0"]);
    assert_eq!(slow.payloads(1), ["0"]);
    publisher.publish("a", &["1", "2", "3"]);
    assert!(publisher.publisher.is_blocked());
    publisher.publisher.advance(Instant::now() + Duration::from_secs(6));
    assert!(!publisher.publisher.is_blocked());
    publisher.publish("a", &["4"]);
    assert!(!publisher.publisher.is_blocked(), "it lags, nobody waits for it again");

    blocking.grant(9).expect("credit");
    let seen = slow.read();
    assert_eq!(seen[0], Seen::Control(Control::Lagged { subscription: 1, missed: 2 }));
    blocking.grant(9).expect("credit");
    assert_eq!(slow.payloads(1), ["4"]);
    publisher.publish("a", &["5", "6", "7"]);
    assert!(publisher.publisher.is_blocked(), "it was empty: it may hold back again");
}

#[tokio::test]
async fn an_acknowledged_run_waits_for_a_full_queue_of_any_policy() {
    let service = service();
    let (mut publisher, slow) = (service.client(1), service.client(2));
    let subscription = slow.subscribe_with(1, "a", tight);
    publisher.publish("a", &["0"]);
    assert_eq!(slow.payloads(1), ["0"]);
    publisher.publish("a", &["1", "2"]);
    publisher.publish_with("a", &["3"], acked());
    assert!(publisher.publisher.is_blocked());
    subscription.grant(9).expect("credit");
    assert_eq!(slow.payloads(1), ["1"]);
    publisher.publisher.advance(Instant::now());
    assert!(!publisher.publisher.is_blocked());
    assert_eq!(service.dropped(DropReason::QueueFull), 0);

    // A run that never finds room is dropped at its deadline, and its result says so.
    publisher.publish_with("a", &["4"], Options { deadline: Some(Duration::from_secs(1)), ..acked() });
    publisher.publisher.advance(Instant::now() + Duration::from_secs(2));
    let given_up = result(&publisher);
    assert_eq!((given_up.first_seq, given_up.matched, given_up.dropped), (5, 1, 1));
    assert_eq!(service.dropped(DropReason::BlockTimeout), 1);
}

#[tokio::test]
async fn a_deadline_counts_from_the_arrival_also_of_those_who_wait_in_line() {
    let service = service();
    let (mut publisher, slow) = (service.client(1), service.client(2));
    slow.subscribe_with(1, "a", tight);
    publisher.publish("a", &["1", "2"]);
    for payload in ["3", "4", "5"] {
        publisher.publish_with("a", &[payload], Options { deadline: Some(Duration::from_secs(1)), ..acked() });
    }
    let later = Instant::now() + Duration::from_secs(1);
    while publisher.publisher.deadline().is_some_and(|at| at <= later) {
        publisher.publisher.advance(later);
    }
    let dropped = |seen: Seen| match seen {
        Seen::Control(Control::PublishResult(result)) => (result.first_seq, result.dropped),
        other => panic!("{other:?}"),
    };
    assert_eq!(publisher.read().into_iter().map(dropped).collect::<Vec<_>>(), [(3, 1), (4, 1), (5, 1)]);
    assert!(!publisher.publisher.is_blocked());
}

#[tokio::test]
async fn no_part_of_a_run_overtakes_one_that_waits_for_the_same_queue() {
    let service = Service::start(PubSubConfig { max_queue_bytes: 1000, ..PubSubConfig::default() });
    let (mut publisher, worker) = (service.client(1), service.client(2));
    worker.subscribe_with(1, "jobs", |spec| (spec.policy, spec.group) = (Policy::Block, Some("workers".into())));
    // A member gets 64 messages at a time: the last one comes by itself, and there is room for it.
    let large = "x".repeat(900);
    let jobs: Vec<&str> = std::iter::repeat_n("x", 63).chain([&*large, "y"]).collect();
    publisher.publish("jobs", &jobs);
    assert!(publisher.publisher.is_blocked());
    publisher.publisher.advance(Instant::now());
    let mut got = Vec::new();
    while got.len() < jobs.len() {
        let more = worker.payloads(1);
        assert!(!more.is_empty(), "stuck after {}", got.len());
        got.extend(more);
        publisher.publisher.advance(Instant::now());
    }
    assert_eq!(got, jobs);
}

#[tokio::test]
async fn a_subscriber_that_leaves_frees_who_waits_for_it() {
    let service = service();
    let (mut publisher, slow) = (service.client(1), service.client(2));
    let subscription = slow.subscribe_with(1, "a", tight);
    publisher.publish("a", &["1", "2"]);
    publisher.publish_with("a", &["3"], acked());
    assert!(publisher.publisher.is_blocked());
    service.hub.unsubscribe(&subscription);
    publisher.publisher.woken().notified().await;
    publisher.publisher.advance(Instant::now());
    assert_eq!(result(&publisher).dropped, 1);
    assert_eq!(service.dropped(DropReason::SubscriberGone), 3);
}

#[tokio::test]
async fn a_drain_waits_for_the_credit_of_what_is_queued() {
    let service = service();
    let (mut publisher, mut slow) = (service.client(1), service.client(2));
    let subscription = slow.subscribe_with(1, "a", |spec| spec.window = 1);
    publisher.publish("a", &["1", "2", "3"]);
    slow.state.outgoing().close(Refusal::Draining, true);
    for payload in ["1", "2"] {
        assert_eq!(slow.payloads(1), [payload], "and no goodbye");
        slow.publisher.barrier(9);
        assert_eq!(slow.read(), [Seen::Control(Control::Pong { nonce: 9 })], "it is still served");
        subscription.grant(9).expect("credit for what was sent");
    }
    let mut batch = WriteBatch::default();
    assert_eq!(slow.state.outgoing().collect(Instant::now(), &mut batch, 1 << 20), Next::Finish(Refusal::Draining));
    assert_eq!(subscription.queued(), 0);
}

#[tokio::test]
async fn an_empty_queue_takes_whatever_there_was_memory_for() {
    let service = Service::with_memory(PubSubConfig::default(), 2_000);
    let (mut publisher, subscriber) = (service.client(1), service.client(2));
    subscriber.subscribe(1, "a");
    let payload = "x".repeat(1_000);
    publisher.publish("a", &[&payload]);
    assert_eq!(subscriber.payloads(1), [&*payload]);
    publisher.publish_with("a", &[&payload], acked());
    assert!(!publisher.publisher.is_blocked());
    assert_eq!(subscriber.payloads(1), [&*payload]);
}

#[tokio::test]
async fn the_last_message_of_a_run_does_not_keep_the_others_in_memory() {
    let service = Service::with_memory(PubSubConfig::default(), 1 << 20);
    let (mut publisher, stalled, healthy) = (service.client(1), service.client(2), service.client(3));
    stalled.subscribe_with(1, ">", |spec| (spec.policy, spec.window) = (Policy::Latest, 1));
    healthy.subscribe_with(1, ">", |spec| spec.window = 8 << 20);
    let payload = "x".repeat(100);
    let payloads = [&[&*payload; 99][..], &["last"]].concat();
    for topic in 0..200 {
        let keys = if topic % 2 == 0 { vec!["key"; 100] } else { Vec::new() };
        publisher.publish_with(&format!("t.{topic}"), &payloads, Options { keys, ..Options::default() });
        assert_eq!(healthy.payloads(1).len(), 100, "run {topic}");
    }
}

#[tokio::test]
async fn stalled_subscribers_stay_within_the_memory_of_the_node() {
    let memory = 1 << 20;
    let service = Service::with_memory(PubSubConfig::default(), memory);
    let mut publisher = service.client(1);
    let stalled: Vec<_> = (0..50).map(|i| service.client(10 + i)).collect();
    for (i, client) in stalled.iter().enumerate() {
        client.subscribe_with(1, &format!("t.{i}"), |spec| spec.window = 1);
    }
    let payload = "x".repeat(1000);
    let rounds = 200;
    for _ in 0..rounds {
        for i in 0..stalled.len() {
            publisher.publish(&format!("t.{i}"), &[&payload]);
            assert!(service.budget.used() <= memory);
        }
    }
    // A subscriber that reads still gets its messages.
    let reader = service.client(2);
    reader.subscribe(1, "live");
    for _ in 0..100 {
        publisher.publish("live", &[&payload]);
        assert_eq!(reader.payloads(1).len(), 1);
    }
    let queued_or_lost = |client: &Client| {
        let missed: u64 = client
            .read()
            .iter()
            .map(|seen| if let Seen::Control(Control::Lagged { missed, .. }) = seen { *missed } else { 1 })
            .sum();
        missed
    };
    let dropped = service.dropped(DropReason::QueueFull) + service.dropped(DropReason::QueueMemory);
    let told: u64 = stalled.iter().map(queued_or_lost).sum();
    assert!(dropped > 0 && told > dropped, "{dropped} dropped, {told} delivered or told");
}

#[tokio::test]
async fn what_waits_behind_a_parked_run_leaves_memory_to_the_others() {
    let service = Service::with_memory(PubSubConfig::default(), 64 << 10);
    let (mut blocked, slow) = (service.client(1), service.client(2));
    slow.subscribe_with(1, "a", |spec| {
        tight(spec);
        spec.policy = Policy::Block;
    });
    for _ in 0..1000 {
        blocked.publish("a", &["x"]);
    }
    assert!(blocked.publisher.is_blocked());
    assert!(service.dropped(DropReason::QueueMemory) > 0, "what there is no room for is known at once");
    let (mut publisher, reader) = (service.client(3), service.client(4));
    reader.subscribe(1, "b");
    publisher.publish("b", &["still served"]);
    assert_eq!(reader.payloads(1), ["still served"]);

    let processed = blocked.publisher.take_processed();
    while blocked.publisher.is_blocked() {
        blocked.publisher.advance(Instant::now() + Duration::from_secs(6));
    }
    assert_eq!(processed + blocked.publisher.take_processed(), 1000 * 9, "all credit returns, in its turn");
}

#[tokio::test]
async fn what_has_waited_for_long_is_worked_off_in_turns() {
    let service = service();
    let (mut publisher, slow) = (service.client(1), service.client(2));
    slow.subscribe_with(1, "a", |spec| {
        tight(spec);
        spec.policy = Policy::Block;
    });
    let reader = service.client(3);
    reader.subscribe_with(1, "b", |spec| spec.window = 8 << 20);
    publisher.publish("a", &["1", "2", "3", "4"]);
    let sent: Vec<String> = (0..20_000).map(|i| i.to_string()).collect();
    for payload in &sent {
        publisher.publish("b", &[payload]);
    }
    let later = Instant::now() + Duration::from_secs(6);
    let woken = publisher.publisher.woken();
    publisher.publisher.advance(later);
    assert!(publisher.publisher.is_blocked(), "it leaves some for later");
    while publisher.publisher.is_blocked() {
        // Nobody else wakes it.
        woken.notified().await;
        publisher.publisher.advance(later);
    }
    assert_eq!(reader.payloads(1), sent);
}

#[tokio::test]
async fn a_longer_queue_than_the_node_allows_is_refused_by_name() {
    let service = Service::start(PubSubConfig { max_queue_messages: 100, ..PubSubConfig::default() });
    let client = service.client(1);
    let subscribe = |buffer| {
        let pattern = Pattern::parse("a").expect("a valid pattern");
        let policy = Policy::DropOldest;
        let spec = SubscriptionSpec {
            number: 1,
            pattern,
            group: None,
            policy,
            buffer,
            last: false,
            window: 1,
            no_local: false,
            every: sinew_core::Interval::ZERO,
            is_watcher: false,
        };
        service.hub.subscribe(spec, &client.state, Instant::now(), || {})
    };
    assert_eq!(subscribe(101).err(), Some(SubscribeError::Limit { limit: Limit::QueueMessages, allowed: 100 }));
    assert_eq!(service.metrics.limit_refused(Limit::QueueMessages).get(), 1);
    assert_eq!(subscribe(100).expect("is admitted").lagging().capacity, 100);
}

#[tokio::test]
async fn open_acknowledgements_are_bounded() {
    let service = Service::start(PubSubConfig { max_open_acks: 3, ..PubSubConfig::default() });
    let (mut publisher, subscriber) = (service.client(1), service.client(2));
    subscriber.subscribe(1, "a");
    for payload in ["1", "2", "3", "4"] {
        publisher.publish_with("a", &[payload], acked());
    }
    let refused = result(&publisher);
    assert_eq!((refused.first_seq, refused.refusal), (4, Some(RefusedRun::OpenAcks)));
}
