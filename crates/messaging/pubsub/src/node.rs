//! Another node as a subscriber: queueing runs for it, and writing them to its link.

mod behind;
pub(crate) mod closing;
pub(crate) mod congestion;
mod control;
mod hold;
mod intervals;
mod links;
mod losses;
mod missed;
mod pressure;
mod queue;
mod slots;
pub(crate) mod stats;
mod thinning;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::{Mutex, MutexGuard};
use sinew_connection::{Capacity, Outgoing, Source, WriteBatch, clock};
use sinew_core::{Batch, Limits, Overgranted};
use sinew_observe::DropReason;
use sinew_topic::Pattern;
use sinew_wire::piece::PieceHeader;
use sinew_wire::{Features, MeshControl, PeerId, encode_mesh};
use tokio::sync::Notify;

use crate::confirm::{PendingAck, PendingAcks};
use crate::fair_queue::TURN_BYTES;
use crate::node::hold::OnHold;
use crate::node::intervals::{Requested, Throttles};
use crate::node::losses::Losses;
use crate::node::missed::MissedCounts;
use crate::node::queue::NodeQueue;
use crate::node::slots::Slots;
use crate::node_queue::{Forwarded, InFlight, Sent, encode_forward};
use crate::reach::{Listener, Recipients};
use crate::reply;
use crate::retained::value::Value;
use crate::run::{Origin, Priority};
use crate::subscriber::{Backlog, Load, Shared, wake_all};

/// Missed counts and intervals are sent only while fewer control frames than this are in flight.
const MAX_REPORTS: usize = 4_096;

/// Another node of the realm, with the runs that are queued or in flight for it. It outlives the links to that node.
///
/// Runs, pieces, results, holds, releases and missed counts are *counted frames*: the receiver acknowledges how many it has got
/// ([`crate::Inbound::received`]). Unacknowledged frames are kept, up to the peer's window, and resent on the next
/// link. A change of link therefore neither loses nor repeats anything.
#[derive(Debug)]
pub struct Remote {
    node: PeerId,
    /// Unique on this node. A node that is removed and added again gets a new number.
    pub(crate) number: u64,
    shared: Arc<Shared>,
    pub(crate) load: Load,
    /// Runs from that node that are waiting for their result.
    open_results: Arc<AtomicUsize>,
    unattributed: AtomicU64,
    /// The node is unreachable but may come back. See [`PubSub::remote_away`](crate::PubSub::remote_away).
    away: AtomicBool,
    /// The newest version of its interest that has arrived here.
    known: AtomicU64,
    /// Set by the first link.
    pub(crate) has_linked: AtomicBool,
    /// Whether it has [`Features::RELEASE_0_3_0`].
    is_current_release: AtomicBool,
    state: Mutex<State>,
    /// Its patterns, with their keys in the shards. `None` after the node was removed.
    pub(crate) interests: Mutex<Option<HashMap<Pattern, u64>>>,
    /// A pattern was removed, so the queue may hold runs that nobody wants.
    pub(crate) has_lost_interest: AtomicBool,
    work: Notify,
    /// Locked before `state`.
    throttles: Mutex<Throttles>,
    has_throttles: AtomicBool,
}

#[derive(Debug)]
struct State {
    queue: NodeQueue,
    backlog: Backlog,
    link: Option<CurrentLink>,
    /// When the node was added, or came back.
    met: Instant,
    in_flight: InFlight,
    /// Counted frames that were not written yet.
    controls: VecDeque<MeshControl>,
    /// The frame count to acknowledge in the next write.
    owed_ack: Option<u64>,
    missed: MissedCounts,
    requested: Requested,
    held: HashMap<Origin, OnHold>,
    /// What the node has reported for a publisher: how full its queues are in percent, and until when that holds.
    behind: HashMap<Origin, (u8, Instant)>,
    /// Sent runs that await a result. Tokens start at a random value, so that a late result meant for an earlier
    /// `Remote` of the same node matches nothing.
    pending_acks: PendingAcks<Box<Forwarded>>,
    forwarded: u64,
    dropped: u64,
    losses: Losses,
    slots: Slots,
    /// When a backlog was last explained in the log.
    warned: Option<Instant>,
}

#[derive(Debug)]
struct CurrentLink {
    outgoing: Arc<Outgoing>,
    window: u64,
}

impl Remote {
    pub(crate) fn new(node: PeerId, number: u64, last_token: u64, shared: Arc<Shared>) -> Self {
        let config = &shared.forwarding;
        let limits = Limits { messages: config.max_queue_messages, bytes: config.max_queue_bytes };
        let state = State {
            queue: NodeQueue::new(limits),
            backlog: Backlog::default(),
            link: None,
            met: clock::now(),
            in_flight: InFlight::default(),
            controls: VecDeque::new(),
            owed_ack: None,
            missed: MissedCounts::default(),
            requested: Requested::default(),
            held: HashMap::new(),
            behind: HashMap::new(),
            pending_acks: PendingAcks::after(last_token),
            forwarded: 0,
            dropped: 0,
            losses: Losses::default(),
            slots: Slots::default(),
            warned: None,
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
            has_linked: AtomicBool::new(false),
            is_current_release: AtomicBool::new(false),
            state: Mutex::new(state),
            interests: Mutex::new(Some(HashMap::new())),
            has_lost_interest: AtomicBool::new(false),
            work: Notify::new(),
            throttles: Mutex::default(),
            has_throttles: AtomicBool::new(false),
        }
    }

    /// Says what the node supports. Call it before its first link.
    pub fn set_features(&self, features: Features) {
        self.is_current_release.store(features.contains(Features::RELEASE_0_3_0), Ordering::Relaxed);
    }

    /// The node's id.
    pub const fn node(&self) -> PeerId {
        self.node
    }

    /// Records the version of the node's interest. Call it before applying the changes of that version.
    pub fn knows(&self, version: u64) {
        self.known.fetch_max(version, Ordering::Relaxed);
    }

    /// An empty set of recipients on that node, marked with the known version of its interest.
    pub(crate) fn no_recipients(&self) -> Recipients {
        Recipients { known: self.known.load(Ordering::Relaxed), ..Recipients::default() }
    }

    pub(crate) fn is_current_release(&self) -> bool {
        self.is_current_release.load(Ordering::Relaxed)
    }

    /// A retained value as that node can read it. One that JSON cannot hold deletes the older value there.
    pub(crate) fn readable<'a>(&self, value: &'a Value) -> Cow<'a, Value> {
        if self.is_current_release() || !value.has_arrays() {
            return Cow::Borrowed(value);
        }
        Cow::Owned(value.to_json(self.shared.json_payload()).unwrap_or_else(|| value.deletion(value.stamp())))
    }

    pub(crate) fn is_away(&self) -> bool {
        self.away.load(Ordering::Relaxed)
    }

    pub(crate) fn is_reachable_since(&self, at: Instant) -> bool {
        !self.is_away() && self.state.lock().met <= at
    }

    /// Reports a gap to the subscriptions that are newer than the version `known`, and existed at that time.
    pub(crate) fn overlooked(self: &Arc<Self>, listener: Listener, known: u64, at: Instant) {
        let mut state = self.state.lock();
        state.missed.add_overlooked(listener, known, at);
        self.after_push(state);
    }

    /// Queues a run. The publisher must keep a returned part and retry when `waiter` is notified.
    ///
    /// A run waits for room if it is acked, has a recipient with policy `block`, or is a share of a queue group. It
    /// also waits while its publisher is on hold. Any other run evicts the oldest droppable ones.
    pub(crate) fn offer(self: &Arc<Self>, item: Forwarded, waiter: &Arc<Notify>) -> Option<Forwarded> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if state.backlog.closed || (self.is_away() && !item.to.groups.as_groups().is_empty()) {
            // The publisher's route is stale. Its retry gives the shares of groups to other members.
            drop(guard);
            waiter.notify_one();
            return Some(item);
        }
        if self.is_away() {
            self.drop_locked(state, &item, DropReason::NodeAway);
            return None;
        }
        if let Some(held) = state.hold_of(&item) {
            if !held.lagging {
                held.waiters.add(waiter);
                return Some(item);
            }
            self.drop_locked(state, &item, DropReason::ForwardQueueFull);
            self.after_push(guard);
            return None;
        }
        let acked = item.slice.is_acked();
        if !acked && (!item.to.waits || state.backlog.lagging) {
            state.count_past_hold(&item, OnHold::count);
            self.push_locked(state, item);
            self.after_push(guard);
            return None;
        }
        let rest = self.fill_locked(state, item);
        if rest.is_some() {
            state.backlog.waiters.add(waiter);
        }
        self.after_push(guard);
        rest
    }

    #[cold]
    fn take_turns(&self, state: &mut State) {
        let State { queue, missed, dropped, losses, .. } = state;
        queue.take_turns(&self.shared.budget, self.count_evicted(missed, dropped, losses));
    }

    /// Gives the queue the order and the byte limit that a run needs.
    fn prepare_for(&self, state: &mut State, arriving: &Forwarded) {
        if arriving.slice.run().priority != Priority::Normal {
            self.take_turns(state);
        }

        let max = state.backlog.stretch(self.shared.forwarding.max_queue_bytes, arriving.bytes(), state.queue.bytes());
        state.queue.set_byte_limit(self.shared.byte_limit(max, arriving.bytes()));
    }

    fn fill_locked(&self, state: &mut State, item: Forwarded) -> Option<Forwarded> {
        self.prepare_for(state, &item);
        state.count_past_hold(&item, OnHold::count);
        state.queue.push_waiting(item).err().inspect(|rest| state.count_past_hold(rest, OnHold::uncount))
    }

    fn push_locked(&self, state: &mut State, item: Forwarded) {
        self.prepare_for(state, &item);
        let State { queue, missed, dropped, losses, .. } = state;
        queue.push(item, &self.shared.budget, self.count_evicted(missed, dropped, losses));
    }

    /// Returns the function that counts the runs which the queue drops.
    fn count_evicted(
        &self,
        missed: &mut MissedCounts,
        dropped: &mut u64,
        losses: &mut Losses,
    ) -> impl FnMut(Forwarded, DropReason) {
        move |gone: Forwarded, reason| {
            *dropped += gone.messages() as u64;
            losses.add(&gone.slice.run().topic, gone.messages() as u64, reason);
            self.shared.drop_slice(&gone.slice, gone.to.expected(), reason);
            missed.add(gone.messages() as u64, &gone.to);
        }
    }

    /// Records whether all of the node's direct subscriptions to a pattern have the policy `latest`. Returns `false` if
    /// it has too many such patterns.
    pub(crate) fn set_latest(&self, pattern: Pattern, is_latest: bool) -> bool {
        let latest = &mut self.state.lock().queue.latest;
        if !is_latest {
            latest.remove(&pattern);
        } else if latest.len() < self.shared.forwarding.max_patterns {
            latest.insert(pattern);
        } else {
            return false;
        }
        true
    }

    /// Counts a drop in the metrics and the publisher's result. Unless the node was removed, also records it as missed
    /// by that node's subscribers.
    fn drop_locked(&self, state: &mut State, item: &Forwarded, reason: DropReason) {
        state.dropped += item.messages() as u64;
        state.losses.add(&item.slice.run().topic, item.messages() as u64, reason);
        self.shared.drop_slice(&item.slice, item.to.expected(), reason);
        if !state.backlog.closed {
            state.missed.add(item.messages() as u64, &item.to);
        }
    }

    /// Puts the next counted frame in flight, if there is one. Control frames go first, because they are small and the
    /// peer is waiting for them. Returns whether anything has left the queue.
    fn refill(
        &self,
        state: &mut State,
        link: &CurrentLink,
        now: Instant,
        room: usize,
        capacity: Option<Capacity>,
    ) -> bool {
        let piece = capacity.map_or(usize::MAX, |link| link.piece);

        // Less than a turn would split runs, which then travel uncompressed.
        let room = if capacity.is_some() { TURN_BYTES } else { room };

        let mut popped = false;
        while state.in_flight.all_written() {
            if state.controls.is_empty() && state.has_reports() && state.in_flight.controls() < MAX_REPORTS {
                state.controls.extend(state.missed.take(MAX_REPORTS, now));
                state.controls.extend(state.requested.take_frames());
            }
            if let Some(control) = state.controls.pop_front() {
                state.in_flight.push(Sent::Control(control));
                break;
            }
            if let Some(slot) = state.slots.next_abandoned() {
                state.in_flight.push(Sent::Piece(PieceHeader::abandon(slot), Bytes::new()));
                break;
            }
            let available = link.window.saturating_sub(state.in_flight.bytes());
            if available == 0 {
                break;
            }
            let bytes = usize::try_from(available).unwrap_or(usize::MAX).min(room);
            let Some(item) = state.queue.pop(bytes, piece) else { break };
            popped = true;
            if state.queue.has_fallen_behind(&item, now) {
                self.take_turns(state);
            }
            if state.queue.is_too_late(&item, capacity, now) {
                state.slots.abandon(&item);
                self.drop_locked(state, &item, DropReason::Expired);
            } else if !self.is_current_release() && item.slice.has_arrays() {
                self.send_as_json(state, item, now);
            } else if item.slice.is_requests() {
                self.send_requests(state, item, piece, now);
            } else {
                self.send(state, item, piece, now);
            }
        }
        popped
    }

    /// Sends a run that has just left the queue, or the next `piece` bytes of it.
    #[inline]
    fn send(&self, state: &mut State, item: Forwarded, piece: usize, now: Instant) {
        if item.bytes() > piece || item.has_started() {
            self.send_piece(state, item, piece, now);
        } else {
            self.send_run(state, item, now);
        }
    }

    /// Until its last piece, a run goes back into the queue. So it is counted once, like any queued run, if it is dropped.
    #[inline(never)]
    fn send_piece(&self, state: &mut State, mut item: Forwarded, piece: usize, now: Instant) {
        let packed = item.slice.packed().cloned();
        let body = packed.unwrap_or_else(|| item.slice.run().entries.slice_ref(item.slice.block()));
        if !item.has_started() {
            let slot = if body.len() > piece { state.slots.take() } else { None };
            let Some(slot) = slot else { return self.send_run(state, item, now) };
            item.slot = slot;
        }

        let header = PieceHeader { slot: item.slot, total: body.len() as u32, offset: item.sent };
        let mut data = body.slice(item.sent as usize..);
        data.truncate(piece);
        item.sent += data.len() as u32;
        state.in_flight.push(Sent::Piece(header, data));
        self.shared.metrics.forwarded_pieces.inc();

        if item.sent < header.total {
            self.take_turns(state);
            state.queue.put_back(item);
        } else {
            state.slots.release(item.slot);
            self.send_run(state, item, now);
        }
    }

    #[inline]
    fn send_run(&self, state: &mut State, item: Forwarded, now: Instant) {
        let messages = item.messages() as u64;
        if !sinew_topic::is_internal(item.slice.run().topic.as_str()) {
            state.forwarded += messages;
            self.shared.metrics.forwarded.inc_by(messages);
        }
        let token = item.slice.awaited().map_or(0, |ack| {
            let (ack, expected, share) = (Arc::clone(ack), item.expected(), self.failover_copy(&item));
            state.pending_acks.open(PendingAck { ack, expected, share }, now)
        });
        state.in_flight.push(Sent::Run(item, token));
    }

    /// Adds this node to the reply addresses, and sends the run.
    #[inline(never)]
    fn send_requests(&self, state: &mut State, mut item: Forwarded, piece: usize, now: Instant) {
        if let Some(node) = self.shared.node.get().filter(|_| !item.has_started()) {
            let max_headers = self.shared.forwarding.limits.entry.headers;
            item.slice = reply::with_prefix(&item.slice, *node, max_headers, &self.shared.budget);
        }
        self.send(state, item, piece, now);
    }

    /// Sends a run with arrays to a node that does not read them. Its parts go whole, because one that is put back for
    /// its next piece would be overtaken by the others.
    #[cold]
    fn send_as_json(&self, state: &mut State, item: Forwarded, now: Instant) {
        for part in item.slice.json_parts() {
            let forwarded = |slice| Forwarded::new(slice, Arc::clone(&item.to));
            match self.shared.as_json(part).map(forwarded).map_err(forwarded) {
                Ok(part) if part.slice.is_requests() => self.send_requests(state, part, usize::MAX, now),
                Ok(part) => self.send_run(state, part, now),
                Err(part) => self.drop_locked(state, &part, DropReason::NoJsonForm),
            }
        }
    }

    /// The acked shares of a run, kept for other members in case the node is lost before it confirms them.
    fn failover_copy(&self, item: &Forwarded) -> Option<Box<Forwarded>> {
        let is_kept = item.slice.is_acked() && !item.to.groups.as_groups().is_empty() && !self.shared.is_memory_short();
        is_kept.then(|| Box::new(item.in_groups()))
    }

    /// Handles a [`MeshControl::ForwardAck`]. Fails if it acknowledges more frames than were sent.
    pub(crate) fn acknowledged(self: &Arc<Self>, received: u64) -> Result<(), Overgranted> {
        let mut state = self.state.lock();
        state.in_flight.acknowledge(received)?;
        if !state.has_reports() && state.controls.is_empty() && state.in_flight.controls() == 0 {
            state.losses.were_reported();
        }
        self.after_push(state);
        Ok(())
    }

    /// Schedules an acknowledgement of `received` frames, if a link is up.
    pub(crate) fn owe_ack(self: &Arc<Self>, received: u64) {
        let mut state = self.state.lock();
        if state.link.is_some() {
            state.owed_ack = Some(received);
            self.after_push(state);
        }
    }

    /// If there is something to send, schedules the node in its link's outgoing queue, or requests a link.
    fn after_push(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        self.update_accounting(&mut state);
        let Some(link) = &state.link else {
            let work = state.is_pending();
            drop(state);
            if work {
                self.work.notify_one();
            }
            return;
        };
        if state.has_work(link) && !state.backlog.scheduled {
            let outgoing = Arc::clone(&link.outgoing);
            state.backlog.scheduled = true;
            drop(state);
            outgoing.schedule(Arc::<Self>::clone(self));
        }
    }

    /// Updates the load and the memory charged for the queue's tables.
    fn update_accounting(&self, state: &mut State) {
        let memory = state.queue.memory() + state.in_flight.memory();
        state.backlog.charge(memory, &self.shared.budget);
        self.load.set(match state.backlog.closed || self.is_away() || !state.queue.has_room() {
            true => Load::FULL,
            false => state.queue.bytes() as u64 + state.in_flight.bytes(),
        });
    }
}

impl State {
    /// Set if the node has put the publisher on hold, and this run has to wait for that.
    fn hold_of(&mut self, item: &Forwarded) -> Option<&mut OnHold> {
        if self.held.is_empty() {
            return None;
        }

        self.held.get_mut(&*item.slice.run().origin).filter(|held| held.stops(item))
    }

    fn count_past_hold(&mut self, item: &Forwarded, count: fn(&mut OnHold, &Forwarded)) {
        if !self.held.is_empty()
            && let Some(held) = self.held.get_mut(&*item.slice.run().origin)
        {
            count(held, item);
        }
    }

    /// Whether anything is unsent or unacknowledged.
    fn is_pending(&self) -> bool {
        !self.backlog.closed
            && (!self.queue.is_empty()
                || self.in_flight.frames() > 0
                || !self.controls.is_empty()
                || self.has_reports())
    }

    /// Whether missed counts or intervals wait to be turned into frames.
    fn has_reports(&self) -> bool {
        !self.missed.is_empty() || self.requested.has_unsent()
    }

    fn has_work(&self, link: &CurrentLink) -> bool {
        self.owed_ack.is_some()
            || self.slots.has_abandoned()
            || !self.in_flight.all_written()
            || !self.controls.is_empty()
            || (self.has_reports() && self.in_flight.controls() < MAX_REPORTS)
            || (!self.queue.is_empty() && self.in_flight.bytes() < link.window)
    }

    /// Lifts all holds. Returns the publishers that wait for a release or for room.
    fn release_all(&mut self) -> Vec<Arc<Notify>> {
        let held = std::mem::take(&mut self.held).into_values();
        held.flat_map(|mut held| held.waiters.take()).chain(self.backlog.waiters.take()).collect()
    }
}

impl Source for Remote {
    fn write(&self, to: &Outgoing, now: Instant, max_bytes: usize, batch: &mut WriteBatch) -> bool {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        // The writer of a replaced link gets nothing.
        let Some(up) = state.link.take_if(|up| std::ptr::eq(&*up.outgoing, to)) else { return false };
        let until = batch.gathered() + max_bytes;
        if let Some(received) = state.owed_ack.take() {
            encode_mesh(&MeshControl::ForwardAck { received }, batch.head());
        }
        let mut popped = false;
        while batch.gathered() < until || state.in_flight.completes_next() {
            if state.in_flight.all_written() {
                let room = until - batch.gathered();
                popped |= self.refill(state, &up, now, room, batch.capacity);
            }
            match state.in_flight.write_next() {
                Some(Sent::Run(item, token)) => {
                    encode_forward(item, *token, self.is_current_release.load(Ordering::Relaxed), now, batch);
                }
                Some(Sent::Piece(header, data)) => {
                    header.encode(data.len(), batch.head());
                    batch.body(data.len(), |out| out.extend_from_slice(data), || data.clone());
                }
                Some(Sent::Control(control)) => encode_mesh(control, batch.head()),
                // `link_up` has removed all abandoned runs.
                Some(Sent::Abandoned(_)) | None => break,
            }
        }
        if state.queue.is_empty() {
            state.backlog.lagging = false;
        }
        let again = state.has_work(&up);
        state.backlog.scheduled = again;
        state.link = Some(up);
        self.update_accounting(state);
        let waiters = if popped { state.backlog.waiters.take() } else { Vec::new() };
        drop(guard);
        wake_all(waiters);
        again
    }
}
