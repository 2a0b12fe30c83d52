//! Lost clients that resume: received plus missed equals sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use crate::support::mesh::Mesh;
use crate::support::{Client, Seen, Service};
use sinew_observe::DropReason;
use sinew_pubsub::{PubSubConfig, Subscription, SubscriptionSpec};
use sinew_topic::Pattern;
use sinew_wire::{Control, Features, Policy};

fn service() -> Service {
    Service::start(PubSubConfig { shards: 4, ..PubSubConfig::default() })
}

/// The same client object on a new connection.
fn link(service: &Service) -> Client {
    service.client_with(2, Features::RESUMES)
}

fn resume(service: &Service, client: &Client, pattern: &str, position: Option<u64>) -> Arc<Subscription> {
    let spec = SubscriptionSpec {
        number: 1,
        pattern: Pattern::parse(pattern).expect("valid"),
        group: None,
        policy: Policy::DropOldest,
        buffer: 0,
        last: false,
        window: 8 << 20,
        no_local: false,
        every: sinew_core::Interval::ZERO,
        is_watcher: false,
    };
    let origin = client.publisher.origin();
    service.hub.resume(spec, (origin, position), &client.state, Instant::now(), || {}).expect("is admitted")
}

fn suspend(service: &Service, client: &Client, subscription: &Arc<Subscription>) {
    service.hub.suspend(subscription, client.publisher.origin(), Instant::now());
    client.state.abandon();
}

/// Messages received, and messages reported as missed.
fn sum(client: &Client) -> (u64, u64) {
    client.read().into_iter().fold((0, 0), |(received, missed), seen| match seen {
        Seen::Message { .. } => (received + 1, missed),
        Seen::Control(Control::Lagged { missed: more, .. }) => (received, missed + more),
        Seen::Control(_) => (received, missed),
    })
}

#[tokio::test]
async fn who_comes_back_is_told_exactly_what_it_missed() {
    let service = service();
    let mut publisher = service.client(1);
    let client = link(&service);
    let subscription = resume(&service, &client, "a.*", None);
    publisher.publish("a.1", &["received", "lost on its way"]);
    assert_eq!(sum(&client), (2, 0));
    publisher.publish("a.1", &["queued"]);
    suspend(&service, &client, &subscription);
    assert!(!service.hub.is_wanted(&sinew_topic::Topic::parse("a.1").expect("valid")), "nobody is there");
    publisher.publish("a.1", &["1", "2"]);
    publisher.publish("a.2", &["3"]);
    publisher.publish("b.1", &["for others"]);

    let client = link(&service);
    resume(&service, &client, "a.*", Some(1));
    publisher.publish("a.1", &["again"]);
    assert_eq!(sum(&client), (1, 5));
    assert_eq!(service.dropped(DropReason::SubscriberGone), 5);
    assert_eq!(service.hub.suspended_subscriptions().0, 0);
}

#[tokio::test]
async fn another_subscription_of_the_same_number_has_missed_nothing() {
    let service = service();
    let mut publisher = service.client(1);
    for (pattern, position) in [("a", None), ("*", Some(0))] {
        let client = link(&service);
        let subscription = resume(&service, &client, "a", None);
        suspend(&service, &client, &subscription);
        publisher.publish("a", &["missed"]);
        let client = link(&service);
        let subscription = resume(&service, &client, pattern, position);
        assert_eq!((sum(&client), service.hub.suspended_subscriptions().0), ((0, 0), 0));
        service.hub.end(&subscription);
    }
    // The same goes for a subscription that the node has forgotten.
    let client = link(&service);
    resume(&service, &client, "a", Some(7));
    assert_eq!(sum(&client), (0, 0));
}

/// With concurrent publishers, over many connections.
#[tokio::test(flavor = "multi_thread")]
async fn not_a_message_is_counted_twice_or_not_at_all() {
    const PUBLISHERS: u64 = 2;
    let service = service();
    let client = link(&service);
    let mut subscription = resume(&service, &client, "a.>", None);
    let (ends, sent) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let publishing: Vec<_> = (0..PUBLISHERS)
        .map(|number| {
            let mut publisher = service.client(10 + number);
            let (ends, sent) = (Arc::clone(&ends), Arc::clone(&sent));
            tokio::task::spawn_blocking(move || {
                while !ends.load(Ordering::Relaxed) {
                    for topic in ["a.1", "a.2", "a.2", "a.3"] {
                        publisher.publish(topic, &["x", "y"]);
                        sent.fetch_add(2, Ordering::Relaxed);
                    }
                }
            })
        })
        .collect();
    let mut got = 0;
    let mut client = client;
    for session in 0..300 {
        let (received, missed) = sum(&client);
        got += received + missed;
        if session % 3 == 0 {
            // Frames read from now on never reach the client.
            sum(&client);
        }
        suspend(&service, &client, &subscription);
        client = link(&service);
        subscription = resume(&service, &client, "a.>", Some(got));
    }
    ends.store(true, Ordering::Relaxed);
    for publisher in publishing {
        publisher.await.expect("publishes to its end");
    }
    let (received, missed) = sum(&client);
    assert_eq!(got + received + missed, sent.load(Ordering::Relaxed));
}

#[tokio::test]
async fn messages_of_other_nodes_are_missed_too() {
    let mut mesh = Mesh::new(2);
    let client = link(&mesh.nodes[1].service);
    let subscription = resume(&mesh.nodes[1].service, &client, "a", None);
    mesh.join();
    let mut publisher = mesh.nodes[0].service.client(1);
    suspend(&mesh.nodes[1].service, &client, &subscription);
    mesh.join();
    publisher.publish("a", &["1", "2"]);
    mesh.settle();
    // The nodes are partitioned, and the client resumes before the partition ends.
    mesh.away(0, 1);
    publisher.publish("a", &["3"]);
    let client = link(&mesh.nodes[1].service);
    resume(&mesh.nodes[1].service, &client, "a", Some(0));
    mesh.back(0, 1);
    mesh.join();
    assert_eq!(sum(&client), (0, 3));
}

#[tokio::test]
async fn at_the_bound_the_first_one_is_forgotten() {
    let service = service();
    let most = service.hub.suspended_subscriptions().1;
    for instance in 0..=most as u64 {
        let client = service.client_with(instance, Features::RESUMES);
        let subscription = resume(&service, &client, &format!("a.{instance}"), None);
        suspend(&service, &client, &subscription);
    }
    assert_eq!(service.hub.suspended_subscriptions().0, most);
    assert_eq!((service.metrics.suspended_evicted.get(), service.metrics.subscriptions.get()), (1, 0));
}
