//! A local provider and its queue of calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_wire::ProviderHealth;

use crate::calls::id::Attempt;
use crate::calls::link::CallLink;
use crate::calls::queue::{Place, Queue, Waiting};
use crate::calls::service_time::{ServiceTime, TimeSample};
use crate::calls::sticky::KeyHash;
use crate::calls::tally::Tally;
use crate::calls::wants::{Asker, Grant, Wants};

/// Minimum and maximum retry delay suggested to callers of an overloaded provider.
const RETRY: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(5));

/// A busy provider takes no call from another queue that has waited for less than this.
const MIN_OVERDUE: Duration = Duration::from_millis(50);

/// One instance of a procedure whose provider is a client of this node.
#[derive(Debug)]
pub(crate) struct LocalProvider {
    pub(crate) id: u64,
    pub(crate) name: Arc<str>,
    pub(crate) session: u64,
    pub(crate) lease: u32,
    pub(crate) link: Arc<CallLink>,
    /// The endless streams that it has accepted.
    pub(crate) streams: Tally,
    /// The most calls that the node lets it run at once, without those streams.
    concurrency: AtomicUsize,
    /// The most handlers that it runs at once, for calls and streams together.
    slots: AtomicUsize,
    health: AtomicU8,
    idempotent: AtomicBool,
    version: Mutex<Option<String>>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    running: usize,
    /// Slots with handlers that are still running, although their calls have ended.
    held: usize,
    queue: Queue,
    wants: Wants,
    closed: bool,
    service_time: ServiceTime,
}

/// A call that asks a provider for a slot.
#[derive(Debug)]
pub(crate) struct Applicant {
    pub(crate) attempt: Attempt,
    pub(crate) priority: u8,
    pub(crate) key: Option<KeyHash>,
    pub(crate) deadline: Instant,
    pub(crate) is_endless: bool,
    /// The caller's node, if the call comes from another queue to take up an offer.
    pub(crate) offered_to: Option<Asker>,
}

/// The result of offering a call to a provider.
#[derive(Debug)]
pub(crate) enum Admission {
    /// The call has a slot and can be dispatched.
    Start,
    /// The call is queued, and may have evicted another one.
    Queued { ticket: u64, evicted: Option<Attempt> },
    /// The queue is full.
    Full,
    /// The call would miss its deadline.
    TooLate,
    /// The call is an endless stream, and would wait for other streams that may never end.
    FullOfStreams,
    /// The instance takes no calls any more, or is silent.
    Closed,
}

/// The effect of a finished call on the queue.
#[derive(Debug, Default)]
pub(crate) struct Done {
    /// The queued call that gets the free slot.
    pub(crate) next: Option<Attempt>,
    /// Calls removed from the queue because they can no longer meet their deadlines.
    pub(crate) late: Vec<Attempt>,
    pub(crate) offers: Vec<Grant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) running: usize,
    pub(crate) queued: usize,
    /// Slots that endless streams occupy, or handlers whose calls have ended.
    pub(crate) occupied: usize,
}

impl Load {
    pub(crate) const fn total(self) -> usize {
        self.running.saturating_add(self.queued).saturating_add(self.occupied)
    }
}

impl LocalProvider {
    pub(crate) fn new(
        (id, lease): (u64, u32),
        (name, session): (Arc<str>, u64),
        link: Arc<CallLink>,
        concurrency: usize,
        (in_order, more): (usize, usize),
        now: Instant,
    ) -> Self {
        let state = State {
            running: 0,
            held: 0,
            queue: Queue::new(in_order, more),
            wants: Wants::default(),
            closed: false,
            service_time: ServiceTime::new(now),
        };
        Self {
            id,
            name,
            session,
            lease,
            link,
            streams: Tally::default(),
            concurrency: AtomicUsize::new(concurrency),
            slots: AtomicUsize::new(concurrency),
            health: AtomicU8::new(ProviderHealth::Good as u8),
            idempotent: AtomicBool::new(false),
            version: Mutex::default(),
            state: Mutex::new(state),
        }
    }

    pub(crate) fn admit(&self, applicant: &Applicant, now: Instant) -> Admission {
        let &Applicant { attempt: call, priority, key, deadline, is_endless, ref offered_to } = applicant;
        let mut state = self.state.lock();
        if let Some(asker) = offered_to {
            state.wants.settle(asker, 1);
        }

        if state.closed || self.link.is_silent() {
            return Admission::Closed;
        }
        if self.free(&state) > 0 {
            state.running += 1;
            state.service_time.started(now);
            state.queue.started(priority);
            return Admission::Start;
        }
        if is_endless && self.is_full_of_streams() {
            return Admission::FullOfStreams;
        }

        let waiting = Waiting { call, priority, key, since: now, deadline, is_endless };
        let forecast = state.service_time.for_new_call(self.concurrency(), now);
        let place = match offered_to {
            // The call has given up its place in another queue for this offer.
            Some(_) => (!forecast.is_late(0, deadline)).then_some(Place::First),
            None => state.queue.place_for(&waiting, &forecast),
        };
        let Some(place) = place else { return Admission::TooLate };

        match state.queue.push(waiting, place) {
            (_, Some(evicted)) if evicted == call => Admission::Full,
            (ticket, evicted) => Admission::Queued { ticket, evicted },
        }
    }

    /// Frees the slot of a dispatched call that has ended.
    pub(crate) fn done(&self, sample: TimeSample, now: Instant) -> Done {
        let mut state = self.state.lock();
        state.running = state.running.saturating_sub(1);

        let has_slowed = state.service_time.ended(sample);
        let needs_scan = has_slowed || (state.queue.is_contested() && state.service_time.may_scan(now));
        let late = if needs_scan { self.late(&mut state, now) } else { Vec::new() };

        let next = self.take_next(&mut state, now);
        let offers = self.grant(&mut state, next.as_ref(), now);
        Done { next: next.map(|waiting| waiting.call), late, offers }
    }

    /// Passes an unused slot to the next queued call.
    pub(crate) fn pass_on(&self, now: Instant) -> Option<Attempt> {
        let mut state = self.state.lock();
        state.running = state.running.saturating_sub(1);
        self.take_next(&mut state, now).map(|waiting| waiting.call)
    }

    /// Takes the next queued call, if a slot is free.
    pub(crate) fn next(&self, now: Instant) -> Option<Attempt> {
        self.take_next(&mut self.state.lock(), now).map(|waiting| waiting.call)
    }

    fn take_next(&self, state: &mut State, now: Instant) -> Option<Waiting> {
        let next = if self.free(state) > 0 { state.queue.pop() } else { None }?;
        state.running += 1;
        state.service_time.started(now);
        state.queue.started(next.priority);
        Some(next)
    }

    /// How many more calls could start now.
    fn free(&self, state: &State) -> usize {
        let occupied = self.streams.count().saturating_add(state.held);
        let for_calls = self.slots.load(Ordering::Relaxed).saturating_sub(occupied);
        for_calls.min(self.concurrency()).saturating_sub(state.running)
    }

    fn is_full_of_streams(&self) -> bool {
        self.streams.count() >= self.slots.load(Ordering::Relaxed)
    }

    /// Removes the queued endless streams, if other endless streams have taken all slots.
    pub(crate) fn take_excess_streams(&self) -> Vec<Attempt> {
        if !self.is_full_of_streams() {
            return Vec::new();
        }

        self.state.lock().queue.extract(|waiting| waiting.is_endless)
    }

    /// See [`Wants::add`].
    pub(crate) fn want(&self, asker: Asker, calls: u32, waited: Duration, now: Instant) {
        self.state.lock().wants.add(asker, calls, waited, now);
    }

    /// See [`Wants::settle`].
    pub(crate) fn settle(&self, asker: &Asker, slots: u32) {
        self.state.lock().wants.settle(asker, slots);
    }

    /// Offers the free slots to the nodes that want them.
    pub(crate) fn offers(&self, now: Instant) -> Vec<Grant> {
        self.grant(&mut self.state.lock(), None, now)
    }

    /// `started` is the queued call that has just got a slot.
    fn grant(&self, state: &mut State, started: Option<&Waiting>, now: Instant) -> Vec<Grant> {
        if state.wants.is_empty() {
            return Vec::new();
        }

        // A provider whose queue never runs empty must still relieve one that is stuck on a long call. The factor of two
        // keeps calls from moving between queues that advance equally fast.
        let overdue = started.map(|started| {
            let next_slot = state.service_time.expected_wait(0, self.concurrency(), now);
            let wait_here = now.saturating_duration_since(started.since).saturating_add(next_slot);
            wait_here.saturating_mul(2).max(MIN_OVERDUE)
        });

        let takes_calls = self.takes_calls(state);
        let free = if takes_calls { self.free(state) } else { 0 };
        state.wants.grant(free, overdue.filter(|_| takes_calls), now)
    }

    fn takes_calls(&self, state: &State) -> bool {
        !state.closed && !self.link.is_silent() && self.health() != ProviderHealth::Down
    }

    /// How many new calls would start at once.
    pub(crate) fn free_slots(&self) -> usize {
        let state = self.state.lock();
        if self.takes_calls(&state) { self.free(&state) } else { 0 }
    }

    pub(crate) fn set_held(&self, slots: usize) {
        self.state.lock().held = slots;
    }

    /// Removes the queued calls that are expected to miss their deadlines.
    pub(crate) fn take_late(&self, now: Instant) -> Vec<Attempt> {
        let mut state = self.state.lock();
        if state.service_time.may_scan(now) { self.late(&mut state, now) } else { Vec::new() }
    }

    fn late(&self, state: &mut State, now: Instant) -> Vec<Attempt> {
        let forecast = state.service_time.for_queue(self.concurrency(), self.free(state) > 0, now);
        state.service_time.scanned(now);
        state.queue.take_late(&forecast)
    }

    /// Returns whether the call was still in the queue.
    pub(crate) fn unqueue(&self, ticket: u64) -> bool {
        self.state.lock().queue.remove(ticket).is_some()
    }

    /// Stops accepting calls. The queued calls stay.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
    }

    pub(crate) fn take_queued(&self) -> Vec<Attempt> {
        self.state.lock().queue.extract(|_| true)
    }

    pub(crate) fn is_idempotent(&self) -> bool {
        self.idempotent.load(Ordering::Relaxed)
    }

    pub(crate) fn set_idempotent(&self, idempotent: bool) {
        self.idempotent.store(idempotent, Ordering::Relaxed);
    }

    pub(crate) fn has_version(&self, version: &str) -> bool {
        self.version.lock().as_deref() == Some(version)
    }

    pub(crate) fn set_version(&self, version: Option<String>) {
        *self.version.lock() = version;
    }

    pub(crate) fn load(&self) -> Load {
        let state = self.state.lock();
        let occupied = self.streams.count().saturating_add(state.held);
        Load { running: state.running, queued: state.queue.len(), occupied }
    }

    /// The retry delay to suggest to a rejected caller.
    pub(crate) fn retry_after_ms(&self, now: Instant) -> u32 {
        let state = self.state.lock();
        let wait = state.service_time.expected_wait(state.queue.len(), self.concurrency(), now);
        let wait = wait.clamp(RETRY.0, RETRY.1);
        wait.as_millis() as u32
    }

    pub(crate) fn concurrency(&self) -> usize {
        self.concurrency.load(Ordering::Relaxed)
    }

    pub(crate) fn set_concurrency(&self, concurrency: usize, slots: usize) {
        self.concurrency.store(concurrency, Ordering::Relaxed);
        self.slots.store(slots, Ordering::Relaxed);
    }

    pub(crate) fn health(&self) -> ProviderHealth {
        ProviderHealth::try_from(self.health.load(Ordering::Relaxed)).unwrap_or_default()
    }

    pub(crate) fn set_health(&self, health: ProviderHealth) {
        self.health.store(health as u8, Ordering::Relaxed);
    }
}
