//! Which streams of the leaf are copied. Every node that may dial keeps the list.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_access::Permit;
use sinew_replica::serve::StoreClient;
use sinew_wire::stream::{CopyDirection, CopyInfo, Rejection};
use tokio::sync::watch;

use crate::context::Context;
use crate::declared::{Declared, DeclaredCopy};
use crate::status::LinkStatus;

/// How often the list is read for its figures. A change of the list itself does not wait for that.
const REFRESH: Duration = Duration::from_secs(2);

/// How long the first list waits for a leader. After that any replica's will do.
const LEADER_WAIT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(100);

/// One stream to copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) name: String,
    pub(crate) id: u64,
    pub(crate) direction: CopyDirection,
    pub(crate) topics: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct CopyList {
    store: StoreClient,
    pub(crate) plans: watch::Sender<Vec<Plan>>,
    pub(crate) declared: Declared,
    /// `None` until it is first read.
    latest: Mutex<Option<Vec<CopyInfo>>>,
    /// Keeps an older answer from replacing a newer one.
    loading: tokio::sync::Mutex<()>,
}

impl CopyList {
    pub(crate) fn new(context: &Context, declared: Vec<DeclaredCopy>) -> Self {
        let (plans, latest, loading) = Default::default();
        let store = context.store(context.node, Permit::unrestricted());
        Self { store, declared: Declared::new(declared), plans, latest, loading }
    }

    /// The uplink's status with all copies, including those that have no task now.
    pub(crate) fn describe(&self, status: &Mutex<LinkStatus>) -> LinkStatus {
        let mut status = status.lock().clone();
        let running = std::mem::take(&mut status.copies);
        let latest = self.latest.lock();
        for CopyInfo { stream, copy, .. } in latest.iter().flatten() {
            let Some(copy) = copy else { continue };
            let mut row = running.get(&stream.config.name).cloned().unwrap_or_default();
            row.is_to_hub = copy.direction == CopyDirection::ToHub;
            row.missed = copy.missed;
            if row.is_to_hub {
                row.backlog = stream.last_seq.saturating_sub(copy.position.map_or(0, |position| position.seq));
            }
            status.copies.insert(stream.config.name.clone(), row);
        }

        self.declared.add_problems(&mut status.copies, latest.is_some());
        status
    }

    /// Returns once the list is known, and keeps it current from then on. Without it, copied topics would also cross live.
    pub(crate) async fn start(self: &Arc<Self>, context: &Context, status: &Mutex<LinkStatus>) {
        let (this, asked) = (Arc::clone(self), Arc::clone(self));
        let reload = move || {
            let this = Arc::clone(&asked);
            async move { _ = this.load(false).await }
        };
        context.spawn(context.streams.on_copies_change(reload).await);
        let mut learned = context.streams.topics_learned();
        context.streams.opened().await;

        let declaring = Arc::clone(self);
        context.spawn(async move { declaring.declared.apply(&declaring.store).await });
        self.declared.settled().await;

        // A replica that has just started may lack the last changes, until it hears from a leader.
        let stale_from = Instant::now() + LEADER_WAIT;
        while let Err(rejection) = self.load(Instant::now() >= stale_from).await {
            if Instant::now() >= stale_from + LEADER_WAIT {
                status.lock().complain(format!("waits for this realm's list of copied streams: {rejection}"));
            }
            tokio::time::sleep(RETRY).await;
        }
        context.spawn(async move {
            loop {
                let _periodic = tokio::time::timeout(REFRESH, learned.changed()).await;
                let _last_list_stays = this.load(true).await;
            }
        });
    }

    /// Keeps the last list while no replica answers.
    pub(crate) async fn load(&self, may_be_stale: bool) -> Result<(), Rejection> {
        let _turn = self.loading.lock().await;
        let mut copies = match self.store.copies(may_be_stale).await {
            Err(Rejection::NoLog) => return Ok(()),
            copies => copies?,
        };
        if may_be_stale && self.plans.borrow().iter().any(|plan| !plans_of(&copies).contains(plan)) {
            // It may be only this replica that lacks a copy.
            copies = self.store.copies(false).await?;
        }
        let plans = plans_of(&copies);
        self.plans.send_if_modified(|known| std::mem::replace(known, plans) != *known);
        *self.latest.lock() = Some(copies);
        Ok(())
    }
}

fn plans_of(copies: &[CopyInfo]) -> Vec<Plan> {
    let plan = |CopyInfo { stream, copy, .. }: &CopyInfo| {
        let (name, topics) = (stream.config.name.clone(), stream.config.topics.clone());
        Some(Plan { name, id: stream.id, direction: (*copy)?.direction, topics })
    };
    copies.iter().filter_map(plan).collect()
}
