use std::sync::{Arc, OnceLock};

use sinew_connection::End;
use sinew_wire::{Limit, PeerId, Refusal};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::pool::{Closed, LinkId};
use crate::realm::info::{LinkInfo, PoolInfo};

/// Capacity of the pool task's queue. The task never blocks, so the queue stays short.
const QUEUE: usize = 1_024;

/// A message from a link or a dial to the pool task.
#[derive(Debug)]
pub(super) enum PoolRequest {
    /// A peer that is a member has dialled and said hello.
    Hello { peer: PeerId, epoch: u64, link: LinkInfo, answer: oneshot::Sender<Result<Admission, Refusal>> },
    /// A dial has connected, and asks for permission to send its hello.
    Reached { peer: PeerId, dial: u64, answer: oneshot::Sender<()> },
    /// The peer has accepted our hello.
    Accepted { peer: PeerId, dial: u64, link: LinkInfo, answer: oneshot::Sender<Result<Admission, Refusal>> },
    /// A dial has failed.
    Failed { peer: PeerId, dial: u64, failure: Failure },
    /// A link has ended.
    Ended { peer: PeerId, link: LinkId, reason: Closed },
    /// The peer has closed a link to make room in its own pool.
    Displaced { peer: PeerId, link: LinkId },
    /// Asks for the pool's counters.
    Info { answer: oneshot::Sender<PoolInfo> },
    /// Close all links, and accept no new ones.
    Drain,
}

/// Why a dial failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failure {
    /// The peer dialled at the same time, and its link wins.
    Yielded,
    /// The peer is healthy, but all links of its pool are busy.
    Full(String),
    /// The peer was unreachable or refused, for this reason.
    Failed(String),
    /// A direct link has ended before the hello was answered.
    CutShort(String),
}

/// A link that the pool has admitted.
#[derive(Debug)]
pub(crate) struct Admission {
    pub(crate) link: LinkId,
    pub(crate) close: Close,
    pub(crate) info: LinkInfo,
}

/// The signal with which the pool closes a link. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Close(Arc<(CancellationToken, OnceLock<Closed>)>);

impl Close {
    pub(crate) fn now(&self, reason: Closed) {
        let _first_one_stays = self.0.1.set(reason);
        self.0.0.cancel();
    }

    /// Waits until the pool wants the link to end. Cancel safe.
    pub(crate) async fn wanted(&self) -> Closed {
        self.0.0.cancelled().await;
        self.reason()
    }

    pub(crate) fn reason(&self) -> Closed {
        self.0.1.get().copied().unwrap_or(Closed::Draining)
    }
}

/// Handle of the pool task.
#[derive(Debug, Clone)]
pub(crate) struct Pool(mpsc::Sender<PoolRequest>);

/// The receiving end of the pool task's queue.
#[derive(Debug)]
pub(crate) struct PoolRequests(pub(super) mpsc::Receiver<PoolRequest>);

impl Pool {
    pub(crate) fn new() -> (Self, PoolRequests) {
        let (sender, receiver) = mpsc::channel(QUEUE);
        (Self(sender), PoolRequests(receiver))
    }

    /// Asks the pool to admit a link that the peer has dialled.
    pub(crate) async fn hello(&self, peer: PeerId, epoch: u64, link: LinkInfo) -> Result<Admission, Refusal> {
        self.ask(|answer| PoolRequest::Hello { peer, epoch, link, answer }).await.unwrap_or(Err(Refusal::Draining))
    }

    /// Waits for permission to send the hello. Never returns if the pool cancels the dial.
    pub(super) async fn reached(&self, peer: PeerId, dial: u64) {
        if self.ask(|answer| PoolRequest::Reached { peer, dial, answer }).await.is_none() {
            // The pool has dropped this dial, and is about to cancel its task.
            std::future::pending().await
        }
    }

    pub(super) async fn accepted(&self, peer: PeerId, dial: u64, link: LinkInfo) -> Result<Admission, Refusal> {
        self.ask(|answer| PoolRequest::Accepted { peer, dial, link, answer }).await.unwrap_or(Err(Refusal::Draining))
    }

    pub(super) async fn failed(&self, peer: PeerId, dial: u64, failure: Failure) {
        self.tell(PoolRequest::Failed { peer, dial, failure }).await;
    }

    pub(crate) async fn ended(&self, peer: PeerId, link: LinkId, end: &End, reason: Closed) {
        let request = match end {
            End::Goodbye(Refusal::Limit { limit: Limit::Peers, .. }) => PoolRequest::Displaced { peer, link },
            _ => PoolRequest::Ended { peer, link, reason },
        };
        self.tell(request).await;
    }

    pub(crate) async fn info(&self) -> PoolInfo {
        self.ask(|answer| PoolRequest::Info { answer }).await.unwrap_or_default()
    }

    pub(crate) async fn drain(&self) {
        self.tell(PoolRequest::Drain).await;
    }

    async fn tell(&self, ask: PoolRequest) {
        // Fails only if the pool has stopped.
        let _ended = self.0.send(ask).await;
    }

    async fn ask<T>(&self, ask: impl FnOnce(oneshot::Sender<T>) -> PoolRequest) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        self.0.send(ask(sender)).await.ok()?;
        receiver.await.ok()
    }
}
