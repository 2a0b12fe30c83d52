use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use sinew_membership::Record;
use sinew_pubsub::{Inbound, Remote};
use sinew_services::calls::Calls;
use sinew_wire::PeerId;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::realm::info::{Blocked, LinkInfo};
use crate::realm::seat::{Gone, Lease, Seat};

/// Another node of the realm, from the moment the membership says that it is up until it says that it is gone.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) peer: PeerId,
    pub(crate) epoch: u64,
    pub(crate) since: Instant,
    /// The newest that it has signed.
    pub(crate) record: ArcSwap<Record>,
    /// What is to be forwarded to it.
    pub(crate) remote: Arc<Remote>,
    pub(crate) calls: Calls,
    /// Calls wait for a link to it.
    called: AtomicBool,
    calling: Notify,
    /// It does not answer the membership.
    pub(crate) suspect: AtomicBool,
    /// The membership has it for gone.
    pub(crate) gone: CancellationToken,
    /// It has said so itself.
    pub(crate) left: AtomicBool,
    pub(crate) activity: Activity,
    pub(crate) traffic: Traffic,
    /// For listings.
    pub(crate) link: Mutex<Option<LinkInfo>>,
    /// How often in a row one of its addresses answered, and ended the link before the hello was answered.
    pub(crate) cut_short: AtomicU32,
    /// The dials since the last link, all of which failed.
    pub(crate) failed: Mutex<Option<Failed>>,
    /// What is taken of it, by one link at a time.
    seat: Arc<Seat>,
}

/// What went over the links with a node, all of them together. What was forwarded to it is counted by its remote.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) received_messages: AtomicU64,
    pub(crate) sent_bytes: AtomicU64,
    pub(crate) received_bytes: AtomicU64,
}

/// What links report of their traffic, read by the pool.
#[derive(Debug)]
pub(crate) struct Activity {
    start: Instant,
    /// Milliseconds after `start`.
    last: AtomicU64,
    /// Microseconds; 0 before the first measurement.
    rtt: AtomicU64,
}

impl Activity {
    fn new(start: Instant) -> Self {
        Self { start, last: AtomicU64::new(0), rtt: AtomicU64::new(0) }
    }

    /// There was traffic; keep-alive does not count.
    pub(crate) fn touch(&self, now: Instant) {
        let millis = now.saturating_duration_since(self.start).as_millis() as u64;
        self.last.fetch_max(millis, Ordering::Relaxed);
    }

    pub(crate) fn last(&self) -> Instant {
        self.start + Duration::from_millis(self.last.load(Ordering::Relaxed))
    }

    pub(crate) fn measured(&self, rtt: Duration) {
        self.rtt.store((rtt.as_micros() as u64).max(1), Ordering::Relaxed);
    }

    pub(crate) fn rtt(&self) -> Option<Duration> {
        let micros = self.rtt.load(Ordering::Relaxed);
        (micros > 0).then(|| Duration::from_micros(micros))
    }
}

/// Dials in a row that came to nothing.
#[derive(Debug, Clone)]
pub(crate) struct Failed {
    since: Instant,
    last: Instant,
    reason: String,
}

/// How long a link counts as wanted after the last try. Longer than the longest pause between two tries.
const WANTED: Duration = Duration::from_secs(35);

/// How long a node that says an earlier epoch than its record has to make a new record.
const RENEWAL: Duration = Duration::from_millis(500);

impl Node {
    pub(crate) fn new(record: Arc<Record>, remote: Arc<Remote>, inbound: Inbound, calls: Calls) -> Arc<Self> {
        Self::with(record, remote, Seat::new(inbound), calls)
    }

    /// The same incarnation, which was away for a while: what was sent and taken counts on.
    pub(crate) fn back(&self, record: Arc<Record>) -> Arc<Self> {
        Self::with(record, Arc::clone(&self.remote), Arc::clone(&self.seat), self.calls.clone())
    }

    fn with(record: Arc<Record>, remote: Arc<Remote>, seat: Arc<Seat>, calls: Calls) -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Self {
            peer: record.info.peer,
            epoch: record.info.epoch,
            since: now,
            record: ArcSwap::new(record),
            remote,
            calls,
            called: AtomicBool::new(false),
            calling: Notify::new(),
            suspect: AtomicBool::new(false),
            gone: CancellationToken::new(),
            left: AtomicBool::new(false),
            activity: Activity::new(now),
            traffic: Traffic::default(),
            link: Mutex::default(),
            cut_short: AtomicU32::new(0),
            failed: Mutex::default(),
            seat,
        })
    }

    /// Whether this is the incarnation that says this epoch of itself on a link.
    ///
    /// Usually the two are equal. A node whose clock went back says an earlier one until it has heard of its former record,
    /// and takes the place of this one then. Nodes of the first release go on saying it.
    pub(crate) async fn is_incarnation(&self, said: u64) -> bool {
        match said.cmp(&self.epoch) {
            std::cmp::Ordering::Equal => true,
            std::cmp::Ordering::Greater => false,
            std::cmp::Ordering::Less => tokio::time::timeout(RENEWAL, self.gone.cancelled()).await.is_err(),
        }
    }

    /// Whether something waits for the node, or for its answer: such a link is not closed to make room.
    pub(crate) fn is_busy(&self) -> bool {
        !self.remote.is_idle() || self.has_calls()
    }

    /// Whether calls to or from the node are under way.
    pub(crate) fn has_calls(&self) -> bool {
        self.calls.busy_with(&self.peer)
    }

    pub(crate) fn dial_failed(&self, reason: String, now: Instant) {
        let mut failed = self.failed.lock();
        let since = failed.as_ref().map_or(now, |before| before.since);
        *failed = Some(Failed { since, last: now, reason });
    }

    /// Why there is no link, while one is wanted: something waits for it, or a call has failed for want of it a short while ago.
    pub(crate) fn blocked(&self) -> Option<Blocked> {
        let Failed { since, last, reason } = self.failed.lock().clone()?;
        let wanted = last.elapsed() < WANTED || self.is_busy();
        wanted.then_some(Blocked { peer: self.peer, since, reason })
    }

    /// Calls wait for a link to it.
    pub(crate) fn call(&self) {
        self.called.store(true, Ordering::Release);
        self.calling.notify_one();
    }

    /// There is a link now, or the calls have been told that there will be none. Returns whether some had waited.
    pub(crate) fn called(&self) -> bool {
        self.called.swap(false, Ordering::AcqRel)
    }

    /// Waits until a link to it is wanted. Cancel safe.
    pub(crate) async fn has_work(&self) {
        let calling = async {
            while !self.called.load(Ordering::Acquire) {
                self.calling.notified().await;
            }
        };
        tokio::select! {
            () = calling => {}
            () = self.remote.has_work() => {}
        }
    }

    /// Waits until no other link is the one with the node. To be dropped when the link's reader and writer have stopped.
    pub(crate) async fn lease(&self) -> Result<Lease, Gone> {
        tokio::select! {
            () = self.gone.cancelled() => Err(Gone),
            lease = self.seat.lease() => lease,
        }
    }

    /// It will not come back as it was: waits until its last link has ended, and what it had sent is delivered.
    pub(crate) async fn retire(&self) {
        self.seat.close().await;
    }
}
