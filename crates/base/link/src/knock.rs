//! Finds out cheaply whether a port that has been silent answers again.
//!
//! A QUIC dial that nobody answers sends 4 to 8 kB, because each of its packets is padded and repeated.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpStream, UdpSocket};

use crate::socket::wildcard_for;

/// What an unanswered [`knock_tcp`] sends in four seconds, with IP headers.
pub const TCP_KNOCK_BYTES: u32 = 240;

/// What [`knock_quic`] sends, with IP headers.
pub const QUIC_KNOCK_BYTES: u32 = 1_228;

/// A QUIC listener ignores a smaller first packet (RFC 9000, section 14.1).
const DATAGRAM: usize = 1_200;

/// A long header with a version that is reserved to provoke a version negotiation (RFC 9000, section 15), and two empty
/// connection ids.
const HEADER: [u8; 7] = [0xc0, 0x1a, 0x2a, 0x3a, 0x4a, 0, 0];

/// Opens a TCP connection, and closes it at once. It has no timeout of its own.
///
/// # Errors
///
/// The port is closed, or the host cannot be reached.
pub async fn knock_tcp(at: SocketAddr) -> io::Result<()> {
    TcpStream::connect(at).await.map(drop)
}

/// Sends one datagram that every QUIC listener answers, and waits for the answer. It has no timeout of its own.
///
/// # Errors
///
/// The port is closed, or the host cannot be reached.
pub async fn knock_quic(at: SocketAddr) -> io::Result<()> {
    let mut datagram = vec![0; DATAGRAM];
    datagram[..HEADER.len()].copy_from_slice(&HEADER);

    let socket = UdpSocket::bind(wildcard_for(at)).await?;
    socket.connect(at).await?;
    socket.send(&datagram).await?;
    socket.recv(&mut datagram).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Address, Identity, LinkConfig, Listener};

    #[tokio::test]
    async fn a_quic_listener_answers_a_knock() {
        let address = "quic://127.0.0.1:0".parse().unwrap();
        let listener = Listener::bind(&address, &Identity::generate(), &LinkConfig::default()).await.unwrap();
        let Address::Quic { port, .. } = listener.address() else { panic!("it listens for QUIC") };

        knock_quic(([127, 0, 0, 1], port).into()).await.unwrap();
    }
}
