//! Turns the streams of detours into connections of the swarm.

use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use libp2p::core::transport::{DialOpts, ListenerId, Transport, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use libp2p::swarm::Stream;
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// Incoming detours that wait for the swarm. Further ones are refused.
const ARRIVALS: usize = 64;

/// The address of a detour: that of a relayed connection, without a host, because the carrier is connected already.
pub(crate) fn address(carrier: PeerId) -> Multiaddr {
    Multiaddr::empty().with(Protocol::P2p(carrier)).with(Protocol::P2pCircuit)
}

pub(crate) fn is_detour(address: &Multiaddr) -> bool {
    let mut parts = address.iter();
    matches!((parts.next(), parts.next()), (Some(Protocol::P2p(_)), Some(Protocol::P2pCircuit)))
}

struct Arrival {
    carrier: PeerId,
    from: PeerId,
    stream: Stream,
}

/// Where the overlay task hands streams to the transport.
pub(crate) struct Entrance {
    departure: Arc<Mutex<Option<Stream>>>,
    arrivals: mpsc::Sender<Arrival>,
}

impl Entrance {
    /// Sets or clears the stream that the next dial of a detour's address uses.
    pub(crate) fn set_departure(&self, stream: Option<Stream>) {
        *self.departure.lock() = stream;
    }

    /// Makes the stream an incoming connection. Returns whether there was room.
    pub(crate) fn arrive(&self, carrier: PeerId, from: PeerId, stream: Stream) -> bool {
        self.arrivals.try_send(Arrival { carrier, from, stream }).is_ok()
    }
}

pub(crate) struct DetourTransport {
    departure: Arc<Mutex<Option<Stream>>>,
    arrivals: mpsc::Receiver<Arrival>,
    listener: ListenerId,
}

impl DetourTransport {
    pub(crate) fn new() -> (Self, Entrance) {
        let (departure, (sender, arrivals)) = (Arc::default(), mpsc::channel(ARRIVALS));
        let entrance = Entrance { departure: Arc::clone(&departure), arrivals: sender };
        (Self { departure, arrivals, listener: ListenerId::next() }, entrance)
    }
}

impl Transport for DetourTransport {
    type Output = Stream;
    type Error = io::Error;
    type ListenerUpgrade = Ready<io::Result<Stream>>;
    type Dial = Ready<io::Result<Stream>>;

    fn listen_on(&mut self, _: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        Err(TransportError::MultiaddrNotSupported(address))
    }

    fn remove_listener(&mut self, _: ListenerId) -> bool {
        false
    }

    fn dial(&mut self, address: Multiaddr, _: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        if !is_detour(&address) {
            return Err(TransportError::MultiaddrNotSupported(address));
        }
        // Other protocols may have noted the address of an earlier detour.
        Ok(ready(self.departure.lock().take().ok_or_else(|| io::Error::other("that detour has ended"))))
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        let Poll::Ready(Some(Arrival { carrier, from, stream })) = self.arrivals.poll_recv(cx) else {
            return Poll::Pending;
        };
        Poll::Ready(TransportEvent::Incoming {
            listener_id: self.listener,
            upgrade: ready(Ok(stream)),
            local_addr: address(carrier),
            send_back_addr: Protocol::P2p(from).into(),
        })
    }
}
