//! What travels between hosts.

use std::net::SocketAddrV4;

/// The largest packet on every link, with its IP header.
pub(crate) const MTU: usize = 1_500;

pub(crate) const UDP_HEADERS: usize = 20 + 8;

/// With the option for timestamps, as Linux sends it.
pub(crate) const TCP_HEADERS: usize = 20 + 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Udp,
    Tcp,
}

/// What a packet is for, as far as its headers show that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    Mdns,
    /// A QUIC packet with a long header, or a SYN.
    Handshake,
    Established,
}

#[derive(Debug, Clone)]
pub(crate) struct Packet {
    pub(crate) from: SocketAddrV4,
    pub(crate) to: SocketAddrV4,
    pub(crate) body: Body,
}

#[derive(Debug, Clone)]
pub(crate) enum Body {
    Datagram(Vec<u8>),
    Segment(Segment),
    /// ICMP's answer to a datagram for a closed port.
    PortUnreachable,
}

#[derive(Debug, Clone)]
pub(crate) struct Segment {
    pub(crate) kind: SegmentKind,
    pub(crate) sequence: u64,
    pub(crate) acknowledged: Option<u64>,
    pub(crate) window: u64,
    pub(crate) data: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SegmentKind {
    Syn,
    Plain,
    Fin,
    Reset,
}

impl Packet {
    pub(crate) const fn protocol(&self) -> Protocol {
        match self.body {
            Body::Segment(_) => Protocol::Tcp,
            Body::Datagram(_) | Body::PortUnreachable => Protocol::Udp,
        }
    }

    pub(crate) fn purpose(&self) -> Purpose {
        match &self.body {
            _ if self.to.ip().is_multicast() => Purpose::Mdns,
            // Source: RFC 9000, section 17.2.
            Body::Datagram(data) if data.first().is_some_and(|first| first & 0x80 != 0) => Purpose::Handshake,
            Body::Segment(Segment { kind: SegmentKind::Syn, .. }) => Purpose::Handshake,
            _ => Purpose::Established,
        }
    }

    pub(crate) fn payload(&self) -> &[u8] {
        match &self.body {
            Body::Datagram(data) | Body::Segment(Segment { data, .. }) => data,
            Body::PortUnreachable => &[],
        }
    }

    /// The bytes on the wire, from the IP header on.
    pub(crate) fn size(&self) -> usize {
        let headers = match self.body {
            Body::Datagram(_) => UDP_HEADERS,
            Body::Segment(_) => TCP_HEADERS,
            Body::PortUnreachable => 2 * UDP_HEADERS,
        };
        headers + self.payload().len()
    }

    pub(crate) const fn answer(&self, body: Body) -> Self {
        Self { from: self.to, to: self.from, body }
    }
}
