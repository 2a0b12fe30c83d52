//! New metadata reaches the nodes that read it, and costs the others nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sinew_observe::{Metrics, Registry};
use sinew_overlay::RequestError;
use sinew_services::find::{AnnounceSpec, Discovery, DiscoveryConfig, LocalChanges, Network, Owner, Watched};
use sinew_wire::{LookupOutcome, PeerId};
use tokio::time::sleep;

use super::alone::UNRESTRICTED;

const NAME: &str = "robots.7";
const DELAY: Duration = Duration::from_millis(10);

#[derive(Default)]
struct Wires {
    nodes: BTreeMap<PeerId, Discovery>,
    silent: BTreeSet<PeerId>,
    /// The receivers of all questions.
    asked: Vec<PeerId>,
}

struct Port(PeerId, Arc<Mutex<Wires>>);

impl Network for Port {
    fn ask(&self, node: PeerId, question: Bytes, limit: Duration) -> BoxFuture<'_, Result<Bytes, RequestError>> {
        Box::pin(async move {
            self.1.lock().asked.push(node);
            if self.1.lock().silent.contains(&node) {
                sleep(limit).await;
                return Err(RequestError::TimedOut);
            }

            sleep(DELAY).await;
            let other = self.1.lock().nodes[&node].clone();
            let answer = other.answer_lookup(&self.0, &question).ok_or(RequestError::Refused);
            sleep(DELAY).await;
            answer
        })
    }

    fn gossips_changes(&self, _: &PeerId) -> bool {
        true
    }
}

/// Node 0 has the instance.
struct Realm {
    wires: Arc<Mutex<Wires>>,
    nodes: Vec<(Discovery, LocalChanges)>,
}

fn id(number: usize) -> PeerId {
    PeerId::from_public_key([number as u8; 32])
}

impl Realm {
    fn new(count: usize) -> Self {
        let wires = Arc::new(Mutex::new(Wires::default()));
        let start = |number| {
            let port = Arc::new(Port(id(number), Arc::clone(&wires)));
            let metrics = Metrics::new(&mut Registry::default());
            let node = Discovery::start_on(port, DiscoveryConfig::default(), id(number), metrics);
            wires.lock().nodes.insert(id(number), node.0.clone());
            node
        };

        let realm = Self { nodes: (0..count).map(start).collect(), wires };
        realm.set("idle");
        assert_eq!(realm.gossip(), 1);
        realm
    }

    fn set(&self, task: &str) {
        let spec = AnnounceSpec {
            lease: 1,
            name: NAME.to_owned(),
            ttl: Duration::from_secs(600),
            metadata: vec![("task".to_owned(), task.to_owned())],
            procedure: None,
            stamp: Default::default(),
        };
        let owner = Owner { session: 1, peer: id(255), instance: 1 };
        self.nodes[0].0.announce(&UNRESTRICTED, owner, spec).expect("has room");
    }

    /// Does the work of the membership, and returns the number of changes.
    fn gossip(&self) -> usize {
        let mut count = 0;
        for (origin, (_, changes)) in self.nodes.iter().enumerate() {
            for (name, instances) in changes.take(usize::MAX) {
                self.nodes.iter().for_each(|(node, _)| node.remote_changed(id(origin), &name, instances));
                count += 1;
            }
        }
        count
    }

    async fn task_at(&self, node: usize) -> String {
        match self.nodes[node].0.lookup(&UNRESTRICTED, NAME, Duration::ZERO).await {
            LookupOutcome::Found(instances) => instances[0].metadata[0].1.clone(),
            other => panic!("{other:?}"),
        }
    }

    fn take_asked(&self) -> Vec<PeerId> {
        std::mem::take(&mut self.wires.lock().asked)
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_node_with_the_listing_is_told_and_only_until_it_stops_reading() {
    let realm = Realm::new(3);
    for task in ["a", "b"] {
        realm.task_at(1).await;
        realm.take_asked();

        realm.set(task);
        sleep(Duration::from_secs(20)).await;
        assert_eq!((realm.take_asked(), realm.gossip()), (vec![id(1)], 0));
    }

    realm.set("c");
    sleep(Duration::from_secs(20)).await;
    assert_eq!((realm.take_asked(), realm.gossip()), (vec![], 0));
    assert_eq!([realm.task_at(1).await, realm.task_at(2).await], ["c", "c"]);
}

#[tokio::test(start_paused = true)]
async fn a_change_at_any_moment_of_a_fetch_is_not_lost() {
    for after_ms in 0..25 {
        let realm = Realm::new(2);
        let change = async {
            sleep(Duration::from_millis(after_ms)).await;
            realm.set("new");
        };
        tokio::join!(realm.task_at(1), change);

        sleep(2 * DELAY).await;
        assert_eq!(realm.task_at(1).await, "new", "after {after_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_reports_each_change_without_a_lookup() {
    let realm = Realm::new(2);
    let mut watch = realm.nodes[1].0.watch(&UNRESTRICTED, "robots.").expect("is allowed");
    watch.next().await;
    realm.gossip();

    for task in ["a", "b"] {
        realm.set(task);
        sleep(3 * DELAY).await;
        assert_eq!(watch.next().now_or_never(), Some(Watched::Changed { name: NAME.into(), instances: 1 }));
    }

    drop(watch);
    assert_eq!(realm.gossip(), 1);
    realm.take_asked();
    realm.set("c");
    sleep(3 * DELAY).await;
    assert_eq!(realm.take_asked(), []);
}

#[tokio::test(start_paused = true)]
async fn a_silent_reader_delays_no_other_and_gets_the_change_by_gossip() {
    let realm = Realm::new(3);
    tokio::join!(realm.task_at(1), realm.task_at(2));
    realm.wires.lock().silent.insert(id(1));

    for task in ["a", "b"] {
        realm.set(task);
        sleep(3 * DELAY).await;
        assert_eq!((realm.task_at(2).await.as_str(), realm.gossip()), (task, 0));
    }

    sleep(Duration::from_secs(2)).await;
    assert_eq!((realm.gossip(), realm.nodes[0].0.stats().notices_gossiped), (1, 1));
    assert_eq!(realm.task_at(1).await, "b");
}

#[tokio::test(start_paused = true)]
async fn a_settle_covers_a_change_whose_notice_is_under_way() {
    let realm = Realm::new(2);
    realm.task_at(1).await;

    realm.set("new");
    realm.nodes[0].1.hurry();
    assert_eq!(realm.gossip(), 1);
    assert_eq!(realm.task_at(1).await, "new");
}

#[tokio::test(start_paused = true)]
async fn many_readers_need_the_gossip() {
    let realm = Realm::new(20);
    for node in 1..20 {
        realm.task_at(node).await;
    }
    realm.set("a");
    assert_eq!(realm.gossip(), 1);
}
