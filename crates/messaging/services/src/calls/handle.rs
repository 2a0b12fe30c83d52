use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sinew_access::{Permit, SharedAccess};
use sinew_connection::{CallQueue, clock};
use sinew_core::Budget;
use sinew_observe::{Metrics, Pulse, Readings};
use sinew_wire::{Features, PeerId, ProviderHealth, Refusal, Serve};
use tokio::task::JoinHandle;

use crate::calls::config::CallsConfig;
use crate::calls::directory::Directory;
use crate::calls::endpoint::CallEndpoint;
use crate::calls::link::PeerKind;
use crate::calls::load::{self, ProcedureLoad};
use crate::calls::router::Router;
use crate::calls::timers::run_timers;
use crate::calls::unary::UnaryCaller;
use crate::calls::view::CallsView;
use crate::find::{Owner, Stamp};

/// A cloneable handle to the calls of one node. Dropping the last clone stops the background task.
#[derive(Debug, Clone)]
pub struct Calls(Arc<Handle>);

#[derive(Debug)]
struct Handle {
    router: Arc<Router>,
    task: JoinHandle<()>,
    pulse: Pulse,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Calls {
    /// Starts the background task, which handles timers, ended leases and departed procedures. Must be called in a tokio runtime.
    pub fn start(
        config: CallsConfig,
        node: PeerId,
        directory: impl Directory,
        budget: Arc<Budget>,
        metrics: Metrics,
    ) -> Self {
        let router = Arc::new(Router::new(config, node, Box::new(directory), budget, metrics));
        let pulse = Pulse::new();
        let (shared, beats) = (Arc::clone(&router), pulse.beats());
        let task = tokio::spawn(async move {
            let sweep = shared.procedures.sweep(&*shared.directory);
            tokio::join!(run_timers(&shared, beats), shared.remove_ended_providers(), sweep);
        });
        Self(Arc::new(Handle { router, task, pulse }))
    }

    /// Maximum open calls of one client.
    pub fn max_per_client(&self) -> usize {
        self.router().config.max_calls_per_client
    }

    /// The most credit that a client may have outstanding on one call, in bytes.
    pub fn max_window(&self) -> u32 {
        self.router().config.max_window
    }

    /// Registers a client's connection. Call frames for the client go to `queue`.
    pub fn client(&self, owner: Owner, permit: Permit, features: Features, queue: Arc<CallQueue>) -> CallEndpoint {
        self.session(owner, permit, features, queue, false)
    }

    /// Like [`Calls::client`], for a connection that stands for the providers of another realm. Those providers limit
    /// their endless streams themselves. The bridge removes from the frames what the other realm cannot read.
    pub fn bridge(&self, owner: Owner, permit: Permit, queue: Arc<CallQueue>) -> CallEndpoint {
        self.session(owner, permit, Features::RELEASE_0_2_0, queue, true)
    }

    fn session(
        &self,
        owner: Owner,
        permit: Permit,
        features: Features,
        queue: Arc<CallQueue>,
        is_bridge: bool,
    ) -> CallEndpoint {
        let router = self.router();
        let mut link = router.plain_link(owner.peer, PeerKind::Client { session: owner.session }, permit, queue);
        link.is_bridge = is_bridge;
        link.features = features;
        link.set_reads_arrays(features.contains(Features::ARRAYS));

        let link = Arc::new(link);
        router.sessions.write().insert(owner.session, Arc::clone(&link));
        CallEndpoint::new(Arc::clone(router), link)
    }

    /// Returns a caller for a client of another protocol. Results above `max_reply_bytes` fail.
    pub fn unary_caller(&self, peer: PeerId, permit: Permit, max_reply_bytes: usize) -> UnaryCaller {
        UnaryCaller::new(Arc::clone(self.router()), peer, permit, max_reply_bytes)
    }

    /// Applies a new access list, after the clients' permits were replaced. `access` must always be the same handle.
    pub fn access_changed(&self, access: &SharedAccess) {
        self.router().access.get_or_init(|| access.clone());
        self.recheck();
    }

    /// Ends the open calls whose caller has lost its permission, or whose provider has lost its permission and its
    /// lease. Scans all open calls.
    pub fn recheck(&self) {
        self.router().recheck(clock::now());
    }

    /// Registers a connection to another node. Call frames for that node go to `queue`. Calls on an older connection to
    /// the same node stay there until its endpoint is dropped.
    pub fn node(&self, peer: PeerId, features: Features, queue: Arc<CallQueue>) -> CallEndpoint {
        let router = self.router();
        let mut link = router.plain_link(peer, PeerKind::Node, Permit::unrestricted(), queue);
        link.features = features;
        link.set_reads_arrays(features.contains(Features::RELEASE_0_3_0));

        let link = Arc::new(link);
        router.attach(&link, clock::now());
        CallEndpoint::new(Arc::clone(router), link)
    }

    /// Waits until calls need a link to a node, and returns that node. A node is returned each time its list of waiting
    /// calls stops being empty, and when its providers could take calls that wait elsewhere. Cancel safe. Only one task may call this.
    pub async fn wanted(&self) -> PeerId {
        self.router().nodes.wanted().await
    }

    /// Reports that dialling `peer` failed. Calls that wait for a link to it try other providers.
    pub fn unreachable(&self, peer: PeerId) {
        let router = self.router();
        let now = clock::now();
        for attempt in router.nodes.unreachable(&peer) {
            router.not_sent(attempt, "the provider's node can't be reached", now);
        }
    }

    /// Whether calls to or from this node are under way, or wait for a link to it.
    pub fn busy_with(&self, peer: &PeerId) -> bool {
        self.router().nodes.is_busy(peer)
    }

    /// Announces a procedure and starts accepting calls for it. Returns the lease's time to live.
    ///
    /// Announcing the same lease and name again updates the concurrency. The lease is renewed like any other. When it
    /// ends, the provider may finish its running calls but gets no new ones.
    ///
    /// # Errors
    /// Those of [`Directory::announce`]; [`Refusal::Protocol`] for an invalid cache policy; [`Refusal::Unavailable`] if
    /// the client's endpoint was dropped.
    pub fn serve(&self, owner: Owner, serve: Serve) -> Result<Duration, Refusal> {
        self.serve_stamped(owner, serve, Stamp::default())
    }

    /// Like [`Calls::serve`], for a client that has sent the version and the age of the procedure.
    ///
    /// # Errors
    /// Those of [`Calls::serve`].
    pub fn serve_stamped(&self, owner: Owner, serve: Serve, stamp: Stamp) -> Result<Duration, Refusal> {
        self.router().serve(owner, serve, stamp)
    }

    /// Withdraws the lease of any service. A provider may finish its running calls, and its queued calls go elsewhere.
    ///
    /// # Errors
    /// Those of [`Directory::withdraw`].
    pub fn withdraw(&self, session: u64, lease: u32) -> Result<(), Refusal> {
        self.router().withdraw(session, lease)
    }

    /// Records the health that a provider reports.
    ///
    /// # Errors
    /// Those of [`Directory::set_health`]. The lease may just have ended.
    pub fn health(&self, session: u64, lease: u32, health: ProviderHealth) -> Result<(), Refusal> {
        self.router().set_health(session, lease, health)
    }

    /// Stops accepting calls. Clients get [`Refusal::Draining`], and other nodes try elsewhere. Open calls continue,
    /// but endless streams only for a second. Includes [`Calls::hand_over`], so it must be called in a tokio runtime.
    pub fn drain(&self) {
        self.router().drain();
        self.hand_over();
        self.router().drain_endless(|_| true, clock::now());
    }

    /// Moves the queued calls of each procedure to its providers on other nodes, if there are any. This node's
    /// providers of such a procedure then get no further calls. Must be called in a tokio runtime.
    pub fn hand_over(&self) {
        self.router().hand_over_queues();
    }

    /// The number of open calls.
    pub fn open(&self) -> usize {
        self.router().table.open()
    }

    /// A snapshot for the admin API. Takes time proportional to the number of procedures and providers.
    pub fn view(&self) -> CallsView {
        CallsView::of(self.router(), clock::now())
    }

    /// The load of each procedure that has providers, waiting calls or unserved calls on this node.
    pub fn load(&self) -> BTreeMap<Arc<str>, ProcedureLoad> {
        load::by_procedure(self.router())
    }

    /// The procedures that have a provider on this node.
    pub fn served(&self) -> BTreeSet<Arc<str>> {
        load::served(self.router())
    }

    /// The heartbeat of the timer task, for health checks.
    pub fn pulse(&self) -> Pulse {
        self.0.pulse.clone()
    }

    /// Registers the metrics of calls.
    pub fn export(&self, readings: &Readings) {
        load::export(self.router(), readings);

        let router = Arc::downgrade(self.router());
        let counters = router.clone();
        readings.counters("calls_work", "What calls have made the node do, by kind", move || {
            counters.upgrade().map_or_else(Vec::new, |router| router.counts.all())
        });
        readings.gauges("calls_now", "Calls of this moment, by where they are", move || {
            router.upgrade().map_or_else(Vec::new, |router| CallsView::gauges(&router))
        });
    }

    fn router(&self) -> &Arc<Router> {
        &self.0.router
    }
}
