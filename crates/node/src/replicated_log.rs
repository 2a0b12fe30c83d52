//! Connects the replicated log to the node's configuration and mesh.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_access::{Invite, SharedAccess, Version};
use sinew_connection::Channel;
use sinew_core::Budget;
use sinew_observe::{Health, Readings, Scope};
use sinew_overlay::BootstrapStatus;
use sinew_peers::{PeerInfo, Standing};
use sinew_pubsub::PubSub;
use sinew_replica::serve::{Settle, Streams};
use sinew_replica::{Addresses, Log, LogConfig, Network, NodeLocation, Outage, Peer, PeerPath, Tag};
use sinew_wire::PeerId;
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

    let earlier_hosts =
        invite.filter(|invite| invite.version() > Version::FIRST).map_or(0, |invite| invite.addresses().len());
    let invited_hosts = invite.map_or(0, |invite| invite.addresses().len());
    let network = |others| LogNetwork { node, others, settings: settings.clone(), earlier_hosts, invited_hosts };
    let network = realm.others.clone().map(network);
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
    let started = Instant::now();
    health.probe("store leader", Scope::Store, move || {
        let since = outage.borrow().map(|outage| outage.since);
        match since.or_else(|| pubsub.intake().is_in_doubt().then_some(started)) {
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

/// A node is often listed for both QUIC and TCP, and one answer is enough.
fn place(address: &str) -> String {
    let without_id = address.split_once("/p2p/").map_or(address, |(address, _)| address);
    without_id.replace("/udp/", "/tcp/").replace("/quic-v1", "")
}

/// The bootstrap addresses that have not answered, and are not among those of the `members`.
pub(crate) fn silent_addresses(bootstrap: &[BootstrapStatus], members: &[String]) -> Vec<String> {
    let reached = bootstrap.iter().filter(|entry| entry.peer.is_some() || entry.ourselves);
    let answered: Vec<_> = reached.map(|entry| &entry.address).chain(members).map(|address| place(address)).collect();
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
    settings: Settings,
    /// How many hosts the invite names, if it is newer than [`Version::FIRST`].
    earlier_hosts: usize,
    /// How many hosts the invite that the node has started with names.
    invited_hosts: usize,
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

    fn changes(&self) -> tokio::sync::watch::Receiver<()> {
        self.others.mesh.members_changed()
    }

    fn set_tag(&self, tag: Tag, value: Option<String>) {
        self.others.mesh.set_tag(key(tag), value);
    }

    fn has_reached_realm(&self) -> bool {
        let hosts = self.others.access.invitation.hosts();
        let bootstrap = self.others.overlay.status().bootstrap;
        let members: Vec<_> = self.others.mesh.peers().into_iter().flat_map(|peer| peer.info.mesh).collect();

        // New nodes that have found only each other, as by mDNS, are as far from the realm as one of them alone.
        let names_nobody = hosts.count == 0 && bootstrap.is_empty();
        let is_answered = !hosts.answered.is_empty() || silent_addresses(&bootstrap, &members).len() < bootstrap.len();
        self.others.mesh.standing() != Standing::Searching && (names_nobody || is_answered)
    }

    fn silent_bootstrap(&self) -> Vec<String> {
        let members: Vec<_> = self.others.mesh.peers().into_iter().flat_map(|peer| peer.info.mesh).collect();
        let mut silent = silent_addresses(&self.others.overlay.status().bootstrap, &members);

        // A member may be a host that this node cannot dial, so silence counts only while nodes are missing.
        let hosts = self.others.access.invitation.hosts();
        if self.others.mesh.peer_count() + 1 < hosts.count {
            silent.extend(hosts.silent);
        } else if !hosts.includes_own {
            silent.extend(self.others.joining().hosts);
        }
        silent
    }

    fn inviters(&self) -> Vec<String> {
        // A node may get its invite while it runs.
        let invite = self.settings.has_invite().then(|| "invite".to_owned());
        let holder = self.others.meeting.iter().flat_map(|meeting| meeting.holder_addresses());
        self.settings.mesh.bootstrap.iter().cloned().chain(holder).chain(invite).collect()
    }

    fn is_inviter(&self) -> bool {
        // The holder of the meeting port may have left before this node could meet it.
        let is_first_on_host = self.others.meeting.is_some()
            && self.settings.mesh.bootstrap.is_empty()
            && !self.settings.has_invite()
            && matches!(self.others.mesh.standing(), Standing::Met | Standing::Rejoining)
            && self.others.mesh.peer_count() == 0;

        is_first_on_host
            || self.others.access.invitation.hosts().includes_own
            || self.others.overlay.status().bootstrap.iter().any(|entry| entry.ourselves)
    }

    fn addresses(&self) -> Addresses {
        let (hosts, bootstrap) = (self.others.access.invitation.hosts(), self.others.overlay.status().bootstrap);
        let places: BTreeSet<_> = self.settings.mesh.bootstrap.iter().map(|address| place(address)).collect();

        // A member may have dialled this node first.
        let is_named = |peer: &PeerInfo| peer.info.mesh.iter().any(|address| places.contains(&place(address)));
        let members = self.others.mesh.peers().into_iter().filter(is_named).map(|peer| peer.info.peer);
        let nodes = bootstrap.iter().filter_map(|seed| seed.peer).chain(hosts.answered).chain(members).collect();

        // One node may have several addresses, but only its own are known to be the same.
        let own: BTreeSet<_> =
            bootstrap.iter().filter(|seed| seed.ourselves).map(|seed| place(&seed.address)).collect();
        let count = places.len().saturating_sub(own.len().saturating_sub(1));
        Addresses { count: count.max(hosts.count).max(self.invited_hosts), nodes }
    }

    fn is_founder(&self) -> bool {
        self.others.access.is_founder()
    }

    fn misses_earlier_hosts(&self) -> bool {
        let Others { access, overlay, mesh, .. } = &self.others;
        let (own, others): (Vec<_>, Vec<_>) =
            access.invitation.hosts().answered.into_iter().partition(|host| *host == self.node);
        let seeds = overlay.status().bootstrap.into_iter().filter_map(|seed| seed.peer);

        // One host may be this node although it has not answered, as behind a NAT. And a firewall may let a host answer,
        // but keep it from becoming a member.
        self.earlier_hosts > own.len().max(1) && !others.into_iter().chain(seeds).any(|host| mesh.is_member(&host))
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

    fn is_meeting_realm(&self) -> bool {
        let mesh = &self.others.mesh;
        let is_behind = matches!(mesh.standing(), Standing::Searching | Standing::CatchingUp);
        mesh.is_meeting_realm() || (is_behind && mesh.peer_count() > 0)
    }

    fn is_joining(&self) -> bool {
        self.others.mesh.peer_count() == 0 && {
            let overlay = self.others.overlay.status();
            let is_answered = overlay.peers > 0 || self.others.joining().answering.is_some();
            is_answered || overlay.alone().is_some() || self.others.awaits_local_nodes()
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
            has_answered: answers,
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
