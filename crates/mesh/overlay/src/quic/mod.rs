//! The swarm's QUIC transport, on the endpoints of the crate `link`.

mod listener;
mod muxer;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use futures::FutureExt;
use futures::future::BoxFuture;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, Transport, TransportError, TransportEvent};
use libp2p::{Multiaddr, PeerId};
use sinew_link::{MeshEndpoint, MeshQuic};

use self::listener::Listener;
use self::muxer::{Handshake, Muxer};
use crate::address;

/// The error of a dial that has got no answer in time.
pub(crate) fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the QUIC handshake has timed out")
}

pub(crate) struct Quic {
    endpoints: MeshQuic,
    listeners: Vec<Listener>,
    /// One for each address family that no listener can dial.
    diallers: Vec<MeshEndpoint>,
    /// The listeners that were removed, until the swarm has learned of it.
    removed: Vec<ListenerId>,
    waker: Waker,
}

impl Quic {
    pub(crate) fn new(endpoints: MeshQuic) -> Self {
        Self {
            endpoints,
            listeners: Vec::new(),
            diallers: Vec::new(),
            removed: Vec::new(),
            waker: Waker::noop().clone(),
        }
    }

    /// A dial from the listening port opens a hole for it in a NAT. AutoNAT's dial-back needs a new port, or it would
    /// pass through the hole that the tested node has opened.
    fn endpoint_for(&mut self, to: SocketAddr, port: PortUse) -> io::Result<MeshEndpoint> {
        if port == PortUse::New {
            return self.endpoints.for_dials_to(to);
        }

        let usable = |endpoint: &&MeshEndpoint| can_reach(endpoint.address().ip(), to.ip());
        let listening = self.listeners.iter().map(Listener::endpoint).filter(usable);
        let nearest = listening.max_by_key(|endpoint| common_prefix(endpoint.address().ip(), to.ip()));
        if let Some(endpoint) = nearest.or_else(|| self.diallers.iter().find(usable)) {
            return Ok(endpoint.clone());
        }

        let endpoint = self.endpoints.for_dials_to(to)?;
        self.diallers.push(endpoint.clone());
        Ok(endpoint)
    }
}

impl Transport for Quic {
    type Output = (PeerId, Muxer);
    type Error = io::Error;
    type ListenerUpgrade = Handshake;
    type Dial = BoxFuture<'static, io::Result<Self::Output>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        let at = socket_of(&address).ok_or(TransportError::MultiaddrNotSupported(address))?;
        let listener = self.endpoints.listen(at).and_then(|endpoint| Listener::new(id, endpoint));
        self.listeners.push(listener.map_err(TransportError::Other)?);
        self.waker.wake_by_ref();
        Ok(())
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        let Some(listener) = self.listeners.extract_if(.., |listener| listener.id() == id).next() else { return false };
        listener.endpoint().close();
        self.removed.push(id);
        self.waker.wake_by_ref();
        true
    }

    /// The passive end of a punched hole dials as well.
    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let to = socket_of(&address).filter(|to| to.port() != 0 && !to.ip().is_unspecified());
        let to = to.ok_or(TransportError::MultiaddrNotSupported(address))?;
        let endpoint = self.endpoint_for(to, options.port_use).map_err(TransportError::Other)?;
        Ok(Muxer::after(endpoint.connect(to)).boxed())
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<TransportEvent<Handshake, io::Error>> {
        self.waker.clone_from(cx.waker());
        if let Some(listener_id) = self.removed.pop() {
            return Poll::Ready(TransportEvent::ListenerClosed { listener_id, reason: Ok(()) });
        }

        for index in 0..self.listeners.len() {
            let Poll::Ready(event) = self.listeners[index].poll(cx) else { continue };

            // It goes to the back, so that a busy listener does not starve the others.
            let listener = self.listeners.remove(index);
            if !matches!(event, TransportEvent::ListenerClosed { .. }) {
                self.listeners.push(listener);
            }
            return Poll::Ready(event);
        }
        Poll::Pending
    }
}

fn socket_of(address: &Multiaddr) -> Option<SocketAddr> {
    let (bare, _) = address::split_peer(address.clone());
    address::quic_socket(&bare).filter(|_| bare.iter().count() == 3)
}

fn can_reach(from: IpAddr, to: IpAddr) -> bool {
    from.is_ipv4() == to.is_ipv4() && (from.is_unspecified() || from.is_loopback() == to.is_loopback())
}

/// Of several addresses of this host, the one with the most bits in common is likeliest to be in the peer's network.
fn common_prefix(one: IpAddr, other: IpAddr) -> u32 {
    match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use sinew_link::Identity;

    use super::*;

    #[tokio::test]
    async fn a_dial_leaves_from_the_listening_port_if_that_can_reach_the_peer() {
        let mut quic = Quic::new(MeshQuic::new(&Identity::generate(), 1).unwrap());
        quic.listen_on(ListenerId::next(), "/ip4/127.0.0.1/udp/0/quic-v1".parse().unwrap()).unwrap();
        let listening = quic.listeners[0].endpoint().address();
        let mut from = |to: &str, port| quic.endpoint_for(to.parse().unwrap(), port).unwrap().address();

        assert_eq!(from("127.0.0.2:1", PortUse::Reuse), listening);
        assert_ne!(from("127.0.0.2:1", PortUse::New), listening);

        let outward = from("192.0.2.1:1", PortUse::Reuse);
        assert!(outward.ip().is_unspecified() && outward == from("192.0.2.2:1", PortUse::Reuse));
    }
}
