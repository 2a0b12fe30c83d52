//! Reads all instances of one service for a view of presence, without waiting for other nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_connection::clock;
use sinew_wire::PeerId;
use sinew_wire::view::Presence;

use crate::find::listing::{Listing, Version};
use crate::find::state::DiscoveryState;
use crate::find::table::Origin;
use crate::leases::Service;

/// The most instances of one name that a view takes from one node.
const MAX_INSTANCES: usize = 2_048;

/// A node that has not answered for this long makes a view incomplete.
const ANSWER_TIME: Duration = Duration::from_secs(2);

/// How often a single reading checks whether the nodes have answered.
const ANSWER_POLL: Duration = Duration::from_millis(20);

/// The instances of one service at one moment.
pub(crate) struct Roster {
    node: PeerId,
    now: Instant,
    local: Option<Arc<Service>>,
    listings: Vec<(PeerId, Arc<Listing>)>,
    /// The nodes that have the service, and whose instances are not known.
    pub(crate) silent: Vec<PeerId>,
    /// The nodes that are being asked, because their instances have changed or are not known.
    pub(crate) asked: Vec<PeerId>,
    pub(crate) is_overdue: bool,
    /// Whether a node has more instances than it has listed.
    pub(crate) is_cut: bool,
    /// Whether a listing may change without gossip.
    pub(crate) expires: bool,
    /// For each node and client, the greatest number of an instance that has lost its connection, and its age.
    departed: HashMap<(PeerId, u64), (u64, Duration)>,
}

/// One instance of a [`Roster`].
#[derive(Clone, Copy)]
pub(crate) struct Listed<'a> {
    pub(crate) node: PeerId,
    pub(crate) number: u64,
    pub(crate) provider: PeerId,
    pub(crate) instance: u64,
    pub(crate) metadata: &'a [(String, String)],
    pub(crate) login: Option<&'a str>,
    /// The time since it was announced or updated.
    pub(crate) age: Duration,
    pub(crate) version: Version,
}

impl DiscoveryState {
    /// Asks the nodes whose listings are out of date. Until they answer, it takes any listing that was valid at `since`,
    /// so that a service that keeps changing is still shown.
    pub(crate) fn roster(self: &Arc<Self>, name: &str, since: Instant) -> Roster {
        let mut state = self.state.lock();
        let now = clock::now();
        let local = self.snapshot.load().get(name).cloned();

        // The departures of a node are in the order of their numbers, so the greatest is inserted last.
        let departed = state.departures.of(name, now).map(|(node, one, age)| ((node, one.instance), (one.number, age)));
        let mut roster = Roster {
            node: self.node,
            now,
            is_cut: local.as_ref().is_some_and(|local| local.len() > MAX_INSTANCES),
            local,
            listings: Vec::new(),
            silent: Vec::new(),
            asked: Vec::new(),
            is_overdue: false,
            expires: false,
            departed: departed.collect(),
        };
        if state.directory.nodes_of(name).next().is_none() {
            return roster;
        }

        let (table, _) = self.locate(&mut state, name, true, now);
        let is_filled = |listing: &&Arc<Listing>| listing.is_whole || listing.limit >= MAX_INSTANCES;
        let mut wanted = Vec::new();
        for (node, row) in table.rows.iter().filter(|(_, row)| row.origin != Origin::Dht) {
            if row.listing(now, Duration::ZERO).filter(is_filled).is_none() {
                wanted.push(*node);
                roster.is_overdue |= row.asked.is_some_and(|at| at.elapsed() >= ANSWER_TIME);
            }

            match row.listing(since, Duration::ZERO).filter(is_filled) {
                Some(listing) => roster.listings.push((*node, Arc::clone(listing))),
                None => roster.silent.push(*node),
            }
        }

        roster.is_cut |= roster.listings.iter().any(|(_, listing)| !listing.is_whole);
        roster.expires = roster.listings.iter().any(|(_, listing)| !listing.is_lasting);
        roster.is_overdue |= self.ask(name, table, &wanted, MAX_INSTANCES).is_err();
        roster.asked = wanted;
        roster
    }

    /// See [`Discovery::present`](crate::find::Discovery::present).
    pub(crate) async fn present(self: &Arc<Self>, name: &str, max: usize) -> Vec<(PeerId, Presence)> {
        let since = clock::now();
        let mut roster = self.roster(name, since);
        while !roster.silent.is_empty() && !roster.is_overdue && clock::since(since) < ANSWER_TIME {
            tokio::time::sleep(ANSWER_POLL).await;
            roster = self.roster(name, since);
        }

        self.current(&roster).iter().take(max).map(|one| (one.node, one.presence(name))).collect()
    }

    /// The instances of a roster, the newest first, without those that a client's later connection has replaced.
    pub(crate) fn current<'a>(&self, roster: &'a Roster) -> Vec<Listed<'a>> {
        let mut all = roster.newest_first();

        let state = self.state.lock();
        all.retain(|one| state.successions.replacing((one.provider, one.instance), one.version.number).is_none());
        all
    }
}

impl Listed<'_> {
    pub(crate) fn presence(&self, name: &str) -> Presence {
        let mut presence = Presence::new(name.to_owned(), self.provider, self.instance);
        presence.metadata = self.metadata.to_vec();
        presence.login = self.login.map(str::to_owned);
        presence
    }
}

impl Roster {
    /// After a crash, a client that sends no versions is listed on two nodes for a while. The instance that comes first
    /// is its current one.
    fn newest_first(&self) -> Vec<Listed<'_>> {
        let local = self.local.iter().flat_map(|service| service.live(self.now).take(MAX_INSTANCES));
        let mut all: Vec<_> = local
            .map(|one| Listed {
                node: self.node,
                number: one.number,
                provider: one.owner.peer,
                instance: one.owner.instance,
                metadata: &one.metadata,
                login: one.login.as_deref(),
                age: one.age(self.now),
                version: Version { lease: one.lease, number: one.stamp.version },
            })
            .collect();

        for (node, listing) in &self.listings {
            let held = self.now.saturating_duration_since(listing.fetched);
            all.extend(listing.instances.iter().map(|one| Listed {
                node: *node,
                number: one.extra.number,
                provider: one.instance.provider,
                instance: one.instance.instance,
                metadata: &one.instance.metadata,
                login: one.extra.login.as_deref(),
                age: Duration::from_millis(one.extra.age_ms).saturating_add(held),
                version: one.extra.version,
            }));
        }

        all.sort_by_key(|one| (one.age, one.instance));
        all
    }

    /// Whether an instance that is no longer listed has lost its connection, and was not withdrawn.
    pub(crate) fn has_departed(&self, node: PeerId, instance: u64, number: u64) -> bool {
        self.departed.get(&(node, instance)).is_some_and(|(departed, _)| *departed >= number)
    }

    /// Whether a client has lost a connection to this node after that time.
    pub(crate) fn has_departed_after(&self, node: PeerId, instance: u64, time: Instant) -> bool {
        self.departed.get(&(node, instance)).is_some_and(|(_, age)| *age < self.now.saturating_duration_since(time))
    }
}
