//! Admits or denies connections, and supplies the addresses for dials.

use std::convert::Infallible;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Instant;

use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
    dummy,
};
use libp2p::{Multiaddr, PeerId};
use lru::LruCache;

use crate::filter::PeerFilter;
use crate::peer_id;
use crate::rank::Rank;
use crate::shared::Shared;

/// How many peers of other realms are remembered. The oldest is evicted.
const REMEMBERED: usize = 1024;

/// Why a connection was denied.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum DenyReason {
    #[error("that node serves another realm: {0:?}")]
    Realm(String),
    #[error("that is not a Sinew node")]
    Kind,
    #[error("its key is not an Ed25519 key")]
    Key,
    #[error("the access list does not admit that node")]
    Filtered,
    #[error("no connection to it is needed")]
    Needless,
}

impl DenyReason {
    /// The reason to deny a peer that reports `version` instead of ours.
    pub(crate) fn for_version(version: &str) -> Self {
        let realm = version.strip_prefix("/sinew/").and_then(|rest| rest.strip_suffix("/1"));
        realm.map_or(Self::Kind, |realm| Self::Realm(realm.chars().take(64).collect()))
    }
}

/// Denies peers without an Ed25519 key, those that the filter refuses and, for a while, peers of other realms. Adds the
/// peer's known addresses to the dials of every protocol.
///
/// The DHT may dial only while one of our queries is running. Otherwise it would crawl the realm whenever a node joins
/// and connect all nodes to each other at once. Existing connections fill its routing table instead.
pub(crate) struct Behaviour {
    shared: Arc<Shared>,
    filter: Option<Arc<dyn PeerFilter>>,
    foreign: LruCache<PeerId, (Instant, DenyReason)>,
    /// The dial that the overlay task is about to start.
    expected: Option<ConnectionId>,
    /// One of our DHT queries is running.
    querying: bool,
}

impl Behaviour {
    pub(crate) fn new(shared: Arc<Shared>, filter: Option<Arc<dyn PeerFilter>>) -> Self {
        let foreign = LruCache::new(const { NonZeroUsize::new(REMEMBERED).unwrap() });
        Self { shared, filter, foreign, expected: None, querying: false }
    }

    pub(crate) const fn expect(&mut self, dial: ConnectionId) {
        self.expected = Some(dial);
    }

    pub(crate) const fn set_querying(&mut self, querying: bool) {
        self.querying = querying;
    }

    pub(crate) const fn is_querying(&self) -> bool {
        self.querying
    }

    pub(crate) fn remember(&mut self, peer: PeerId, until: Instant, why: DenyReason) {
        self.foreign.put(peer, (until, why));
    }

    fn check(&mut self, peer: &PeerId) -> Result<(), ConnectionDenied> {
        self.check_realm(peer)?;
        if self.is_filtered(peer) {
            self.filter.iter().for_each(|filter| filter.count_refusal());
            return Err(ConnectionDenied::new(DenyReason::Filtered));
        }
        Ok(())
    }

    fn check_realm(&mut self, peer: &PeerId) -> Result<(), ConnectionDenied> {
        match self.foreign.peek(peer) {
            Some((until, why)) if *until > Instant::now() => {
                self.shared.counters.refused_remembered.fetch_add(1, Ordering::Relaxed);
                return Err(ConnectionDenied::new(why.clone()));
            }
            Some(_) => {
                self.foreign.pop(peer);
            }
            None => {}
        }
        if peer_id::from_libp2p(peer).is_none() {
            self.shared.counters.refused_key.fetch_add(1, Ordering::Relaxed);
            return Err(ConnectionDenied::new(DenyReason::Key));
        }
        Ok(())
    }

    pub(crate) fn is_filtered(&self, peer: &PeerId) -> bool {
        self.filter.as_ref().zip(peer_id::from_libp2p(peer)).is_some_and(|(filter, peer)| !filter.admits(peer))
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = Infallible;

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.check(&peer).map(|()| dummy::ConnectionHandler)
    }

    fn handle_pending_outbound_connection(
        &mut self,
        dial: ConnectionId,
        peer: Option<PeerId>,
        addresses: &[Multiaddr],
        _: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        let Some(libp2p_id) = peer else { return Ok(Vec::new()) };
        let is_ours = self.expected.take() == Some(dial);
        // The task may dial a stranger, because the filter may admit it after the introduction.
        if is_ours && self.filter.as_ref().is_some_and(|filter| filter.introduces()) {
            self.check_realm(&libp2p_id)?;
        } else {
            self.check(&libp2p_id)?;
        }

        // A dial without addresses that the task did not start comes from the DHT. Other protocols supply an address.
        if !is_ours && addresses.is_empty() && !self.querying {
            return Err(ConnectionDenied::new(DenyReason::Needless));
        }
        let Some(peer) = peer_id::from_libp2p(&libp2p_id) else { return Ok(Vec::new()) };

        // DCUtR punches holes for all relayed connections at once. The task does that too, for one link at a time.
        if !is_ours && self.shared.is_link_thin() && self.shared.remote(&peer).approach().rank == Rank::Hidden {
            return Err(ConnectionDenied::new(DenyReason::Needless));
        }

        // Append the peer id, as the other protocols do. Otherwise the swarm would dial both forms of the address.
        let known = self.shared.remote(&peer);
        Ok(known.addresses.iter().filter_map(|address| address.clone().with_p2p(libp2p_id).ok()).collect())
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.check(&peer).map(|()| dummy::ConnectionHandler)
    }

    fn on_swarm_event(&mut self, _: FromSwarm<'_>) {}

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: THandlerOutEvent<Self>) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}
