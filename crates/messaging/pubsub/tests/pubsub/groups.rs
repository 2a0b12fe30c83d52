//! Failover in queue groups when a member is full, silent or gone.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::support::mesh::Mesh;
use crate::support::{Client, Options, Seen, Service};
use proptest::prelude::*;
use sinew_observe::DropReason;
use sinew_pubsub::{ForwardConfig, PubSubConfig, Subscription, SubscriptionSpec, Wants};
use sinew_wire::{Control, Features, PublishResult};

use crate::size::size;

fn service() -> Service {
    Service::start(PubSubConfig::default())
}

/// A client that says exactly what it has taken.
fn worker(service: &Service, instance: u64) -> Client {
    service.client_with(instance, Features::TAKEN)
}

fn join(client: &Client) -> Arc<Subscription> {
    client.subscribe_with(1, "jobs.>", workers)
}

fn workers(spec: &mut SubscriptionSpec) {
    spec.group = Some("workers".into());
}

fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

fn publish(publisher: &mut Client, jobs: &[String], options: Options) {
    publisher.publish_with("jobs.a", &jobs.iter().map(String::as_str).collect::<Vec<_>>(), options);
}

fn acked() -> Options {
    Options { wants: Some(Wants::Confirmed), ..Options::default() }
}

fn result(client: &Client) -> PublishResult {
    match client.read().as_slice() {
        [Seen::Control(Control::PublishResult(result))] => *result,
        other => panic!("{other:?}"),
    }
}

fn confirm(client: &Client) -> Vec<String> {
    let mut got = Vec::new();
    for seen in client.read() {
        if let Seen::Message { payload, ack, .. } = seen {
            client.state.confirm(ack);
            got.push(payload);
        }
    }
    got
}

#[tokio::test]
async fn a_member_that_does_not_answer_is_passed_over() {
    let service = service();
    let (mut publisher, silent, other) = (service.client(1), worker(&service, 2), worker(&service, 3));
    join(&silent);
    publish(&mut publisher, &numbers(0..10), Options::default());
    join(&other);
    silent.set_silent(true);
    assert_eq!(other.payloads(1), numbers(0..10), "what was queued for it");
    publish(&mut publisher, &numbers(10..20), Options::default());
    assert_eq!(other.payloads(1), numbers(10..20));
    assert!(silent.payloads(1).is_empty());
    silent.set_silent(false);
    publish(&mut publisher, &numbers(20..30), Options::default());
    assert_eq!(silent.payloads(1).len() + other.payloads(1).len(), 10);
    publish(&mut publisher, &numbers(30..40), Options::default());
    assert!(!silent.payloads(1).is_empty(), "it has its part again");
}

#[tokio::test]
async fn a_group_in_which_nobody_answers_keeps_its_queues_in_order() {
    let service = service();
    let (mut publisher, silent) = (service.client(1), worker(&service, 2));
    join(&silent);
    publish(&mut publisher, &numbers(0..10), Options::default());
    silent.set_silent(true);
    publish(&mut publisher, &numbers(10..20), Options::default());
    silent.set_silent(false);
    assert_eq!(silent.payloads(1), numbers(0..20));
}

/// Level acked allows repeats, so messages that may be lost go to another member.
#[tokio::test]
async fn what_a_silent_member_has_not_confirmed_goes_to_another_too() {
    let service = service();
    let (mut publisher, silent, other) = (service.client(1), worker(&service, 2), worker(&service, 3));
    let member = join(&silent);
    publish(&mut publisher, &numbers(0..10), acked());
    assert_eq!(silent.payloads(1), numbers(0..10));
    join(&other);
    silent.set_silent(true);
    // Its death drops nothing that has already failed over.
    service.hub.end(&member);
    silent.state.abandon();
    assert_eq!(confirm(&other), numbers(0..10));
    assert_eq!(service.dropped(DropReason::SubscriberGone), 0);
    let result = result(&publisher);
    assert_eq!((result.matched, result.delivered, result.dropped, result.unknown), (10, 10, 0, 0));
}

/// Level fire allows no repeats, and the member may have taken these messages.
#[tokio::test]
async fn what_a_dead_member_was_sent_at_level_fire_is_counted_as_dropped() {
    let service = service();
    let (mut publisher, dead, other) = (service.client(1), worker(&service, 2), worker(&service, 3));
    let member = join(&dead);
    publish(&mut publisher, &numbers(0..10), Options::default());
    assert_eq!(dead.payloads(1), numbers(0..10));
    member.grant(4 * 9).expect("credit for what it has taken");
    publish(&mut publisher, &numbers(10..15), Options::default());
    join(&other);
    dead.set_silent(true);
    service.hub.end(&member);
    dead.state.abandon();
    assert_eq!(other.payloads(1), numbers(10..15), "these were not sent");
    assert_eq!(service.dropped(DropReason::SubscriberGone), 6);
}

#[tokio::test]
async fn what_may_yet_be_taken_after_the_end_of_a_session_is_not_dropped() {
    let service = service();
    let (mut publisher, gone, other) = (service.client(1), worker(&service, 2), worker(&service, 3));
    let member = join(&gone);
    publish(&mut publisher, &numbers(0..10), Options::default());
    assert_eq!(gone.payloads(1), numbers(0..10));
    join(&other);
    service.hub.end(&member);
    assert!(other.payloads(1).is_empty());
    assert_eq!(service.dropped(DropReason::SubscriberGone), 0);
}

#[tokio::test]
async fn what_a_member_has_not_taken_when_it_unsubscribes_goes_to_another() {
    for (features, handed_on) in [(Features::TAKEN, 4..10), (Features::default(), 0..0)] {
        let service = service();
        let (mut publisher, leaver, other) = (service.client(1), service.client_with(2, features), worker(&service, 3));
        let member = join(&leaver);
        publish(&mut publisher, &numbers(0..10), Options::default());
        assert_eq!(leaver.payloads(1), numbers(0..10));
        join(&other);
        member.grant(4 * 9).expect("credit for what it has taken");
        service.hub.unsubscribe(&member);
        assert_eq!(other.payloads(1), numbers(handed_on));
        assert_eq!(service.dropped(DropReason::SubscriberGone), 0);
    }
}

#[tokio::test]
async fn the_taken_part_of_an_acked_run_counts_as_delivered_when_a_member_leaves() {
    let service = service();
    let (mut publisher, leaver, other) = (service.client(1), worker(&service, 2), worker(&service, 3));
    let member = join(&leaver);
    publish(&mut publisher, &numbers(0..10), acked());
    assert_eq!(leaver.payloads(1), numbers(0..10));
    join(&other);
    member.grant(4 * 9).expect("credit for what it has taken");
    service.hub.unsubscribe(&member);
    assert_eq!(confirm(&other), numbers(4..10));
    assert_eq!(result(&publisher).delivered, 10);
}

#[tokio::test]
async fn nobody_is_told_that_a_silent_subscriber_got_something() {
    let service = service();
    let (mut publisher, silent) = (service.client(1), service.client(2));
    silent.subscribe(1, "jobs.a");
    silent.set_silent(true);
    publish(&mut publisher, &numbers(0..3), Options { wants: Some(Wants::Queued), ..Options::default() });
    let result = result(&publisher);
    assert_eq!((result.matched, result.delivered, result.unknown), (3, 0, 3));
}

/// The queue has bytes left in the end, but too few for a message.
#[tokio::test]
async fn what_a_stalled_member_has_no_room_for_goes_to_an_idle_one_wherever_it_is() {
    let config = PubSubConfig { max_queue_bytes: 10_500, ..PubSubConfig::default() };
    let mut mesh = Mesh::with(2, &config, &ForwardConfig::default(), 256 << 20);
    let (stalled, idle) = (worker(&mesh.nodes[0].service, 2), worker(&mesh.nodes[1].service, 3));
    join(&stalled);
    let taking = join(&idle);
    mesh.join();
    let mut publisher = mesh.nodes[0].service.client(1);
    let mut got = Vec::new();
    for number in 0..100 {
        publisher.publish("jobs.a", &[&format!("{number:0992}")]);
        assert!(!publisher.publisher.is_blocked());
        mesh.settle();
        let more = idle.payloads(1);
        taking.grant(1_000 * more.len() as u64).expect("credit for what it has taken");
        got.extend(more);
    }
    assert_eq!((stalled.payloads(1).len(), got.len()), (10, 90));
    let dropped = |node: usize| mesh.nodes[node].service.dropped(DropReason::QueueFull);
    assert_eq!((dropped(0), dropped(1)), (0, 0));
}

/// Node 1 was chosen while its member was responsive.
#[tokio::test]
async fn a_share_is_passed_on_once_by_a_node_whose_members_do_not_answer() {
    let mut mesh = Mesh::new(3);
    let silent = worker(&mesh.nodes[1].service, 2);
    join(&silent);
    mesh.join();
    let mut publisher = mesh.nodes[0].service.client(1);
    let ids = vec!["x", "y", "z"];
    publish(&mut publisher, &numbers(0..3), Options { ids, ..acked() });
    mesh.settle();
    let other = worker(&mesh.nodes[2].service, 3);
    join(&other);
    // The node gets the same messages for another subscriber too.
    other.subscribe(2, "jobs.b");
    mesh.join();
    silent.set_silent(true);
    mesh.join();
    assert_eq!(confirm(&other), numbers(0..3));
    mesh.settle();
    let outcome = result(&publisher);
    assert_eq!((outcome.matched, outcome.delivered), (3, 3));
    publish(&mut publisher, &numbers(3..6), acked());
    mesh.settle();
    assert_eq!(confirm(&other), numbers(3..6), "the others know that nobody answers there");
    assert_eq!(mesh.on_the_way(0, 1), 0);
}

#[tokio::test]
async fn a_backlog_follows_workers_that_replace_each_other_on_different_nodes() {
    let mut mesh = Mesh::new(3);
    let workers: Vec<Client> = (0..6).map(|i| worker(&mesh.nodes[i % 3].service, 100 + i as u64)).collect();
    let mut member = join(&workers[0]);
    publish(&mut mesh.nodes[0].service.client(1), &numbers(0..5), Options::default());
    for (i, next) in workers[1..].iter().enumerate() {
        let previous = std::mem::replace(&mut member, join(next));
        mesh.join();
        mesh.nodes[i % 3].service.hub.unsubscribe(&previous);
        mesh.join();
    }
    assert_eq!(workers[5].payloads(1), numbers(0..5));
}

/// Neither node learns that the other's member has left.
#[tokio::test]
async fn a_share_that_circles_between_nodes_without_members_is_dropped_and_reported() {
    let mut mesh = Mesh::new(2);
    let workers = [0, 1].map(|i| worker(&mesh.nodes[i].service, 100 + i as u64));
    let members = workers.each_ref().map(join);
    mesh.join();
    mesh.nodes.iter().zip(&members).for_each(|(node, member)| node.service.hub.unsubscribe(member));
    let mut publisher = mesh.nodes[0].service.client(1);
    publish(&mut publisher, &numbers(0..5), acked());
    (0..20).for_each(|_| mesh.settle());
    assert_eq!(mesh.nodes.iter().map(|node| node.service.dropped(DropReason::SubscriberGone)).sum::<u64>(), 5);
    assert_eq!(result(&publisher).dropped, 5);
}

#[derive(Debug, Clone)]
enum Step {
    Publish {
        node: usize,
        messages: usize,
    },
    /// The client reads everything and returns credit for a part.
    Read {
        member: usize,
        taken: usize,
    },
    Silent {
        member: usize,
        on: bool,
    },
    /// It has credited what it took before.
    Unsubscribe {
        member: usize,
    },
    Die {
        member: usize,
    },
    Flow,
}

const NODES: usize = 3;

fn step() -> impl Strategy<Value = Step> {
    let member = || 0..MEMBERS;
    prop_oneof![
        6 => (0..NODES, 1..40_usize).prop_map(|(node, messages)| Step::Publish { node, messages }),
        6 => (member(), 0..50_usize).prop_map(|(member, taken)| Step::Read { member, taken }),
        2 => (member(), any::<bool>()).prop_map(|(member, on)| Step::Silent { member, on }),
        1 => member().prop_map(|member| Step::Unsubscribe { member }),
        1 => member().prop_map(|member| Step::Die { member }),
        4 => Just(Step::Flow),
    ]
}

const MEMBERS: usize = 7;

struct Worker {
    client: Client,
    subscription: Option<Arc<Subscription>>,
    /// Sizes of the messages received and not taken.
    has: Vec<(String, u64)>,
    taken: Vec<String>,
}

impl Worker {
    fn read(&mut self) {
        let got = self.client.payloads(1);
        self.has.extend(got.into_iter().map(|payload| (payload.clone(), 8 + payload.len() as u64)));
    }

    fn take(&mut self, messages: usize) {
        let Some(subscription) = &self.subscription else { return };
        for (payload, bytes) in self.has.drain(..messages.min(self.has.len())) {
            subscription.grant(bytes).expect("credit for what was sent");
            self.taken.push(payload);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(32, 256)))]

    /// Whatever members do, each message is taken once, or counted as dropped.
    #[test]
    fn taken_and_dropped_make_sent(steps in prop::collection::vec(step(), 1..80)) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let _guard = runtime.enter();
        let mut mesh = Mesh::new(NODES);
        // One member that is always responsive, and more on all nodes.
        let mut members: Vec<Worker> = (0..=MEMBERS)
            .map(|i| {
                let client = worker(&mesh.nodes[i % NODES].service, 100 + i as u64);
                let subscription = Some(join(&client));
                Worker { client, subscription, has: Vec::new(), taken: Vec::new() }
            })
            .collect();
        let mut publishers: Vec<Client> = (0..NODES).map(|i| mesh.nodes[i].service.client(i as u64)).collect();
        mesh.join();
        let mut sent = 0;
        let mut lost = 0;
        for step in steps {
            match step {
                Step::Publish { node, messages } => {
                    publish(&mut publishers[node], &numbers(sent..sent + messages), Options::default());
                    sent += messages;
                }
                Step::Read { member, taken } => {
                    members[member].read();
                    members[member].take(taken);
                }
                Step::Silent { member, on } if members[member].subscription.is_some() => {
                    members[member].client.set_silent(on);
                }
                Step::Unsubscribe { member } => {
                    if let Some(subscription) = members[member].subscription.take() {
                        mesh.nodes[member % NODES].service.hub.unsubscribe(&subscription);
                    }
                }
                Step::Die { member } => {
                    let worker = &mut members[member];
                    if let Some(subscription) = worker.subscription.take() {
                        lost += worker.has.len();
                        worker.client.set_silent(true);
                        mesh.nodes[member % NODES].service.hub.end(&subscription);
                        worker.client.state.abandon();
                    }
                }
                Step::Silent { .. } => {}
                Step::Flow => mesh.join(),
            }
        }
        mesh.join();
        for worker in &mut members {
            worker.client.set_silent(false);
            worker.read();
            worker.take(usize::MAX);
        }
        let mut times: BTreeMap<String, usize> = BTreeMap::new();
        members.into_iter().flat_map(|worker| worker.taken).for_each(|job| *times.entry(job).or_default() += 1);
        prop_assert!(times.values().all(|times| *times == 1), "at most once");
        let dropped: u64 = mesh.nodes.iter().map(|node| node.service.dropped(DropReason::SubscriberGone)).sum();
        prop_assert_eq!(dropped, lost as u64);
        prop_assert_eq!(times.len() + lost, sent);
    }
}

/// Each route that is built takes a step for every member.
#[tokio::test]
async fn the_members_of_a_large_group_leave_without_a_new_route_for_each() {
    for is_dead in [false, true] {
        let (service, count) = (service(), 1_000);
        let workers: Vec<_> = (0..count).map(|number| worker(&service, 2 + number as u64)).collect();
        let members: Vec<_> = workers.iter().map(join).collect();
        publish(&mut service.client(1), &numbers(0..count), Options::default());

        let built = service.metrics.cache("plan").misses;
        let before = built.get();
        for (worker, member) in workers.iter().zip(&members).skip(1) {
            worker.set_silent(is_dead);
            assert_eq!(service.hub.leave_group(member), None);
        }
        assert!(built.get() - before <= 65, "{} routes", built.get() - before);

        let mut got = workers[0].payloads(1);
        got.sort_by_key(|number| number.parse::<usize>().ok());
        assert_eq!(got, numbers(0..count));
    }
}
