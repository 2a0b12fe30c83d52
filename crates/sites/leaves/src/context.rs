//! What the links of a node share.

use std::sync::Arc;
use std::time::Duration;

use sinew_access::Permit;
use sinew_core::Budget;
use sinew_jetstream::JetStream;
use sinew_peers::{Services, Tag};
use sinew_replica::serve::{StoreClient, Streams};
use sinew_uplink::Standing;
use sinew_wire::PeerId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::status::Counters;

/// How long the other nodes may take to confirm a change of subscriptions.
const SETTLE_TIME: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) node: PeerId,
    pub(crate) services: Services,
    pub(crate) streams: Streams,
    pub(crate) budget: Arc<Budget>,
    pub(crate) jetstream: Arc<JetStream>,
    pub(crate) counters: Counters,
    /// `None` unless this node may dial a hub.
    pub(crate) standing: watch::Sender<Option<Standing>>,
    pub(crate) stopped: CancellationToken,
}

impl Context {
    /// It repeats no request, because a copy that has failed first asks for its position again.
    pub(crate) fn store(&self, peer: PeerId, permit: Permit) -> StoreClient {
        const DEADLINE: Duration = Duration::from_secs(60);
        StoreClient::new(self.streams.caller(peer, permit), DEADLINE).with_patience(Duration::ZERO)
    }

    /// Runs a task until the node stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.stopped.clone().run_until_cancelled_owned(task));
    }

    /// Waits until the other nodes know this one's subscriptions and services.
    pub(crate) async fn settle(&self) {
        self.try_settle().await;
    }

    /// As [`Context::settle`]. Returns whether all of them have confirmed it in time.
    pub(crate) async fn try_settle(&self) -> bool {
        let Some(mesh) = &self.services.mesh else { return true };
        mesh.settle(SETTLE_TIME).await.missing == 0
    }

    /// Whether no other node of the realm is up.
    pub(crate) fn is_alone(&self) -> bool {
        self.services.mesh.as_ref().is_none_or(|mesh| mesh.peer_count() == 0)
    }

    pub(crate) fn set_standing(&self, standing: Option<Standing>) {
        if *self.standing.borrow() != standing {
            self.services
                .mesh
                .iter()
                .for_each(|mesh| mesh.set_tag(Tag::Uplink, standing.as_ref().map(Standing::to_string)));
            self.standing.send_replace(standing);
        }
    }

    /// The other nodes that are up and may dial the hub.
    pub(crate) fn candidates(&self) -> Vec<(PeerId, Standing)> {
        let tagged = self.services.mesh.iter().flat_map(|mesh| mesh.tagged(Tag::Uplink));
        tagged.filter(|node| node.up).filter_map(|node| Some((node.peer, node.value.parse().ok()?))).collect()
    }

    /// The uplink keys of this realm and of those above it.
    pub(crate) fn keys_above(&self) -> Vec<u64> {
        let all = self.candidates().into_iter().map(|(_, standing)| standing).chain(self.standing.borrow().clone());
        all.max_by_key(|standing| standing.state).map(|standing| standing.keys).unwrap_or_default()
    }

    pub(crate) fn members(&self) -> Members {
        Members(self.services.mesh.as_ref().map(|mesh| mesh.members_changed()))
    }
}

/// Signals the changes of the other nodes' records.
#[derive(Debug)]
pub(crate) struct Members(Option<watch::Receiver<()>>);

impl Members {
    /// Cancel safe.
    pub(crate) async fn changed(&mut self) {
        if let Some(members) = &mut self.0
            && members.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }
}
