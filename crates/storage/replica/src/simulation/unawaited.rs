//! Acknowledgements that nobody awaits. Only virtual time shows exactly how long they wait.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sinew_wire::entry::Entry;
use sinew_wire::stream::{
    Append, ConsumerDefinition, ConsumerRef, ConsumerRules, JETSTREAM_WORKERS, Operation, Pull, Response, Start,
    StreamConfig, Verdict,
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::dice::Dice;
use super::node::{Node, Role};
use super::setup::Setup;
use super::world::World;
use crate::serve::{ANY_WORKER, StoreClient, Writer};

/// Less than an acknowledgement waits for another write, and more than two syncs take.
const SOON: Duration = Duration::from_millis(8);

/// A worker that has got the first of two messages.
struct Worker {
    node: Arc<Node>,
    store: StoreClient,
    consumer: ConsumerRef,
    writer: Writer<()>,
}

impl Worker {
    async fn new(node: Arc<Node>, max_unacknowledged: u64) -> Self {
        node.streams.opened().await;
        let store = node.store();
        store.prepare("s", 1).await.unwrap();
        let info = store.ensure(&StreamConfig::new("s", ["s.>"])).await.unwrap();

        let append = Append { topic: "s.a".to_owned(), messages: 1, ..Append::default() };
        for _ in 0..2 {
            store.append(&append, Entry { id: &[], headers: &[], payload: b"x" }, None).await.unwrap();
        }

        let topics = info.config.topics;
        let consumer = ConsumerRef { stream: info.config.name, stream_id: info.id, name: "c".to_owned(), topics };
        let definition = ConsumerDefinition {
            filtered: false,
            start: Start::First,
            ack_wait: Duration::from_secs(3_600),
            max_deliveries: 5,
            rules: ConsumerRules { max_unacknowledged: Some(max_unacknowledged), ..ConsumerRules::default() },
            replaces: None,
        };
        store.execute(Operation::DefineConsumer(consumer.clone(), Box::new(definition))).await.unwrap();

        take(store.clone(), consumer.clone(), 1).await;
        let writer = Writer::new(store.caller().clone());
        Self { node, store, consumer, writer }
    }

    fn take_second(&self) -> impl Future<Output = ()> + use<> {
        take(self.store.clone(), self.consumer.clone(), 2)
    }

    fn acknowledge(&mut self) {
        let consumer = self.consumer.clone();
        let ack = Operation::Ack { consumer, worker: ANY_WORKER, verdict: Verdict::Done, ranges: vec![(1, 1)] };
        self.writer.push_unawaited(ack, ());
        self.writer.send();
    }

    async fn acknowledged(&mut self) {
        self.writer.changed().await;
        assert_eq!(self.writer.pop(), Some(((), Some(Response::Done))));
    }

    fn unacknowledged(&self) -> u64 {
        self.node.streams.leased("s")
    }
}

async fn take(store: StoreClient, consumer: ConsumerRef, number: u64) {
    let pull = Pull { consumer, worker: JETSTREAM_WORKERS, number, max: 1 };
    let found = store.take(&pull, Duration::from_secs(5), &CancellationToken::new()).await.unwrap();
    assert_eq!(found.messages[0].seq, number);
}

fn world() -> World {
    let dice = Dice::new(0);
    let setup = Setup { replicas: 1, disk_ms: 1, cache_bytes: 4 << 20, file_bytes: 1 << 20, ..Setup::new(&dice) };
    let mut world = World::new(dice, setup);
    world.add(Role::Server, Vec::new());
    world.start(0);
    world.wait_for(|| world.on(0, |node| node.readiness()));
    world
}

#[test]
fn it_shares_the_batch_of_the_next_pull() {
    world().call(0, |node| async move {
        let mut worker = Worker::new(node, 100).await;
        worker.acknowledge();
        sleep(SOON).await;
        assert_eq!(worker.unacknowledged(), 1);

        worker.take_second().await;
        assert_eq!(worker.unacknowledged(), 1, "only the second message is open");
    });
}

#[test]
fn it_is_stored_without_another_write() {
    world().call(0, |node| async move {
        let mut worker = Worker::new(node, 100).await;
        let start = Instant::now();
        worker.acknowledge();
        worker.acknowledged().await;
        assert!((SOON..2 * SOON).contains(&start.elapsed()), "{:?}", start.elapsed());
    });
}

#[test]
fn a_request_behind_it_does_not_wait_longer() {
    world().call(0, |node| async move {
        let mut worker = Worker::new(node, 100).await;
        let start = Instant::now();
        worker.acknowledge();
        worker.writer.mark((), Bytes::new());
        worker.acknowledged().await;
        assert!(start.elapsed() < SOON, "{:?}", start.elapsed());
    });
}

#[test]
fn a_pull_that_needs_it_does_not_wait_longer() {
    for pulls_first in [false, true] {
        world().call(0, |node| async move {
            let mut worker = Worker::new(node, 1).await;
            let taken = tokio::spawn(worker.take_second());
            if pulls_first {
                sleep(SOON).await;
            }

            let start = Instant::now();
            worker.acknowledge();
            taken.await.unwrap();
            assert!(start.elapsed() < SOON, "{:?}", start.elapsed());
        });
    }
}
