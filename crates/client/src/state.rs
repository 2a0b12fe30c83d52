//! The state that the handles and the tasks of one client share. Each feature keeps its operations on it in its own
//! file.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::{Bytes, BytesMut};
use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_core::{KnownClock, SendWindow};
use sinew_wire::entry::EntryLimits;
use sinew_wire::{Control, PeerId, Refusal, encode_control};
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, Semaphore, broadcast, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::calls::slots::{CallSlots, STREAMS_PER_CALL};
use crate::calls::table::CallTable;
use crate::calls::turns::Turns;
use crate::clock::Clock;
use crate::config::Config;
use crate::events::{Connection, ConnectionEvent, EVENT_CAPACITY};
use crate::in_place::InPlaceTask;
use crate::inbox::{Inbox, LinkWindow};
use crate::liveness::FreezeWatch;
use crate::outgoing::{Batch, Confirmations, FrameSource, WriterStep};
use crate::overrides::Overrides;
use crate::pauses::Pauses;
use crate::results::PendingResults;
use crate::serve::procedure::ServedTable;
use crate::services::lease::Lease;
use crate::services::watch_queue::WatchQueue;
use crate::standing::next_number;
use crate::store_waits::StoreWaits;
use crate::streams::table::StreamTable;
use crate::views::shared::SharedView;

/// The size of the batch at which senders block. More would not help: the writer is then busy with a batch of the same
/// size.
pub(crate) const MAX_BATCH_BYTES: usize = 256 << 10;

/// The limit on unsent urgent frames. A node that leaves more unread is unusable.
const MAX_URGENT_BYTES: usize = 1 << 20;

/// The limit on concurrent lookups and listings, which matches a node's limit per client.
const MAX_LOOKUPS: usize = 64;

/// The limit on concurrent `settle` requests. Each can stay open at the node for a while.
const MAX_SETTLING: usize = 8;

/// One client's configuration, state and wake-up signals.
///
/// One lock guards the state, held only as long as a copy takes. Publishers append to the batch. The writer swaps the
/// batch out, and the next one grows while it writes.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) clock: Clock,
    pub(crate) state: Mutex<State>,
    /// Wakes the writer.
    pub(crate) work: Notify,
    /// Wakes the sender that holds `turn`.
    pub(crate) room: Notify,
    /// Orders blocked senders: tokio's semaphore is FIFO.
    pub(crate) turn: Semaphore,
    /// Wakes pending flushes.
    pub(crate) pong: Notify,
    pub(crate) call_slots: Arc<CallSlots>,
    /// For streams with a deadline, on a node that counts them apart from other calls.
    pub(crate) stream_slots: Arc<CallSlots>,
    pub(crate) overrides: Overrides,
    /// Wakes calls that wait for room in the batch, or for the link to change.
    pub(crate) call_room: Notify,
    /// Wakes the procedures that are stopping, and the nested calls that wait for them.
    pub(crate) stopping_changed: Notify,
    /// See [`Client::set_paused`](crate::Client::set_paused).
    pub(crate) is_paused: tokio::sync::watch::Sender<bool>,
    /// Starts the session's deadline timer.
    pub(crate) ticks_needed: Notify,
    /// Subscriptions have credit to return at the next tick.
    pub(crate) credit_due: AtomicBool,
    /// Wakes the publishes that wait for the end of a pause.
    pub(crate) pauses_changed: Notify,
    /// The work that dropped handles have left to tasks, such as the release of a lock. Closing waits for it.
    pub(crate) cleanups: TaskTracker,
    /// One permit per lookup or page of a listing.
    pub(crate) lookup_permits: Semaphore,
    /// One permit per `settle` request.
    pub(crate) settle_permits: Semaphore,
    /// Cancelled when the client is closed or dropped. Stops reconnecting.
    pub(crate) closing: CancellationToken,
    /// Cancelled when closing has timed out. Stops the tasks immediately.
    pub(crate) stopped: CancellationToken,
    /// Cancelled when the connection task has ended.
    pub(crate) done: CancellationToken,
}

/// The part of [`Shared`] that is behind its lock.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) phase: LinkPhase,
    /// What the links have found out about the clock of the last node.
    pub(crate) node_clock: Option<(PeerId, KnownClock)>,
    /// Incremented on every connect and disconnect. Work tagged with an older number is stale.
    pub(crate) link: u64,
    pub(crate) connection: Option<Connection>,
    /// `None` after the last event.
    pub(crate) events: Option<broadcast::Sender<ConnectionEvent>>,
    /// Outgoing frames, in order.
    pub(crate) batch: Batch,
    /// Decides which call may add bulk data to the batch.
    pub(crate) turns: Turns,
    /// Control frames that need not wait for the batch: credit, confirmations, pongs.
    pub(crate) urgent: BytesMut,
    /// Makes the writer end the link after the remaining frames.
    pub(crate) finish: bool,
    /// The node is silent, so new publishes and calls wait.
    pub(crate) blocked: bool,
    pub(crate) freeze: FreezeWatch,
    pub(crate) writer_waits: bool,
    /// Lets `abandon` run the writer directly.
    pub(crate) writer: Option<Arc<InPlaceTask>>,
    pub(crate) window: SendWindow,
    pub(crate) limits: EntryLimits,
    /// Largest frame that the node may send, in bytes, unless it holds one large message.
    pub(crate) max_frame: usize,
    /// The node of the current or last link.
    pub(crate) node: Option<PeerId>,
    /// That node knows no arrays, so the client converts them to JSON.
    pub(crate) sends_json: bool,
    /// That node splits large data frames for the peers that need it.
    pub(crate) sends_large_parts: bool,
    /// The node understands [`Control::Replaced`].
    pub(crate) reports_replaced: bool,
    /// The number of blocked senders.
    pub(crate) waiting: usize,
    /// Entry bytes that have overtaken the first blocked sender.
    pub(crate) overtaken: usize,
    /// Bytes published since a publisher last yielded.
    pub(crate) unyielded: usize,
    pub(crate) next_seq: u64,
    pub(crate) results: PendingResults,
    pub(crate) confirmations: Confirmations,
    /// When the client may next warn of an incomplete lookup.
    pub(crate) next_lookup_warning: Option<tokio::time::Instant>,
    /// Unconfirmed messages of lost links, for the next flush to report.
    pub(crate) lost: Option<u64>,
    /// The reason for the latest denied publish.
    pub(crate) publish_denial: Option<Refusal>,
    /// A publish was denied, for the next flush to report.
    pub(crate) denied_since_flush: bool,
    pub(crate) store_waits: StoreWaits,
    /// The refusal by access control that made the client give up.
    pub(crate) shut_out: Option<Refusal>,
    pub(crate) last_ping: u64,
    /// The number of messages published before the last ping.
    pub(crate) pinged: u64,
    pub(crate) last_pong: u64,
    pub(crate) inboxes: HashMap<u32, Arc<Inbox>>,
    pub(crate) last_subscription: u32,
    /// Subscriptions that the node has not confirmed again.
    pub(crate) resubscribing: usize,
    pub(crate) resubscribed: usize,
    pub(crate) queries: HashMap<u32, oneshot::Sender<Control>>,
    pub(crate) last_query: u32,
    pub(crate) pauses: Pauses,
    pub(crate) leases: HashMap<u32, Arc<Lease>>,
    /// The leases that are withdrawn until a pause ends.
    pub(crate) paused_leases: HashMap<u32, Arc<Lease>>,
    pub(crate) last_lease: u32,
    /// Leases being withdrawn. Dropping the sender signals completion.
    pub(crate) withdrawals: HashMap<u32, oneshot::Sender<()>>,
    pub(crate) watches: HashMap<u32, Arc<WatchQueue>>,
    pub(crate) last_watch: u32,
    pub(crate) views: HashMap<u32, Arc<SharedView>>,
    pub(crate) last_view: u32,
    pub(crate) calls: CallTable,
    pub(crate) serving: ServedTable,
    pub(crate) streams: StreamTable,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum LinkPhase {
    /// Disconnected, and about to reconnect.
    #[default]
    Down,
    /// Connected.
    Up,
    /// Connected, but refusing new work.
    Closing,
    /// Permanently disconnected.
    Closed,
}

impl Shared {
    /// Must be called in the runtime that will run the client's tasks.
    pub(crate) fn new(config: Config) -> Arc<Self> {
        let call_slots = CallSlots::new(config.max_calls);
        let stream_slots = CallSlots::new(config.max_calls.saturating_mul(STREAMS_PER_CALL));
        let results = PendingResults::new(config.max_in_flight);
        let events = Some(broadcast::Sender::new(EVENT_CAPACITY));
        Arc::new(Self {
            config,
            clock: Clock::current(),
            state: Mutex::new(State { results, events, next_seq: 1, ..State::default() }),
            work: Notify::new(),
            room: Notify::new(),
            turn: Semaphore::new(1),
            pong: Notify::new(),
            call_slots,
            stream_slots,
            overrides: Overrides::default(),
            call_room: Notify::new(),
            stopping_changed: Notify::new(),
            is_paused: tokio::sync::watch::Sender::new(false),
            ticks_needed: Notify::new(),
            credit_due: AtomicBool::new(false),
            pauses_changed: Notify::new(),
            cleanups: TaskTracker::new(),
            lookup_permits: Semaphore::new(MAX_LOOKUPS),
            settle_permits: Semaphore::new(MAX_SETTLING),
            closing: CancellationToken::new(),
            stopped: CancellationToken::new(),
            done: CancellationToken::new(),
        })
    }

    /// Broadcasts an event.
    pub(crate) fn emit(&self, event: ConnectionEvent) {
        tracing::debug!(?event, "connection");
        if let Some(events) = &self.state.lock().events {
            let _nobody = events.send(event);
        }
    }

    /// Frees the empty buffers of an idle client.
    pub(crate) fn shrink(&self) {
        let mut state = self.state.lock();
        state.batch.shrink();
        if state.urgent.is_empty() {
            state.urgent = BytesMut::new();
        }
    }

    /// Runs `act` under the lock, then wakes the writer if it has work.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let outcome = act(&mut state);
        let wake = state.writer_waits && state.has_work();
        if wake {
            state.writer_waits = false;
        }
        drop(state);
        if wake {
            self.work.notify_one();
        }
        outcome
    }

    /// Waits behind earlier senders, then repeats `attempt` until it finds room. Cancel safe.
    pub(crate) async fn in_turn<T, E>(
        &self,
        mut attempt: impl FnMut(&mut State) -> Result<Option<T>, E>,
    ) -> Result<T, E> {
        self.state.lock().waiting += 1;
        let _waiting = WaitingGuard(self);
        let _turn = self.turn.acquire().await.expect("is never closed");
        loop {
            // Only the holder of `turn` waits on `room`, and `Notify` stores an early notification.
            let served = self.with(|state| {
                let done = attempt(state);
                if !matches!(done, Ok(None)) {
                    state.overtaken = 0;
                }
                done
            });
            match served? {
                Some(done) => return Ok(done),
                None => self.room.notified().await,
            }
        }
    }

    /// Runs `send` once the batch has room for a request. Returns `None` if the client is closed. Cancel safe.
    pub(crate) async fn when_room<T>(&self, send: impl FnOnce(&mut State) -> T) -> Option<T> {
        let mut send = Some(send);
        let attempt = |state: &mut State| {
            if state.is_closed() { Err(()) } else { Ok(send.take_if(|_| state.has_room()).map(|send| send(state))) }
        };
        self.in_turn(attempt).await.ok()
    }

    /// Wakes the publishers and calls that wait for room, after the connection has changed.
    pub(crate) fn wake_senders(&self) {
        self.room.notify_one();
        self.call_room.notify_waiters();
    }

    /// Makes the session check deadlines periodically, if it does not do so already.
    pub(crate) fn start_ticking(&self, state: &mut State) {
        if !std::mem::replace(&mut state.calls.ticking, true) {
            self.ticks_needed.notify_one();
        }
    }

    /// Sends a control frame ahead of the batch, unless `link` has ended.
    ///
    /// Returns `false` if the node has left too many of them unread. Most callers leave that to the liveness check.
    pub(crate) fn urgent(&self, link: u64, control: &Control) -> bool {
        self.with(|state| {
            let (open, fits) = (state.can_write(link), state.urgent.len() <= MAX_URGENT_BYTES);
            if open && fits {
                encode_control(control, &mut state.urgent);
            }
            fits || !open
        })
    }
}

impl FrameSource for Shared {
    fn collect(&self, chunks: &mut Vec<Bytes>, spare: &mut BytesMut, turn: Option<usize>) -> WriterStep {
        let mut state = self.state.lock();
        if !state.urgent.is_empty() {
            chunks.push(state.urgent.split().freeze());
        }
        if state.streams.due {
            let State { batch, streams, .. } = &mut *state;
            batch.frames(|out| streams.send(out));
        }

        let is_awaited = state.turns.is_awaited;
        let batch_bytes = state.batch.total_len();
        let open_calls = state.calls.open.len() + state.serving.open.len();
        let has_bulk = state.turns.next_batch(turn, batch_bytes, open_calls);
        if batch_bytes > 0 {
            state.batch.take(std::mem::take(spare), chunks);
            state.confirmations.mark();
            state.calls.written = state.calls.last;
        }
        let taken = !chunks.is_empty();
        let next = if state.finish {
            WriterStep::Finish
        } else if taken {
            WriterStep::Write { has_bulk }
        } else {
            WriterStep::Wait
        };
        state.writer_waits = next == WriterStep::Wait;
        let room = taken && state.waiting > 0;
        drop(state);
        if room {
            self.room.notify_one();
        }
        if taken || is_awaited {
            self.call_room.notify_waiters();
        }
        next
    }

    fn work(&self) -> Notified<'_> {
        self.work.notified()
    }
}

/// Removes a sender from [`State::waiting`] on drop.
struct WaitingGuard<'a>(&'a Shared);

impl Drop for WaitingGuard<'_> {
    fn drop(&mut self) {
        self.0.state.lock().waiting -= 1;
    }
}

impl State {
    fn has_work(&self) -> bool {
        self.batch.len() > 0 || !self.urgent.is_empty() || self.finish || self.streams.due || self.turns.is_awaited
    }

    /// Whether `link` is the current link and still accepts frames.
    pub(crate) fn can_write(&self, link: u64) -> bool {
        self.link == link && self.connection.is_some() && !self.finish
    }

    /// Whether the client refuses new work.
    pub(crate) const fn is_closed(&self) -> bool {
        matches!(self.phase, LinkPhase::Closing | LinkPhase::Closed)
    }

    /// Appends a control frame to the batch if the client is connected.
    pub(crate) fn send_if_up(&mut self, control: &Control) {
        if self.phase == LinkPhase::Up {
            self.batch.control(control);
        }
    }

    /// Whether a new request may be appended to the batch.
    pub(crate) fn has_room(&mut self) -> bool {
        self.phase == LinkPhase::Up && !self.is_held() && self.batch.len() < MAX_BATCH_BYTES
    }

    /// Whether new publishes and requests wait, because the link may be dead. Call it within [`Shared::with`], as it
    /// may send a probe.
    #[inline]
    pub(crate) fn is_held(&mut self) -> bool {
        // After a freeze, a sender may run before the session does. Reading the clock once per batch is enough for that.
        if self.batch.len() == 0 {
            self.check_link_if_frozen();
        }
        self.blocked || self.freeze.is_checking()
    }

    /// See [`FreezeWatch`].
    pub(crate) fn check_link_if_frozen(&mut self) {
        if self.freeze.look() && self.phase == LinkPhase::Up {
            // Like `Control::PROBE`, but with a number of its own.
            let request = next_number(&mut self.last_watch, |number| self.watches.contains_key(number));
            encode_control(&Control::Unwatch { request }, &mut self.urgent);
            self.freeze.ask(request);
        }
    }

    /// Whether a frame of an open call may be appended to the batch.
    pub(crate) fn has_call_room(&self) -> bool {
        self.batch.len() < MAX_BATCH_BYTES
    }

    /// Whether a data frame may be appended. Shared bodies hold up only other data, so small calls overtake a transfer.
    pub(crate) fn has_data_room(&self) -> bool {
        self.batch.total_len() < MAX_BATCH_BYTES
    }

    pub(crate) const fn link_window(&self) -> LinkWindow {
        LinkWindow { link: self.link, max_overdraw: self.max_frame as u64, node: self.node }
    }
}
