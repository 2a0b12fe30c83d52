use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use sinew_access::{Permit, Verb};
use sinew_connection::clock;
use sinew_membership::knowledge::AbsentMember;
use sinew_observe::{Metrics, Pulse};
use sinew_overlay::{Ask, Overlay};
use sinew_wire::find::FoundRows;
use sinew_wire::view::{Presence, check_login};
use sinew_wire::{
    Limit, LookupOutcome, LookupReport, MeshControl, PeerId, Procedure, ProviderHealth, Refusal, ServiceSummaryRow,
};
use tokio::sync::{mpsc, watch};
use tracing::warn;

use crate::find::answer::answer_all;
use crate::find::config::DiscoveryConfig;
use crate::find::departures::Parting;
use crate::find::facts::{Departure, Fact};
use crate::find::local::LocalChanges;
use crate::find::maintenance::maintain;
use crate::find::network::Network;
use crate::find::page::PageStart;
use crate::find::presence::PresenceView;
use crate::find::protocol::Question;
use crate::find::provider::{Providers, ProvidersError, Scope};
use crate::find::refusal::refusal_of;
use crate::find::state::DiscoveryState;
use crate::find::stats::Stats;
use crate::find::watch::{Watch, check_prefix};
use crate::find::watchers::Watcher;
use crate::leases::{LeaseId, NoSuchLease, Offer, Owner, Stamp, check_name};

/// Maximum rows that [`Discovery::list`] returns.
const MAX_ROWS: usize = 10_000;

/// A cloneable handle to one node's view of the realm's services.
///
/// Its tasks end when the last clone is dropped, or at [`Discovery::shutdown`].
#[derive(Debug, Clone)]
pub struct Discovery(Arc<Handle>);

#[derive(Debug)]
struct Handle {
    shared: Arc<DiscoveryState>,
    /// Dropping it also stops the tasks.
    stop: watch::Sender<bool>,
    pulse: Pulse,
}

/// What a client announces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnnounceSpec {
    /// The client's number for the lease.
    pub lease: u32,
    /// The service: a topic name that does not start with `$`.
    pub name: String,
    /// Time to live without a renewal; zero for the node's default.
    pub ttl: Duration,
    /// Key-value pairs that describe the instance.
    pub metadata: Vec<(String, String)>,
    /// Call settings, if the instance accepts calls.
    pub procedure: Option<Procedure>,
    /// Its version and age.
    pub stamp: Stamp,
}

/// A lease that was granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// Time to live without a renewal.
    pub ttl: Duration,
    /// The node's number for the instance: [`Provider::id`](crate::find::Provider::id).
    pub id: u64,
}

impl Discovery {
    /// Starts the tasks of discovery. Must be called in a tokio runtime.
    ///
    /// `overlay` and `asks` come from [`sinew_overlay::Started`]. Without them, remote services can be listed but not
    /// looked up.
    pub fn start(
        config: DiscoveryConfig,
        node: PeerId,
        overlay: Option<Overlay>,
        asks: Option<mpsc::Receiver<Ask>>,
        metrics: Metrics,
    ) -> (Self, LocalChanges) {
        Self::run(DiscoveryState::new(config, node, overlay, metrics), asks)
    }

    /// Like [`Discovery::start`], without a DHT and on another network, which calls [`Discovery::answer_lookup`].
    pub fn start_on(
        network: Arc<dyn Network>,
        config: DiscoveryConfig,
        node: PeerId,
        metrics: Metrics,
    ) -> (Self, LocalChanges) {
        let mut state = DiscoveryState::new(config, node, None, metrics);
        state.links = Arc::clone(&network).into();
        state.network = Some(network);
        Self::run(state, None)
    }

    /// Asks members for their instances over `links` from now on. Only the first call has an effect.
    pub fn use_links(&self, links: Arc<dyn Network>) {
        self.shared().links.get_or_init(|| links);
    }

    /// The answer to another node's question. Instances come in pages that fit into a [`MeshControl::Answer`]. `None`
    /// for a search or an invalid question.
    pub fn answer_lookup(&self, asker: &PeerId, question: &[u8]) -> Option<Bytes> {
        let shared = self.shared();
        let answer = Question::decode(question)
            .and_then(|question| shared.answer(asker, question, MeshControl::MAX_BODY, clock::now()));
        if answer.is_none() {
            shared.counts.asks_refused.inc();
        }
        answer
    }

    fn run(state: DiscoveryState, asks: Option<mpsc::Receiver<Ask>>) -> (Self, LocalChanges) {
        let shared = Arc::new(state);
        let (stop, stopped) = watch::channel(false);
        let pulse = Pulse::new();
        tokio::spawn(maintain(Arc::clone(&shared), stopped.clone(), pulse.beats()));
        if let Some(asks) = asks {
            tokio::spawn(answer_all(Arc::clone(&shared), asks, stopped));
        }
        let changes = LocalChanges { shared: Arc::clone(&shared) };
        (Self(Arc::new(Handle { shared, stop, pulse })), changes)
    }

    /// The heartbeat of the maintenance task, for health checks.
    pub fn pulse(&self) -> Pulse {
        self.0.pulse.clone()
    }

    /// Grants a lease for a service. The client must renew it within its time to live.
    ///
    /// Announcing the same lease number and name again renews the lease and replaces its metadata. After a reconnect,
    /// it moves the lease to the client's new session.
    ///
    /// # Errors
    /// [`Refusal::Denied`] without the permission `serve`;
    /// [`Refusal::InvalidName`] or [`Refusal::Reserved`]; [`Refusal::Limit`] with [`Limit::LeaseTtl`] (the violated
    /// bound in milliseconds), [`Limit::MetadataBytes`], [`Limit::ServicesPerClient`] or [`Limit::Services`];
    /// [`Refusal::Lease`] if the session uses that number for another name; [`Refusal::Replaced`] if the client has
    /// [reconnected](Discovery::reconnected) since it sent this. The caller counts refusals in the metrics.
    pub fn announce(&self, permit: &Permit, owner: Owner, spec: AnnounceSpec) -> Result<Grant, Refusal> {
        self.announce_as(permit, owner, None, spec)
    }

    /// Like [`Discovery::announce`], and views of presence show the permit's login.
    ///
    /// # Errors
    /// Those of [`Discovery::announce`].
    pub fn announce_with_login(&self, permit: &Permit, owner: Owner, spec: AnnounceSpec) -> Result<Grant, Refusal> {
        let permissions = permit.permissions();
        let login = permissions.login().filter(|login| check_login(login).is_ok());
        self.announce_as(permit, owner, login.map(Arc::from), spec)
    }

    fn announce_as(
        &self,
        permit: &Permit,
        owner: Owner,
        login: Option<Arc<str>>,
        spec: AnnounceSpec,
    ) -> Result<Grant, Refusal> {
        let AnnounceSpec { lease, name, ttl, metadata, procedure, stamp } = spec;
        check_name(&name).map_err(|why| refusal_of(why, lease))?;
        permit.check(Verb::Serve, &name)?;
        let shared = self.shared();
        let mut state = shared.state.lock();
        if state.successions.replacing((owner.peer, owner.instance), stamp.version).is_some() {
            return Err(Refusal::Replaced);
        }

        let earlier = state.registry.instance(LeaseId { session: owner.session, lease });
        let is_update = earlier.is_some_and(|earlier| earlier.procedure.as_deref() == procedure.as_ref());

        let offer = Offer { lease, name: &name, ttl, metadata, procedure };
        let announced = state.registry.announce_as(owner, login, stamp, offer, clock::now());
        let announced = announced.map_err(|why| refusal_of(why, lease))?;
        let grant = Grant { ttl: announced.ttl, id: announced.number };
        if is_update {
            shared.metadata_changed(&mut state, &announced.name, announced.instances);
            return Ok(grant);
        }

        shared.note_ended(&mut state, announced.ended.iter().map(|ended| ended.number));
        let ended = announced.ended.iter().map(|ended| (&ended.name, ended.instances));
        shared.local_changed(&mut state, ended.chain([(&announced.name, announced.instances)]));
        Ok(grant)
    }

    /// Ends the leases that a client has from its earlier connections, on every node: those up to this
    /// [version](Stamp::version). Call it after the client has asked for its leases again.
    pub fn reconnected(&self, owner: Owner, version: u64) {
        let shared = self.shared();
        let state = &mut *shared.state.lock();
        let client = (owner.peer, owner.instance);

        if shared.succeeded(state, client, shared.node, version) {
            state.successions.publish(client, version, clock::now());
            shared.changed.notify_one();
        }
    }

    /// Restarts a lease's time to live and returns it.
    ///
    /// # Errors
    /// [`Refusal::Lease`]: the session holds no such lease, or it has expired.
    pub fn renew(&self, session: u64, lease: u32) -> Result<Duration, Refusal> {
        let shared = self.shared();
        let mut state = shared.state.lock();
        let ttl = state.registry.renew(LeaseId { session, lease }, clock::now()).map_err(no_such_lease)?;
        shared.snapshot.store(Arc::new(state.registry.snapshot()));
        Ok(ttl)
    }

    /// Records the health that an instance reports. Local callers see it at once. Other nodes see it through
    /// gossip or in the reply to a call.
    ///
    /// # Errors
    /// [`Refusal::Lease`]: the session holds no such lease, or it has expired.
    pub fn set_health(&self, session: u64, lease: u32, health: ProviderHealth) -> Result<(), Refusal> {
        let shared = self.shared();
        let mut state = shared.state.lock();
        let changed = state.registry.set_health(LeaseId { session, lease }, health).map_err(no_such_lease)?;
        if let Some(name) = changed {
            shared.snapshot.store(Arc::new(state.registry.snapshot()));
            let instances = state.registry.instances(&name);
            shared.publish_change(&mut state, &name, instances);
            shared.next_revision();
        }
        Ok(())
    }

    /// Ends a lease.
    ///
    /// # Errors
    /// [`Refusal::Lease`]: the session holds no such lease, or it has expired.
    pub fn withdraw(&self, session: u64, lease: u32) -> Result<(), Refusal> {
        let shared = self.shared();
        let mut state = shared.state.lock();
        let ended = state.registry.withdraw(LeaseId { session, lease }).map_err(no_such_lease)?;
        shared.ended(&mut state, &[ended]);
        Ok(())
    }

    /// The leases of a session that its permit no longer allows, with the reasons. The caller withdraws them.
    pub fn denied_leases(&self, permit: &Permit, session: u64) -> Vec<(u32, Refusal)> {
        let held = self.shared().state.lock().registry.held_by(session);
        held.into_iter()
            .filter_map(|(lease, name)| Some((lease, permit.check(Verb::Serve, &name).err()?.into())))
            .collect()
    }

    /// Whether the directory lists an instance of this service on any node.
    pub fn is_announced(&self, name: &str) -> bool {
        self.instances(name) > 0
    }

    /// Whether the directory has had room for all services. If not, only a lookup tells whether one exists.
    pub fn is_directory_whole(&self) -> bool {
        self.shared().state.lock().coverage.is_whole()
    }

    /// How many instances of this service the directory lists on all nodes.
    pub fn instances(&self, name: &str) -> u32 {
        self.shared().state.lock().directory.instances(name)
    }

    /// Ends all leases of a session whose client will not come back.
    pub fn session_lost(&self, session: u64) {
        self.session_ended(session, Parting::Final);
    }

    /// Ends all leases of a session.
    pub fn session_ended(&self, session: u64, parting: Parting) {
        let shared = self.shared();
        let state = &mut *shared.state.lock();
        let now = clock::now();

        for (name, instance) in state.registry.instances_of(session).filter(|_| parting != Parting::Final) {
            let is_awaited = parting == Parting::Moving && instance.procedure.is_some();
            let departure = Departure { number: instance.number, instance: instance.owner.instance, is_awaited };
            if !state.departures.add_own(shared.node, name, departure, now) {
                shared.counts.departures_dropped.inc();
            }
        }

        let ended = state.registry.session_lost(session);
        shared.ended(state, &ended);
    }

    /// Whether instances have just lost their connection. The other nodes must learn that before this node leaves, or
    /// they take these instances for withdrawn.
    pub fn has_departures(&self) -> bool {
        self.shared().state.lock().departures.has_own()
    }

    /// The providers that are moving to another node, each as its former node and its client's instance number. They
    /// are expected for [`DiscoveryConfig::return_time`], and may be listed again already.
    pub fn moving(&self, name: &str) -> Vec<(PeerId, u64)> {
        let shared = self.shared();
        let state = shared.state.lock();
        let departures = state.departures.of(name, clock::now());

        let awaited = departures.filter(|(_, departure, age)| departure.is_awaited && *age < shared.config.return_time);
        awaited.map(|(node, departure, _)| (node, departure.instance)).collect()
    }

    /// The listed instances that were announced after `since`, by their nodes and those nodes' numbers for them. The time
    /// of a remote instance is too late by the travel time of its listing.
    pub fn announced_since(&self, name: &str, since: Instant) -> hashbrown::HashMap<(PeerId, u64), Instant> {
        let (shared, now) = (self.shared(), clock::now());
        let snapshot = shared.snapshot.load();
        let here = snapshot.get(name).into_iter().flat_map(|service| service.live(now));
        let here = here.map(|instance| ((shared.node, instance.number), now.checked_sub(instance.age(now))));

        let mut state = shared.state.lock();
        let rows = state.cache.get(name).into_iter().flat_map(|table| table.rows.values());
        let remote = rows.filter_map(|row| row.listing.as_deref()).flat_map(|listing| {
            listing.instances.iter().map(|remote| {
                let announced = listing.fetched.checked_sub(Duration::from_millis(remote.extra.age_ms));
                ((remote.instance.node, remote.extra.number), announced)
            })
        });
        here.chain(remote).filter_map(|(id, announced)| Some((id, announced.filter(|at| *at > since)?))).collect()
    }

    /// The outcome of [`Discovery::lookup_report`].
    pub async fn lookup(&self, permit: &Permit, name: &str, deadline: Duration) -> LookupOutcome {
        self.lookup_report(permit, name, deadline).await.outcome
    }

    /// Looks up the instances of a service within `deadline`. Zero means [`DiscoveryConfig::lookup_timeout`], and the
    /// maximum is a minute.
    ///
    /// Local instances come first. Remote ones are fetched from the nodes that the directory lists, and cached. If
    /// the directory may lack a node, the DHT is queried. The lookup waits for each member that is up and may have the
    /// service, and at the deadline names those that have not answered. If no instance is found, the outcome says why:
    ///
    /// | answer | means |
    /// |---|---|
    /// | [`LookupOutcome::NotFound`] | all nodes that could have it were asked, or this node is standalone |
    /// | [`LookupOutcome::NoPeers`] | this node is joining, or has no peers but had or [expects](DiscoveryConfig::expects_peers) some |
    /// | [`LookupOutcome::TimedOut`] | the nodes or the DHT did not answer in time |
    /// | [`LookupOutcome::Refused`] | the name is invalid or denied, too many lookups are open, or no node answered |
    ///
    /// Cancel safe. A fetch that has started completes and serves later lookups.
    pub async fn lookup_report(&self, permit: &Permit, name: &str, deadline: Duration) -> LookupReport {
        if name == LookupReport::ANY_SERVICE {
            return LookupReport::new(LookupOutcome::NotFound, self.unlisted_nodes().await, false);
        }
        let (name, page) = PageStart::split(name);
        if let Err(error) = check_name(name) {
            return LookupReport::refused(refusal_of(error, 0));
        }
        let denied = || permit.check(Verb::Call, name).err().map(|denied| LookupReport::refused(denied.into()));
        let generation = permit.generation();
        if let Some(refused) = denied() {
            return refused;
        }
        let report = Box::pin(self.shared().lookup(name, page, deadline)).await;
        if permit.generation() == generation { report } else { denied().unwrap_or(report) }
    }

    /// Returns the providers of a procedure, fetching them like [`Discovery::lookup`] if necessary. Never waits for
    /// other nodes if there is a local provider.
    ///
    /// Includes only instances announced with a [`Procedure`]: up to 4,096 local ones, and the remote ones of a lookup.
    ///
    /// # Errors
    /// [`ProvidersError`]. Cancel safe.
    pub async fn providers(&self, name: &str, deadline: Duration) -> Result<Arc<Providers>, ProvidersError> {
        self.shared().callable(name, Scope::Sample, deadline).await
    }

    /// Like [`Discovery::providers`], but waits for every node that has the procedure. Those that do not answer in time
    /// are in [`Providers::unlisted`].
    ///
    /// # Errors
    /// [`ProvidersError`]. Cancel safe.
    pub async fn all_providers(&self, name: &str) -> Result<Arc<Providers>, ProvidersError> {
        self.shared().callable(name, Scope::All, Duration::ZERO).await
    }

    /// Asks every node like [`Discovery::all_providers`], but returns at once with the providers listed so far. Their
    /// listings have every change that was known at `since`. Must be called in a tokio runtime.
    pub fn providers_so_far(&self, name: &str, since: Instant) -> Option<Arc<Providers>> {
        check_name(name).ok()?;
        self.shared().read_providers(name, Scope::All, since).set.ok()
    }

    /// Returns the providers of a procedure if they are known without a fetch. Costs one table lookup. A stale set is
    /// returned and refreshed in the background. Must be called in a tokio runtime.
    pub fn providers_now(&self, name: &str) -> Option<Arc<Providers>> {
        self.shared().callable_now(name)
    }

    /// A number that increases whenever any provider set may have changed. Takes no lock.
    pub fn revision(&self) -> u64 {
        self.shared().revision.load(Ordering::Acquire)
    }

    /// Drops the cached instances of a name, for example because one of them turned out to be gone.
    pub fn forget(&self, name: &str) {
        if let Some(table) = self.shared().state.lock().cache.get(name) {
            table.outdate(clock::now());
        }
        self.shared().next_revision();
    }

    /// Drops the cached instances of all names, also for the lookups and calls that have begun after `since`.
    pub fn forget_all(&self, since: Instant) {
        self.shared().state.lock().cache.outdate(since);
        self.shared().next_revision();
    }

    /// The nodes whose services a listing may lack. This node stands for those that it has yet to find.
    /// It waits up to 2 s for the services that are on their way.
    pub async fn unlisted_nodes(&self) -> Vec<PeerId> {
        self.shared().unlisted_nodes().await
    }

    /// If a service has just lost its last instance, the time until which a restart is expected
    /// ([`DiscoveryConfig::return_time`]).
    pub fn returns_until(&self, name: &str) -> Option<Instant> {
        self.shared().returning.get(name)
    }

    /// Waits until local leases have ended for any reason, and returns their instance numbers. Only one task may call
    /// this. Cancel safe.
    pub async fn ended(&self) -> Vec<u64> {
        let shared = self.shared();
        loop {
            let ended = std::mem::take(&mut shared.state.lock().ended);
            if !ended.is_empty() {
                return ended.into();
            }
            shared.instances_ended.notified().await;
        }
    }

    /// Lists up to `max` services (at most 10,000) whose names sort after `after`, and says whether more follow.
    /// Leaves out those that the client may not call.
    pub fn list(&self, permit: &Permit, after: Option<&str>, max: usize) -> (Vec<ServiceSummaryRow>, bool) {
        self.list_where(permit, after, max, |_| true)
    }

    /// Like [`Discovery::list`], with only the names for which `is_wanted` holds.
    pub fn list_where(
        &self,
        permit: &Permit,
        after: Option<&str>,
        max: usize,
        is_wanted: impl Fn(&str) -> bool,
    ) -> (Vec<ServiceSummaryRow>, bool) {
        let (max, mut after, mut rows) = (max.min(MAX_ROWS), after.map(str::to_owned), Vec::new());
        // Page by page, so that a long stretch of hidden names does not hold the lock.
        loop {
            let (page, more) = self.shared().state.lock().directory.list(after.as_deref(), max + 1);
            after = page.last().map(|row| row.name.clone());
            rows.extend(page.into_iter().filter(|row| permit.may(Verb::Call, &row.name) && is_wanted(&row.name)));
            if rows.len() > max {
                rows.truncate(max);
                return (rows, true);
            }
            if !more {
                return (rows, false);
            }
        }
    }

    /// The other nodes on which the directory lists this service.
    pub fn nodes_of(&self, name: &str) -> Vec<PeerId> {
        self.shared().state.lock().directory.nodes_of(name).collect()
    }

    /// Up to `max` instances of a name as a view of presence shows them, the newest first, each with its node. Leaves
    /// out the nodes that do not answer within 2 s, and everything if the client may not call the name. Cancel safe.
    pub async fn present(&self, permit: &Permit, name: &str, max: usize) -> Vec<(PeerId, Presence)> {
        if !permit.may(Verb::Call, name) {
            return Vec::new();
        }
        self.shared().present(name, max).await
    }

    /// Ranks the services that the client may call by the words they share with `question`. Cancel safe.
    ///
    /// Each member gets `wait` to answer, or 4.5 s if that is zero.
    ///
    /// # Errors
    /// The question is too long, or [`Refusal::Limit`] with [`Limit::Lookups`] after waiting 2 s for other searches.
    pub fn search<'a>(
        &'a self,
        permit: &'a Permit,
        question: &'a str,
        wait: Duration,
    ) -> BoxFuture<'a, Result<FoundRows, Refusal>> {
        // Boxed, or every crate that awaits the search would compile its own copy.
        Box::pin(self.shared().search(permit, question, wait))
    }

    /// Watches the services whose names begin with `prefix`. Reports the existing ones first, then changes.
    ///
    /// # Errors
    /// [`Refusal::Limit`] with [`Limit::Watches`]; [`Refusal::Denied`] if the client may call no name with this prefix.
    pub fn watch(&self, permit: &Permit, prefix: &str) -> Result<Watch, Refusal> {
        let (number, watcher) = self.add_watcher(permit, prefix, false)?;
        Ok(Watch::new(Arc::clone(self.shared()), permit.clone(), number, watcher))
    }

    /// Starts a view of the instances whose names begin with `prefix`. With `by_name`, it shows one for each name.
    ///
    /// # Errors
    /// Those of [`Discovery::watch`], and [`Refusal::InvalidName`] if no name can start with the prefix.
    pub fn presence(&self, permit: &Permit, prefix: &str, by_name: bool) -> Result<PresenceView, Refusal> {
        // Such a view would be empty and complete for ever.
        if !prefix.is_empty() && check_name(prefix.strip_suffix('.').unwrap_or(prefix)).is_err() {
            let advice = "a prefix has no wildcards, as in \"rooms.sales.\"";
            return Err(Refusal::InvalidName(format!("no name starts with {prefix:?}: {advice}")));
        }

        let watcher = self.add_watcher(permit, prefix, true)?;
        Ok(PresenceView::new(Arc::clone(self.shared()), permit.clone(), watcher, by_name))
    }

    fn add_watcher(&self, permit: &Permit, prefix: &str, wants_listings: bool) -> Result<(u64, Arc<Watcher>), Refusal> {
        check_prefix(permit, prefix)?;
        let shared = self.shared();
        let watcher = shared.state.lock().watchers.add(prefix, wants_listings);
        watcher.ok_or(Refusal::Limit { limit: Limit::Watches, allowed: shared.config.watchers as u64 })
    }

    /// Records that another node's instances of a service have changed, and how many it has (`None` for zero).
    ///
    /// An invalid name is counted and ignored. One for which the directory has no room is counted and left to the DHT.
    pub fn remote_changed(&self, node: PeerId, name: &str, instances: Option<u32>) {
        let shared = self.shared();
        if node == shared.node {
            return;
        }
        shared.had_peers.store(true, Ordering::Relaxed);
        let state = &mut *shared.state.lock();
        if let Some(fact) = Fact::read(name) {
            match (fact, instances) {
                (Fact::Watching, _) => state.readers.set_watching(node, instances.is_some()),
                (Fact::WantsDht, _) => {
                    state.coverage.set_wanting(node, instances.unwrap_or(0) > 0);
                    shared.maintenance_due.notify_one();
                }
                (Fact::Departed(name, departure), Some(_)) => {
                    state.departures.add_gossiped(node, name, departure, clock::now());
                }
                (Fact::Succeeded(client, version), Some(_)) => _ = shared.succeeded(state, client, node, version),
                _ => {}
            }
            return;
        }

        let instances = instances.unwrap_or(0);
        if instances > 0 && check_name(name).is_err() {
            return shared.counts.directory_refused.inc();
        }

        if let Some(table) = state.cache.get(name) {
            table.gossiped(node, instances > 0);
        }
        shared.next_revision();

        state.gone.retain(|gone| *gone != node);
        match state.directory.set_remote(node, name, instances, || state.watchers.any_for(name)) {
            Ok(Some(name)) => shared.remote_changed(state, &name),
            Ok(None) if state.coverage.is_whole() => {}
            Ok(None) => shared.remote_changed(state, &Arc::from(name)),
            Err(_full) => {
                if state.coverage.is_whole() {
                    let limit = shared.config.directory_entries;
                    warn!(limit, "lists of services are incomplete, and lookups slower: raise mesh.directory_entries");
                    shared.maintenance_due.notify_one();
                }

                shared.counts.directory_refused.inc();
                state.coverage.left_out(node, name);
            }
        }
    }

    /// Records how many other nodes are up, or have failed and may return.
    pub fn set_members(&self, members: usize) {
        if std::mem::replace(&mut self.shared().state.lock().coverage.members, members) != members {
            self.shared().maintenance_due.notify_one();
        }
    }

    /// Removes all services of a node that has left the realm.
    pub fn remote_gone(&self, node: PeerId) {
        self.shared().forget_node(node);
    }

    /// Asks a member which nodes are unreachable. Empty if it does not say.
    pub async fn ask_for_absent(&self, member: PeerId) -> Vec<AbsentMember> {
        self.shared().ask_for_absent(member).await.unwrap_or_default()
    }

    /// The services of another node that the directory has.
    pub fn services_of(&self, node: PeerId) -> BTreeSet<String> {
        let state = self.shared().state.lock();
        let own = state.directory.by_node().filter(|(other, _)| **other == node);
        own.flat_map(|(_, names)| names).map(|name| name.to_string()).collect()
    }

    /// The nodes that may have instances of this service which the directory lacks.
    pub fn unseen(&self, name: &str) -> Vec<PeerId> {
        self.shared().knowledge.borrow().unseen(name, clock::now())
    }

    /// The nodes whose services are on their way. A node that is catching up names itself.
    pub fn arriving(&self) -> Vec<PeerId> {
        self.shared().knowledge.borrow().arriving(clock::now())
    }

    /// Whether the directory has an instance of this service. Asks no other node.
    pub fn is_listed(&self, name: &str) -> bool {
        self.shared().state.lock().directory.instances(name) > 0
    }

    /// The current gauges and counters.
    pub fn stats(&self) -> Stats {
        let shared = self.shared();
        let counts = &shared.counts;
        let state = shared.state.lock();
        Stats {
            leases: state.registry.len(),
            expired: counts.expired.get(),
            names: state.directory.names(),
            directory_entries: state.directory.entries(),
            directory_refused: counts.directory_refused.get(),
            cached: state.cache.len() as u64,
            fetching: shared.config.fetches.saturating_sub(shared.fetches.available_permits()),
            dht_provided: state.dht.provided(),
            dht_left_out: state.dht.waiting(),
            dht_failed: counts.dht_failed.get(),
            dht_queries: counts.dht_queries.get(),
            dht_found: counts.dht_found.get(),
            notices_gossiped: counts.notices_gossiped.get(),
            asks_answered: counts.asks_answered.get(),
            asks_refused: counts.asks_refused.get(),
            answers_refused: counts.answers_refused.get(),
            searches: counts.searches.get(),
            search_nodes_missing: counts.search_nodes_missing.get(),
            watchers: state.watchers.len(),
            shown: shared.shown.load(Ordering::Relaxed),
            departures: state.departures.len(),
            successions: state.successions.len(),
            departures_dropped: counts.departures_dropped.get(),
        }
    }

    /// Stops answering questions, publishing to the DHT and expiring leases. Running fetches complete.
    pub fn shutdown(&self) {
        self.0.stop.send_replace(true);
    }

    fn shared(&self) -> &Arc<DiscoveryState> {
        &self.0.shared
    }
}

fn no_such_lease(error: NoSuchLease) -> Refusal {
    Refusal::Lease(error.0.lease, "is not held: it has ended or never existed".to_owned())
}
