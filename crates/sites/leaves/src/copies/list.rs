//! Which streams of the leaf are copied. Every node that may dial keeps the list.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_access::Permit;
use sinew_replica::serve::StoreClient;
use sinew_uplink::State;
use sinew_wire::stream::{CopyDirection, CopyInfo, Rejection};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::context::Context;
use crate::declared::{Declared, DeclaredCopy};
use crate::status::LinkStatus;

/// How often the list is read for its figures. A change of the list itself does not wait for that.
const REFRESH: Duration = Duration::from_secs(2);

/// How long the first list waits for a leader. After that any replica's will do, or what this node last knew.
const LEADER_WAIT: Duration = Duration::from_secs(3);
pub(crate) const RETRY: Duration = Duration::from_millis(100);

const WAITS: &str = "waits for this realm's list of copied streams";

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
    context: Arc<Context>,
    store: StoreClient,
    pub(crate) plans: watch::Sender<Vec<Plan>>,
    pub(crate) declared: Declared,
    /// `None` until it is first read.
    latest: Mutex<Option<Vec<CopyInfo>>>,
    /// This node has gone by what it last knew, because it was alone. See [`CopyList::is_in_doubt`].
    is_assumed: AtomicBool,
    /// Keeps an older answer from replacing a newer one.
    loading: tokio::sync::Mutex<()>,
}

impl CopyList {
    pub(crate) fn new(context: Arc<Context>, declared: Vec<DeclaredCopy>) -> Self {
        let (plans, latest, is_assumed, loading) = Default::default();
        let store = context.store(context.node, Permit::unrestricted());
        Self { context, store, declared: Declared::new(declared), plans, latest, is_assumed, loading }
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
    pub(crate) async fn start(self: &Arc<Self>, status: &Arc<Mutex<LinkStatus>>) {
        let context = &self.context;
        let asked = Arc::clone(self);
        let reload = move || {
            let this = Arc::clone(&asked);
            async move { _ = this.load(false).await }
        };
        context.spawn(context.streams.on_copies_change(reload).await);
        let learned = context.streams.topics_learned();
        context.streams.opened().await;

        let declaring = Arc::clone(self);
        context.spawn(async move { declaring.declared.apply(&declaring.store).await });
        self.declared.settled().await;

        self.load_first(status).await;
        context.spawn(Arc::clone(self).follow(learned, Arc::clone(status)));
    }

    /// Whether live messages must wait, because the node may have missed a copy and has yet to read the list.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.is_assumed() && !self.is_uninformed()
    }

    fn is_assumed(&self) -> bool {
        self.is_assumed.load(Ordering::Acquire)
    }

    /// Whether this node has nobody to ask, and no sign of a list that it has not read.
    fn is_uninformed(&self) -> bool {
        self.context.is_alone() && (self.has_list() || !self.context.streams.catalog().has_patterns())
    }

    fn has_list(&self) -> bool {
        self.latest.lock().is_some()
    }

    async fn follow(self: Arc<Self>, mut learned: watch::Receiver<()>, status: Arc<Mutex<LinkStatus>>) {
        let mut members = self.context.members();
        loop {
            if self.is_in_doubt() {
                self.load_first(&status).await;
            } else if self.is_uninformed() {
                // The other nodes may create a copy while this one is cut off.
                self.is_assumed.store(true, Ordering::Release);
            }

            tokio::select! {
                _ = timeout(REFRESH, learned.changed()) => {}
                () = members.changed(), if self.is_assumed() => {}
            }
            if !self.is_in_doubt() {
                let _last_list_stays = self.load(true).await;
            }
        }
    }

    /// Returns when the list is read, or can be taken to be empty.
    async fn load_first(&self, status: &Mutex<LinkStatus>) {
        let catalog = self.context.streams.catalog();

        // A replica that has just started may lack the last changes, until it hears from a leader.
        let stale_from = Instant::now() + LEADER_WAIT;
        let mut complaint = None;
        let is_assumed = loop {
            let is_late = Instant::now() >= stale_from;
            let was_uninformed = self.is_uninformed();
            match self.load(is_late).await {
                // The wait has a limit, because a member may expect a store that does not exist yet.
                Ok(()) if !is_late && !self.has_list() && catalog.member_may_have_store() => {}
                Ok(()) => break was_uninformed,
                // Live messages must not wait for a store that stays away.
                Err(_) if is_late && self.has_list() => break was_uninformed,
                // The store does not answer a node that seeks its realm, but a realm without streams has no copies.
                Err(_) if is_late && was_uninformed && catalog.stores_nothing() => break true,
                Err(rejection) if Instant::now() >= stale_from + LEADER_WAIT => {
                    complaint = self.report_wait(&rejection, status)
                }
                Err(_) => {}
            }
            sleep(RETRY).await;
        };

        self.is_assumed.store(is_assumed, Ordering::Release);
        status.lock().problem.take_if(|problem| complaint.as_ref() == Some(problem));
    }

    /// Returns the problem as the status has it.
    fn report_wait(&self, rejection: &Rejection, status: &Mutex<LinkStatus>) -> Option<String> {
        // `Standby` would tell the operator that another node has the uplink.
        let state = if self.context.candidates().is_empty() { State::Offline } else { State::Standby };
        let mut status = status.lock();
        status.complain(format!("{WAITS}: {rejection}"));

        // With an assumed list, the uplink has started already and keeps its own state.
        if !self.is_assumed() {
            status.enter(state);
        }
        status.problem.clone()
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
