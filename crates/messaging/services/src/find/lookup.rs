//! Looks up all instances of a service, and names the nodes whose instances may be missing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::{HashMap, HashSet};
use sinew_connection::clock;
use sinew_membership::knowledge::Knowledge;
use sinew_wire::{LookupOutcome, LookupReport, PeerId, ServiceInstance};
use tokio::sync::watch;
use tokio::time::{self, sleep_until};

use crate::find::fetch::RETRY_PAUSE;
use crate::find::listing::Listing;
use crate::find::page::{self, PageStart};
use crate::find::provider::ProvidersError;
use crate::find::state::DiscoveryState;
use crate::find::table::{Origin, Row};

/// The longest deadline of a lookup. By then the membership has given up on any node that stays silent.
const MAX_DEADLINE: Duration = Duration::from_secs(60);

/// How long a listing waits for the services of a member that has just joined.
const ARRIVAL_TIME: Duration = Duration::from_secs(2);

/// More instances than fit into the answer to a client.
const MAX_FOUND: usize = 256;

struct Lookup<'a> {
    shared: &'a Arc<DiscoveryState>,
    name: &'a str,
    page: Option<PageStart>,
    since: Instant,
    /// The nodes that may have had the service at the start. Each is asked or named as missing, unless it gives the
    /// service up. Nodes that get the service later are not awaited, so that a busy realm cannot prolong the lookup.
    expected: HashSet<PeerId>,
    /// Whether the next reading adds to `expected`. It does so at the start, and while this node is joining or
    /// has been paused.
    is_learning: bool,
}

/// The state of a service on the other nodes at one moment.
struct Reading {
    listings: Vec<(PeerId, Arc<Listing>)>,
    /// The members that are up and have not listed their instances. This node stands for those that it cannot name.
    silent: Vec<PeerId>,
    unreachable: Vec<PeerId>,
    /// The outcome if there is no instance.
    nothing: ProvidersError,
    may_improve: bool,
    changes: watch::Receiver<()>,
}

impl DiscoveryState {
    /// See [`crate::find::Discovery::lookup_report`].
    pub(crate) async fn lookup(
        self: &Arc<Self>,
        name: &str,
        page: Option<PageStart>,
        deadline: Duration,
    ) -> LookupReport {
        let limit = if deadline.is_zero() { self.config.lookup_timeout } else { deadline.min(MAX_DEADLINE) };
        let until = time::Instant::now() + limit;
        let mut knowledge = self.watch_knowledge();
        let mut lookup =
            Lookup { shared: self, name, page, since: clock::now(), expected: HashSet::new(), is_learning: true };

        let mut reading = lookup.read();
        let counter = if reading.may_improve { &self.cached.misses } else { &self.cached.hits };
        counter.inc();

        while reading.may_improve && time::Instant::now() < until {
            tokio::select! {
                _ = reading.changes.changed() => {}
                Ok(()) = knowledge.changed() => {}
                () = sleep_until(until.min(time::Instant::now() + RETRY_PAUSE)) => {}
            }
            reading = lookup.read();
        }
        lookup.report(reading)
    }

    /// See [`crate::find::Discovery::unlisted_nodes`].
    pub(crate) async fn unlisted_nodes(&self) -> Vec<PeerId> {
        // Members that come later are not awaited, so that a busy realm cannot make every listing incomplete.
        let mut knowledge = self.watch_knowledge();
        let awaited = knowledge.borrow().arriving(clock::now());
        let late = |knowledge: &Knowledge| {
            let arriving = knowledge.arriving(clock::now()).into_iter();
            arriving.filter(|node| awaited.contains(node)).collect::<Vec<_>>()
        };
        let _is_late = time::timeout(ARRIVAL_TIME, knowledge.wait_for(|known| late(known).is_empty())).await.is_err();

        let left_out: Vec<_> = self.state.lock().coverage.partial().collect();
        let knowledge = knowledge.borrow();
        let mut nodes = [late(&knowledge), knowledge.unlisted(clock::now()), left_out].concat();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }
}

impl Lookup<'_> {
    /// Reads the table, and asks the nodes whose listings it lacks.
    fn read(&mut self) -> Reading {
        let Self { shared, name, since, .. } = *self;
        let is_local = shared.snapshot.load().get(name).is_some_and(|here| here.live(since).next().is_some());
        let mut state = shared.state.lock();
        let (table, located) = shared.locate(&mut state, name, is_local, since);

        // A node that fails or returns is always in the table or in the knowledge, so both are read under the lock.
        let knowledge = shared.knowledge.borrow();
        let now = clock::now();
        let unreachable = knowledge.unreachable(Some(name), now);
        let (is_joining, was_paused) = (knowledge.is_joining(), knowledge.was_paused(now));
        let mut silent = knowledge.arriving(now);
        drop(knowledge);

        if std::mem::replace(&mut self.is_learning, is_joining || was_paused) {
            self.expected.extend(table.rows.keys().chain(&silent).chain(&unreachable));
        }
        silent.retain(|node| self.expected.contains(node));

        let listed = table.rows.iter().filter_map(|(node, row)| Some((*node, Arc::clone(self.listing(node, row)?))));
        let listings: Vec<_> = listed.collect();
        if !is_local && listings.iter().all(|(_, listing)| listing.instances.is_empty()) {
            self.expected.extend(table.rows.keys());
        }

        let is_awaiting = !silent.is_empty() || located == Ok(false);
        let mut error = is_awaiting.then_some(ProvidersError::TimedOut);
        let mut wanted = Vec::new();
        let answered: HashSet<_> = listings.iter().map(|(node, _)| node).collect();
        for (node, row) in
            table.rows.iter().filter(|(node, _)| self.expected.contains(*node) && !answered.contains(node))
        {
            let failure = row.failure(since);
            error.get_or_insert_with(|| failure.map_or(ProvidersError::TimedOut, |failure| failure.error.clone()));
            silent.extend((row.origin != Origin::Dht).then_some(*node));
            wanted.extend(failure.is_none_or(|failure| !failure.is_final).then_some(*node));
        }
        drop(answered);

        let asked = shared.ask(name, table, &wanted, self.per_node());
        let may_improve = asked.is_ok() && (is_awaiting || !wanted.is_empty());
        let is_unsure = !matches!(located, Ok(true) | Err(ProvidersError::NoPeers));
        silent.extend((is_joining || is_unsure).then_some(shared.node));

        let joining = is_joining.then_some(ProvidersError::NoPeers);
        let nothing = asked.and(located).err().or(joining).or(error).unwrap_or(ProvidersError::NotFound);
        Reading { listings, silent, unreachable, nothing, may_improve, changes: table.changes.subscribe() }
    }

    /// A member that is suspected of having failed sends no gossip, so its silence does not confirm an old listing.
    fn listing<'a>(&self, node: &PeerId, row: &'a Row) -> Option<&'a Arc<Listing>> {
        let is_suspect = || self.shared.links.get().is_some_and(|links| links.is_suspect(node));
        let listing = row.listing(self.since, Duration::ZERO)?;
        let is_long_enough = listing.is_whole || listing.limit >= self.per_node();
        (is_long_enough && (self.since <= listing.expires || !is_suspect())).then_some(listing)
    }

    /// How many instances to ask each node for.
    fn per_node(&self) -> usize {
        if self.page.is_some() { page::MAX_PER_NODE } else { self.shared.config.instances_taken }
    }

    /// The instances of a page and of the later ones, and whether a node has more than it has listed.
    fn page(&self, start: PageStart, listings: &[(PeerId, Arc<Listing>)]) -> (Vec<ServiceInstance>, bool) {
        let now = clock::now();
        let local = self.shared.local_instances(self.name, usize::MAX, now).into_iter();
        let found = start.select(local.chain(listings.iter().flat_map(|(_, listing)| listing.instances(now))));
        (found, listings.iter().any(|(_, listing)| !listing.is_whole))
    }

    /// Some instances of each node, and whether there are more.
    fn sample(&self, listings: &mut [(PeerId, Arc<Listing>)]) -> (Vec<ServiceInstance>, bool) {
        let Self { shared, name, .. } = *self;
        let now = clock::now();
        let per_node = shared.config.instances_taken;

        listings.sort_unstable_by_key(|(node, _)| *node);
        if listings.len() > per_node {
            let start = shared.turn() % listings.len();
            listings.rotate_left(start);
        }

        let mut found = shared.local_instances(name, per_node, now);
        found.extend(listings.iter().flat_map(|(_, listing)| listing.instances(now).take(per_node)).take(MAX_FOUND));
        let is_cut = shared.snapshot.load().get(name).is_some_and(|here| here.len() > per_node)
            || listings.iter().any(|(_, listing)| !listing.is_whole || listing.instances.len() > per_node);
        (found, is_cut)
    }

    fn report(&self, Reading { mut listings, silent, unreachable, nothing, .. }: Reading) -> LookupReport {
        let (found, is_cut) = match self.page {
            Some(start) => self.page(start, &listings),
            None => self.sample(&mut listings),
        };

        // A node that has restarted counts as missing only until its providers are back.
        let mut missing = unreachable;
        missing.retain(|node| listings.iter().all(|(other, listing)| other != node || listing.instances.is_empty()));
        missing.extend(silent);
        missing.sort_unstable();
        missing.dedup();

        let found = self.without_moved(found, &listings);
        let outcome = match nothing {
            _ if !found.is_empty() => LookupOutcome::Found(found),
            ProvidersError::NotFound => LookupOutcome::NotFound,
            ProvidersError::NoPeers => LookupOutcome::NoPeers,
            ProvidersError::TimedOut => LookupOutcome::TimedOut,
            ProvidersError::Refused(refusal) => LookupOutcome::Refused(refusal),
        };
        LookupReport::new(outcome, missing, is_cut)
    }

    /// A client that has reconnected is still listed at its former node, until that node is known to have failed.
    fn without_moved(
        &self,
        mut found: Vec<ServiceInstance>,
        listings: &[(PeerId, Arc<Listing>)],
    ) -> Vec<ServiceInstance> {
        let (snapshot, now) = (self.shared.snapshot.load(), clock::now());
        let here = snapshot.get(self.name).into_iter().flat_map(|service| service.live(now));
        let here = here.map(|one| ((one.owner.peer, one.owner.instance), one.stamp.version, self.shared.node));
        let elsewhere = listings
            .iter()
            .flat_map(|(_, listing)| &listing.instances)
            .map(|one| ((one.instance.provider, one.instance.instance), one.extra.version.number, one.instance.node));

        // A client that sends no versions stays listed everywhere.
        let mut latest = HashMap::new();
        for (client, version, node) in here.chain(elsewhere).filter(|(_, version, _)| *version > 0) {
            let known = latest.entry(client).or_insert((version, node));
            *known = (version, node).max(*known);
        }
        found.retain(|one| latest.get(&(one.provider, one.instance)).is_none_or(|(_, node)| *node == one.node));
        found
    }
}
