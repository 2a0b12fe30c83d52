//! The swarm's QUIC transport, on the endpoints of the crate `link`.

mod muxer;

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::{FutureExt, stream};
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, Transport, TransportError, TransportEvent};
use libp2p::{Multiaddr, PeerId};
use sinew_link::Transport::Quic as QUIC;
use sinew_link::{MeshEndpoint, MeshQuic, SharedPort};

use self::muxer::{Handshake, Muxer};
use crate::address;
use crate::listener::Listeners;

/// The error of a dial that has got no answer in time.
pub(crate) fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the QUIC handshake has timed out")
}

pub(crate) struct Quic {
    endpoints: Arc<MeshQuic>,
    ports: Vec<SharedPort>,
    listeners: Listeners<Handshake>,
}

impl Quic {
    pub(crate) fn new(endpoints: Arc<MeshQuic>, ports: Vec<SharedPort>) -> Self {
        Self { endpoints, ports, listeners: Listeners::new() }
    }
}

impl Transport for Quic {
    type Output = (PeerId, Muxer);
    type Error = io::Error;
    type ListenerUpgrade = Handshake;
    type Dial = Handshake;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        let at = socket_of(&address).ok_or(TransportError::MultiaddrNotSupported(address))?;
        let shared = self.ports.iter().find(|port| port.serves(QUIC, at));
        let endpoint = self.endpoints.listen(at, shared).map_err(TransportError::Other)?;

        let accept = async |endpoint: MeshEndpoint| {
            let (from, handshake) = endpoint.accept().await?;
            Some(((from, Muxer::after(handshake).boxed()), endpoint))
        };
        let own = (QUIC, endpoint.address());
        self.listeners.add(id, own, stream::unfold(endpoint, accept));
        Ok(())
    }

    /// The overlay removes only its reservations at relays.
    fn remove_listener(&mut self, _: ListenerId) -> bool {
        false
    }

    /// The passive end of a punched hole dials as well.
    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let to = socket_of(&address).filter(|to| to.port() != 0 && !to.ip().is_unspecified());
        let to = to.ok_or(TransportError::MultiaddrNotSupported(address))?;

        // AutoNAT's dial-back needs a new port, or it would pass through the hole that the tested node has opened.
        let endpoint = match options.port_use {
            PortUse::New => self.endpoints.on_new_port(to),
            PortUse::Reuse => self.endpoints.towards(to),
        };
        Ok(Muxer::after(endpoint.map_err(TransportError::Other)?.connect(to)).boxed())
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<TransportEvent<Handshake, io::Error>> {
        self.listeners.poll(cx)
    }
}

/// The handles of the overlay outlive its task, and must not keep its ports.
impl Drop for Quic {
    fn drop(&mut self) {
        self.endpoints.release();
    }
}

fn socket_of(address: &Multiaddr) -> Option<SocketAddr> {
    address::socket(address).filter(|(transport, _)| *transport == QUIC).map(|(_, at)| at)
}
