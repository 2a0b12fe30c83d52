//! Takes the swarm's TCP connections from the listeners for clients. libp2p's own transport dials.

use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream;
use libp2p::Multiaddr;
use libp2p::core::transport::{DialOpts, ListenerId, Transport, TransportError, TransportEvent};
use libp2p::tcp::tokio::TcpStream;
use sinew_link::SharedPort;

use crate::address;
use crate::listener::Listeners;

type Accepted = Ready<io::Result<TcpStream>>;

pub(crate) struct SharedTcp {
    ports: Vec<SharedPort>,
    listeners: Listeners<Accepted>,
}

impl SharedTcp {
    pub(crate) fn new(ports: Vec<SharedPort>) -> Self {
        Self { ports, listeners: Listeners::new() }
    }
}

impl Transport for SharedTcp {
    type Output = TcpStream;
    type Error = io::Error;
    type ListenerUpgrade = Accepted;
    type Dial = Accepted;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        let socket = address::socket(&address).filter(|_| !address::is_quic(&address));
        let port = socket.and_then(|(transport, at)| self.ports.iter().find(|port| port.serves(transport, at)));
        let (socket, port) = socket.zip(port).ok_or(TransportError::MultiaddrNotSupported(address))?;

        let accept = async |port: SharedPort| {
            let (stream, from) = port.next_tcp().await?;
            Some(((from, ready(stream.set_nodelay(true).map(|()| TcpStream(stream)))), port))
        };
        self.listeners.add(id, socket, stream::unfold(port.clone(), accept)).map_err(TransportError::Other)
    }

    fn remove_listener(&mut self, _: ListenerId) -> bool {
        false
    }

    fn dial(&mut self, address: Multiaddr, _: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        Err(TransportError::MultiaddrNotSupported(address))
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<TransportEvent<Accepted, io::Error>> {
        self.listeners.poll(cx)
    }
}
