//! Holds the pulls of workers on the leader until there are messages for them, and serves them in order of arrival.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use sinew_stream::{Item, Outcome, Selection, Supply};
use sinew_wire::stream::{ConsumerRef, Counts, Page, Pull, Rejection, Response};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::ahead::{Key, Leases, key};
use super::errand::Answer;
use super::local::{Local, POLL_TIME};
use crate::error::LogError;
use crate::host::HashMap;

/// Where an errand comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Asker {
    ThisNode,
    /// Its answer may get lost. Only a pull that is in the log gets the same messages when it is repeated.
    OtherNode,
}

/// The open pulls.
#[derive(Debug, Default)]
pub(super) struct Pulls {
    groups: Mutex<HashMap<Key, Arc<Group>>>,
    pub(super) ahead: Arc<Leases>,
}

/// The open pulls of one consumer.
#[derive(Debug, Default)]
struct Group {
    /// Held by the pull that gets the next messages. tokio's mutex is fair.
    turn: tokio::sync::Mutex<()>,
    /// Messages that proposed pulls are about to take.
    reserved: AtomicU64,
    /// Cancels the waiting pull of each worker.
    waiting: Mutex<HashMap<u64, CancellationToken>>,
}

impl Pulls {
    /// Registers a pull, in place of any earlier one of the same worker.
    pub(super) fn open(self: &Arc<Self>, local: &Arc<Local>, pull: Pull) -> OpenPull {
        let group = Arc::clone(self.groups.lock().entry(key(&pull.consumer)).or_default());
        let cancelled = CancellationToken::new();
        if let Some(earlier) = group.waiting.lock().insert(pull.worker, cancelled.clone()) {
            earlier.cancel();
        }
        OpenPull { pulls: Arc::clone(self), local: Arc::clone(local), group: Some(group), pull, cancelled, reserved: 0 }
    }

    /// After this, the worker's waiting pull is not proposed.
    pub(super) fn cancel(&self, consumer: &ConsumerRef, worker: u64) {
        if let Some(group) = self.groups.lock().get(&key(consumer))
            && let Some(waiting) = group.waiting.lock().remove(&worker)
        {
            waiting.cancel();
        }
    }
}

#[derive(Debug)]
pub(super) struct OpenPull {
    pulls: Arc<Pulls>,
    local: Arc<Local>,
    /// `None` only while it is dropped.
    group: Option<Arc<Group>>,
    pull: Pull,
    /// Cancelled exactly when it leaves [`Group::waiting`], under that lock.
    cancelled: CancellationToken,
    reserved: u64,
}

impl OpenPull {
    pub(super) async fn serve(self) -> Result<Answer, Rejection> {
        Ok(self.lease(POLL_TIME).await?.0)
    }

    /// Like [`OpenPull::serve`], with counts. A pull of no messages only ends its worker's earlier one.
    pub(super) async fn take(self, wait_ms: u32, asker: Asker) -> Result<Answer, Rejection> {
        if self.pull.max == 0 {
            return Ok(Response::Counted(Page::default(), Counts::default()).into());
        }

        let pulls = Arc::clone(&self.pulls);
        let local = Arc::clone(&self.local);
        let pull = self.pull.clone();
        let (answer, counts) = self.lease(POLL_TIME.min(Duration::from_millis(wait_ms.into()))).await?;

        if asker == Asker::ThisNode
            && let Some(plan) = pulls.ahead.plan(&local, &pull, counts.messages)
        {
            // Under this lock, each other pull is either open or will find what is leased ahead.
            let groups = pulls.groups.lock();
            if !groups.contains_key(&key(&pull.consumer)) {
                pulls.ahead.start(&local, plan);
            }
        }
        Ok(answer.counted(counts))
    }

    async fn lease(mut self, wait: Duration) -> Result<(Answer, Counts), Rejection> {
        if let Some(selection @ Selection { counts, .. }) = self.pulls.ahead.take(&self.local, &self.pull).await {
            return Ok((self.local.load(selection).await?, counts));
        }

        let (nothing, cancelled) =
            ((Response::Page(Page::default()).into(), Counts::default()), self.cancelled.clone());
        match timeout(wait, cancelled.run_until_cancelled(self.reserve())).await {
            Ok(Some(reserved)) => reserved?,
            _ => return Ok(nothing),
        }
        let item = Item::Pull(Pull { max: self.reserved as u32, ..self.pull.clone() });
        let Some(outcome) = self.stop_waiting(|| self.local.propose(&item, &[])) else { return Ok(nothing) };
        let (outcome, local) = (outcome?.await, Arc::clone(&self.local));
        drop(self);
        Ok(match outcome {
            Ok(Outcome::Leased(selection @ Selection { counts, .. })) => (local.load(selection).await?, counts),
            Ok(Outcome::Response(response)) => (response.into(), Counts::default()),
            Err(_) => (Response::Interrupted.into(), Counts::default()),
        })
    }

    /// Waits for messages, and reserves an equal share of them.
    async fn reserve(&mut self) -> Result<(), Rejection> {
        let Some(group) = &self.group else { return Ok(()) };
        let mut changes = self.local.consumer_changes.subscribe(key(&self.pull.consumer));
        let mut turn = None;
        loop {
            if !self.local.is_leading() {
                return Err(LogError::NotLeader.into());
            }
            let reserved = group.reserved.load(Ordering::Relaxed);
            let supply = self.local.checked(|state| state.supply(&self.pull))?;
            match supply {
                Supply::Repeat => return Ok(()),
                Supply::WorkerFull => turn = None,
                Supply::Messages(_) if turn.is_none() => {
                    turn = Some(group.turn.lock().await);
                    continue;
                }
                Supply::Messages(available) if available > reserved => {
                    let workers = group.waiting.lock().len().max(1) as u64;
                    self.reserved = (available - reserved).div_ceil(workers).min(self.pull.max.into());
                    group.reserved.fetch_add(self.reserved, Ordering::Relaxed);
                    return Ok(());
                }
                Supply::Messages(_) => {}
            }
            let _never_closed = changes.changed().await;
        }
    }

    /// Runs `then` unless the pull was cancelled. A worker's release therefore follows its pull in the log.
    fn stop_waiting<T>(&self, then: impl FnOnce() -> T) -> Option<T> {
        let mut waiting = self.group.as_ref()?.waiting.lock();
        if self.cancelled.is_cancelled() {
            return None;
        }
        waiting.remove(&self.pull.worker);
        self.cancelled.cancel();
        Some(then())
    }
}

impl Drop for OpenPull {
    fn drop(&mut self) {
        self.stop_waiting(|| ());
        let mut groups = self.pulls.groups.lock();
        let Some(group) = self.group.take() else { return };
        group.reserved.fetch_sub(self.reserved, Ordering::Relaxed);
        // The other reference is the table's.
        if Arc::strong_count(&group) == 2 {
            groups.remove(&key(&self.pull.consumer));
        } else if self.reserved > 0 {
            self.local.consumer_changes.wake(&key(&self.pull.consumer));
        }
    }
}
