//! Detects a dead or stopped node, and that the client itself was stopped.
//!
//! A responsive node causes no extra traffic. The client probes it only if nothing arrives within 250 ms of a write, or
//! if the link has been idle for seconds. The node answers a probe immediately, whereas an ordinary ping waits behind
//! blocked publishes.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use sinew_connection::clock::Stamp;
use sinew_connection::{Liveness, clock};
use sinew_link::{LinkReader, Signs};
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep_until};

/// How soon after a write the node must respond, and the interval between checks while it is silent.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A client counts as frozen if its session is this late for a keep-alive check.
const FREEZE_MARGIN: Duration = Duration::from_secs(1);

/// Notices that the client has not run for a while, as in a serverless function or on a suspended laptop.
///
/// The node may have closed the link meanwhile, and would lose what is written to it. Only the answer to a new probe
/// shows that it has not, because other frames may have been waiting in the socket since before.
#[derive(Debug, Default)]
pub(crate) struct FreezeWatch {
    /// The longest time between two looks of a client that runs.
    max_gap: Duration,
    last_look: Stamp,
    /// The request number of the probe that followed a freeze, until it is answered.
    probe: Option<u32>,
}

impl FreezeWatch {
    /// For a session that looks at least once in each `keep_alive`.
    pub(crate) fn new(keep_alive: Duration) -> Self {
        Self { max_gap: keep_alive + FREEZE_MARGIN, last_look: Stamp::now(), probe: None }
    }

    /// Returns whether the client was frozen since the last look.
    pub(crate) fn look(&mut self) -> bool {
        let before = std::mem::replace(&mut self.last_look, Stamp::now());
        Duration::from_millis(self.last_look.millis().saturating_sub(before.millis())) > self.max_gap
    }

    /// Records the probe that checks the link.
    pub(crate) const fn ask(&mut self, request: u32) {
        self.probe = Some(request);
    }

    /// Records an answer. Returns whether it has ended the check.
    pub(crate) fn answer(&mut self, request: u32) -> bool {
        self.probe.take_if(|probe| *probe == request).is_some()
    }

    pub(crate) const fn is_checking(&self) -> bool {
        self.probe.is_some()
    }
}

/// Signals between the writer and the session.
#[derive(Debug, Default)]
pub(crate) struct WriteActivity {
    /// Something was written since the session's last idle check.
    pub(crate) wrote: AtomicBool,
    /// The link is idle, so the writer may free its spare buffers.
    pub(crate) idle: AtomicBool,
    /// A write got no response.
    unanswered: Notify,
}

/// Runs in the writer, and checks that the node responds after each write.
pub(crate) struct ResponseTimer {
    signs: Signs,
    pub(crate) activity: Arc<WriteActivity>,
    timer: Pin<Box<Sleep>>,
    /// The total of `signs` at the time the timer was started.
    before: Option<u64>,
    /// Whether another write happened after the timer was started.
    more: bool,
}

impl ResponseTimer {
    pub(crate) fn new(signs: Signs, activity: Arc<WriteActivity>) -> Self {
        Self { signs, activity, timer: Box::pin(tokio::time::sleep(CHECK_INTERVAL)), before: None, more: false }
    }

    /// Call this before each write.
    pub(crate) fn write(&mut self) {
        self.activity.wrote.store(true, Ordering::Relaxed);
        if self.before.is_some() {
            self.more = true;
        } else {
            self.start();
        }
    }

    fn start(&mut self) {
        self.before = Some(self.signs.total());
        self.more = false;
        self.timer.as_mut().reset(tokio::time::Instant::now() + CHECK_INTERVAL);
    }

    /// Runs `work`, and meanwhile notifies the session if a write gets no response.
    pub(crate) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        std::future::poll_fn(|cx| {
            if let Poll::Ready(done) = work.as_mut().poll(cx) {
                return Poll::Ready(done);
            }
            while let Some(before) = self.before
                && self.timer.as_mut().poll(cx).is_ready()
            {
                self.before = None;
                if before == self.signs.total() {
                    self.activity.unanswered.notify_one();
                } else if self.more {
                    self.start();
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// The result of [`NodeMonitor::due`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LivenessEvent {
    /// A write got no response, so the session should probe the node.
    Unanswered,
    /// The probe has been unanswered for this long.
    Silent(Duration),
    /// The node has responded.
    Alive,
    /// The node's host reports that the port is closed.
    Gone,
}

/// Runs in the session, and tracks how long a probe has been unanswered.
#[derive(Debug)]
pub(crate) struct NodeMonitor {
    signs: Signs,
    activity: Arc<WriteActivity>,
    liveness: Liveness,
    /// The total of `signs` at the time of the unanswered probe.
    asked: Option<u64>,
    next_check: Instant,
}

impl NodeMonitor {
    pub(crate) fn new(reader: &LinkReader, activity: Arc<WriteActivity>) -> Self {
        let mut liveness = Liveness::default();
        liveness.enable_probe(reader, None);
        Self { signs: reader.signs(), activity, liveness, asked: None, next_check: clock::now() }
    }

    /// Whether a probe is unanswered.
    pub(crate) const fn is_asked(&self) -> bool {
        self.asked.is_some()
    }

    /// Records a probe. `silent` means that a write has already gone unanswered.
    pub(crate) fn ask(&mut self, silent: bool, now: Instant) {
        self.asked = Some(self.signs.total());
        self.liveness.pinged(now);
        self.next_check = now + CHECK_INTERVAL;
        if silent {
            self.liveness.set_probing(true);
        }
    }

    /// Records a sign of life. Returns whether a probe was unanswered.
    pub(crate) fn heard(&mut self) -> bool {
        if self.asked.take().is_none() {
            return false;
        }
        self.liveness.reset();
        true
    }

    /// How long the probe has been unanswered.
    pub(crate) fn silence(&mut self, now: Instant) -> Duration {
        self.liveness.unanswered(now).unwrap_or_default()
    }

    /// The link's round trip.
    pub(crate) fn round_trip(&self) -> Duration {
        self.signs.round_trip()
    }

    /// Bytes received on the link.
    pub(crate) fn bytes(&self) -> u64 {
        self.signs.bytes()
    }

    /// Waits for the next event. Cancel safe.
    pub(crate) async fn due(&mut self) -> LivenessEvent {
        let Some(asked) = self.asked else {
            self.activity.unanswered.notified().await;
            return LivenessEvent::Unanswered;
        };
        let is_closed = tokio::select! {
            () = self.liveness.port_closed() => true,
            () = sleep_until(self.next_check.into()) => false,
        };
        if self.signs.total() != asked {
            self.heard();
            return LivenessEvent::Alive;
        }
        if is_closed {
            return LivenessEvent::Gone;
        }
        let now = clock::now();
        self.next_check = now + CHECK_INTERVAL;
        self.liveness.set_probing(true);
        LivenessEvent::Silent(self.silence(now))
    }
}
