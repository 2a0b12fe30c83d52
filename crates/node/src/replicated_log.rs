//! Connects the replicated log to the node's configuration and mesh.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use sinew_connection::Channel;
use sinew_core::Budget;
use sinew_observe::{Health, Readings};
use sinew_overlay::BootstrapStatus;
use sinew_peers::NodeInfo;
use sinew_pubsub::PubSub;
use sinew_replica::serve::{Settle, Streams};
use sinew_replica::{Log, LogConfig, Network, Peer};
use sinew_wire::{Features, PeerId};
use tokio_util::sync::DropGuard;

use crate::Settings;
use crate::realm::{Others, Realm};

/// The name of the log's channels and of its tag in the membership record. It ends with the log's number.
const NAME: &str = "log0";

/// The longest that a drain waits for a new leader, for queued messages to be stored, and for the files to close.
pub(crate) const DRAIN_STEP: Duration = Duration::from_secs(2);

/// Two full batches.
const MIN_CACHE_BYTES: u64 = 4 << 20;

pub(crate) fn log(settings: &Settings, node: PeerId, realm: &Realm) -> Log {
    let config = LogConfig {
        node,
        name: settings.node_name(),
        realm: settings.realm.clone(),
        region: settings.mesh.region.clone(),
        host: hostname::get().unwrap_or_default().to_string_lossy().into_owned(),
        data_dir: settings.data_dir.clone(),
        cache_bytes: crate::memory::scaled(sinew_replica::CACHE_BYTES as u64, MIN_CACHE_BYTES) as usize,
    };
    Log::new(config, realm.others.clone().map(|others| Arc::new(others) as Arc<dyn Network>))
}

pub(crate) fn streams(log: &Log, pubsub: &PubSub, budget: &Arc<Budget>, realm: &Realm) -> Streams {
    let mesh = realm.others.clone().map(|others| Box::new(others) as Box<dyn Settle>);
    Streams::start(log.clone(), pubsub.clone(), Arc::clone(budget), mesh)
}

/// Dropping the guard stops the log.
pub(crate) fn start(log: &Log, streams: &Streams, realm: &Realm, health: &Health, readings: &Readings) -> DropGuard {
    let guard = log.start(streams.application(), health.clone());
    log.export(readings);
    streams.export(readings);
    if let Some(others) = &realm.others {
        others.mesh.on_channel(NAME, log.acceptor());
    }
    guard
}

fn peer(node: PeerId, name: Option<String>, up: bool) -> Peer {
    Peer { node, name: name.unwrap_or_else(|| node.short()), up }
}

/// The bootstrap addresses that have not answered, and are not among those of the `members`.
fn silent_addresses(bootstrap: &[BootstrapStatus], members: &[String]) -> Vec<String> {
    // A node is often listed for both QUIC and TCP, and one answer is enough.
    let place = |address: &String| {
        let without_id = address.split_once("/p2p/").map_or(address.as_str(), |(address, _)| address);
        without_id.replace("/udp/", "/tcp/").replace("/quic-v1", "")
    };
    let reached = bootstrap.iter().filter(|entry| entry.peer.is_some() || entry.ourselves);
    let answered: Vec<_> = reached.map(|entry| &entry.address).chain(members).map(place).collect();
    bootstrap
        .iter()
        .map(|entry| &entry.address)
        .filter(|address| !answered.contains(&place(address)))
        .cloned()
        .collect()
}

impl Settle for Others {
    fn settle(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async { _ = self.mesh.settle(Duration::from_secs(1)).await })
    }
}

impl Network for Others {
    fn open(&self, node: PeerId) -> Pin<Box<dyn Future<Output = Result<Channel, String>> + Send + '_>> {
        Box::pin(async move { self.mesh.open_channel(node, NAME).await.map_err(|error| error.to_string()) })
    }

    fn peers(&self) -> Vec<Peer> {
        let up = self.mesh.peers().into_iter().map(|peer| (peer.info, peer.name, true));
        let all = up.chain(self.mesh.lost_peers().into_iter().map(|peer| (peer.info, peer.name, false)));
        let has_streams = |info: &NodeInfo| Features(info.features).contains(Features::STREAMS);
        all.filter(|(info, ..)| has_streams(info)).map(|(info, name, up)| peer(info.peer, name, up)).collect()
    }

    fn features(&self, node: PeerId) -> Option<Features> {
        self.mesh.peers().into_iter().find(|peer| peer.info.peer == node).map(|peer| Features(peer.info.features))
    }

    fn tagged(&self) -> Vec<(Peer, String)> {
        self.mesh.tagged(NAME).into_iter().map(|node| (peer(node.peer, node.name, node.up), node.value)).collect()
    }

    fn changes(&self) -> tokio::sync::watch::Receiver<()> {
        self.mesh.members_changed()
    }

    fn set_tag(&self, tag: Option<String>) {
        self.mesh.set_tag(NAME, tag);
    }

    fn silent_bootstrap(&self) -> Vec<String> {
        let members: Vec<_> = self.mesh.peers().into_iter().flat_map(|peer| peer.info.mesh).collect();
        let mut silent = silent_addresses(&self.overlay.status().bootstrap, &members);
        silent.extend(self.joining().hosts);
        silent
    }

    fn is_joining(&self) -> bool {
        self.mesh.peer_count() == 0 && {
            let overlay = self.overlay.status();
            overlay.peers > 0 || overlay.alone().is_some() || self.joining().answering.is_some()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bootstrap_node_is_silent_only_if_nothing_is_heard_from_its_address() {
        let entry = |(address, answers): (&str, bool)| BootstrapStatus {
            address: address.to_owned(),
            peer: answers.then(|| PeerId::from_public_key([1; 32])),
            ourselves: false,
            failures: 0,
            problem: None,
        };
        let bootstrap = [
            ("/dns/a/udp/4500/quic-v1", false),
            ("/dns/a/tcp/4500", true),
            ("/ip4/10.0.0.2/tcp/4500", false),
            ("/ip4/10.0.0.3/tcp/4500", false),
        ];
        let members = ["/ip4/10.0.0.2/udp/4500/quic-v1".to_owned()];
        assert_eq!(silent_addresses(&bootstrap.map(entry), &members), ["/ip4/10.0.0.3/tcp/4500"]);
    }
}
