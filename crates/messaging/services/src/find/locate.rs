//! Finds the nodes to ask for a service, where the directory alone cannot tell.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_overlay::DhtError;
use sinew_wire::PeerId;
use tokio::time::{sleep, timeout};

use crate::find::fetch::unavailable;
use crate::find::protocol::dht_key;
use crate::find::provider::ProvidersError;
use crate::find::state::{DiscoveryState, Tables};
use crate::find::table::{Origin, Row, Table, Task};

/// How long a lookup without the DHT waits for the gossip of a name that may have just been announced.
const GOSSIP_TIME: Duration = Duration::from_millis(250);

/// How long the DHT gets to complete the directory. The rest of a call's time is for asking without it.
const DHT_TIME: Duration = Duration::from_secs(3);

/// Whether a table has a row for every node that may have the service. `Ok(false)` while more may turn up.
pub(crate) type Located = Result<bool, ProvidersError>;

impl DiscoveryState {
    /// The table of a service, for a reader that began at `since`. `is_local` says that this node has what the reader
    /// is looking for.
    pub(crate) fn locate<'a>(
        self: &Arc<Self>,
        state: &'a mut Tables,
        name: &str,
        is_local: bool,
        since: Instant,
    ) -> (&'a mut Table, Located) {
        let is_alone = self.is_alone(state);
        let Tables { cache, directory, coverage, .. } = state;
        let table = cache.open(name, || {
            let dropped = coverage.may_have(name).map(|node| (node, Origin::Dropped));
            let listed = directory.nodes_of(name).map(|node| (node, Origin::Gossip));
            Table::new(dropped.chain(listed))
        });

        let is_unconfirmed = |row: &Row| row.origin == Origin::Dropped && row.listing.is_none();
        let located = if self.network.is_none() {
            table.rows.clear();
            Ok(true)
        } else if table.rows.values().any(is_unconfirmed) {
            // The members have their rows already, so a failure of the DHT hides none of them.
            _ = self.search_nodes(name, table, Some(DHT_TIME), since);
            Ok(true)
        } else if is_local || table.has_members() {
            Ok(true)
        } else if is_alone {
            self.without_peers().map_or(Ok(true), Err)
        } else {
            self.search_nodes(name, table, coverage.is_small_realm().then_some(self.config.fetch_timeout), since)
        };
        (table, located)
    }

    /// Queries the DHT for up to `dht_time`, or else waits for gossip, unless that has been done recently.
    fn search_nodes(
        self: &Arc<Self>,
        name: &str,
        table: &mut Table,
        dht_time: Option<Duration>,
        since: Instant,
    ) -> Located {
        let ttl = if table.has_instances() { self.config.cache_ttl } else { self.config.absent_ttl };
        match &table.located {
            Some((at, None)) if since <= *at + ttl => return Ok(true),
            Some((at, Some(error))) if since <= *at => return Err(error.clone()),
            _ if table.locating.is_some() => return Ok(false),
            _ => {}
        }

        let fetch = self.fetch(table)?;
        let shared = Arc::clone(self);
        let name = name.to_owned();
        let task = tokio::spawn(async move {
            let nodes = if let Some(limit) = dht_time {
                shared.query_dht(&name, limit).await
            } else {
                sleep(GOSSIP_TIME).await;
                Ok(Vec::new())
            };
            shared.store_nodes(&name, nodes);
            drop(fetch);
        });
        table.locating = Some(Task(task.abort_handle()));
        Ok(false)
    }

    fn store_nodes(&self, name: &str, mut nodes: Result<Vec<PeerId>, DhtError>) {
        // A node that is too old to be a member still takes part in the DHT. It counts as missing.
        if let Ok(nodes) = &mut nodes {
            let knowledge = self.knowledge.borrow();
            nodes.retain(|node| !knowledge.is_refused(node));
        }

        let mut state = self.state.lock();
        let Some(table) = state.cache.get(name) else { return };
        let has_members = table.has_members();

        for node in nodes.iter().flatten() {
            match table.rows.get_mut(node) {
                Some(row) if row.origin == Origin::Dropped => row.origin = Origin::Confirmed,
                None if !has_members => _ = table.rows.insert(*node, Row::new(Origin::Dht)),
                _ => {}
            }
        }
        if let Ok(nodes) = &nodes {
            table.rows.retain(|node, row| row.origin != Origin::Dht || nodes.contains(node));
        }

        let error = nodes.err().filter(|_| !has_members).and_then(|error| match error {
            DhtError::NoPeers => self.without_peers(),
            DhtError::TimedOut => Some(ProvidersError::TimedOut),
            error => Some(unavailable(&error.to_string())),
        });
        table.located = Some((clock::now(), error));
        table.locating = None;
        table.changed();
    }

    /// Having no node to ask is an error only if peers are expected.
    fn without_peers(&self) -> Option<ProvidersError> {
        (self.overlay.is_some() && self.should_have_peers()).then_some(ProvidersError::NoPeers)
    }

    /// Some of the other nodes that have or had a service. The DHT keeps only 64 for a name, and may lose records.
    async fn query_dht(&self, name: &str, limit: Duration) -> Result<Vec<PeerId>, DhtError> {
        let overlay = self.overlay.as_ref().ok_or(DhtError::NoPeers)?;
        let begun = clock::now();
        let Ok(Ok(_permit)) = timeout(limit, self.dht_queries.acquire()).await else { return Err(DhtError::TimedOut) };

        self.counts.dht_queries.inc();
        let key = dht_key(&self.config.realm, name);
        let mut nodes = overlay.providers(&key, limit.saturating_sub(clock::since(begun))).await?;

        // DHT records outlive their nodes. Skip nodes that are known to have left.
        let peers = overlay.peers();
        let state = self.state.lock();
        let is_gone = |node: &PeerId| state.gone.contains(node) && !peers.iter().any(|peer| peer.peer == *node);
        nodes.retain(|node| *node != self.node && !is_gone(node));

        if !nodes.is_empty() {
            self.counts.dht_found.inc();
        }
        Ok(nodes)
    }
}
