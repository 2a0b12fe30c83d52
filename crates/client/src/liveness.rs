//! Detects a dead or stopped node.
//!
//! A responsive node causes no extra traffic. The client probes it only if nothing arrives within 250 ms of a write, or
//! if the link has been idle for seconds. The node answers a probe immediately, whereas an ordinary ping waits behind
//! blocked publishes.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use sinew_connection::{Liveness, clock};
use sinew_link::{LinkReader, Signs};
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep_until};

/// How soon after a write the node must respond, and the interval between checks while it is silent.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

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
