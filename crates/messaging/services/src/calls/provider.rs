//! A local provider and its queue of calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_core::Overflow;
use sinew_wire::ProviderHealth;

use crate::calls::id::Attempt;
use crate::calls::link::CallLink;
use crate::calls::service_time::{ServiceTime, TimeSample};

/// Minimum and maximum retry delay suggested to callers of an overloaded provider.
const RETRY: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(5));

/// One instance of a procedure whose provider is a client of this node.
#[derive(Debug)]
pub(crate) struct LocalProvider {
    pub(crate) id: u64,
    pub(crate) name: Arc<str>,
    pub(crate) session: u64,
    pub(crate) lease: u32,
    pub(crate) link: Arc<CallLink>,
    concurrency: AtomicUsize,
    health: AtomicU8,
    idempotent: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    running: usize,
    queue: Overflow<Waiting>,
    closed: bool,
    service_time: ServiceTime,
}

/// A call in the queue of an instance.
#[derive(Debug, Clone, Copy)]
struct Waiting {
    call: Attempt,
    deadline: Instant,
}

/// The result of offering a call to a provider.
#[derive(Debug)]
pub(crate) enum Admission {
    /// The call has a slot and can be dispatched.
    Start,
    /// The call is queued, and may have evicted another one.
    Queued { ticket: u64, evicted: Option<Attempt> },
    /// The queue is full, or too long for the call's deadline.
    Overloaded,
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
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) running: usize,
    pub(crate) queued: usize,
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
        let queue = Overflow::new(in_order, more);
        Self {
            id,
            name,
            session,
            lease,
            link,
            concurrency: AtomicUsize::new(concurrency),
            health: AtomicU8::new(ProviderHealth::Good as u8),
            idempotent: AtomicBool::new(false),
            state: Mutex::new(State { running: 0, queue, closed: false, service_time: ServiceTime::new(now) }),
        }
    }

    pub(crate) fn admit(&self, call: Attempt, priority: u8, deadline: Instant, now: Instant) -> Admission {
        let mut state = self.state.lock();
        if state.closed || self.link.is_silent() {
            return Admission::Closed;
        }
        let concurrency = self.concurrency();
        if state.running < concurrency {
            state.running += 1;
            state.service_time.started(now);
            return Admission::Start;
        }
        // Keep a margin, because a late answer is wasted work.
        let left = deadline.saturating_duration_since(now);
        if state.service_time.until_answered(state.queue.len(), concurrency) > left / 4 * 3 {
            return Admission::Overloaded;
        }
        let (ticket, evicted) = state.queue.push(priority, Waiting { call, deadline });
        match evicted.map(|waiting| waiting.call) {
            Some(itself) if itself == call => Admission::Overloaded,
            evicted => Admission::Queued { ticket, evicted },
        }
    }

    /// Frees the slot of a dispatched call that has ended.
    pub(crate) fn done(&self, sample: TimeSample, now: Instant) -> Done {
        let mut state = self.state.lock();
        let has_slowed = state.service_time.ended(sample);
        let next = self.pass(&mut state, now);
        let late = if has_slowed { self.late(&mut state, now) } else { Vec::new() };
        Done { next, late }
    }

    /// Passes an unused slot to the next queued call.
    pub(crate) fn pass_on(&self, now: Instant) -> Option<Attempt> {
        self.pass(&mut self.state.lock(), now)
    }

    fn pass(&self, state: &mut State, now: Instant) -> Option<Attempt> {
        let has_slot = state.running <= self.concurrency();
        let next = if has_slot { state.queue.pop() } else { None };
        match next {
            Some(_) => state.service_time.started(now),
            None => state.running = state.running.saturating_sub(1),
        }
        next.map(|waiting| waiting.call)
    }

    /// Takes the next queued call, if a slot is free.
    pub(crate) fn next(&self, now: Instant) -> Option<Attempt> {
        let mut state = self.state.lock();
        let next = if state.running < self.concurrency() { state.queue.pop() } else { None }?;
        state.running += 1;
        state.service_time.started(now);
        Some(next.call)
    }

    /// Removes the queued calls that are expected to miss their deadlines.
    pub(crate) fn take_late(&self, now: Instant) -> Vec<Attempt> {
        let mut state = self.state.lock();
        if state.service_time.may_scan(now) { self.late(&mut state, now) } else { Vec::new() }
    }

    fn late(&self, state: &mut State, now: Instant) -> Vec<Attempt> {
        let State { queue, service_time, .. } = state;
        let concurrency = self.concurrency();
        service_time.scanned(now);
        let is_late = |ahead, waiting: &Waiting| {
            service_time.expected_latency(ahead, concurrency, now) > waiting.deadline.saturating_duration_since(now)
        };
        queue.extract(is_late).into_iter().map(|waiting| waiting.call).collect()
    }

    pub(crate) fn unqueue(&self, ticket: u64) {
        self.state.lock().queue.remove(ticket);
    }

    /// Stops accepting calls and returns the queued ones.
    pub(crate) fn close(&self) -> Vec<Attempt> {
        self.state.lock().closed = true;
        self.take_queued()
    }

    pub(crate) fn take_queued(&self) -> Vec<Attempt> {
        self.state.lock().queue.drain().map(|waiting| waiting.call).collect()
    }

    pub(crate) fn is_idempotent(&self) -> bool {
        self.idempotent.load(Ordering::Relaxed)
    }

    pub(crate) fn set_idempotent(&self, idempotent: bool) {
        self.idempotent.store(idempotent, Ordering::Relaxed);
    }

    pub(crate) fn load(&self) -> Load {
        let state = self.state.lock();
        Load { running: state.running, queued: state.queue.len() }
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

    pub(crate) fn set_concurrency(&self, concurrency: usize) {
        self.concurrency.store(concurrency, Ordering::Relaxed);
    }

    pub(crate) fn health(&self) -> ProviderHealth {
        ProviderHealth::try_from(self.health.load(Ordering::Relaxed)).unwrap_or_default()
    }

    pub(crate) fn set_health(&self, health: ProviderHealth) {
        self.health.store(health as u8, Ordering::Relaxed);
    }
}
