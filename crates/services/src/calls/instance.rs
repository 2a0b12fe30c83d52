//! A provider of this node, and the calls that wait for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_core::Overflow;
use sinew_wire::ProviderHealth;

use crate::calls::link::Link;
use crate::calls::pace::{Pace, Spent};
use crate::calls::table::CallId;

/// Bounds of the time after which an overloaded provider is tried again.
const RETRY: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(5));

/// One instance of a procedure whose provider is a client of this node.
#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) id: u64,
    pub(crate) name: Arc<str>,
    pub(crate) session: u64,
    pub(crate) lease: u32,
    pub(crate) link: Arc<Link>,
    concurrency: AtomicUsize,
    health: AtomicU8,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    running: usize,
    queue: Overflow<Waiting>,
    closed: bool,
    pace: Pace,
}

/// A call in the queue of an instance.
#[derive(Debug, Clone, Copy)]
struct Waiting {
    call: (CallId, u8),
    deadline: Instant,
}

/// What becomes of a call that comes to an instance.
#[derive(Debug)]
pub(crate) enum Admission {
    /// It has a place: hand it over.
    Start,
    /// It waits under this ticket; another one was given up for it.
    Queued { ticket: u64, given_up: Option<(CallId, u8)> },
    /// It would wait for too long.
    Overloaded,
    /// The instance takes no calls any more.
    Closed,
}

/// What follows when a call leaves its place at an instance.
#[derive(Debug, Default)]
pub(crate) struct Done {
    /// The next one, which takes its place.
    pub(crate) next: Option<(CallId, u8)>,
    /// Those that would wait beyond their deadlines, as is known now. They don't wait any more.
    pub(crate) late: Vec<(CallId, u8)>,
}

/// How much an instance has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) running: usize,
    pub(crate) queued: usize,
}

impl Instance {
    pub(crate) fn new(
        (id, lease): (u64, u32),
        (name, session): (Arc<str>, u64),
        link: Arc<Link>,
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
            state: Mutex::new(State { running: 0, queue, closed: false, pace: Pace::new(now) }),
        }
    }

    pub(crate) fn admit(&self, call: (CallId, u8), priority: u8, deadline: Instant, now: Instant) -> Admission {
        let mut state = self.state.lock();
        if state.closed {
            return Admission::Closed;
        }
        let concurrency = self.concurrency();
        if state.running < concurrency {
            state.running += 1;
            state.pace.started(now);
            return Admission::Start;
        }
        // With some room: an answer that comes too late was work for nothing.
        let left = deadline.saturating_duration_since(now);
        if state.pace.until_answered(state.queue.len(), concurrency) > left / 4 * 3 {
            return Admission::Overloaded;
        }
        let (ticket, given_up) = state.queue.push(priority, Waiting { call, deadline });
        match given_up.map(|waiting| waiting.call) {
            Some(itself) if itself == call => Admission::Overloaded,
            given_up => Admission::Queued { ticket, given_up },
        }
    }

    /// A call that was handed over has ended.
    pub(crate) fn done(&self, spent: Spent, now: Instant) -> Done {
        let mut state = self.state.lock();
        let has_slowed = state.pace.ended(spent);
        let next = self.pass(&mut state, now);
        let late = if has_slowed { self.late(&mut state, now) } else { Vec::new() };
        Done { next, late }
    }

    /// A place was not taken by the call that had it: the next one gets it.
    pub(crate) fn pass_on(&self, now: Instant) -> Option<(CallId, u8)> {
        self.pass(&mut self.state.lock(), now)
    }

    fn pass(&self, state: &mut State, now: Instant) -> Option<(CallId, u8)> {
        let has_place = state.running <= self.concurrency();
        let next = if has_place { state.queue.pop() } else { None };
        match next {
            Some(_) => state.pace.started(now),
            None => state.running = state.running.saturating_sub(1),
        }
        next.map(|waiting| waiting.call)
    }

    /// The next call that waits, if there is a place for it.
    pub(crate) fn next(&self, now: Instant) -> Option<(CallId, u8)> {
        let mut state = self.state.lock();
        let next = if state.running < self.concurrency() { state.queue.pop() } else { None }?;
        state.running += 1;
        state.pace.started(now);
        Some(next.call)
    }

    /// Takes those out of the queue whose turn will not come before their deadlines, as far as is known by now.
    pub(crate) fn take_late(&self, now: Instant) -> Vec<(CallId, u8)> {
        let mut state = self.state.lock();
        if state.pace.may_look(now) { self.late(&mut state, now) } else { Vec::new() }
    }

    fn late(&self, state: &mut State, now: Instant) -> Vec<(CallId, u8)> {
        let State { queue, pace, .. } = state;
        let concurrency = self.concurrency();
        pace.looked(now);
        let is_late = |ahead, waiting: &Waiting| {
            pace.until_answered_as_it_seems(ahead, concurrency, now) > waiting.deadline.saturating_duration_since(now)
        };
        queue.extract(is_late).into_iter().map(|waiting| waiting.call).collect()
    }

    /// A call does not wait any more.
    pub(crate) fn unqueue(&self, ticket: u64) {
        self.state.lock().queue.remove(ticket);
    }

    /// Takes no calls any more, and gives those that waited.
    pub(crate) fn close(&self) -> Vec<(CallId, u8)> {
        let mut state = self.state.lock();
        state.closed = true;
        state.queue.drain().map(|waiting| waiting.call).collect()
    }

    pub(crate) fn load(&self) -> Load {
        let state = self.state.lock();
        Load { running: state.running, queued: state.queue.len() }
    }

    /// When it is worth trying again, in milliseconds.
    pub(crate) fn retry_after_ms(&self, now: Instant) -> u32 {
        let state = self.state.lock();
        let wait = state.pace.until_begun_as_it_seems(state.queue.len(), self.concurrency(), now);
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
