//! Connects the replicated log to the node's configuration and mesh.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use sinew_access::{Invite, SharedAccess};
use sinew_connection::Channel;
use sinew_core::Budget;
use sinew_join::place;
use sinew_observe::{Health, Readings, Scope};
use sinew_peers::{PeerInfo, RealmView};
use sinew_pubsub::PubSub;
use sinew_replica::serve::{Settle, Streams};
use sinew_replica::{Log, LogConfig, Network, NodeLocation, Outage, Peer, PeerPath, Tag};
use sinew_wire::PeerId;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use crate::Settings;
use crate::mounts::is_ephemeral;
use crate::realm::{Others, Realm};

/// The name of the log's channels. It ends with the log's number.
const NAME: &str = "log0";

/// The longest that a drain waits for a new leader, for queued messages to be stored, and for the files to close.
pub(crate) const DRAIN_STEP: Duration = Duration::from_secs(2);

/// Two full batches.
const MIN_CACHE_BYTES: u64 = 4 << 20;

pub(crate) fn log(
    settings: &Settings,
    node: PeerId,
    realm: &Realm,
    access: &SharedAccess,
    invite: Option<&Invite>,
) -> Log {
    let config = LogConfig {
        node,
        name: settings.node_name(),
        realm: settings.realm.clone(),
        region: settings.mesh.region.clone(),
        host: hostname::get().unwrap_or_default().to_string_lossy().into_owned(),
        data_dir: settings.data_dir.clone(),
        user_catalog: user_catalog(settings, invite),
        cache_bytes: crate::memory::scaled(sinew_replica::CACHE_BYTES as u64, MIN_CACHE_BYTES) as usize,
        is_ephemeral: settings.data_dir.as_deref().is_some_and(is_ephemeral),
        offer: settings.store_replica,
        heal_after: settings.store_heal_after,
        expected: if settings.store_restore { Some(true) } else { settings.store_expected },
        expects_backup: settings.store_restore,
        access: access.clone(),
        remembers_members: realm.others.as_ref().is_some_and(|others| others.remembers_members),
    };

    let network = realm.others.clone().map(|others| LogNetwork { node, others });
    Log::new(config, network.map(|network| Arc::new(network) as Arc<dyn Network>))
}

/// Where a node without a data directory saves the realm's streams. The name tells unrelated realms apart, by the public
/// key of the recovery code or else by the bootstrap addresses. A realm with neither has no file.
fn user_catalog(settings: &Settings, invite: Option<&Invite>) -> Option<PathBuf> {
    let places: BTreeSet<_> = settings.mesh.bootstrap.iter().map(|address| place(address)).collect();
    let realm = match invite {
        _ if settings.data_dir.is_some() => return None,
        Some(invite) => format!("{}-{}", invite.realm().name(), invite.realm().root()),
        None if places.is_empty() => return None,
        None => format!("open-{:08x}", crc32c::crc32c(format!("{} {places:?}", settings.realm).as_bytes())),
    };
    Some(crate::access::state_directory()?.join(format!("{realm}.streams.json")))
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

/// Adds the check of `/readyz?store`.
pub(crate) fn check_leader(streams: &Streams, pubsub: &PubSub, health: &Health) {
    let outage = streams.outage();
    let pubsub = pubsub.clone();
    health.probe("store leader", Scope::Store, move || {
        let since = outage.borrow().map(|outage| outage.since);
        match since.into_iter().chain(pubsub.intake().in_doubt_since()).min() {
            Some(since) if since.elapsed() >= Outage::GRACE => {
                Err("this node reaches no leader of the store".to_owned())
            }
            _ => Ok(()),
        }
    });
}

fn peer(node: PeerId, name: Option<String>, up: bool) -> Peer {
    Peer { node, name: name.unwrap_or_else(|| node.short()), up }
}

impl Settle for Others {
    fn settle(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async { _ = self.mesh.settle(Duration::from_secs(1)).await })
    }
}

const fn key(tag: Tag) -> sinew_peers::Tag {
    match tag {
        Tag::Replica => sinew_peers::Tag::Replica,
        Tag::Notice => sinew_peers::Tag::Notice,
        Tag::Catalog => sinew_peers::Tag::Catalog,
        Tag::Hold => sinew_peers::Tag::Hold,
    }
}

#[derive(Debug)]
struct LogNetwork {
    node: PeerId,
    others: Others,
}

impl Network for LogNetwork {
    fn open(&self, node: PeerId) -> Pin<Box<dyn Future<Output = Result<Channel, String>> + Send + '_>> {
        Box::pin(async move { self.others.mesh.open_channel(node, NAME).await.map_err(|error| error.to_string()) })
    }

    fn peers(&self) -> Vec<Peer> {
        let up = self.others.mesh.peers().into_iter().map(|peer| (peer.info, peer.name, true));
        let all = up.chain(self.others.mesh.lost_peers().into_iter().map(|peer| (peer.info, peer.name, false)));
        all.map(|(info, name, up)| peer(info.peer, name, up)).collect()
    }

    fn tagged(&self, tag: Tag) -> Vec<(Peer, String)> {
        self.others
            .mesh
            .tagged(key(tag))
            .into_iter()
            .map(|node| (peer(node.peer, node.name, node.up), node.value))
            .collect()
    }

    fn without_disk(&self) -> Vec<PeerId> {
        // A node with a data directory saves its key there.
        self.others.mesh.with_unsaved_key()
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.others.mesh.members_changed()
    }

    fn set_tag(&self, tag: Tag, value: Option<String>) {
        self.others.mesh.set_tag(key(tag), value);
    }

    fn view(&self) -> watch::Receiver<Arc<RealmView>> {
        self.others.mesh.view()
    }

    fn paths(&self) -> Vec<PeerPath> {
        let path = |peer: PeerInfo| PeerPath {
            node: peer.info.peer,
            since: peer.since,
            is_relayed: peer.overlay == Some(false),
        };
        self.others.mesh.peers().into_iter().map(path).collect()
    }

    fn locations(&self) -> Vec<NodeLocation> {
        crate::locations::of(&self.others, self.node)
    }
}
