//! Hundreds of nodes with a provider each, on a simulated network.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_membership::knowledge::{Knowledge, Requests, Standing, Traits};
use sinew_observe::{Metrics, Registry};
use sinew_overlay::RequestError;
use sinew_services::find::{AnnounceSpec, Discovery, DiscoveryConfig, Network, Owner, ProvidersError, Stamp};
use sinew_wire::{LookupOutcome, LookupReport, PeerId, Procedure, ProviderHealth};
use tokio::sync::{Semaphore, watch};

use super::alone::UNRESTRICTED;

const NODES: u16 = 300;
const NAME: &str = "cache.flush";

/// As many as the overlay allows.
const DIALS: usize = 256;

struct Simulated {
    reachable: BTreeMap<PeerId, Discovery>,
    dials: Semaphore,
    /// Until then, the nodes with odd numbers cannot be reached.
    detours_from: tokio::time::Instant,
}

impl Network for Simulated {
    fn ask(&self, node: PeerId, question: Bytes, _: Duration) -> BoxFuture<'_, Result<Bytes, RequestError>> {
        Box::pin(async move {
            let _dial = self.dials.try_acquire().map_err(|_| RequestError::Unreachable)?;
            tokio::time::sleep(Duration::from_millis(1 + u64::from(node.public_key()[0]))).await;

            if node.public_key()[0] % 2 == 1 && tokio::time::Instant::now() < self.detours_from {
                return Err(RequestError::Unreachable);
            }

            let other = self.reachable.get(&node).ok_or(RequestError::Unreachable)?;
            other.answer_lookup(&id(0), &question).ok_or(RequestError::Refused)
        })
    }
}

/// A node's discovery, and the knowledge that its membership would keep.
struct Node {
    discovery: Discovery,
    knowledge: watch::Sender<Knowledge>,
}

impl Node {
    fn start(number: u16, network: Simulated) -> Self {
        let knowledge = watch::Sender::new(Knowledge::new(id(number)));
        let config = DiscoveryConfig { knowledge: Some(knowledge.subscribe()), ..DiscoveryConfig::default() };
        let metrics = Metrics::new(&mut Registry::default());
        Self { discovery: Discovery::start_on(Arc::new(network), config, id(number), metrics).0, knowledge }
    }
}

impl Deref for Node {
    type Target = Discovery;

    fn deref(&self) -> &Discovery {
        &self.discovery
    }
}

fn id(number: u16) -> PeerId {
    let mut key = [0; 32];
    key[..2].copy_from_slice(&number.to_le_bytes());
    PeerId::from_public_key(key)
}

fn serve(node: &Discovery) {
    serve_stamped(node, Stamp::default());
}

fn serve_stamped(node: &Discovery, stamp: Stamp) {
    let owner = Owner { session: 1, peer: id(u16::MAX), instance: 1 };
    let procedure = Some(Procedure::default());
    let spec =
        AnnounceSpec { lease: 1, name: NAME.to_owned(), ttl: Duration::ZERO, metadata: Vec::new(), procedure, stamp };
    node.announce(&UNRESTRICTED, owner, spec).expect("has room");
}

/// Returns node 0, whose directory lists all nodes.
fn realm(nodes: u16, cut_off: &[u16]) -> Node {
    realm_with_detours(nodes, cut_off, Duration::ZERO)
}

/// As [`realm`], but the first contact with every second node takes `detour_time`.
fn realm_with_detours(nodes: u16, cut_off: &[u16], detour_time: Duration) -> Node {
    let metrics = Metrics::new(&mut Registry::default());
    let mut reachable = BTreeMap::new();
    for node in (1..nodes).filter(|number| !cut_off.contains(number)).map(id) {
        let (other, _) = Discovery::start(DiscoveryConfig::default(), node, None, None, metrics.clone());
        serve(&other);
        reachable.insert(node, other);
    }

    let detours_from = tokio::time::Instant::now() + detour_time;
    let first = Node::start(0, Simulated { reachable, dials: Semaphore::new(DIALS), detours_from });
    serve(&first);
    (1..nodes).for_each(|number| first.remote_changed(id(number), NAME, Some(1)));
    first
}

#[tokio::test(start_paused = true)]
async fn three_hundred_providers_are_all_found_at_the_first_attempt() {
    let found = realm(NODES, &[]).all_providers(NAME).await.expect("has providers");

    let nodes: BTreeSet<PeerId> = found.instances.iter().map(|provider| provider.node).collect();
    assert_eq!(nodes, (0..NODES).map(id).collect());
    assert_eq!(found.unlisted, []);
}

#[tokio::test(start_paused = true)]
async fn the_nodes_that_do_not_answer_are_named() {
    let found = realm(NODES, &[7, 299]).all_providers(NAME).await.expect("has providers");

    assert_eq!(found.instances.len(), 298);
    assert_eq!(found.unlisted, [id(7), id(299)]);
}

#[tokio::test(start_paused = true)]
async fn a_joining_node_does_not_say_that_nobody_provides_a_service() {
    let node = realm(1, &[]);
    node.knowledge.send_modify(|knowledge| knowledge.set_standing(Standing::Searching));
    assert_eq!(node.providers("other", Duration::ZERO).await, Err(ProvidersError::NoPeers));

    node.knowledge.send_modify(|knowledge| knowledge.set_standing(Standing::Met));
    assert_eq!(node.providers("other", Duration::ZERO).await, Err(ProvidersError::NotFound));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_away_counts_for_the_services_that_it_may_have() {
    let node = realm(1, &[]);
    lose(&node, 3, &[]);
    lose(&node, 1, &[NAME]);

    // This one fails before its services are known.
    come_up(&node, 2);
    node.knowledge.send_modify(|knowledge| knowledge.failed(id(2), BTreeSet::new(), clock::now()));

    assert_eq!(node.unseen(NAME), [id(1), id(2)]);
    assert_eq!(node.unseen("other"), [id(2)]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_crashed_counts_while_its_providers_may_reconnect() {
    let node = realm(1, &[]);
    node.remote_changed(id(1), NAME, Some(1));
    for lost in [2, 3] {
        lose(&node, lost, &[NAME]);
    }

    for (other, seconds) in [(id(1), 3_600), (id(2), 3_600), (id(3), 0)] {
        let (services, until) = (node.services_of(other), clock::now() + Duration::from_secs(seconds));
        node.knowledge.send_modify(|knowledge| knowledge.restarted(other, services, until, clock::now()));
        node.knowledge.send_modify(|knowledge| knowledge.left(&other));
    }

    assert_eq!(node.unseen(NAME), [id(1), id(2)]);
    assert!(node.unseen("other").is_empty());
}

#[tokio::test(start_paused = true)]
async fn calls_know_while_a_member_runs_the_last_release() {
    let node = realm(1, &[]);
    let has_older_nodes = async || node.providers(NAME, Duration::ZERO).await.expect("has one").has_older_nodes;
    come_up(&node, 1);
    assert!(!has_older_nodes().await);

    let older = Traits { is_older: true, ..Traits::default() };
    node.knowledge.send_modify(|knowledge| knowledge.came_up(id(2), older, 1, clock::now()));
    assert!(has_older_nodes().await);

    come_up(&node, 2);
    assert!(!has_older_nodes().await);
}

fn come_up(node: &Node, member: u16) {
    node.knowledge.send_modify(|knowledge| knowledge.came_up(id(member), Traits::default(), 1, clock::now()));
}

/// The services of all members have arrived.
fn arrive(node: &Node) {
    node.knowledge.send_modify(|knowledge| _ = knowledge.applied(|_| 1, Requests::default()));
}

fn lose(node: &Node, member: u16, services: &[&str]) {
    come_up(node, member);
    arrive(node);

    let services = services.iter().map(|name| (*name).to_owned()).collect();
    node.knowledge.send_modify(|knowledge| knowledge.failed(id(member), services, clock::now()));
}

const DEADLINE: Duration = Duration::from_secs(20);

/// The number of instances, the missing nodes, and the virtual time that the lookup took.
async fn look_up(node: &Discovery, name: &str) -> (usize, Vec<PeerId>, Duration) {
    let begun = tokio::time::Instant::now();
    let LookupReport { outcome, missing, .. } = node.lookup_report(&UNRESTRICTED, name, DEADLINE).await;
    let instances = if let LookupOutcome::Found(instances) = outcome { instances.len() } else { 0 };
    (instances, missing, begun.elapsed())
}

#[tokio::test(start_paused = true)]
async fn a_lookup_lists_a_client_that_has_moved_only_at_its_latest_node() {
    for (versions, latest) in [([1, 2], id(1)), ([2, 1], id(0))] {
        let metrics = Metrics::new(&mut Registry::default());
        let (other, _) = Discovery::start(DiscoveryConfig::default(), id(1), None, None, metrics);
        let (reachable, detours_from) = (BTreeMap::from([(id(1), other.clone())]), tokio::time::Instant::now());
        let node = Node::start(0, Simulated { reachable, dials: Semaphore::new(DIALS), detours_from });
        for (discovery, version) in [&node.discovery, &other].into_iter().zip(versions) {
            serve_stamped(discovery, Stamp { version, ..Stamp::default() });
        }
        node.remote_changed(id(1), NAME, Some(1));

        let outcome = node.lookup(&UNRESTRICTED, NAME, DEADLINE).await;
        assert!(
            matches!(&outcome, LookupOutcome::Found(all) if all.len() == 1 && all[0].node == latest),
            "{outcome:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_waits_for_first_contacts_and_a_call_does_not() {
    let detour_time = Duration::from_secs(3);
    let node = realm_with_detours(18, &[], detour_time);

    let begun = tokio::time::Instant::now();
    let some = node.all_providers(NAME).await.expect("has providers");
    assert_eq!((some.instances.len(), some.unlisted.len()), (9, 9));
    assert!(begun.elapsed() < Duration::from_secs(1));

    let (instances, missing, took) = look_up(&node, NAME).await;
    assert_eq!((instances, missing), (18, Vec::new()));
    assert!(took < detour_time + Duration::from_secs(1), "{took:?}");
    assert_eq!(node.all_providers(NAME).await.expect("has providers").unlisted, []);
}

#[tokio::test(start_paused = true)]
async fn a_lookup_names_a_silent_member_at_its_deadline_and_does_not_cache_that() {
    let node = realm(5, &[3]);
    for _ in 0..2 {
        assert_eq!(look_up(&node, NAME).await, (4, vec![id(3)], DEADLINE));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_stops_waiting_for_a_member_that_is_declared_down() {
    let node = realm(5, &[3, 4]);
    let verdicts = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        lose(&node, 3, &[NAME]);
        node.remote_gone(id(3));
        // This one has said goodbye, and so is not missing.
        node.remote_gone(id(4));
    };

    let ((instances, missing, took), ()) = tokio::join!(look_up(&node, NAME), verdicts);
    assert_eq!((instances, missing), (3, vec![id(3)]));
    assert!(took < Duration::from_secs(3), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lookup_waits_for_the_services_of_a_new_member() {
    let node = realm(3, &[]);
    node.remote_changed(id(2), NAME, None);
    come_up(&node, 2);
    let arrival = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        node.remote_changed(id(2), NAME, Some(1));
        arrive(&node);
    };

    let ((instances, missing, _), ()) = tokio::join!(look_up(&node, NAME), arrival);
    assert_eq!((instances, missing), (3, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn a_lookup_asks_or_names_a_member_that_returns_while_others_are_asked() {
    for (do_services_arrive, expected) in [(true, (3, Vec::new())), (false, (2, vec![id(2)]))] {
        let node = realm_with_detours(3, &[], Duration::from_secs(3));
        lose(&node, 2, &[NAME]);
        node.remote_gone(id(2));

        let comeback = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            come_up(&node, 2);
            if do_services_arrive {
                node.remote_changed(id(2), NAME, Some(1));
                arrive(&node);
            }
        };

        let ((instances, missing, _), ()) = tokio::join!(look_up(&node, NAME), comeback);
        assert_eq!((instances, missing), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_says_if_the_instances_do_not_fit_into_its_answer() {
    let report = realm(NODES, &[]).lookup_report(&UNRESTRICTED, NAME, DEADLINE).await;
    assert!(report.is_cut && report.missing.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_new_node_learns_which_providers_were_lost_before_it_came() {
    let network =
        |reachable| Simulated { reachable, dials: Semaphore::new(DIALS), detours_from: tokio::time::Instant::now() };
    let member = Node::start(2, network(BTreeMap::new()));
    lose(&member, 3, &[NAME]);
    lose(&member, 4, &[NAME]);
    lose(&member, 5, &[]);

    let script = Node::start(0, network([(id(2), member.discovery)].into()));
    come_up(&script, 4);
    arrive(&script);
    for absent in script.ask_for_absent(id(2)).await {
        script.knowledge.send_modify(|knowledge| knowledge.reported(absent, clock::now()));
    }
    assert_eq!(script.unseen(NAME), [id(3)]);
    assert!(script.unseen("other").is_empty());

    come_up(&script, 3);
    arrive(&script);
    assert!(script.unseen(NAME).is_empty());
}

/// Nodes with a provider each, which record who is asked.
struct Recorded {
    nodes: BTreeMap<PeerId, Discovery>,
    asked: Mutex<Vec<PeerId>>,
    /// Whether node 2 has died, and is not declared down yet.
    has_suspect: AtomicBool,
}

impl Network for Recorded {
    fn ask(&self, node: PeerId, question: Bytes, _: Duration) -> BoxFuture<'_, Result<Bytes, RequestError>> {
        self.asked.lock().push(node);
        let answer = self.nodes[&node].answer_lookup(&id(0), &question).filter(|_| !self.is_suspect(&node));
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(10 * u64::from(node.public_key()[0]))).await;
            answer.ok_or(RequestError::Unreachable)
        })
    }

    fn gossips_changes(&self, _: &PeerId) -> bool {
        true
    }

    fn is_suspect(&self, node: &PeerId) -> bool {
        *node == id(2) && self.has_suspect.load(Ordering::Relaxed)
    }
}

impl Recorded {
    /// Also returns node 0, which has no provider. Its listings expire at once unless gossip reports their changes.
    fn start(numbers: std::ops::Range<u16>, config: DiscoveryConfig) -> (Arc<Self>, Discovery) {
        let metrics = Metrics::new(&mut Registry::default());
        let start = |node| (node, Discovery::start(DiscoveryConfig::default(), node, None, None, metrics.clone()).0);
        let nodes = numbers.map(id).map(start).collect();
        let network = Arc::new(Self { nodes, asked: Mutex::default(), has_suspect: AtomicBool::new(false) });

        let config = DiscoveryConfig { cache_ttl: Duration::ZERO, ..config };
        let (first, _) = Discovery::start_on(Arc::<Self>::clone(&network), config, id(0), metrics);
        for (node, other) in &network.nodes {
            serve(other);
            first.remote_changed(*node, NAME, Some(1));
        }
        (network, first)
    }

    fn take_asked(&self) -> Vec<PeerId> {
        let mut asked = std::mem::take(&mut *self.asked.lock());
        asked.sort_unstable();
        asked
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_nodes_that_have_changed_are_asked_again() {
    let (network, node) = Recorded::start(1..41, DiscoveryConfig::default());
    assert_eq!(look_up(&node, NAME).await.0, 40);
    assert_eq!(network.take_asked().len(), 40);

    assert_eq!(look_up(&node, NAME).await.0, 40);
    assert_eq!(network.take_asked(), []);

    // Under the paused clock, the last answer would be as new as the next reader.
    tokio::time::advance(Duration::from_millis(1)).await;
    network.nodes[&id(7)].set_health(1, 1, ProviderHealth::Down).expect("is held");
    node.remote_changed(id(7), NAME, Some(1));
    node.remote_changed(id(8), NAME, None);
    let set = node.all_providers(NAME).await.expect("has providers");
    assert_eq!((set.instances.len(), set.instances[6].health), (39, ProviderHealth::Down));
    assert_eq!(network.take_asked(), [id(7)]);
}

#[tokio::test(start_paused = true)]
async fn a_change_of_health_is_gossiped_and_a_renewal_is_not() {
    let metrics = Metrics::new(&mut Registry::default());
    let (node, changes) = Discovery::start(DiscoveryConfig::default(), id(0), None, None, metrics);
    serve(&node);
    let announced = changes.take(9);

    node.renew(1, 1).expect("is held");
    assert_eq!(changes.take(9), []);
    node.set_health(1, 1, ProviderHealth::Down).expect("is held");
    assert_eq!(changes.take(9), announced);
}

#[tokio::test(start_paused = true)]
async fn an_ordinary_call_asks_some_nodes_and_names_the_rest() {
    let (network, node) = Recorded::start(2..26, DiscoveryConfig::default());
    let some = node.providers(NAME, DEADLINE).await.expect("has providers");
    assert_eq!((some.instances.len(), some.unlisted.len(), network.take_asked().len()), (16, 8, 16));

    node.all_providers(NAME).await.expect("has providers");
    assert_eq!(network.take_asked(), some.unlisted);
    assert_eq!(node.providers_now(NAME).expect("is known").instances.len(), 24);
}

#[tokio::test(start_paused = true)]
async fn a_call_to_all_sees_each_provider_as_soon_as_it_is_listed() {
    let (_, node) = Recorded::start(2..12, DiscoveryConfig::default());
    let since = clock::now();
    assert_eq!(node.providers_so_far(NAME, since), None);

    tokio::time::sleep(Duration::from_millis(45)).await;
    let set = node.providers_so_far(NAME, since).expect("some have answered");
    assert_eq!((set.instances.len(), set.unlisted.len()), (3, 7));
}

#[tokio::test(start_paused = true)]
async fn an_old_listing_of_a_suspected_node_does_not_complete_a_lookup() {
    let (network, node) = Recorded::start(2..5, DiscoveryConfig::default());
    assert_eq!(look_up(&node, NAME).await.0, 3);

    network.has_suspect.store(true, Ordering::Relaxed);
    assert_eq!(look_up(&node, NAME).await, (2, vec![id(2)], DEADLINE));
}

#[tokio::test(start_paused = true)]
async fn a_lookup_completes_while_a_service_keeps_changing() {
    let (_, node) = Recorded::start(2..5, DiscoveryConfig::default());
    let changes = async {
        for _ in 0..1_000 {
            tokio::time::sleep(Duration::from_millis(1)).await;
            node.remote_changed(id(3), NAME, Some(1));
        }
    };

    let ((instances, missing, took), ()) = tokio::join!(look_up(&node, NAME), changes);
    assert_eq!((instances, missing), (3, Vec::new()));
    assert!(took < Duration::from_millis(100), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_full_directory_hides_no_provider_that_the_dht_lacks() {
    let (network, node) =
        Recorded::start(2..102, DiscoveryConfig { directory_entries: 1, ..DiscoveryConfig::default() });
    assert_eq!(look_up(&node, "unknown").await.0, 0);
    assert_eq!(network.take_asked(), []);

    let (instances, missing, _) = look_up(&node, NAME).await;
    assert_eq!((instances, missing), (100, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn the_cache_is_bounded_and_an_evicted_service_is_fetched_again() {
    let (network, node) = Recorded::start(2..3, DiscoveryConfig { cache_names: 16, ..DiscoveryConfig::default() });
    assert_eq!(look_up(&node, NAME).await.0, 1);
    for number in 0..100 {
        look_up(&node, &format!("unknown.{number}")).await;
        assert!(node.stats().cached <= 16);
    }

    assert_eq!(look_up(&node, NAME).await.0, 1);
    assert_eq!(network.take_asked(), [id(2), id(2)]);
}
