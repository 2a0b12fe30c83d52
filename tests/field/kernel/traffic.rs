//! Takes packets from sockets to the network, and from the network to sockets.

use std::net::SocketAddrV4;

use super::socket::{Kind, Socket, SocketId};
use super::tcp::{self, Connection};
use super::{Event, Kernel, Name, clock};
use crate::network::packet::{Body, Packet, Protocol, Segment, SegmentKind};
use crate::network::{Flight, HostId};

impl Kernel {
    /// Ends the connections that the killed processes of a host have left, without a word to their peers.
    pub(crate) fn forget_connections(&mut self, host: HostId) {
        let left = self.sockets.iter().filter(|(_, socket)| socket.host == host);
        for id in left.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.remove(id);
        }
    }

    pub(super) fn transmit(&mut self, host: HostId, packet: Packet) {
        if !self.hosts[host].has_power {
            return;
        }

        let now = clock::now();
        for part in [&now.as_nanos().to_le_bytes()[..], &host.to_le_bytes(), packet.payload()] {
            self.digest = crc32c::crc32c_append(self.digest, part);
        }

        crate::log::packet(host, &packet, self.digest);

        let to = *packet.to.ip();
        if to.is_loopback() || to == self.network.ports[host].address {
            self.schedule(now, Event::Deliver(host, packet));
        } else if let Some((arrival, flight)) = self.network.send(host, packet, now) {
            self.schedule(arrival, Event::Arrive(flight));
        }
    }

    pub(super) fn arrive(&mut self, flight: Flight) {
        for (time, host, packet) in self.network.arrive(flight, clock::now()) {
            self.schedule(time, Event::Deliver(host, packet));
        }
    }

    pub(super) fn deliver(&mut self, host: HostId, packet: Packet) {
        match &packet.body {
            Body::Datagram(data) => self.deliver_datagram(host, &packet, data),
            Body::Segment(segment) => self.deliver_segment(host, &packet, segment),
            Body::PortUnreachable => self.report_closed_port(host, &packet),
        }
    }

    /// Lets a connection send what is due, and sets its next timer.
    pub(super) fn drive(&mut self, id: SocketId) {
        let socket = self.socket_mut(id);
        let Kind::Connection(connection) = &mut socket.kind else { return };

        let was_closed = connection.is_closed();
        let segments = connection.poll(clock::now());
        let has_failed = connection.is_closed() && !was_closed;
        let is_garbage = connection.is_closed() && (connection.is_abandoned() || socket.listener.is_some());
        let deadline = connection.deadline();

        let host = socket.host;
        let (from, to) = socket.local.zip(socket.peer).expect("a connection has both addresses");
        let timer = socket.timer.take();
        for segment in segments {
            self.transmit(host, Packet { from, to, body: Body::Segment(segment) });
        }

        self.cancel(timer);
        if is_garbage {
            return self.remove(id);
        }

        self.socket_mut(id).timer = deadline.map(|deadline| self.schedule(deadline, Event::TcpTimer(id)));
        if has_failed {
            self.notify(id, libc::EPOLLERR);
        }
    }

    pub(super) fn connection_at(&self, host: HostId, local: SocketAddrV4, peer: SocketAddrV4) -> Option<SocketId> {
        self.sockets_at(host, Protocol::Tcp, local).find_map(|(id, socket)| match &socket.kind {
            Kind::Connection(connection) if socket.peer == Some(peer) && !connection.is_closed() => Some(id),
            _ => None,
        })
    }

    fn sockets_at(
        &self,
        host: HostId,
        protocol: Protocol,
        to: SocketAddrV4,
    ) -> impl Iterator<Item = (SocketId, &Socket)> {
        let sharing = self.bound.get(&(host, protocol, to.port())).into_iter().flatten();
        sharing.map(|id| (*id, &self.sockets[id])).filter(move |(_, socket)| socket.covers(*to.ip()))
    }

    fn deliver_datagram(&mut self, host: HostId, packet: &Packet, data: &[u8]) {
        let is_multicast = packet.to.ip().is_multicast();
        let receivers: Vec<_> = self
            .sockets_at(host, Protocol::Udp, packet.to)
            .filter(|(_, socket)| socket.peer.is_none_or(|peer| peer == packet.from))
            .map(|(id, _)| id)
            .take(if is_multicast { usize::MAX } else { 1 })
            .collect();

        if receivers.is_empty() && !is_multicast {
            self.transmit(host, packet.answer(Body::PortUnreachable));
        }

        for id in receivers {
            let socket = self.socket_mut(id);
            let capacity = socket.option((libc::SOL_SOCKET, libc::SO_RCVBUF)) as usize / 2;
            if let Kind::Udp(inbox) = &mut socket.kind
                && inbox.bytes < capacity
            {
                inbox.push(data.to_vec(), Name::Ip(packet.from));
                self.notify(id, libc::EPOLLIN);
            }
        }
    }

    /// Only a connected socket learns of ICMP errors.
    fn report_closed_port(&mut self, host: HostId, packet: &Packet) {
        let is_sender = |(_, socket): &(SocketId, &Socket)| socket.peer == Some(packet.from);
        let Some((id, _)) = self.sockets_at(host, Protocol::Udp, packet.to).find(is_sender) else { return };

        if let Kind::Udp(inbox) = &mut self.socket_mut(id).kind {
            inbox.error = Some(libc::ECONNREFUSED);
        }
        self.notify(id, libc::EPOLLERR);
    }

    fn deliver_segment(&mut self, host: HostId, packet: &Packet, segment: &Segment) {
        let existing = self.connection_at(host, packet.to, packet.from);
        let Some(id) = existing.or_else(|| self.answer_handshake(host, packet, segment)) else {
            if let Some(reset) = tcp::reset_for(segment) {
                self.transmit(host, packet.answer(Body::Segment(reset)));
            }
            return;
        };

        let socket = self.socket_mut(id);
        let ready_before = socket.readiness();
        let Kind::Connection(connection) = &mut socket.kind else { return };
        let unread_before = connection.unread();
        connection.receive(segment, clock::now());

        let more_to_read = if connection.unread() > unread_before { libc::EPOLLIN } else { 0 };
        let is_open = connection.is_open();
        let events = more_to_read | (socket.readiness() & !ready_before);
        let listener = socket.listener.take_if(|_| is_open);
        self.notify(id, events);

        match listener.map(|listener| (listener, self.sockets.get_mut(&listener).map(|socket| &mut socket.kind))) {
            Some((listener, Some(Kind::Listener(waiting)))) => {
                waiting.push_back(id);
                self.notify(listener, libc::EPOLLIN);
            }
            Some(_) => return self.release(id),
            None => {}
        }

        // Sending frees room too, if the program has limited the unsent bytes.
        let was_writable = self.sockets[&id].readiness() & libc::EPOLLOUT != 0;
        self.drive(id);
        if !was_writable && self.sockets.get(&id).is_some_and(|socket| socket.readiness() & libc::EPOLLOUT != 0) {
            self.notify(id, libc::EPOLLOUT);
        }
    }

    /// Makes a connection if the segment opens one, and somebody listens.
    fn answer_handshake(&mut self, host: HostId, packet: &Packet, segment: &Segment) -> Option<SocketId> {
        if segment.kind != SegmentKind::Syn || segment.acknowledged.is_some() {
            return None;
        }

        let listens = |(_, socket): &(SocketId, &Socket)| matches!(socket.kind, Kind::Listener(_));
        let (listener, listening) = self.sockets_at(host, Protocol::Tcp, packet.to).find(listens)?;
        let options = listening.options.clone();

        let id = self.next_id();
        let kind = Kind::Connection(Box::new(Connection::new(id, clock::now())));
        let mut socket =
            Socket { peer: Some(packet.from), options, listener: Some(listener), ..Socket::new(host, kind) };
        socket.apply_options();

        self.sockets.insert(id, socket);
        self.occupy(id, packet.to);
        Some(id)
    }
}
