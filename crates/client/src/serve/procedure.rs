use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, Ordering};

use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_wire::call::Flags;
use sinew_wire::rollout::DEFAULT_WEIGHT;
use sinew_wire::{Control, PeerId, ProviderHealth};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::calls::pipe::Pipe;
use crate::clock::wait_for;
use crate::schema::Schema;

/// A call as its provider sees it.
pub(crate) type ProviderPipe = Pipe<ServeEnd>;

/// How a call has ended for its provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServeEnd {
    /// It was answered.
    Answered,
    /// The caller cancelled it.
    Cancelled,
    /// The link was lost.
    Lost,
    /// Its deadline has passed.
    TimedOut,
    /// The application withdrew the procedure.
    Withdrawn,
    /// An item from the caller exceeds `max_call_bytes`.
    TooLarge,
}

/// A call to be executed.
#[derive(Debug)]
pub(crate) struct IncomingCall {
    pub(crate) pipe: Arc<ProviderPipe>,
    pub(crate) lease: u32,
    pub(crate) flags: Flags,
    /// `None` for an endless stream.
    pub(crate) until: Option<Instant>,
    pub(crate) caller: PeerId,
    pub(crate) login: Option<String>,
    pub(crate) hides_failures: bool,
    /// Credit beyond the initial window, granted when the handler starts reading.
    pub(crate) extra_credit: u32,
    pub(crate) headers: Bytes,
    /// The argument, or the first part of it.
    pub(crate) body: Bytes,
}

impl IncomingCall {
    /// Whether the node would send the call to another provider. Any other call would fail if it were returned.
    const fn can_move(&self) -> bool {
        self.flags.contains(Flags::MOVABLE)
    }
}

/// What the handler of a procedure can do. The node is told none of this.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Handling {
    /// The handler accepts a stream from the caller.
    pub(crate) streams: bool,
    /// It accepts streams without a deadline.
    pub(crate) endless: bool,
    /// It decides for each such stream whether to accept it.
    pub(crate) accepts_late: bool,
    /// It may keep its slot after the call has ended.
    pub(crate) holds_slots: bool,
}

/// Spawns a worker task with its first call.
pub(crate) type Spawn = Box<dyn Fn(Arc<Procedure>, IncomingCall) + Send + Sync>;

/// A procedure that is served here, and its calls.
pub(crate) struct Procedure {
    concurrency: usize,
    pub(crate) handling: Handling,
    pub(crate) schema: Option<Schema>,
    /// The description for those who ask, if the metadata has none.
    pub(crate) default_about: Option<String>,
    weight: AtomicU16,
    health: AtomicU8,
    is_stopping: AtomicBool,
    stops_at_signal: AtomicBool,
    calls: Mutex<ActiveCalls>,
    /// Notified when the last call ends.
    idle: Notify,
    start: Spawn,
}

#[derive(Debug, Default)]
struct ActiveCalls {
    /// The occupied slots.
    running: usize,
    /// The occupied slots whose call has ended.
    held: usize,
    /// Holds at most `concurrency` calls. The node queues any more.
    waiting: VecDeque<IncomingCall>,
}

impl ActiveCalls {
    fn count(&self) -> usize {
        self.running.saturating_sub(self.held) + self.waiting.len()
    }
}

/// The result of [`Procedure::admit`].
#[derive(Debug)]
pub(crate) enum Admitted {
    /// Pass the call to [`Procedure::start`].
    Spawn(IncomingCall),
    /// The call was queued.
    Waits,
    /// The call would wait for a held slot, so it goes back to the node.
    Returned,
    /// The queue is full.
    Overloaded,
}

impl Procedure {
    pub(crate) fn new(concurrency: u32, handling: Handling, start: Spawn) -> Self {
        Self {
            concurrency: concurrency as usize,
            handling,
            schema: None,
            default_about: None,
            weight: AtomicU16::new(DEFAULT_WEIGHT),
            health: AtomicU8::new(ProviderHealth::Good as u8),
            is_stopping: AtomicBool::new(false),
            stops_at_signal: AtomicBool::new(false),
            calls: Mutex::default(),
            idle: Notify::new(),
            start,
        }
    }

    /// The weight that the application or an operator has set.
    pub(crate) fn weight(&self) -> u16 {
        self.weight.load(Ordering::Relaxed)
    }

    pub(crate) fn set_weight(&self, weight: u16) {
        self.weight.store(weight, Ordering::Relaxed);
    }

    /// The health that the application has set.
    pub(crate) fn health(&self) -> ProviderHealth {
        ProviderHealth::try_from(self.health.load(Ordering::Relaxed)).unwrap_or_default()
    }

    /// Returns whether the health changed.
    pub(crate) fn set_health(&self, health: ProviderHealth) -> bool {
        self.health.swap(health as u8, Ordering::Relaxed) != health as u8
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    pub(crate) fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn stops_at_signal(&self) -> bool {
        self.stops_at_signal.load(Ordering::Relaxed)
    }

    pub(crate) fn set_stops_at_signal(&self) {
        self.stops_at_signal.store(true, Ordering::Relaxed);
    }

    /// The number of running and queued calls.
    pub(crate) fn open_calls(&self) -> usize {
        self.calls.lock().count()
    }

    /// Starts, queues or refuses an incoming call.
    pub(crate) fn admit(&self, call: IncomingCall) -> Admitted {
        let mut calls = self.calls.lock();
        if calls.running < self.concurrency {
            calls.running += 1;
            return Admitted::Spawn(call);
        }
        // It would wait for streams that may never end.
        if call.until.is_none() {
            return Admitted::Overloaded;
        }
        if calls.held > 0 && call.can_move() {
            return Admitted::Returned;
        }
        if calls.waiting.len() >= self.concurrency {
            // Ended calls may still be queued here, although the node has already reused their slots.
            calls.waiting.retain(|waiting| !waiting.pipe.has_ended());
        }
        if calls.waiting.len() < self.concurrency {
            calls.waiting.push_back(call);
            return Admitted::Waits;
        }
        Admitted::Overloaded
    }

    /// Starts the task that executes a call that was admitted.
    pub(crate) fn start(self: &Arc<Self>, call: IncomingCall) {
        (self.start)(Arc::clone(self), call);
    }

    /// Returns a worker's next call. After `None` the worker must exit.
    pub(crate) fn next(&self) -> Option<IncomingCall> {
        let mut calls = self.calls.lock();
        if let Some(next) = calls.waiting.pop_front() {
            return Some(next);
        }
        calls.running = calls.running.saturating_sub(1);
        let idle = calls.running == calls.held;
        drop(calls);
        if idle {
            self.idle.notify_waiters();
        }
        None
    }

    /// The number of slots that are held by the handlers of calls that have ended.
    pub(crate) fn held(&self) -> u32 {
        self.calls.lock().held.try_into().unwrap_or(u32::MAX)
    }

    /// Counts a worker's slot as held, and takes the waiting calls that can go to another provider.
    pub(crate) fn hold(&self) -> VecDeque<IncomingCall> {
        let mut calls = self.calls.lock();
        calls.held += 1;

        let open = calls.waiting.drain(..).filter(|call| !call.pipe.has_ended());
        let (returned, kept) = open.partition(IncomingCall::can_move);
        calls.waiting = kept;
        drop(calls);

        self.idle.notify_waiters();
        returned
    }

    /// Counts a held slot as that of an ordinary worker again.
    pub(crate) fn release(&self) {
        let mut calls = self.calls.lock();
        calls.held = calls.held.saturating_sub(1);
    }

    /// Waits until there are no calls. A held slot does not count, because its handler may never return. Cancel safe.
    pub(crate) async fn idle(&self) {
        let is_idle = |calls: &ActiveCalls| {
            // While all slots are held, no worker removes the calls that have ended in the queue.
            calls.running == calls.held && calls.waiting.iter().all(|call| call.pipe.has_ended())
        };
        wait_for(&self.idle, || is_idle(&self.calls.lock()).then_some(())).await;
    }
}

debug_fields!(Procedure, concurrency);

/// The served procedures by lease number, and their open calls by the node's call number.
#[derive(Debug, Default)]
pub(crate) struct ServedTable {
    pub(crate) procedures: HashMap<u32, Arc<Procedure>>,
    pub(crate) open: HashMap<u64, ServedEntry>,
    /// By the number of the lease with which the procedure was first served.
    pub(crate) stopping: HashMap<u32, Stopping>,
}

/// A procedure that is stopping, and can still be served again for the handlers that use it.
#[derive(Debug)]
pub(crate) struct Stopping {
    pub(crate) name: String,
    /// The node has confirmed that it sends no further calls.
    pub(crate) is_withdrawn: bool,
}

#[derive(Debug)]
pub(crate) struct ServedEntry {
    pub(crate) pipe: Arc<ProviderPipe>,
    pub(crate) lease: u32,
    /// `None` for an endless stream that was accepted.
    pub(crate) until: Option<Instant>,
    /// The procedures of this client that the handler has called.
    pub(crate) uses: Vec<String>,
}

impl ServedTable {
    /// The frames that report unhealthy procedures to a new node.
    pub(crate) fn health_frames(&self) -> impl Iterator<Item = Control> {
        let healths = self.procedures.iter().map(|(lease, procedure)| (*lease, procedure.health()));
        healths
            .filter(|(_, health)| *health != ProviderHealth::Good)
            .map(|(lease, health)| Control::ServeHealth { lease, health })
    }

    /// Ends all calls, because the link was lost.
    pub(crate) fn abandon(&mut self) {
        for call in self.open.drain().map(|(_, call)| call) {
            call.pipe.end(ServeEnd::Lost);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(number: u64) -> IncomingCall {
        IncomingCall {
            pipe: Arc::new(Pipe::new(number, 1, false, Default::default(), 0)),
            lease: 1,
            flags: Flags::default(),
            until: Some(Instant::now()),
            caller: PeerId::from_public_key([1; 32]),
            login: None,
            hides_failures: false,
            extra_credit: 0,
            headers: Bytes::new(),
            body: Bytes::new(),
        }
    }

    #[test]
    fn cancelled_calls_do_not_fill_the_queue() {
        let procedure = Procedure::new(2, Handling::default(), Box::new(|_, _| {}));
        assert!(matches!(procedure.admit(call(0)), Admitted::Spawn(_)));
        assert!(matches!(procedure.admit(call(1)), Admitted::Spawn(_)));
        let waiting = [call(2), call(3)];
        let pipes = waiting.each_ref().map(|call| Arc::clone(&call.pipe));
        for call in waiting {
            assert!(matches!(procedure.admit(call), Admitted::Waits));
        }
        assert!(matches!(procedure.admit(call(4)), Admitted::Overloaded));
        pipes[0].end(ServeEnd::Cancelled);
        assert!(matches!(procedure.admit(call(5)), Admitted::Waits));
        assert!(matches!(procedure.admit(call(6)), Admitted::Overloaded));
        let next = [procedure.next(), procedure.next()].map(|call| call.expect("waits").pipe.call);
        assert_eq!(next, [3, 5]);
    }
}
