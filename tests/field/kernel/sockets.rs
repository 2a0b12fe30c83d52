//! The system calls on sockets.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4};

use libc::c_int;
use rand::RngExt;

use super::descriptors::Object;
use super::socket::{Inbox, Kind, Socket, SocketId, SocketOption};
use super::tcp::Connection;
use super::{Fd, Kernel, Name, Outcome, clock, netlink};
use crate::network::packet::{Body, MTU, Packet, UDP_HEADERS};

const ANY: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0);

impl Kernel {
    /// The hosts have neither IPv6 nor Unix sockets, and a node works without them.
    pub(crate) fn open_socket(&mut self, family: c_int, kind: c_int) -> Outcome<Fd> {
        let kind = match (family, kind) {
            (libc::AF_INET, libc::SOCK_DGRAM) => Kind::Udp(Inbox::default()),
            (libc::AF_INET, libc::SOCK_STREAM) => Kind::Unused,
            (libc::AF_NETLINK, _) => Kind::Netlink(Inbox::default()),
            _ => return Err(libc::EAFNOSUPPORT),
        };

        let host = self.current_host().expect("only a process opens sockets");
        let id = self.next_id();
        self.sockets.insert(id, Socket::new(host, kind));
        Ok(self.open(Object::Socket(id)))
    }

    pub(crate) fn bind(&mut self, descriptor: Fd, mut address: SocketAddrV4) -> Outcome<()> {
        let id = self.socket_of(descriptor)?;
        let socket = &self.sockets[&id];
        let ip = *address.ip();
        if !(ip.is_unspecified() || ip.is_loopback() || ip == self.network.ports[socket.host].address) {
            return Err(libc::EADDRNOTAVAIL);
        }

        let key = |port| (socket.host, socket.protocol(), port);
        while address.port() == 0 {
            let port = self.random.random_range(32_768..61_000);
            if !self.bound.contains_key(&key(port)) {
                address.set_port(port);
            }
        }

        let mut others = self.bound.get(&key(address.port())).into_iter().flatten().map(|other| &self.sockets[other]);
        if others.any(|other| other.covers(ip) && !socket.may_share_with(other)) {
            return Err(libc::EADDRINUSE);
        }

        self.occupy(id, address);
        Ok(())
    }

    pub(crate) fn listen(&mut self, descriptor: Fd) -> Outcome<()> {
        let id = self.bound_socket_of(descriptor)?;
        self.socket_mut(id).kind = Kind::Listener(VecDeque::new());
        Ok(())
    }

    pub(crate) fn accept(&mut self, descriptor: Fd) -> Outcome<(Fd, SocketAddrV4)> {
        let id = self.socket_of(descriptor)?;
        let Kind::Listener(waiting) = &mut self.socket_mut(id).kind else { return Err(libc::EINVAL) };
        let accepted = waiting.pop_front().ok_or(libc::EAGAIN)?;

        let peer = self.sockets[&accepted].peer.expect("a connection has a peer");
        Ok((self.open(Object::Socket(accepted)), peer))
    }

    pub(crate) fn connect(&mut self, descriptor: Fd, peer: SocketAddrV4) -> Outcome<()> {
        let id = self.bound_socket_of(descriptor)?;
        let local = self.source(id, peer);
        let is_tcp = matches!(self.sockets[&id].kind, Kind::Unused);
        if is_tcp && self.connection_at(self.sockets[&id].host, local, peer).is_some() {
            return Err(libc::EADDRNOTAVAIL);
        }

        let number = self.next_id();
        let socket = self.socket_mut(id);
        socket.local = Some(local);
        socket.peer = Some(peer);
        if !is_tcp {
            return Ok(());
        }

        socket.kind = Kind::Connection(Box::new(Connection::new(number, clock::now())));
        socket.apply_options();
        self.drive(id);
        Err(libc::EINPROGRESS)
    }

    /// Ends the sending side of a connection.
    pub(crate) fn finish(&mut self, descriptor: Fd) -> Outcome<()> {
        let id = self.socket_of(descriptor)?;
        let Kind::Connection(connection) = &mut self.socket_mut(id).kind else { return Err(libc::ENOTCONN) };

        connection.finish();
        self.drive(id);
        Ok(())
    }

    pub(crate) fn local_name(&self, descriptor: Fd) -> Outcome<Name> {
        let socket = &self.sockets[&self.socket_of(descriptor)?];
        Ok(if matches!(socket.kind, Kind::Netlink(_)) { Name::Netlink } else { Name::Ip(socket.local.unwrap_or(ANY)) })
    }

    pub(crate) fn peer_name(&self, descriptor: Fd) -> Outcome<Name> {
        let socket = &self.sockets[&self.socket_of(descriptor)?];
        match &socket.kind {
            Kind::Connection(connection) if !connection.is_open() => Err(libc::ENOTCONN),
            _ => socket.peer.map(Name::Ip).ok_or(libc::ENOTCONN),
        }
    }

    pub(crate) fn set_option(&mut self, descriptor: Fd, option: SocketOption, value: c_int) -> Outcome<()> {
        // Without segmentation offload, each write is one datagram, and is queued or lost on its own.
        if option.0 == libc::SOL_UDP {
            return Err(libc::ENOPROTOOPT);
        }

        let id = self.socket_of(descriptor)?;
        let socket = self.socket_mut(id);
        socket.options.insert(option, value);
        socket.apply_options();
        self.drive(id);
        Ok(())
    }

    pub(crate) fn option(&mut self, descriptor: Fd, option: SocketOption) -> Outcome<c_int> {
        let id = self.socket_of(descriptor)?;
        let socket = self.socket_mut(id);

        Ok(match option {
            (libc::SOL_SOCKET, libc::SO_ERROR) => socket.take_error().unwrap_or(0),
            _ => socket.option(option),
        })
    }

    pub(crate) fn send(&mut self, descriptor: Fd, data: &[u8], to: Option<Name>) -> Outcome<usize> {
        let Ok(Object::Socket(id)) = self.object(descriptor) else {
            self.ring(descriptor);
            return Ok(data.len());
        };

        let own = self.network.ports[self.sockets[&id].host].address;
        match &mut self.socket_mut(id).kind {
            Kind::Udp(_) => self.send_datagram(descriptor, data, to),
            Kind::Netlink(inbox) => {
                inbox.push(netlink::addresses(data, own), Name::Netlink);
                self.notify(id, libc::EPOLLIN);
                Ok(data.len())
            }
            Kind::Connection(connection) => {
                let written = connection.write(data);
                self.drive(id);
                written
            }
            Kind::Unused | Kind::Listener(_) => Err(libc::ENOTCONN),
        }
    }

    /// Returns a whole datagram with its sender, or up to `room` bytes of a connection.
    pub(crate) fn receive(&mut self, descriptor: Fd, room: usize, peeks: bool) -> Outcome<(Vec<u8>, Option<Name>)> {
        let id = self.socket_of(descriptor)?;

        match &mut self.socket_mut(id).kind {
            Kind::Udp(inbox) | Kind::Netlink(inbox) => {
                if let Some(error) = inbox.error.take() {
                    return Err(error);
                }

                let next = if peeks { inbox.datagrams.front().cloned() } else { inbox.pop() };
                next.map(|(data, from)| (data, Some(from))).ok_or(libc::EAGAIN)
            }
            Kind::Connection(connection) => {
                let data = connection.read(room, peeks, clock::now());
                self.drive(id);
                Ok((data?, None))
            }
            Kind::Unused | Kind::Listener(_) => Err(libc::ENOTCONN),
        }
    }

    /// The last descriptor of a socket was closed. A connection stays until it has sent the rest.
    pub(super) fn release(&mut self, id: SocketId) {
        let socket = self.socket_mut(id);
        let resets = socket.option((libc::SOL_SOCKET, libc::SO_LINGER)) != 0;

        match &mut socket.kind {
            Kind::Connection(connection) => {
                connection.abandon(resets, clock::now());
                self.drive(id);
            }
            Kind::Listener(waiting) => {
                std::mem::take(waiting).into_iter().for_each(|connection| self.release(connection));
                self.remove(id);
            }
            Kind::Udp(_) | Kind::Netlink(_) | Kind::Unused => self.remove(id),
        }
    }

    pub(super) fn remove(&mut self, id: SocketId) {
        let socket = self.sockets.remove(&id).expect("the socket exists");
        self.cancel(socket.timer);

        let Some(local) = socket.local else { return };
        let key = (socket.host, socket.protocol(), local.port());
        let sharing = self.bound.get_mut(&key).expect("the socket is bound");
        sharing.retain(|other| *other != id);
        if sharing.is_empty() {
            self.bound.remove(&key);
        }
    }

    pub(super) fn occupy(&mut self, id: SocketId, address: SocketAddrV4) {
        let socket = self.socket_mut(id);
        socket.local = Some(address);

        let key = (socket.host, socket.protocol(), address.port());
        self.bound.entry(key).or_default().push(id);
    }

    pub(super) fn socket_mut(&mut self, id: SocketId) -> &mut Socket {
        self.sockets.get_mut(&id).expect("the socket exists")
    }

    fn send_datagram(&mut self, descriptor: Fd, data: &[u8], to: Option<Name>) -> Outcome<usize> {
        let id = self.bound_socket_of(descriptor)?;
        let to = match to {
            Some(Name::Ip(to)) => to,
            _ => self.sockets[&id].peer.ok_or(libc::EDESTADDRREQ)?,
        };

        let forbids_fragments = self.sockets[&id].option((libc::IPPROTO_IP, libc::IP_MTU_DISCOVER)) != 0;
        if forbids_fragments && UDP_HEADERS + data.len() > MTU && !to.ip().is_loopback() {
            return Err(libc::EMSGSIZE);
        }

        let packet = Packet { from: self.source(id, to), to, body: Body::Datagram(data.to_vec()) };
        self.transmit(self.sockets[&id].host, packet);
        Ok(data.len())
    }

    /// The address that a bound socket has in packets to this peer.
    fn source(&self, id: SocketId, peer: SocketAddrV4) -> SocketAddrV4 {
        let socket = &self.sockets[&id];
        let mut local = socket.local.expect("the socket is bound");

        if local.ip().is_unspecified() {
            let own = self.network.ports[socket.host].address;
            local.set_ip(if peer.ip().is_loopback() { Ipv4Addr::LOCALHOST } else { own });
        }
        local
    }

    fn socket_of(&self, descriptor: Fd) -> Outcome<SocketId> {
        if let Object::Socket(id) = self.object(descriptor)? { Ok(id) } else { Err(libc::ENOTSOCK) }
    }

    /// Gives the socket a free port if it has none.
    fn bound_socket_of(&mut self, descriptor: Fd) -> Outcome<SocketId> {
        let id = self.socket_of(descriptor)?;
        if self.sockets[&id].local.is_none() {
            self.bind(descriptor, ANY)?;
        }
        Ok(id)
    }
}
