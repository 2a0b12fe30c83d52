//! The state of one socket.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use libc::c_int;

use super::tcp::{Connection, KeepAlive};
use super::{Errno, EventKey, Fd, Name};
use crate::network::HostId;
use crate::network::packet::Protocol;

pub(super) type SocketId = u64;

/// The level and the name of an option.
pub(super) type SocketOption = (c_int, c_int);

/// The size of a buffer that the program has not set, as on Linux.
const DEFAULT_BUFFER: c_int = 212_992;

#[derive(Debug)]
pub(super) struct Socket {
    pub(super) host: HostId,
    pub(super) kind: Kind,
    /// Empty for a connection that is not yet accepted, or that is still closing.
    pub(super) descriptors: Vec<Fd>,
    pub(super) local: Option<SocketAddrV4>,
    pub(super) peer: Option<SocketAddrV4>,
    pub(super) options: BTreeMap<SocketOption, c_int>,
    pub(super) timer: Option<EventKey>,
    /// The listener that gets this connection once its handshake has ended.
    pub(super) listener: Option<SocketId>,
}

#[derive(Debug)]
pub(super) enum Kind {
    Udp(Inbox),
    Netlink(Inbox),
    /// A TCP socket that neither listens nor connects yet.
    Unused,
    Listener(VecDeque<SocketId>),
    Connection(Box<Connection>),
}

#[derive(Debug, Default)]
pub(super) struct Inbox {
    pub(super) datagrams: VecDeque<(Vec<u8>, Name)>,
    pub(super) bytes: usize,
    pub(super) error: Option<Errno>,
}

impl Inbox {
    pub(super) fn push(&mut self, data: Vec<u8>, from: Name) {
        self.bytes += data.len();
        self.datagrams.push_back((data, from));
    }

    pub(super) fn pop(&mut self) -> Option<(Vec<u8>, Name)> {
        self.datagrams.pop_front().inspect(|(data, _)| self.bytes -= data.len())
    }
}

impl Socket {
    pub(super) const fn new(host: HostId, kind: Kind) -> Self {
        let options = BTreeMap::new();
        Self { host, kind, descriptors: Vec::new(), local: None, peer: None, options, timer: None, listener: None }
    }

    pub(super) const fn protocol(&self) -> Protocol {
        if matches!(self.kind, Kind::Udp(_)) { Protocol::Udp } else { Protocol::Tcp }
    }

    pub(super) fn option(&self, option: SocketOption) -> c_int {
        let set = self.options.get(&option).copied();
        match option {
            (libc::SOL_SOCKET, libc::SO_RCVBUF | libc::SO_SNDBUF) => set.map_or(DEFAULT_BUFFER, |size| 2 * size),
            _ => set.unwrap_or(0),
        }
    }

    pub(super) fn take_error(&mut self) -> Option<Errno> {
        match &mut self.kind {
            Kind::Udp(inbox) => inbox.error.take(),
            Kind::Connection(connection) => connection.error.take(),
            _ => None,
        }
    }

    /// Passes the options on that change how a connection behaves.
    pub(super) fn apply_options(&mut self) {
        let tcp = |name, default| self.options.get(&(libc::IPPROTO_TCP, name)).copied().unwrap_or(default) as u32;
        let keep_alive = (self.option((libc::SOL_SOCKET, libc::SO_KEEPALIVE)) != 0).then(|| KeepAlive {
            idle: Duration::from_secs(tcp(libc::TCP_KEEPIDLE, 7_200).into()),
            interval: Duration::from_secs(tcp(libc::TCP_KEEPINTVL, 75).into()),
            probes: tcp(libc::TCP_KEEPCNT, 9),
        });
        let most_unsent = tcp(libc::TCP_NOTSENT_LOWAT, c_int::MAX) as usize;

        if let Kind::Connection(connection) = &mut self.kind {
            connection.keep_alive = keep_alive;
            connection.most_unsent = most_unsent;
        }
    }

    /// Whether this socket's address lets it take a packet for this address.
    pub(super) fn covers(&self, ip: Ipv4Addr) -> bool {
        self.local.is_some_and(|local| local.ip().is_unspecified() || ip.is_unspecified() || *local.ip() == ip)
    }

    /// Whether this socket may be bound to the port that the other has.
    pub(super) fn may_share_with(&self, other: &Self) -> bool {
        let both_have = |name| [self, other].iter().all(|socket| socket.option((libc::SOL_SOCKET, name)) != 0);
        both_have(libc::SO_REUSEPORT) || (both_have(libc::SO_REUSEADDR) && !matches!(other.kind, Kind::Listener(_)))
    }

    /// The events of epoll that hold now.
    pub(super) fn readiness(&self) -> c_int {
        let when = |holds: bool, events: c_int| if holds { events } else { 0 };

        match &self.kind {
            Kind::Udp(inbox) | Kind::Netlink(inbox) => {
                let readable = when(!inbox.datagrams.is_empty(), libc::EPOLLIN);
                libc::EPOLLOUT | readable | when(inbox.error.is_some(), libc::EPOLLERR)
            }
            Kind::Unused => 0,
            Kind::Listener(waiting) => when(!waiting.is_empty(), libc::EPOLLIN),
            Kind::Connection(connection) => {
                when(connection.unread() > 0, libc::EPOLLIN)
                    | when(connection.has_room(), libc::EPOLLOUT)
                    | when(connection.has_peer_finished(), libc::EPOLLIN | libc::EPOLLRDHUP)
                    | when(connection.is_closed(), libc::EPOLLIN | libc::EPOLLRDHUP | libc::EPOLLOUT | libc::EPOLLHUP)
                    | when(connection.error.is_some(), libc::EPOLLERR)
            }
        }
    }
}
