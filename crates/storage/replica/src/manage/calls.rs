//! Requests between nodes outside Raft. A request and its reply, a `Result`, are one JSON message each.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sinew_wire::PeerId;
use tokio::time::timeout;

use crate::channel::Channel;
use crate::consensus::members::{FORMAT, MAX_REPLICAS};
use crate::error::Result;
use crate::hold::Reason;
use crate::network::{LogId, Peer, Purpose};
use crate::shared::{Offer, Phase, Shared};
use crate::status::StoreRequest;

/// The most nodes that are asked at once.
pub(super) const PARALLEL: usize = 32;
const ROLL_CALL: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Call {
    /// Returns [`Info`].
    Info,
    /// Creates the log for a node that is less fit for it.
    Create { without: Vec<String>, single: bool },
    /// Passes on an operator's word that these nodes are lost. Returns the log that is lost with them.
    Forget(Vec<String>),
    /// Asks for a replica of the caller's log. Returns its id once it runs.
    Invite(LogId),
    /// Returns whether the caller's node is among the members, by a linearizable read.
    IsMember(LogId),
    /// Raises the number of replicas. Returns the names of their nodes.
    Want(u8),
    /// Returns the status.
    Operator(StoreRequest),
    /// Says that the caller creates the log, so the node is no newcomer.
    Creating,
    /// Returns whether the leader is replacing a replica.
    Replacement,
    /// Takes the next step in retiring the caller's replica, and returns it.
    Retire,
    /// Ends the retirement of a node whose [`Info`] says that it is retired.
    Reinstate,
}

/// What a node says about itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Info {
    pub(super) region: String,
    pub(super) host: String,
    /// `None` without a data directory, and with [`Offer::Never`].
    pub(super) free_bytes: Option<u64>,
    pub(super) full: bool,
    /// Also while it waits for a restore, which keeps other nodes from creating a log.
    pub(super) creating: bool,
    pub(super) has_replica: bool,
    pub(super) has_backup: bool,
    pub(super) log: Option<LogId>,
    pub(super) running: bool,
    pub(super) leading: bool,
    pub(super) last: u64,
    /// The newest format of the log that its release knows.
    pub(super) format: u8,
    /// The other nodes on which it last saw a replica.
    pub(super) replicas_seen: Vec<Peer>,
    /// The log that it takes for the realm's.
    pub(super) follows: Option<u64>,
    pub(super) offer: Offer,
    pub(super) ephemeral: bool,
    /// Its replica has failed.
    pub(super) stopped: bool,
    pub(super) newcomer: bool,
    /// The id of its replica.
    pub(super) replica: Option<u64>,
    pub(super) draining: bool,
    /// How far its latest copy of the files has got.
    pub(super) copied_bytes: u64,
    /// Its offer is then [`Offer::Never`].
    pub(super) retired: bool,
}

impl Info {
    pub(super) fn of(shared: &Shared) -> Self {
        // In this order: a node has its replica before it stops creating.
        let creating = shared.creating.try_lock().is_err() || Reason::of(shared) == Some(Reason::Restore);
        let has_replica = shared.has_replica();
        let space = shared.space();
        let view = shared.view.borrow().clone();
        let replicas_seen = shared.other_replicas().into_iter().map(|(peer, _)| peer).take(MAX_REPLICAS).collect();
        let follows = shared.seen.borrow().winner.map(|claim| claim.log);
        let stopped = matches!(shared.phase(), Phase::Stopped(_));
        let draining = shared.draining.load(Ordering::Relaxed);
        let retired = shared.retired.is_set();
        let offer = if draining || retired { Offer::Never } else { shared.config.offer };
        let newcomer = shared.is_newcomer();
        let replica = shared.local.borrow().vote.map(|vote| vote.replica);
        let copied_before = shared.copied_before.load(Ordering::Relaxed);
        Self {
            region: shared.config.region.clone(),
            host: shared.config.host.clone(),
            free_bytes: space.map(|space| space.free).filter(|_| offer != Offer::Never),
            full: space.is_some_and(|space| space.is_low()),
            creating,
            has_replica,
            has_backup: shared.has_backup(),
            log: shared.log_id(),
            running: view.replica,
            leading: view.leading,
            last: shared.overview.lock().last,
            format: FORMAT,
            replicas_seen,
            follows,
            offer,
            ephemeral: shared.config.is_ephemeral,
            stopped,
            newcomer,
            replica,
            draining,
            copied_bytes: shared.counters.copied_bytes.get().saturating_sub(copied_before),
            retired,
        }
    }

    /// A node with a higher value is a better place for a replica.
    pub(super) fn fitness(&self) -> (bool, bool) {
        (!self.ephemeral, self.offer == Offer::Auto)
    }

    /// Whether its replica loads or copies files, which may take hours.
    pub(super) const fn is_loading(&self) -> bool {
        self.has_replica && !self.running && !self.stopped
    }

    /// Why the node cannot take a replica of this log.
    pub(super) fn obstacle(&self, shared: &Shared) -> Option<&'static str> {
        let (id, bytes) = (
            shared.log_id(),
            shared.running().map_or(0, |running| running.store.bytes() + running.tables.sizes().stored_bytes),
        );
        let with_reserve = bytes + (bytes / 3).min(1 << 30);
        if shared.awaits_access_list() {
            Some("the access list is older than the restored backup; run `sinew realm` first")
        } else if self.retired {
            Some("it is retired; to undo that, delete `retired.json` in its data directory and restart it")
        } else if self.offer == Offer::Never {
            Some("it has `store.replica = never`, or is about to stop")
        } else if self.free_bytes.is_none() {
            Some("it has no data directory")
        } else if self.format < shared.overview.lock().members.format {
            Some("its release is too old for the log's format")
        } else if self.has_backup {
            Some("its data directory holds a backup")
        } else if self.full {
            Some("its disk is nearly full")
        } else if self.free_bytes < Some(with_reserve) {
            Some("its disk is too small for the log")
        } else {
            let its = self.log.map(|id| id.log).or(self.follows);
            its.zip(id).filter(|(its, ours)| *its != ours.log).map(|_| "it uses another log")
        }
    }
}

pub(super) async fn call_on<T: DeserializeOwned>(channel: &mut Channel, call: &Call) -> Result<T> {
    channel.send_json(call).await?;
    channel.receive_json().await?
}

pub(super) async fn call<T: DeserializeOwned>(shared: &Shared, node: PeerId, call: &Call) -> Result<T> {
    call_on(&mut shared.open(node, Purpose::Calls).await?, call).await
}

/// Those of the nodes that answer now, and do not drain. This node may be among them.
pub(super) async fn roll_call(shared: &Shared, mut nodes: Vec<PeerId>) -> BTreeMap<PeerId, Info> {
    let ask = |node: PeerId| async move {
        if node == shared.config.node {
            return Some((node, Info::of(shared)));
        }
        Some((node, timeout(ROLL_CALL, call(shared, node, &Call::Info)).await.ok()?.ok()?))
    };

    nodes.retain(|node| shared.is_member_up(*node));
    let answers = join_all(nodes.into_iter().map(ask)).await;
    answers.into_iter().flatten().filter(|(_, info)| !info.draining).collect()
}

/// Asks each node for its [`Info`].
pub(super) async fn survey(shared: &Shared, peers: Vec<Peer>) -> Vec<(Peer, Option<Info>)> {
    let ask = |peer: Peer| async move {
        let info = call(shared, peer.node, &Call::Info).await.ok();
        (peer, info)
    };
    futures::stream::iter(peers).map(ask).buffer_unordered(PARALLEL).collect().await
}
