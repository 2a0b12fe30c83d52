//! Turns the peers of a socket, and the addresses of its host, into the swarm's events.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll, Waker};

use futures::stream::{self, BoxStream, SelectAll};
use futures::{Stream, StreamExt};
use if_watch::IfEvent;
use if_watch::tokio::IfWatcher;
use libp2p::core::transport::{ListenerId, TransportEvent};
use sinew_link::Transport;

use crate::address;

type Event<T> = TransportEvent<T, io::Error>;

/// The listeners of one transport. They stay until the transport ends, and take turns.
pub(crate) struct Listeners<T> {
    events: SelectAll<BoxStream<'static, Event<T>>>,
    waker: Waker,
}

impl<T: Send + 'static> Listeners<T> {
    pub(crate) fn new() -> Self {
        Self { events: SelectAll::new(), waker: Waker::noop().clone() }
    }

    pub(crate) fn add(
        &mut self,
        listener_id: ListenerId,
        (transport, own): (Transport, SocketAddr),
        peers: impl Stream<Item = (SocketAddr, T)> + Send + 'static,
    ) -> io::Result<()> {
        let changes = match own.ip().is_unspecified() {
            true => IfWatcher::new()?.boxed(),
            false => stream::iter([Ok(IfEvent::Up(own.ip().into()))]).boxed(),
        };
        let addresses = changes.filter_map(move |change| async move {
            let (ip, is_up) = match change {
                Ok(IfEvent::Up(net)) => (net.addr(), true),
                Ok(IfEvent::Down(net)) => (net.addr(), false),
                Err(error) => return Some(Event::ListenerError { listener_id, error }),
            };
            let listen_addr = address::of_socket(transport, SocketAddr::new(ip, own.port()));
            (ip.is_ipv4() == own.is_ipv4()).then(|| match is_up {
                true => Event::NewAddress { listener_id, listen_addr },
                false => Event::AddressExpired { listener_id, listen_addr },
            })
        });

        let peers = peers.map(move |(from, upgrade)| {
            let [local_addr, send_back_addr] = [own, from].map(|socket| address::of_socket(transport, socket));
            Event::Incoming { listener_id, upgrade, local_addr, send_back_addr }
        });
        self.events.extend([addresses.boxed(), peers.boxed()]);
        self.waker.wake_by_ref();
        Ok(())
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Event<T>> {
        self.waker.clone_from(cx.waker());
        match self.events.poll_next_unpin(cx) {
            Poll::Ready(Some(event)) => Poll::Ready(event),
            _ => Poll::Pending,
        }
    }
}
