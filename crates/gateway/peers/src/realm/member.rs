use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use sinew_membership::Record;
use sinew_pubsub::{Inbound, Remote};
use sinew_services::calls::Calls;
use sinew_wire::{Features, PeerId};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::realm::call_session::CallSlot;
use crate::realm::inbound::{InboundGuard, InboundLock};
use crate::realm::info::{Blocked, LinkInfo};
use crate::realm::questions::Questions;

/// Another node of the realm, for as long as the membership reports it as up.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) peer: PeerId,
    pub(crate) epoch: u64,
    pub(crate) since: Instant,
    /// Its newest signed record.
    pub(crate) record: ArcSwap<Record>,
    /// The queue of messages to forward to it.
    pub(crate) remote: Arc<Remote>,
    pub(crate) calls: Calls,
    /// Keeps the open calls between two links.
    pub(crate) call_slot: Arc<CallSlot>,
    /// Calls wait for a link to it.
    calls_waiting: AtomicBool,
    new_call: Notify,
    pub(crate) questions: Questions,
    /// It does not answer the membership's probes.
    pub(crate) suspect: AtomicBool,
    /// Cancelled when the membership reports it as down.
    pub(crate) gone: CancellationToken,
    /// It left gracefully instead of failing.
    pub(crate) left: AtomicBool,
    pub(crate) activity: Activity,
    pub(crate) alarm: Alarm,
    pub(crate) traffic: Traffic,
    /// The current link, for listings.
    pub(crate) link: Mutex<Option<LinkInfo>>,
    /// The dials since the last link, all of which failed.
    pub(crate) failed: Mutex<Option<FailedDials>>,
    inbound: Arc<InboundLock>,
}

/// Totals over all links to a member. [`Member::remote`] counts the messages sent.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) received_messages: AtomicU64,
    pub(crate) sent_bytes: AtomicU64,
    pub(crate) received_bytes: AtomicU64,
}

/// When a member's link was last used, for the pool, and its round trip.
#[derive(Debug)]
pub(crate) struct Activity {
    start: Instant,
    /// Milliseconds after `start`.
    last: AtomicU64,
    /// The same for messages on reserved topics, which the nodes also send by themselves.
    last_reserved: AtomicU64,
    /// Microseconds; 0 before the first measurement.
    rtt: AtomicU64,
    /// The latest sign of life on the link that the membership has not been told of.
    heard: Mutex<Option<Instant>>,
}

impl Activity {
    fn new(start: Instant) -> Self {
        Self {
            start,
            last: AtomicU64::new(0),
            last_reserved: AtomicU64::new(0),
            rtt: AtomicU64::new(0),
            heard: Mutex::default(),
        }
    }

    /// Records traffic. Keep-alives don't count.
    pub(crate) fn touch(&self, now: Instant) {
        let millis = now.saturating_duration_since(self.start).as_millis() as u64;
        self.last.fetch_max(millis, Ordering::Relaxed);
    }

    pub(crate) fn touch_reserved(&self, now: Instant) {
        let millis = now.saturating_duration_since(self.start).as_millis() as u64;
        self.last_reserved.fetch_max(millis, Ordering::Relaxed);
    }

    pub(crate) fn last(&self) -> Instant {
        self.last_of_clients().max(self.start + Duration::from_millis(self.last_reserved.load(Ordering::Relaxed)))
    }

    /// Like [`Self::last`], without the messages on reserved topics.
    pub(crate) fn last_of_clients(&self) -> Instant {
        self.start + Duration::from_millis(self.last.load(Ordering::Relaxed))
    }

    pub(crate) fn heard(&self, now: Instant) {
        *self.heard.lock() = Some(now);
    }

    pub(crate) fn take_heard(&self) -> Option<Instant> {
        self.heard.lock().take()
    }

    pub(crate) fn measured(&self, rtt: Duration) {
        self.rtt.store((rtt.as_micros() as u64).max(1), Ordering::Relaxed);
    }

    pub(crate) fn rtt(&self) -> Option<Duration> {
        let micros = self.rtt.load(Ordering::Relaxed);
        (micros > 0).then(|| Duration::from_micros(micros))
    }
}

/// Wakes the session of a quiet link, which makes no checks until its next keep-alive.
#[derive(Debug, Default)]
pub(crate) struct Alarm {
    has_rung: AtomicBool,
    notify: Notify,
}

impl Alarm {
    /// Costs a busy link one load.
    pub(crate) fn ring(&self) {
        if !self.has_rung.load(Ordering::SeqCst) && !self.has_rung.swap(true, Ordering::SeqCst) {
            self.notify.notify_one();
        }
    }

    /// Returns whether it has rung since the last call.
    pub(crate) fn reset(&self) -> bool {
        self.has_rung.swap(false, Ordering::SeqCst)
    }

    /// Waits until it has rung. Cancel safe.
    pub(crate) async fn rung(&self) {
        while !self.has_rung.load(Ordering::SeqCst) {
            self.notify.notified().await;
        }
    }
}

/// Consecutive failed dials.
#[derive(Debug, Clone)]
pub(crate) struct FailedDials {
    since: Instant,
    last: Instant,
    reason: String,
}

/// For how long a failed dial keeps the member reported as blocked. Longer than the longest backoff.
const WANTED: Duration = Duration::from_secs(35);

impl Member {
    pub(crate) fn new(record: Arc<Record>, remote: Arc<Remote>, inbound: Inbound, calls: Calls) -> Arc<Self> {
        Self::with(record, remote, InboundLock::new(inbound), calls, CallSlot::new())
    }

    pub(crate) fn features(&self) -> Features {
        Features(self.record.load().info.features)
    }

    /// The entry for the same incarnation after it was unreachable. Queues and frame counts carry over.
    pub(crate) fn back(&self, record: Arc<Record>) -> Arc<Self> {
        Self::with(
            record,
            Arc::clone(&self.remote),
            Arc::clone(&self.inbound),
            self.calls.clone(),
            Arc::clone(&self.call_slot),
        )
    }

    fn with(
        record: Arc<Record>,
        remote: Arc<Remote>,
        inbound: Arc<InboundLock>,
        calls: Calls,
        call_slot: Arc<CallSlot>,
    ) -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Self {
            peer: record.info.peer,
            epoch: record.info.epoch,
            since: now,
            record: ArcSwap::new(record),
            remote,
            calls,
            call_slot,
            calls_waiting: AtomicBool::new(false),
            new_call: Notify::new(),
            questions: Questions::new(),
            suspect: AtomicBool::new(false),
            gone: CancellationToken::new(),
            left: AtomicBool::new(false),
            activity: Activity::new(now),
            alarm: Alarm::default(),
            traffic: Traffic::default(),
            link: Mutex::default(),
            failed: Mutex::default(),
            inbound,
        })
    }

    /// Whether messages or calls are queued or in flight. The pool never evicts a busy link.
    pub(crate) fn is_busy(&self) -> bool {
        !self.remote.is_idle() || self.has_calls() || self.questions.are_open()
    }

    /// Whether calls to or from the node are under way.
    pub(crate) fn has_calls(&self) -> bool {
        self.calls.busy_with(&self.peer)
    }

    pub(crate) fn dial_failed(&self, reason: String, now: Instant) {
        let mut failed = self.failed.lock();
        let since = failed.as_ref().map_or(now, |before| before.since);
        *failed = Some(FailedDials { since, last: now, reason });
        self.questions.dial_failed();
    }

    /// Why there is no link, if one is needed now or was needed recently.
    pub(crate) fn blocked(&self) -> Option<Blocked> {
        let FailedDials { since, last, reason } = self.failed.lock().clone()?;
        let wanted = last.elapsed() < WANTED || self.is_busy();
        wanted.then_some(Blocked { peer: self.peer, since, reason })
    }

    /// Records that calls are waiting for a link to this member.
    pub(crate) fn set_calls_waiting(&self) {
        self.calls_waiting.store(true, Ordering::Release);
        self.new_call.notify_one();
    }

    /// Clears the flag of waiting calls, and returns whether it was set.
    pub(crate) fn take_waiting_calls(&self) -> bool {
        self.calls_waiting.swap(false, Ordering::AcqRel)
    }

    /// Waits until a link to it is wanted. Cancel safe.
    pub(crate) async fn has_work(&self) {
        let new_call = async {
            while !self.calls_waiting.load(Ordering::Acquire) {
                self.new_call.notified().await;
            }
        };
        tokio::select! {
            () = new_call => {}
            () = self.questions.has_work() => {}
            () = self.remote.has_work() => {}
        }
    }

    /// Waits until the previous link has ended. `None` if the member is gone. Drop the guard only after the link's
    /// reader and writer have stopped.
    pub(crate) async fn lock_inbound(&self) -> Option<InboundGuard> {
        tokio::select! {
            () = self.gone.cancelled() => None,
            guard = self.inbound.acquire() => guard,
        }
    }

    /// Ends this incarnation, once its last link has ended and its messages are delivered.
    pub(crate) async fn retire(&self) {
        self.call_slot.close();
        self.inbound.close().await;
    }
}
