//! Lets handshakes queue at a node that is short of CPU or has a thin link, instead of failing there.
//!
//! A node that answers all of them at once finishes none in time, and gets each again. So it takes a few at a time. The
//! rest wait in the bounded backlogs of QUIC and TCP, and a node that is trying to join waits for its turn.

pub(crate) mod circuits;
pub(crate) mod dials;
pub(crate) mod retries;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use libp2p::Multiaddr;
use libp2p::core::transport::{Boxed, DialOpts, ListenerId, Transport, TransportError, TransportEvent};
use sinew_wire::round_trip::patience;
use tokio::sync::oneshot;
use tokio::time::{Instant, Timeout, timeout};

use self::dials::Stage;
use crate::shared::Shared;
use crate::{address, quic};

/// Timeout of QUIC's handshake and of TCP's, which take one round trip. It can be short, because failed dials are retried.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(4);

/// Timeout of QUIC's handshake while [`Shared::is_patient`].
const PATIENT_TIMEOUT: Duration = Duration::from_secs(18);

/// TCP and noise need this many round trips together, where QUIC needs one.
const TCP_ROUND_TRIPS: u32 = 2;

/// Handshakes under way at once, in each direction. The square of the node's slowness divides it, down to the least.
const MOST: u32 = 128;
const LEAST: u32 = 4;

/// After this time an incoming handshake no longer holds up others, because its dialler may be gone.
const TURN: Duration = Duration::from_secs(1);

pub(crate) fn budget(slowness: u32) -> u32 {
    (MOST / slowness.saturating_pow(2)).max(LEAST)
}

/// The time of a handshake that has just ended, comparable between the transports.
fn time_for_one_round_trip(at: &Multiaddr, begun: Instant) -> Duration {
    begun.elapsed() / if address::is_quic(at) { 1 } else { TCP_ROUND_TRIPS }
}

type Handshake<T> = BoxFuture<'static, io::Result<T>>;

/// A transport that accepts connections within the [`budget`], and times out QUIC's handshakes.
pub(crate) struct Handshakes<T> {
    inner: Boxed<T>,
    shared: Arc<Shared>,
    /// Each ends with its incoming handshake.
    turns: FuturesUnordered<Timeout<oneshot::Receiver<()>>>,
}

impl<T: Send + 'static> Handshakes<T> {
    pub(crate) fn new(inner: Boxed<T>, shared: Arc<Shared>) -> Self {
        Self { inner, shared, turns: FuturesUnordered::new() }
    }

    fn is_full(&self) -> bool {
        let link = &self.shared.dials.budget;
        self.turns.len() >= budget(self.shared.slowness.load(Ordering::Relaxed)) as usize
            || (link.is_strained() && self.turns.len() >= link.limit())
    }

    fn with_timeout(&self, handshake: Handshake<T>, at: &Multiaddr) -> Handshake<T> {
        if !address::is_quic(at) {
            return handshake;
        }

        let usual = patience(TIMEOUT, self.shared.dials.budget.usual_time()).min(PATIENT_TIMEOUT);
        let limit = if self.shared.is_patient.load(Ordering::Relaxed) { PATIENT_TIMEOUT } else { usual };
        async move { timeout(limit, handshake).await.map_err(|_| quic::timed_out())? }.boxed()
    }
}

impl<T: Send + 'static> Transport for Handshakes<T> {
    type Output = T;
    type Error = io::Error;
    type ListenerUpgrade = Handshake<T>;
    type Dial = Handshake<T>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.inner.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let dial = self.inner.dial(address.clone(), options)?;
        let dial = self.with_timeout(dial, &address);
        let shared = Arc::clone(&self.shared);

        Ok(async move {
            let begun = Instant::now();
            let connection = dial.await?;

            let took = time_for_one_round_trip(&address, begun);
            shared.dials.budget.answered(took);
            shared.dials.note_handshake(&address, took);
            if !address::is_quic(&address) {
                return Ok(connection);
            }

            let pending = shared.dials.pending.lock();
            if let Some(stage) = address::host_and_port(&address).and_then(|target| pending.get(&target)) {
                stage.send_replace(Stage::Answered);
            }
            Ok(connection)
        }
        .boxed())
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<TransportEvent<Handshake<T>, io::Error>> {
        while let Poll::Ready(Some(_)) = self.turns.poll_next_unpin(cx) {}
        if self.is_full() {
            return Poll::Pending;
        }

        let event = ready!(Pin::new(&mut self.inner).poll(cx));
        let TransportEvent::Incoming { listener_id, upgrade, local_addr, send_back_addr } = event else {
            return Poll::Ready(event);
        };

        let (turn, ended) = oneshot::channel();
        self.turns.push(timeout(TURN, ended));
        if self.is_full() {
            tracing::debug!(handshakes = self.turns.len(), "further connections have to wait");
            self.shared.counters.accepts_paused.fetch_add(1, Ordering::Relaxed);
        }

        let (shared, from, begun) = (Arc::clone(&self.shared), send_back_addr.clone(), Instant::now());
        let on_end = move |ended: &io::Result<T>| {
            drop(turn);
            if ended.is_ok() {
                shared.dials.note_handshake(&from, time_for_one_round_trip(&from, begun));
            }
        };

        let upgrade = self.with_timeout(upgrade, &send_back_addr).inspect(on_end).boxed();
        Poll::Ready(TransportEvent::Incoming { listener_id, upgrade, local_addr, send_back_addr })
    }
}

#[cfg(test)]
mod tests {
    use libp2p::core::Endpoint;
    use libp2p::core::transport::{MemoryTransport, PortUse};
    use sinew_wire::PeerId;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_accepts_more_only_when_a_handshake_ends_or_has_had_its_turn() {
        let shared = Shared::new(PeerId::from_public_key([1; 32]));
        shared.slowness.store(8, Ordering::Relaxed);
        let mut listener = Transport::boxed(Handshakes::new(MemoryTransport::new().boxed(), shared));
        listener.listen_on(ListenerId::next(), "/memory/0".parse().unwrap()).unwrap();
        let address = listener.select_next_some().await.into_new_address().unwrap();

        for _ in 0..LEAST + 2 {
            let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };
            tokio::spawn(MemoryTransport::new().dial(address.clone(), options).unwrap());
        }

        let start = Instant::now();
        let mut open: Vec<_> = (&mut listener).take(LEAST as usize).collect().await;
        open.pop();
        open.push(listener.select_next_some().await);
        assert_eq!(start.elapsed(), Duration::ZERO);

        listener.select_next_some().await;
        assert_eq!(start.elapsed(), TURN);
    }
}
