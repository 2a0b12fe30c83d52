//! Turns the peers of a socket, and the addresses of its host, into the swarm's events.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll, Waker};

use futures::stream::{self, BoxStream, SelectAll};
use futures::{Stream, StreamExt};
use libp2p::core::transport::{ListenerId, TransportEvent};
use sinew_link::Transport;

use crate::address;
use crate::interfaces::{self, Addresses};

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
    ) {
        let lists = match own.ip().is_unspecified() {
            true => interfaces::watch(),
            false => stream::iter([Addresses::from([own.ip()])]).boxed(),
        };

        let mut known = Addresses::new();
        let addresses = lists.flat_map(move |mut list| {
            list.retain(|ip| ip.is_ipv4() == own.is_ipv4());
            let at = |ip: &IpAddr| address::of_socket(transport, SocketAddr::new(*ip, own.port()));

            let gone = known.difference(&list).map(|ip| Event::AddressExpired { listener_id, listen_addr: at(ip) });
            let new = list.difference(&known).map(|ip| Event::NewAddress { listener_id, listen_addr: at(ip) });
            let events: Vec<Event<T>> = gone.chain(new).collect();

            known = list;
            stream::iter(events)
        });

        let peers = peers.map(move |(from, upgrade)| {
            let [local_addr, send_back_addr] = [own, from].map(|socket| address::of_socket(transport, socket));
            Event::Incoming { listener_id, upgrade, local_addr, send_back_addr }
        });
        self.events.extend([addresses.boxed(), peers.boxed()]);
        self.waker.wake_by_ref();
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Event<T>> {
        self.waker.clone_from(cx.waker());
        match self.events.poll_next_unpin(cx) {
            Poll::Ready(Some(event)) => Poll::Ready(event),
            _ => Poll::Pending,
        }
    }
}
