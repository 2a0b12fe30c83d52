use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::socket;

/// The timeout for an ICMP answer: this many round trips, clamped to the bounds below.
const ANSWER_ROUND_TRIPS: u32 = 10;
const MIN_ANSWER: Duration = Duration::from_millis(20);
const MAX_ANSWER: Duration = Duration::from_secs(1);

pub(crate) fn answer_time(rtt: Duration) -> Duration {
    rtt.saturating_mul(ANSWER_ROUND_TRIPS).clamp(MIN_ANSWER, MAX_ANSWER)
}

/// Timeout before a probe is repeated. Datagrams can be lost, and hosts rate-limit ICMP.
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// Detects that the process at the other end of a QUIC link has died, sooner than a timeout would. It sends a datagram
/// that QUIC endpoints ignore and waits for ICMP "port unreachable".
///
/// A NAT may report an open port as unreachable. So [`Probe::learn`] first probes while the peer is known to be alive,
/// and probing stays disabled if that probe reports a closed port.
pub struct Probe {
    /// Returns the peer's current address, which changes when the peer migrates.
    remote: Box<dyn Fn() -> SocketAddr + Send + Sync>,
    state: Arc<State>,
    learning: Option<JoinHandle<()>>,
    asking: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct State {
    /// The address that passed [`Probe::learn`].
    trusted: OnceLock<SocketAddr>,
    closed: Notify,
}

impl Probe {
    pub(crate) fn new(remote: impl Fn() -> SocketAddr + Send + Sync + 'static) -> Self {
        Self { remote: Box::new(remote), state: Arc::default(), learning: None, asking: None }
    }

    /// Checks in the background whether ICMP answers can be trusted. Call it while the peer is known to be alive; only
    /// the first call has an effect. Must be called in a tokio runtime.
    pub fn learn(&mut self, rtt: Duration) {
        if self.learning.is_some() {
            return;
        }
        let (remote, state) = ((self.remote)(), Arc::clone(&self.state));
        self.learning = Some(tokio::spawn(async move {
            if tokio::time::timeout(answer_time(rtt), socket::unreachable(remote)).await.is_err() {
                let _only_this_task_sets_it = state.trusted.set(remote);
            }
        }));
    }

    /// The address for which [`Probe::learn`] has found that ICMP answers can be trusted.
    pub fn trusted(&self) -> Option<SocketAddr> {
        self.state.trusted.get().copied()
    }

    /// Probes a silent peer until its port is reported closed or [`Probe::heard`] is called. Does nothing if a probe is
    /// running or ICMP is not trusted. Must be called in a tokio runtime.
    pub fn ask(&mut self) {
        let remote = (self.remote)();
        if self.asking.is_some() || self.state.trusted.get() != Some(&remote) {
            return;
        }
        let state = Arc::clone(&self.state);
        self.asking = Some(tokio::spawn(async move {
            while !socket::is_port_closed(remote, RETRY_AFTER).await {
                tokio::time::sleep(RETRY_AFTER / 4).await;
            }
            state.closed.notify_one();
        }));
    }

    /// Stops probing, because the peer has responded.
    pub fn heard(&mut self) {
        if let Some(asking) = self.asking.take() {
            asking.abort();
        }
    }

    /// Waits until the port is reported closed. Ignore the report if the peer has responded since. Cancel safe.
    pub async fn closed(&self) {
        self.state.closed.notified().await;
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        for task in [self.learning.take(), self.asking.take()].into_iter().flatten() {
            task.abort();
        }
    }
}

impl fmt::Debug for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Probe").field("remote", &(self.remote)()).field("state", &self.state).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UdpSocket;

    use super::*;

    #[tokio::test]
    async fn a_closed_port_is_detected() {
        let peer = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
        let address = peer.local_addr().expect("is bound");
        let mut probe = Probe::new(move || address);
        probe.ask();
        assert!(probe.asking.is_none(), "nothing is known of the network yet");
        probe.learn(Duration::from_secs(1));
        probe.learning.as_mut().expect("is learning").await.expect("no panic");
        probe.ask();
        // The port is open: the probe arrives and gets no answer.
        peer.recv(&mut [0; 8]).await.expect("is asked");
        probe.heard();
        probe.ask();
        drop(peer);
        tokio::time::timeout(Duration::from_secs(20), probe.closed()).await.expect("the port is closed");
    }

    #[tokio::test]
    async fn icmp_is_not_trusted_after_a_false_report() {
        let closed = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
        let address = closed.local_addr().expect("is bound");
        drop(closed);
        let mut probe = Probe::new(move || address);
        probe.learn(Duration::from_secs(1));
        probe.learning.as_mut().expect("is learning").await.expect("no panic");
        probe.ask();
        assert!(probe.asking.is_none());
    }
}
