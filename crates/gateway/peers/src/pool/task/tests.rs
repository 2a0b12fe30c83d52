//! Tests of rare orderings of link, dial and call events. The member in these tests is unreachable.

use sinew_core::Budget;
use sinew_link::Identity;
use sinew_membership::{Membership, MembershipConfig, NodeInfo, Signer};
use sinew_observe::{Metrics, Registry};
use sinew_overlay::{Overlay, OverlayConfig};
use sinew_pubsub::{PubSub, PubSubConfig};
use sinew_services::calls::{Calls, CallsConfig};
use sinew_services::find::{Discovery, DiscoveryConfig};

use super::*;
use crate::MeshConfig;
use crate::pool::handle::Pool;

const EPOCH: u64 = 1;

struct Key(Identity);

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message)
    }
}

/// A pool that knows one node.
struct Setup {
    task: Task,
    peer: PeerId,
    _requests: PoolRequests,
}

impl Setup {
    async fn new() -> Self {
        let [ours, theirs] = [Identity::generate(), Identity::generate()];
        let info = |peer| NodeInfo {
            peer,
            epoch: EPOCH,
            data: Vec::new(),
            mesh: Vec::new(),
            region: String::new(),
            features: 0,
        };
        let (us, peer) = (ours.peer_id(), theirs.peer_id());
        let (config, mut overlay) = (MeshConfig::new("test"), OverlayConfig::default());
        // A link that the peer closes never counts as a failed dial, however short its life.
        overlay.dials.stable = Duration::ZERO;
        let overlay = Overlay::start(&ours, overlay).await.expect("it starts").overlay;
        let metrics = Metrics::new(&mut Registry::default());
        let budget = Arc::new(Budget::new(1 << 20));
        let (discovery, _) = Discovery::start(DiscoveryConfig::default(), us, None, None, metrics.clone());
        let calls = Calls::start(CallsConfig::default(), us, discovery.clone(), Arc::clone(&budget), metrics.clone());
        let pubsub = PubSub::start(PubSubConfig::default(), budget, metrics.clone());
        let (pool, requests) = Pool::new();
        let services = (calls.clone(), discovery, tokio::sync::watch::Sender::new(crate::Knowledge::new(us)));
        let context = Context::new(config, &info(us), pool, overlay, services, metrics);

        let key = Box::new(Key(theirs));
        let membership = Membership::new(MembershipConfig::new("test"), info(peer), key, 0, Instant::now());
        let remote = pubsub.add_remote(peer);
        let inbound = pubsub.inbound(&remote);
        context.members.insert(Member::new(Arc::clone(membership.record()), remote, inbound, calls));
        let mut task = Task::new(Arc::new(context));
        task.reconcile();
        Self { task, peer, _requests: requests }
    }

    /// Admits a link that the member has dialled.
    fn link(&mut self) -> LinkId {
        let info = LinkInfo { path: Path::Overlay, remote: String::new(), dialled: false, since: Instant::now() };
        self.task.hello(self.peer, EPOCH, info).expect("it is taken").link
    }

    /// Starts a dial for a better path, and returns its number.
    fn search(&mut self) -> u64 {
        self.task.dial(self.peer, Goal::BetterThan(Path::Overlay));
        self.task.next
    }

    /// Marks calls as waiting for the member, and lets the pool react.
    async fn work(&mut self) {
        self.task.slots[&self.peer].member.set_calls_waiting();
        let (peer, round) = self.task.work.next().await.expect("the pool waits for it");
        self.task.has_work(peer, round);
    }

    fn dials_for(&self) -> Option<Goal> {
        self.task.slots[&self.peer].dial.as_ref().map(|dialling| dialling.goal)
    }
}

#[tokio::test]
async fn a_link_that_ends_while_a_better_one_is_looked_for_is_dialled_again() {
    let mut setup = Setup::new().await;
    let link = setup.link();
    setup.search();
    setup.task.ended(setup.peer, link, Closed::Peer);
    setup.work().await;
    assert_eq!(setup.dials_for(), Some(Goal::Any));
}

#[tokio::test]
async fn a_better_link_that_fails_after_the_old_one_has_ended_is_dialled_again() {
    let mut setup = Setup::new().await;
    let link = setup.link();
    let dial = setup.search();
    setup.task.reached(setup.peer, dial, oneshot::channel().0);
    setup.task.ended(setup.peer, link, Closed::Replaced);
    setup.work().await;
    assert_eq!(setup.dials_for(), Some(Goal::BetterThan(Path::Overlay)), "the peer may have taken it");
    setup.task.failed(setup.peer, dial, Failure::Failed(String::new()));
    setup.work().await;
    assert_eq!(setup.dials_for(), Some(Goal::Any));
}

#[tokio::test]
async fn calls_that_come_while_a_link_ends_get_another_one() {
    let mut setup = Setup::new().await;
    let link = setup.link();
    setup.task.wanted(setup.peer);
    assert_eq!(setup.dials_for(), None, "there is a link");
    setup.task.ended(setup.peer, link, Closed::Peer);
    assert_eq!(setup.dials_for(), Some(Goal::Any));
}
