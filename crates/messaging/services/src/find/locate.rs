//! Finds the nodes to ask for a service, where the directory alone cannot tell.

use std::time::{Duration, Instant};

use sinew_overlay::DhtError;
use sinew_wire::PeerId;
use tokio::time::{sleep, timeout};

use crate::find::protocol::dht_key;
use crate::find::scope::Scope;
use crate::find::state::DiscoveryState;
use crate::find::view::Unseen;

/// How long a lookup without the DHT waits for the gossip of a name that may have just been announced.
const GOSSIP_TIME: Duration = Duration::from_millis(250);

/// How long it waits for the names of new members.
const ARRIVAL_TIME: Duration = Duration::from_secs(1);

/// How long the DHT gets to complete the directory. The rest of a lookup's time is for asking without it.
const DHT_TIME: Duration = Duration::from_secs(3);

/// The nodes that may have a service.
pub(crate) struct Located {
    pub(crate) nodes: Vec<PeerId>,
    /// Whether they are known to be members. The records of the DHT outlive their nodes.
    pub(crate) are_members: bool,
}

impl DiscoveryState {
    /// `listed` are the nodes that the directory has for the name.
    pub(crate) async fn locate(&self, name: &str, listed: Vec<PeerId>, scope: Scope) -> Result<Located, DhtError> {
        let mut nodes = listed;
        let is_small_realm = self.state.lock().coverage.is_small_realm();

        if nodes.is_empty() && self.is_directory_whole() {
            if is_small_realm {
                let nodes = self.query_dht(name, scope, self.config.fetch_timeout).await?;
                return Ok(Located { nodes, are_members: false });
            }

            self.wait_for_gossip().await;
            nodes = self.state.lock().directory.nodes_of(name, self.turn(), scope.nodes(&self.config));
        }

        if !self.is_directory_whole() {
            nodes.extend(self.beyond_directory(name, scope).await);
            nodes.sort_unstable();
            nodes.dedup();
        }
        Ok(Located { nodes, are_members: true })
    }

    pub(crate) fn is_directory_whole(&self) -> bool {
        self.state.lock().coverage.is_whole()
    }

    async fn wait_for_gossip(&self) {
        sleep(GOSSIP_TIME).await;

        let mut view = self.view.subscribe();
        let _is_late = timeout(ARRIVAL_TIME, view.wait_for(|view| !view.has(&Unseen::Arriving))).await.is_err();
    }

    /// Of the nodes that the directory lists only in part, those that the DHT does not rule out.
    async fn beyond_directory(&self, name: &str, scope: Scope) -> Vec<PeerId> {
        let recorded = match scope {
            // The DHT keeps a limited number of providers for each name.
            Scope::All => None,
            // Records outlive their services, so a sample of them could miss every live one.
            Scope::Sample | Scope::Listing => self.query_dht(name, Scope::Listing, DHT_TIME).await.ok(),
        };

        let state = self.state.lock();
        let may_have = |node: &PeerId| {
            !state.coverage.is_complete(node) || recorded.as_ref().is_none_or(|recorded| recorded.contains(node))
        };
        state.coverage.partial().filter(may_have).collect()
    }

    /// The other nodes that the DHT lists for a service.
    async fn query_dht(&self, name: &str, scope: Scope, limit: Duration) -> Result<Vec<PeerId>, DhtError> {
        let overlay = self.overlay.as_ref().ok_or(DhtError::NoPeers)?;
        let begun = Instant::now();
        let Ok(Ok(_permit)) = timeout(limit, self.dht_queries.acquire()).await else { return Err(DhtError::TimedOut) };

        self.counts.dht_queries.inc();
        let key = dht_key(&self.config.realm, name);
        let mut nodes = overlay.providers(&key, limit.saturating_sub(begun.elapsed())).await?;

        // DHT records outlive their nodes. Skip nodes that are known to have left.
        let peers = overlay.peers();
        let state = self.state.lock();
        let is_gone = |node: &PeerId| state.gone.contains(node) && !peers.iter().any(|peer| peer.peer == *node);
        nodes.retain(|node| *node != self.node && !is_gone(node));
        nodes.truncate(scope.nodes(&self.config));

        if !nodes.is_empty() {
            self.counts.dht_found.inc();
        }
        Ok(nodes)
    }
}
