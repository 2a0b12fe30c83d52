use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_core::Unanswered;
use sinew_link::{LinkReader, Probe};

use crate::call_queue::CallQueue;

/// Bounds on the guard time, which is four times the round-trip time. Once a peer has sent no frame for that long,
/// requests that cannot be repeated are held back until it answers a ping or sends another frame. This delays them by
/// about one round trip.
const MIN_GUARD: Duration = Duration::from_millis(3);
const MAX_GUARD: Duration = Duration::from_secs(1);

/// Tracks whether a peer is alive: how long a ping has been unanswered, and whether the peer's port is closed.
///
/// Each role decides when to ping and how long to wait. Only QUIC needs the port probe: on the other transports the
/// kernel reports a dead process.
#[derive(Debug, Default)]
pub struct Liveness {
    ping: Unanswered,
    probe: Option<Probe>,
    guarded: Option<Arc<CallQueue>>,
}

impl Liveness {
    /// Enables the port probe and [guards](Self::guard) `calls`. Does nothing if the link is not QUIC or already has a
    /// probe.
    ///
    /// Call it while the peer is known to be alive, because it sends a test probe. If that reports the port as closed,
    /// as a NAT may, no further probes are sent.
    pub fn enable_probe(&mut self, reader: &LinkReader, calls: Option<&Arc<CallQueue>>) {
        if let (None, Some(mut probe), Some(rtt)) = (&self.probe, reader.probe(), reader.rtt()) {
            probe.learn(rtt);
            self.probe = Some(probe);
            if let Some(calls) = calls {
                self.guard(calls, rtt.saturating_mul(4).clamp(MIN_GUARD, MAX_GUARD));
            }
        }
    }

    /// [Holds back](CallQueue::guard) the requests in `calls` whenever the peer has been silent for `after`. If it turns
    /// out to be dead, those calls were certainly not executed and can be retried elsewhere.
    pub fn guard(&mut self, calls: &Arc<CallQueue>, after: Duration) {
        calls.guard(after);
        self.guarded = Some(Arc::clone(calls));
    }

    /// Records that a frame arrived, which also releases guarded calls.
    pub fn received(&mut self, now: Instant) {
        self.reset();
        if let Some(calls) = &self.guarded {
            calls.heard(now);
        }
    }

    /// Forgets the unanswered ping and stops probing.
    pub fn reset(&mut self) {
        self.ping.heard();
        self.set_probing(false);
    }

    /// Records that a ping was sent. An earlier unanswered ping keeps counting.
    pub const fn pinged(&mut self, now: Instant) {
        self.ping.ask(now);
    }

    /// How long a ping has been unanswered, not counting time in which this process was stopped.
    pub fn unanswered(&mut self, now: Instant) -> Option<Duration> {
        self.ping.look(now)
    }

    /// Starts or stops probing the peer's port.
    pub fn set_probing(&mut self, on: bool) {
        match &mut self.probe {
            Some(probe) if on => probe.ask(),
            Some(probe) => probe.heard(),
            None => {}
        }
    }

    /// The peer's UDP port, unless it was reported as closed while the peer was alive.
    pub fn trusted_port(&self) -> Option<SocketAddr> {
        self.probe.as_ref()?.trusted()
    }

    /// Waits until a probe finds the port closed. Cancel safe.
    pub async fn port_closed(&self) {
        match &self.probe {
            Some(probe) => probe.closed().await,
            None => std::future::pending().await,
        }
    }
}
