//! Leases ahead for a lone worker that makes small pulls in quick succession, so that these wait for no sync.
//!
//! Whoever could notice those leases recalls them first: any other pull, and any read of the consumer. That needs a log
//! with one replica, where all of them pass through this node and no election loses track of the leases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_stream::{AHEAD_MS, Ahead, Item, Outcome, Piece, Selection};
use sinew_wire::stream::{ConsumerRef, Pull, Request};
use tokio::time::{sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::local::Local;
use crate::error::LogError;
use crate::host::HashMap;

/// A longer pause between an answer and the next pull ends a streak.
const MAX_PAUSE: Duration = Duration::from_millis(10);

/// A lease that is recalled has cost two syncs, so this many pulls come before it.
const MIN_STREAK: u32 = 16;

/// A larger pull gains little.
const MAX_PULL: u32 = 16;

/// A lease must last for this many pulls.
const MIN_PULLS: u32 = 4;

/// The most messages of a consumer that a crash delays.
const MAX_MESSAGES: u32 = 256;

/// The pulls of further consumers wait for a sync each.
const MAX_STREAKS: usize = 1_024;

/// Set in the number of a pull that leases ahead.
const AHEAD: u64 = 1 << 63;

/// The pause before an item is proposed again to a busy log.
const RETRY: Duration = Duration::from_millis(10);

/// A stream's id and a consumer's name.
pub(super) type Key = (u64, Arc<str>);

pub(super) fn key(consumer: &ConsumerRef) -> Key {
    (consumer.stream_id, consumer.name.as_str().into())
}

/// What is leased ahead, and for whom that would be worth it.
#[derive(Debug, Default)]
pub(super) struct Leases(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    streaks: HashMap<Key, Streak>,
    /// Each begins with a streak, and is recalled after [`AHEAD_MS`].
    leases: BTreeMap<Key, Arc<Lease>>,
    /// How many [`Recalled`] exist.
    recalls: usize,
}

#[derive(Debug)]
struct Streak {
    worker: u64,
    pulls: u32,
    answered: Instant,
}

#[derive(Debug)]
struct Lease {
    consumer: ConsumerRef,
    worker: u64,
    until: Instant,
    /// `None` before it is applied, and from its recall on.
    ahead: Mutex<Option<Ahead>>,
    applied: CancellationToken,
    ending: CancellationToken,
    ended: CancellationToken,
}

/// Nothing more is leased ahead until it is dropped.
#[derive(Debug)]
pub(super) struct Recalled<'a>(&'a Leases);

impl Drop for Recalled<'_> {
    fn drop(&mut self) {
        self.0.0.lock().recalls -= 1;
    }
}

/// The stream whose deliveries a read shows, and the consumer unless it may be any.
pub(super) fn shown_by(request: &Request) -> Option<(&str, Option<&str>)> {
    match request {
        Request::ConsumerDetails { stream, name, .. } => Some((stream.as_str(), name.as_deref())),
        Request::Consumers { stream, .. } => Some((stream.as_str(), None)),
        Request::Jobs(query) => Some((query.consumer.stream.as_str(), Some(query.consumer.name.as_str()))),
        _ => None,
    }
}

impl Leases {
    pub(super) fn streaks(&self) -> usize {
        self.0.lock().streaks.len()
    }

    pub(super) fn has(&self, consumer: &ConsumerRef) -> bool {
        self.0.lock().leases.contains_key(&key(consumer))
    }

    /// Call it for each pull. Returns messages that were leased ahead, or else recalls all of them. Cancel safe.
    pub(super) async fn take(&self, local: &Local, pull: &Pull) -> Option<Selection> {
        let lease = {
            let key = key(&pull.consumer);
            let mut table = self.0.lock();
            if table.streaks.get(&key).is_some_and(|streak| streak.worker != pull.worker || streak.is_over()) {
                table.streaks.remove(&key);
            }
            Arc::clone(table.leases.get(&key)?)
        };

        if lease.worker == pull.worker && lease.consumer == pull.consumer && pull.max <= MAX_PULL {
            lease.applied.cancelled().await;
            if let Some(selection) = lease.hand_out(local, pull.max) {
                return Some(selection);
            }
        }

        lease.ending.cancel();
        lease.ended.cancelled().await;
        None
    }

    /// Waits until nothing is leased ahead from these consumers. Cancel safe.
    pub(super) async fn recall(&self, is_meant: impl Fn(&ConsumerRef) -> bool) -> Recalled<'_> {
        let leases: Vec<_> = {
            let mut table = self.0.lock();
            table.recalls += 1;
            table.leases.values().filter(|lease| is_meant(&lease.consumer)).cloned().collect()
        };
        let recalled = Recalled(self);

        leases.iter().for_each(|lease| lease.ending.cancel());
        for lease in leases {
            lease.ended.cancelled().await;
        }
        recalled
    }

    /// Notes a pull that has left `backlog` messages. Returns what is worth leasing ahead for its worker.
    pub(super) fn plan(&self, local: &Local, pull: &Pull, backlog: u64) -> Option<Ahead> {
        if pull.max > MAX_PULL || backlog < u64::from(MIN_PULLS * pull.max) {
            return None;
        }

        let pulls = self.0.lock().extend_streak(&key(&pull.consumer), pull.worker);
        if pulls < MIN_STREAK || self.has(&pull.consumer) || !local.log.stays_alone() {
            return None;
        }

        let max = pulls.saturating_mul(2 * pull.max).min(MAX_MESSAGES);
        let plan = local.state.read().plan_ahead(&Pull { number: pull.number | AHEAD, max, ..pull.clone() });
        plan.filter(|plan| plan.pull.max >= MIN_PULLS * pull.max)
    }

    /// No pull of its consumer may be open.
    pub(super) fn start(self: &Arc<Self>, local: &Arc<Local>, plan: Ahead) {
        let key = key(&plan.pull.consumer);
        let mut table = self.0.lock();
        if table.recalls > 0 || table.leases.contains_key(&key) {
            return;
        }

        let lease = Arc::new(Lease {
            consumer: plan.pull.consumer.clone(),
            worker: plan.pull.worker,
            until: clock::now() + Duration::from_millis(AHEAD_MS),
            ahead: Mutex::default(),
            applied: CancellationToken::new(),
            ending: CancellationToken::new(),
            ended: CancellationToken::new(),
        });
        table.leases.insert(key, Arc::clone(&lease));
        tokio::spawn(Arc::clone(self).run(Arc::clone(local), lease, plan));
    }

    /// It has a task of its own, so that the recall depends on no client.
    async fn run(self: Arc<Self>, local: Arc<Local>, lease: Arc<Lease>, plan: Ahead) {
        let left: u64 = match commit(&local, Item::LeaseAhead(Box::new(plan.clone()))).await {
            Some(Outcome::Leased(selection)) => selection.pieces.iter().map(Piece::messages).sum(),
            _ => 0,
        };
        local.metrics.leased_ahead.inc_by(left);
        *lease.ahead.lock() = Some(Ahead { left, ..plan });
        lease.applied.cancel();

        let _timed_out = timeout_at(lease.until.into(), lease.ending.cancelled()).await;
        let unsent = lease.ahead.lock().take().filter(|ahead| ahead.left > 0);
        let has_paid_off = unsent.is_none() && left >= u64::from(MIN_PULLS);
        if let Some(unsent) = unsent {
            local.metrics.recalled.inc_by(unsent.left);
            if commit(&local, Item::Recall(Box::new(unsent))).await.is_none() {
                let ConsumerRef { stream, name, .. } = &lease.consumer;
                tracing::warn!(stream, consumer = name, "messages that were leased ahead may wait for their ack-wait");
            }
        }

        let key = key(&lease.consumer);
        let mut table = self.0.lock();
        table.leases.remove(&key);
        if !has_paid_off {
            table.streaks.remove(&key);
        }
        lease.ended.cancel();
    }
}

impl Table {
    /// Returns its length.
    fn extend_streak(&mut self, key: &Key, worker: u64) -> u32 {
        if self.streaks.len() >= MAX_STREAKS && !self.streaks.contains_key(key) {
            self.streaks.retain(|_, streak| !streak.is_over());
            if self.streaks.len() >= MAX_STREAKS {
                return 0;
            }
        }

        let earlier = self.streaks.get(key).filter(|streak| streak.worker == worker);
        let pulls = earlier.map_or(1, |streak| streak.pulls.saturating_add(1));
        self.streaks.insert(key.clone(), Streak { worker, pulls, answered: clock::now() });
        pulls
    }
}

impl Streak {
    fn is_over(&self) -> bool {
        clock::since(self.answered) > MAX_PAUSE
    }
}

impl Lease {
    fn hand_out(&self, local: &Local, max: u32) -> Option<Selection> {
        if clock::now() >= self.until || !local.is_leading() {
            return None;
        }

        let mut ahead = self.ahead.lock();
        let ahead = ahead.as_mut()?;
        local.checked(|state| Ok(state.hand_out(ahead, max))).ok()?
    }
}

/// `None` if the log refuses the item, or this node stops leading.
async fn commit(local: &Local, item: Item) -> Option<Outcome> {
    let outcome = loop {
        match local.propose(&item, &[]) {
            Err(LogError::Busy) => {}
            outcome => break outcome.ok()?,
        }
        sleep(RETRY).await;
    };

    let mut view = local.view.clone();
    let deposed = async { view.wait_for(|view| !view.leading).await.is_ok() };
    tokio::select! {
        biased;
        outcome = outcome => outcome.ok(),
        _ = deposed => None,
    }
}
