//! Gives QUIC a head start over TCP, so that two nodes open only one connection.
//!
//! libp2p starts the TCP dial 30 ms after the QUIC dial. When many nodes connect at once, a handshake takes longer than
//! that, and each peer would get two connections.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use hashbrown::HashMap;
use libp2p::Multiaddr;
use libp2p::core::transport::{DialOpts, ListenerId, Transport, TransportError, TransportEvent};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::address;

/// How long a TCP dial waits for a pending QUIC dial to the same host and port. If UDP is blocked, this delays the
/// connection.
const HEAD_START: Duration = Duration::from_millis(500);

/// The number of pending QUIC dials per host and port.
#[derive(Default)]
struct PendingDials {
    dials: Mutex<HashMap<Multiaddr, usize>>,
    ended: Notify,
}

impl PendingDials {
    /// Waits until no dial to `target` is pending.
    async fn wait_for(&self, target: &Multiaddr) {
        loop {
            // Created before the check, so that no notification is missed.
            let ended = self.ended.notified();
            if !self.dials.lock().contains_key(target) {
                return;
            }
            ended.await;
        }
    }
}

/// Counts one dial as pending until it is dropped.
struct DialGuard {
    target: Multiaddr,
    pending: Arc<PendingDials>,
}

impl DialGuard {
    fn new(target: Multiaddr, pending: &Arc<PendingDials>) -> Self {
        *pending.dials.lock().entry(target.clone()).or_default() += 1;
        Self { target, pending: Arc::clone(pending) }
    }
}

impl Drop for DialGuard {
    fn drop(&mut self) {
        let mut dials = self.pending.dials.lock();
        if let Some(count) = dials.get_mut(&self.target) {
            *count -= 1;
            if *count == 0 {
                dials.remove(&self.target);
            }
        }
        drop(dials);
        self.pending.ended.notify_waiters();
    }
}

/// A transport that falls back to TCP if QUIC fails or is slow.
pub(crate) struct QuicFirst<T> {
    inner: T,
    pending: Arc<PendingDials>,
}

impl<T> QuicFirst<T> {
    pub(crate) fn new(inner: T) -> Self {
        Self { inner, pending: Arc::default() }
    }
}

impl<T> Transport for QuicFirst<T>
where
    T: Transport<Error = io::Error> + Unpin,
    T::Dial: Send + 'static,
{
    type Output = T::Output;
    type Error = io::Error;
    type ListenerUpgrade = T::ListenerUpgrade;
    type Dial = BoxFuture<'static, Result<T::Output, io::Error>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.inner.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let (target, is_quic) = (address::host_and_port(&address), address::is_quic(&address));
        let dial = self.inner.dial(address, options)?;
        let Some(target) = target else { return Ok(dial.boxed()) };
        if is_quic {
            let counted = DialGuard::new(target, &self.pending);
            return Ok(async move {
                let dialled = dial.await;
                drop(counted);
                dialled
            }
            .boxed());
        }
        let pending = Arc::clone(&self.pending);
        Ok(async move {
            // The swarm drops this future if the QUIC dial succeeds.
            let _takes_long = timeout(HEAD_START, pending.wait_for(&target)).await;
            dial.await
        }
        .boxed())
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        Pin::new(&mut self.inner).poll(cx)
    }
}
