mod presence;
mod queueing;
mod sending;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use hashbrown::HashMap;
use parking_lot::{Mutex, MutexGuard};
use sinew_core::Limits;
use sinew_topic::Pattern;
use sinew_wire::{Features, Limit, MeshControl, PeerId, Refusal};
use tokio::sync::Notify;

use crate::accounts::{Account, Accounts};
use crate::ack::{Outcome, Slot};
use crate::backlog::{self, Backlog, Load, Waiters};
use crate::forward_queue::ForwardQueue;
use crate::hub::Shared;
use crate::in_flight::InFlight;
use crate::missed::Missed;
use crate::outbox::Outbox;
use crate::run::Origin;
use sinew_connection::{Outgoing, Source, WriteBatch};

/// Publishers that one node may hold back. It remembers fewer.
const MAX_HELD: usize = 65_536;

/// Counted frames other than runs that may wait for a node that does not acknowledge any.
const MAX_CONTROLS: usize = 131_072;

/// Reports of what was missed go out while fewer other frames than this are in flight.
const MAX_REPORTS: usize = 4_096;

/// Another node of the realm: what is queued for it and on its way to it.
///
/// It outlives the links to that node. What goes over them beside the handshake, keep-alives and goodbyes is *counted*:
/// runs, their results, holds and releases, and what was missed ([`crate::Inbound::received`] has the other end). What
/// was written and not acknowledged is kept, in memory bounded by the peer's window, and written again on the next
/// link, so that a change of link neither loses nor repeats anything.
#[derive(Debug)]
pub struct Remote {
    node: PeerId,
    number: u64,
    shared: Arc<Shared>,
    load: Load,
    /// Runs it forwarded to us whose result is open.
    open_results: Arc<AtomicUsize>,
    unattributed: AtomicU64,
    /// It does not answer, and may come back: [`PubSub::remote_away`](crate::PubSub::remote_away).
    away: AtomicBool,
    /// The version of its interest that is known.
    known: AtomicU64,
    state: Mutex<State>,
    /// Its patterns, with the keys under which the shards know them; `None` once it was removed.
    interests: Mutex<Option<HashMap<Pattern, u64>>>,
    work: Notify,
}

#[derive(Debug)]
struct State {
    queue: ForwardQueue,
    backlog: Backlog,
    link: Option<LinkUp>,
    links: u64,
    in_flight: InFlight,
    /// Counted frames that were not written yet.
    controls: VecDeque<MeshControl>,
    /// What to acknowledge with the next write.
    owed_ack: Option<u64>,
    missed: Missed,
    held: HashMap<Origin, Held>,
    /// Runs whose result is to come. Their tokens begin anywhere, so that a late result for a former remote of the same node
    /// fits none of this one.
    accounts: Accounts,
    forwarded: u64,
    dropped: u64,
}

#[derive(Debug)]
struct LinkUp {
    number: u64,
    outbox: Arc<Outbox>,
    features: Features,
    window: u64,
}

/// A publisher that the node holds back.
#[derive(Debug, Default)]
struct Held {
    /// It has waited for as long as it may: its runs are dropped until it is released.
    lagging: bool,
    /// To wake when it is.
    waiters: Waiters,
}

/// How things stand with one other node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RemoteStats {
    /// Whether there is a link.
    pub up: bool,
    /// Patterns it is interested in.
    pub patterns: usize,
    /// Messages queued.
    pub queued_messages: usize,
    /// Entry bytes queued.
    pub queued_bytes: usize,
    /// Messages that may be queued.
    pub max_messages: usize,
    /// Entry bytes that may be queued, unless memory is short.
    pub max_bytes: usize,
    /// Frames written and not acknowledged.
    pub in_flight_frames: usize,
    /// Bytes written and not acknowledged, as they are charged to the node's window.
    pub in_flight_bytes: u64,
    /// Messages written to it since it is known.
    pub forwarded: u64,
    /// Messages for it that were dropped before they were written, or lost with it.
    pub dropped: u64,
    /// Publishers it holds back.
    pub held: usize,
    /// Messages that it dropped on their way to us without being able to say of which topic.
    pub unattributed: u64,
}

impl Remote {
    pub(crate) fn new(node: PeerId, number: u64, last_token: u64, shared: Arc<Shared>) -> Self {
        let config = &shared.forwarding;
        let limits = Limits { messages: config.max_queue_messages, bytes: config.max_queue_bytes };
        let state = State {
            queue: ForwardQueue::new(limits),
            backlog: Backlog::default(),
            link: None,
            links: 0,
            in_flight: InFlight::default(),
            controls: VecDeque::new(),
            owed_ack: None,
            missed: Missed::default(),
            held: HashMap::new(),
            accounts: Accounts::after(last_token),
            forwarded: 0,
            dropped: 0,
        };
        Self {
            node,
            number,
            shared,
            load: Load::default(),
            open_results: Arc::default(),
            unattributed: AtomicU64::new(0),
            away: AtomicBool::new(false),
            known: AtomicU64::new(0),
            state: Mutex::new(state),
            interests: Mutex::new(Some(HashMap::new())),
            work: Notify::new(),
        }
    }

    /// Which node it is.
    pub const fn node(&self) -> PeerId {
        self.node
    }

    /// Its number on this node: a node that comes back has another one.
    pub(crate) const fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn load(&self) -> u64 {
        self.load.get()
    }

    /// What is about to be told of its interest makes up this version of it, which that node counts.
    pub fn knows(&self, version: u64) {
        self.known.fetch_max(version, Ordering::Relaxed);
    }

    pub(crate) fn known(&self) -> u64 {
        self.known.load(Ordering::Relaxed)
    }

    pub(crate) fn is_away(&self) -> bool {
        self.away.load(Ordering::Relaxed)
    }

    pub(crate) const fn interests(&self) -> &Mutex<Option<HashMap<Pattern, u64>>> {
        &self.interests
    }

    /// The outbox of the link that is up.
    pub fn outbox(&self) -> Option<Arc<Outbox>> {
        self.state.lock().link.as_ref().map(|link| Arc::clone(&link.outbox))
    }

    /// Waits until something is to be sent and no link is up: time to dial. Cancel safe; for one waiter. Never returns
    /// for a node that was removed.
    pub async fn has_work(&self) {
        loop {
            let notified = self.work.notified();
            {
                let state = self.state.lock();
                if state.link.is_none() && state.is_pending() {
                    return;
                }
            }
            notified.await;
        }
    }

    /// Whether nothing is queued, and nothing in flight.
    pub fn is_idle(&self) -> bool {
        !self.state.lock().is_pending()
    }

    /// How things stand.
    pub fn stats(&self) -> RemoteStats {
        let patterns = self.interests.lock().as_ref().map_or(0, HashMap::len);
        let config = &self.shared.forwarding;
        let state = self.state.lock();
        RemoteStats {
            up: state.link.is_some(),
            patterns,
            queued_messages: state.queue.messages(),
            queued_bytes: state.queue.bytes(),
            max_messages: config.max_queue_messages.saturating_mul(2),
            max_bytes: config.max_queue_bytes.saturating_mul(2),
            in_flight_frames: state.in_flight.frames(),
            in_flight_bytes: state.in_flight.bytes(),
            forwarded: state.forwarded,
            dropped: state.dropped,
            held: state.held.len(),
            unattributed: self.unattributed.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().backlog.closed
    }

    /// Lists it in the outbox of the link when there is something to send; asks for a link when there is none.
    fn after_push(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        self.note(&mut state);
        let Some(link) = &state.link else {
            let work = state.is_pending();
            drop(state);
            if work {
                self.work.notify_one();
            }
            return;
        };
        let list = state.has_work(link) && !state.backlog.listed;
        if list {
            let (outbox, number) = (Arc::clone(&link.outbox), link.number);
            state.backlog.listed = true;
            drop(state);
            outbox.schedule(Arc::new(OnLink(Arc::clone(self), number)));
        }
    }

    /// Keeps the load and the charge for the tables up to date.
    fn note(&self, state: &mut State) {
        let memory = state.queue.memory() + state.in_flight.memory();
        state.backlog.charge(memory, &self.shared.budget);
        self.load.set(match state.backlog.closed || self.is_away() || !state.queue.has_room() {
            true => Load::FULL,
            false => state.queue.bytes() as u64 + state.in_flight.bytes(),
        });
    }

    /// What became of a run that was forwarded.
    pub(crate) fn result(&self, token: u64, outcome: Outcome) {
        let open = self.state.lock().accounts.close(token);
        if let Some(Account { ack, expected, .. }) = open {
            ack.settled_elsewhere(expected, outcome);
        }
    }

    /// The node holds a publisher back, or releases it.
    pub(crate) fn hold(&self, origin: Origin, on: bool) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        if on {
            if state.held.len() >= MAX_HELD && !state.held.contains_key(&origin) {
                return Err(Refusal::Protocol("more publishers held back than there can be".to_owned()));
            }
            state.held.entry(origin).or_default();
            return Ok(());
        }
        let released = state.held.remove(&origin);
        drop(state);
        backlog::wake(released.map(|mut held| held.waiters.take()).unwrap_or_default());
        Ok(())
    }

    /// Sends a counted frame.
    pub(crate) fn control(self: &Arc<Self>, control: MeshControl) {
        let mut state = self.state.lock();
        if !state.backlog.closed {
            state.controls.push_back(control);
            self.after_push(state);
        }
    }

    /// Tells the node how many of its frames were taken, once there is a link.
    pub(crate) fn owe_ack(self: &Arc<Self>, received: u64) {
        let mut state = self.state.lock();
        if state.link.is_some() {
            state.owed_ack = Some(received);
            self.after_push(state);
        }
    }

    /// Whether the node leaves so many answers unacknowledged that it can't be served.
    pub(crate) fn check_controls(&self) -> Result<(), Refusal> {
        let state = self.state.lock();
        match state.controls.len() + state.in_flight.controls() > MAX_CONTROLS {
            true => Err(Refusal::Limit { limit: Limit::ControlQueue, allowed: MAX_CONTROLS as u64 }),
            false => Ok(()),
        }
    }

    /// Tells the node what became of a run that it forwarded.
    pub(crate) fn answer(self: &Arc<Self>, token: u64, outcome: Outcome) {
        let Outcome { matched, delivered, dropped, unknown } = outcome;
        self.control(MeshControl::ForwardResult { token, matched, delivered, dropped, unknown });
    }

    /// An account for a run of that node which asks for a result; `None` when too many are open.
    pub(crate) fn open_result(self: &Arc<Self>, token: u64) -> Option<OpenResult> {
        let slot = Slot::take(&self.open_results, self.shared.forwarding.max_open_results)?;
        Some(OpenResult { remote: Arc::clone(self), token, _slot: slot })
    }

    pub(crate) fn count_unattributed(&self, messages: u64) {
        let add = |n: u64| Some(n.saturating_add(messages));
        _ = self.unattributed.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
    }
}

impl State {
    /// Whether anything is there that the node does not have, or may not have.
    fn is_pending(&self) -> bool {
        !self.backlog.closed
            && (!self.queue.is_empty()
                || self.in_flight.frames() > 0
                || !self.controls.is_empty()
                || !self.missed.is_empty())
    }

    fn has_work(&self, link: &LinkUp) -> bool {
        self.owed_ack.is_some()
            || !self.in_flight.all_written()
            || !self.controls.is_empty()
            || (!self.missed.is_empty() && self.in_flight.controls() < MAX_REPORTS)
            || (!self.queue.is_empty() && self.in_flight.bytes() < link.window)
    }

    /// Nobody is held back any more. Returns who waits, for that or for room.
    fn release_all(&mut self) -> Vec<Arc<Notify>> {
        let held = std::mem::take(&mut self.held).into_values();
        held.flat_map(|mut held| held.waiters.take()).chain(self.backlog.waiters.take()).collect()
    }
}

/// A run that another node forwarded, and whose result it waits for.
#[derive(Debug)]
pub(crate) struct OpenResult {
    remote: Arc<Remote>,
    token: u64,
    _slot: Slot,
}

impl OpenResult {
    pub(crate) fn send(self, outcome: Outcome) {
        self.remote.answer(self.token, outcome);
    }
}

#[derive(Debug)]
struct OnLink(Arc<Remote>, u64);

impl Source for OnLink {
    fn write(&self, _: &Outgoing, now: std::time::Instant, max_bytes: usize, batch: &mut WriteBatch) -> bool {
        self.0.take(self.1, now, max_bytes, batch)
    }
}
