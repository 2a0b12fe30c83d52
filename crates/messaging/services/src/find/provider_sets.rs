//! Reads the providers for calls from the table of a service.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_wire::{PeerId, rollout};
use tokio::sync::watch;
use tokio::time::{self, sleep_until};

use crate::find::provider::{Provider, Providers, ProvidersError, Scope};
use crate::find::refusal::refusal_of;
use crate::find::state::DiscoveryState;
use crate::find::table::{Origin, Row, Table};
use crate::leases::{Instance, check_name};

/// Maximum instances of this node, and of each other node, in one set.
const MAX_LOCAL: usize = 4_096;
const MAX_REMOTE: usize = 2_048;

/// How long an ordinary call that knows providers waits for another node, which may be dead.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(500);

/// The same for a call that depends on the whole set. It covers a first link to a node behind a NAT.
const COMPLETION_TIMEOUT: Duration = Duration::from_millis(1_500);

/// How long a call waits for the service names of new members.
const ARRIVAL_TIMEOUT: Duration = Duration::from_millis(500);

/// How often an unchanged table is checked for expired listings and overdue answers.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);

/// The providers of a procedure at one moment.
pub(crate) struct Reading {
    pub(crate) set: Result<Arc<Providers>, ProvidersError>,
    /// Whether the call should wait for further answers.
    may_improve: bool,
    changes: watch::Receiver<()>,
}

impl DiscoveryState {
    /// See [`crate::find::Discovery::providers`] and [`crate::find::Discovery::all_providers`].
    pub(crate) async fn callable(
        self: &Arc<Self>,
        name: &str,
        scope: Scope,
        deadline: Duration,
    ) -> Result<Arc<Providers>, ProvidersError> {
        check_name(name).map_err(|error| ProvidersError::Refused(refusal_of(error, 0)))?;
        let limit = if deadline.is_zero() { self.config.lookup_timeout } else { deadline };
        let since = clock::now();
        let begun = time::Instant::now();
        let mut knowledge = self.watch_knowledge();

        loop {
            // Read before the table, to which a member's services are added before it stops arriving.
            let is_arriving = knowledge.borrow_and_update().has_arriving_members() && begun.elapsed() < ARRIVAL_TIMEOUT;
            let is_catching_up = knowledge.borrow().is_catching_up(clock::now());
            let mut reading = self.read_providers(name, scope, since);

            let awaits_members =
                if reading.set.is_ok() { is_arriving && scope == Scope::All } else { is_arriving || is_catching_up };
            if !(reading.may_improve || awaits_members) || begun.elapsed() >= limit {
                return reading.set;
            }

            tokio::select! {
                _ = reading.changes.changed() => {}
                Ok(()) = knowledge.changed() => {}
                () = sleep_until(begun + limit.min(begun.elapsed() + REVIEW_INTERVAL)) => {}
            }
        }
    }

    /// See [`crate::find::Discovery::providers_now`].
    pub(crate) fn callable_now(self: &Arc<Self>, name: &str) -> Option<Arc<Providers>> {
        let now = clock::now();
        match self.state.lock().cache.get(name) {
            Some(table) if table.reuse_until.is_some_and(|until| now < until) => return table.set.clone(),
            None if !self.is_callable_here(name, now) => return None,
            _ => {}
        }

        let reading = self.read_providers(name, Scope::Sample, now);
        reading.set.ok().filter(|_| !reading.may_improve)
    }

    /// Reads the table for a call that began at `since`, and asks the nodes that the scope needs.
    pub(crate) fn read_providers(self: &Arc<Self>, name: &str, scope: Scope, since: Instant) -> Reading {
        let mut state = self.state.lock();
        let now = clock::now();
        let is_local = self.is_callable_here(name, now);
        let (table, located) = self.locate(&mut state, name, is_local, since);

        // A provider may have restarted during the pause, and a call to all would take both the old and the new one.
        if scope == Scope::All && self.knowledge.borrow().was_paused(now) {
            table.outdate_listings_before(since);
        }

        let (wanted, limit) = match scope {
            Scope::Sample => (self.sample(table, since), self.config.instances_taken),
            Scope::All => {
                let lacking = table.rows.iter().filter(|(_, row)| !is_filled(row, since, Duration::ZERO, MAX_REMOTE));
                (lacking.map(|(node, _)| *node).collect(), MAX_REMOTE)
            }
        };
        let located = self.ask(name, table, &wanted, limit).and(located);

        let set = self.assemble(name, table, since, now);
        let mut lacking = table.rows.values().filter(|row| !is_filled(row, since, self.config.cache_ttl, limit));
        let (set, may_improve) = match (set, located) {
            (Some(set), _) if scope == Scope::Sample => {
                let patience = || self.patience(STRAGGLER_TIMEOUT, &wanted);
                let is_due = |row: &Row| row.holds_calls && row.asked.is_some_and(|at| at.elapsed() < patience());
                (Ok(set), !is_local && lacking.any(is_due))
            }
            (Some(set), _) => (Ok(set), self.is_filling(table, lacking, &wanted)),
            (None, Err(error)) => (Err(error), false),
            (None, Ok(true)) if lacking.clone().all(|row| row.failure(since).is_some()) => {
                let failure = lacking.find_map(|row| row.failure(since));
                (Err(failure.map_or_else(|| self.nobody(name, table), |failure| failure.error.clone())), false)
            }
            (None, Ok(_)) => (Err(ProvidersError::TimedOut), true),
        };

        // The set may hold listings that were valid for this call, and are not for later ones.
        let is_latest = table.rows.values().all(|row| row.outdated.is_none_or(|at| at <= since));
        let is_reusable = scope == Scope::Sample && is_latest && !may_improve;
        table.reuse_until = is_reusable.then_some(since + REVIEW_INTERVAL);
        Reading { set, may_improve, changes: table.changes.subscribe() }
    }

    /// The nodes to ask for an ordinary call: those whose listings need a refresh, and others until there are enough.
    fn sample(&self, table: &mut Table, since: Instant) -> Vec<PeerId> {
        let is_useful = |row: &&Row| match row.listing(since, self.config.cache_ttl) {
            Some(listing) => listing.providers().any(Provider::takes_calls),
            None => row.failure.is_none() && (row.asked.is_some() || row.listing.is_some()),
        };
        let room = self.config.nodes_asked.saturating_sub(table.rows.values().filter(is_useful).count());

        let lacking = table.rows.iter_mut().filter(|(_, row)| row.listing(since, Duration::ZERO).is_none());
        let (known, mut others): (Vec<_>, Vec<_>) =
            lacking.partition(|(_, row)| row.asked.is_some() || row.listing.is_some());

        // Of the members that may have the service, the DHT names those that are worth asking first.
        others.retain(|(_, row)| row.origin != Origin::Dropped || table.locating.is_none());
        others.sort_by_key(|(_, row)| row.origin == Origin::Dropped);
        others.truncate(room);

        let mut nodes = Vec::new();
        for (node, row) in known.into_iter().chain(others) {
            row.holds_calls |= row.asked.is_none();
            nodes.push(*node);
        }
        nodes
    }

    /// Whether more listings are due. Many nodes take longer than a few, so that holds while answers keep coming.
    fn is_filling<'a>(&self, table: &Table, lacking: impl Iterator<Item = &'a Row>, nodes: &[PeerId]) -> bool {
        let asked = lacking.filter(|row| row.failure.is_none()).filter_map(|row| row.asked).max();
        let mut listings = table.rows.values().filter_map(|row| row.listing.as_ref());

        asked.is_some_and(|at| {
            at.elapsed() < self.patience(COMPLETION_TIMEOUT, nodes)
                || listings.any(|listing| clock::since(listing.fetched) < STRAGGLER_TIMEOUT)
        })
    }

    /// The error for a procedure that no node has listed.
    fn nobody(&self, name: &str, table: &Table) -> ProvidersError {
        // The providers are probably moving to other nodes, and the gossip lags behind.
        if !table.has_instances() && table.rows.values().any(|row| row.origin == Origin::Gossip) {
            self.returning.insert(name.into(), clock::now() + self.config.return_time);
        }

        if self.knowledge.borrow().is_joining() { ProvidersError::NoPeers } else { ProvidersError::NotFound }
    }

    /// The local providers, followed by those in the table. An expired listing stays in use while it is refreshed.
    fn assemble(&self, name: &str, table: &mut Table, since: Instant, now: Instant) -> Option<Arc<Providers>> {
        let snapshot = self.snapshot.load();
        let here = snapshot.get(name).into_iter().flat_map(|service| service.live(now));
        let mut instances: Vec<_> = here.filter_map(|instance| self.local_provider(instance)).take(MAX_LOCAL).collect();

        let mut rows: Vec<_> = table.rows.iter().collect();
        let mut unlisted = Vec::new();
        rows.sort_unstable_by_key(|(node, _)| *node);
        for (node, row) in rows {
            let listing = row.listing(since, self.config.cache_ttl);
            instances.extend(listing.into_iter().flat_map(|listing| listing.providers()).cloned());
            if row.origin != Origin::Dht && listing.is_none_or(|listing| !listing.is_whole) {
                unlisted.push(*node);
            }
        }

        let has_older_nodes = self.knowledge.borrow().has_older_members();
        let is_same = |set: &Arc<Providers>| {
            set.instances == instances && set.unlisted == unlisted && set.has_older_nodes == has_older_nodes
        };
        if instances.is_empty() {
            table.set = None;
        } else if !table.set.as_ref().is_some_and(is_same) {
            let revision = self.next_revision();
            table.set = Some(Arc::new(Providers { revision, instances, unlisted, has_older_nodes }));
        }
        table.set.clone()
    }

    fn local_provider(&self, instance: &Instance) -> Option<Provider> {
        let procedure = Arc::clone(instance.procedure.as_ref()?);
        Some(Provider {
            node: self.node,
            id: instance.number,
            provider: instance.owner.peer,
            instance: instance.owner.instance,
            version: instance.stamp.version,
            region: Arc::clone(&self.region),
            procedure,
            health: instance.health,
            release: rollout::version_of(&instance.metadata).map(Arc::from),
            weight: rollout::weight_of(&instance.metadata),
        })
    }

    fn is_callable_here(&self, name: &str, now: Instant) -> bool {
        let snapshot = self.snapshot.load();
        snapshot.get(name).is_some_and(|service| service.live(now).any(|instance| instance.procedure.is_some()))
    }
}

/// Whether asking the node for `limit` instances would add nothing.
fn is_filled(row: &Row, since: Instant, grace: Duration, limit: usize) -> bool {
    row.listing(since, grace).is_some_and(|listing| listing.is_whole || listing.limit >= limit)
}
