//! The real parts of a node, put together and drained as `sinew-node` does it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use sinew_access::{Permit, SharedAccess};
use sinew_core::Budget;
use sinew_observe::{Health, Metrics, Registry, Scope};
use sinew_pubsub::{PubSub, PubSubConfig};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::dice::Dice;
use super::mesh::{self, Mesh, REALM, Realm, id_of, name_of};
use super::setup::Setup;
use crate::serve::{StoreClient, Streams};
use crate::{Log, LogConfig, Offer};

/// The default timeout of clients.
pub(super) const DEADLINE: Duration = Duration::from_secs(5);
const DRAIN_STEP: Duration = Duration::from_secs(2);
const DRAIN_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// It has the default settings.
    Server,
    /// It has `store.replica = never`.
    Gateway,
    /// It has no data directory, and so needs `store.expected`.
    Diskless,
}

/// What a node starts with.
#[derive(Debug, Clone)]
pub(super) struct Config {
    pub(super) machine: usize,
    pub(super) role: Role,
    pub(super) inviters: Vec<usize>,
    /// The members of its last run.
    pub(super) remembered: BTreeSet<usize>,
}

pub(super) struct Node {
    pub(super) machine: usize,
    pub(super) log: Log,
    pub(super) streams: Streams,
    pub(super) pubsub: PubSub,
    pub(super) mesh: Arc<Mesh>,
    pub(super) clients: TaskTracker,
    /// Ends the pauses of its clients.
    pub(super) stirred: Notify,
    /// Its clients finish what they have begun, and go.
    pub(super) closing: CancellationToken,
    health: Health,
    _running: DropGuard,
}

impl Node {
    pub(super) fn start(config: Config, realm: &Arc<Realm>, dice: &Dice, setup: Setup) -> Arc<Self> {
        let Config { machine, role, inviters, remembered } = config;
        let config = LogConfig {
            user_catalog: None,
            node: id_of(machine),
            name: name_of(machine),
            realm: REALM.to_owned(),
            region: String::new(),
            host: name_of(machine),
            data_dir: (role != Role::Diskless).then(|| PathBuf::from("simulated")),
            cache_bytes: setup.cache_bytes,
            is_ephemeral: false,
            offer: if role == Role::Gateway { Offer::Never } else { Offer::Auto },
            heal_after: setup.heal_after,
            expected: (role == Role::Diskless).then_some(true),
            expects_backup: false,
            access: SharedAccess::unrestricted(),
            remembers_members: !remembered.is_empty(),
        };

        let budget = Arc::new(Budget::new(256 << 20));
        let limits = PubSubConfig { shards: 1, workers: 1, ..PubSubConfig::default() };
        let pubsub = PubSub::start(limits, Arc::clone(&budget), Metrics::new(&mut Registry::default()));
        let (mesh, dialled) =
            Mesh::join(Arc::clone(realm), machine, inviters, remembered, pubsub.clone(), dice.clone());

        let health = Health::new();
        let log = Log::new(config, Some(mesh.clone()));
        let streams = Streams::start(log.clone(), pubsub.clone(), budget, Some(Box::new(Arc::clone(&mesh))));
        let _running = log.start(streams.application(), health.clone());
        tokio::spawn(mesh::accept(Arc::clone(&mesh), dialled, Arc::new(log.acceptor())));
        tokio::spawn(Arc::clone(&mesh).gossip(setup.gossip_ms));

        let node = Arc::new(Self {
            machine,
            log,
            streams,
            pubsub,
            mesh,
            clients: TaskTracker::new(),
            stirred: Notify::new(),
            closing: CancellationToken::new(),
            health,
            _running,
        });
        tokio::spawn(Arc::clone(&node).serve());
        node
    }

    fn serve(self: Arc<Self>) -> impl Future<Output = ()> {
        let serving = self.health.check("serving", Scope::Ready);
        async move {
            self.streams.open(self.health.clone()).await;
            serving.pass();
            self.closing.cancelled().await;
        }
    }

    /// The answer of `/readyz`.
    pub(super) fn readiness(&self) -> Result<(), String> {
        match self.health.report(Scope::Ready).failing.first() {
            Some(failing) => Err(format!("n{} is not ready: {}: {}", self.machine, failing.check, failing.reason)),
            None => Ok(()),
        }
    }

    /// The body of `/readyz`.
    pub(super) fn report(&self) -> serde_json::Value {
        serde_json::to_value(self.health.report(Scope::Ready)).unwrap()
    }

    pub(super) fn store(&self) -> StoreClient {
        StoreClient::new(self.streams.caller(id_of(255), Permit::unrestricted()), DEADLINE)
    }

    pub(super) async fn drain(self: Arc<Self>) {
        let deadline = Instant::now() + DRAIN_TIME;
        self.log.hand_over(DRAIN_STEP).await;

        self.closing.cancel();
        self.clients.close();
        let _late = timeout_at(deadline, self.clients.wait()).await;
        let _late = timeout_at(deadline, self.streams.flush()).await;

        self.log.wait_for_others(deadline - Instant::now()).await;
        let _late = timeout(DRAIN_STEP, self.streams.store_queued()).await;
        let _late = timeout(DRAIN_STEP, self.log.stop()).await;
    }
}
