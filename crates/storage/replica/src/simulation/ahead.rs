//! Leases that are made ahead. Only in virtual time is a worker sure to be quick enough for them.

use std::sync::Arc;
use std::time::Duration;

use sinew_wire::entry::Entry;
use sinew_wire::stream::{
    Append, ConsumerDefinition, ConsumerRef, ConsumerRules, JETSTREAM_WORKERS, Operation, Pull, Start, StreamConfig,
};
use tokio_util::sync::CancellationToken;

use super::dice::Dice;
use super::node::{Node, Role};
use super::setup::Setup;
use super::world::World;
use crate::serve::{Found, StoreClient};

const MESSAGES: u64 = 60;
const SENT: u64 = 20;

async fn take(store: &StoreClient, consumer: &ConsumerRef, worker: u64, number: u64) -> Found {
    let pull = Pull { consumer: consumer.clone(), worker: JETSTREAM_WORKERS + worker, number, max: 1 };
    store.take(&pull, Duration::from_secs(5), &CancellationToken::new()).await.unwrap()
}

async fn fill_and_pull(node: Arc<Node>) -> ConsumerRef {
    node.streams.opened().await;
    let store = node.store();
    store.prepare("s", 1).await.unwrap();
    let info = store.ensure(&StreamConfig::new("s", ["s.>"])).await.unwrap();

    let append = Append { topic: "s.a".to_owned(), messages: 1, ..Append::default() };
    for _ in 0..MESSAGES {
        store.append(&append, Entry { id: &[], headers: &[], payload: b"x" }, None).await.unwrap();
    }

    let consumer =
        ConsumerRef { stream: info.config.name, stream_id: info.id, name: "c".to_owned(), topics: info.config.topics };
    let definition = ConsumerDefinition {
        filtered: false,
        start: Start::First,
        ack_wait: Duration::from_secs(3_600),
        max_deliveries: u32::MAX,
        rules: ConsumerRules::default(),
        replaces: None,
    };
    store.execute(Operation::DefineConsumer(consumer.clone(), Box::new(definition))).await.unwrap();

    for number in 1..=SENT {
        assert_eq!(take(&store, &consumer, 0, number).await.messages[0].seq, number);
    }
    consumer
}

/// One node, which has just leased ahead.
fn begin() -> (World, ConsumerRef) {
    let dice = Dice::new(0);
    let setup = Setup { replicas: 1, disk_ms: 2, cache_bytes: 4 << 20, file_bytes: 1 << 20, ..Setup::new(&dice) };
    let mut world = World::new(dice, setup);
    world.add(Role::Server, Vec::new());
    start(&mut world);

    let consumer = world.call(0, fill_and_pull);
    assert!(leased(&world) > SENT);
    (world, consumer)
}

fn start(world: &mut World) {
    world.start(0);
    world.wait_for(|| world.on(0, |node| node.readiness()));
}

fn leased(world: &World) -> u64 {
    world.on(0, |node| node.streams.leased("s"))
}

fn assert_another_worker_gets(world: &World, consumer: ConsumerRef, seq: u64) {
    let found = world.call(0, |node| async move { take(&node.store(), &consumer, 1, 1).await });
    assert_eq!((found.messages[0].seq, found.messages[0].run.deliveries), (seq, 1));
    assert_eq!((found.counts.first_delivery, found.counts.messages), (seq, MESSAGES - seq));
}

#[test]
fn another_worker_recalls_them() {
    let (world, consumer) = begin();
    assert_another_worker_gets(&world, consumer, SENT + 1);
}

#[test]
fn a_read_of_the_consumer_recalls_them() {
    let (world, _) = begin();
    let details = world.call(0, |node| async move { node.store().consumer("s", "c").await.unwrap().1.unwrap() });
    assert_eq!((details.delivered.seq, details.unacknowledged), (SENT, SENT));
}

#[test]
fn a_returned_message_recalls_them() {
    let (world, consumer) = begin();
    let operation = Operation::Return { consumer: consumer.clone(), worker: JETSTREAM_WORKERS, seqs: vec![SENT] };
    world.call(0, |node| async move { node.store().execute(operation).await.unwrap() });
    assert_another_worker_gets(&world, consumer, SENT);
}

#[test]
fn a_silent_worker_loses_them() {
    let (world, _) = begin();
    world.pass(150..151);
    assert_eq!(leased(&world), SENT);
}

#[test]
fn a_drain_recalls_them() {
    let (mut world, consumer) = begin();
    world.drain(&[0]);
    start(&mut world);
    assert_another_worker_gets(&world, consumer, SENT + 1);
}

#[test]
fn a_power_cut_forgets_no_delivery() {
    let (mut world, consumer) = begin();
    let before = leased(&world);
    world.cut_power(0);
    start(&mut world);
    assert_another_worker_gets(&world, consumer, before + 1);
}
