//! Detours: connections to a node that can't be dialled, carried by a node that both are connected to.
//!
//! ```text
//!  a ── To(c) ──► b ── From(a) ──► c
//!    ◄── READY ──   then b copies bytes, and a and c shake hands as they would over TCP
//! ```
//!
//! libp2p's relay needs a reservation that the destination has made beforehand. That suits a node behind a NAT, which
//! knows that nobody can dial it. A node can't know which other node will fail to, or which relay that one reaches.

mod header;
pub(crate) mod offers;
mod transport;

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::try_join;
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p::swarm::Stream;
use sinew_wire::PeerId;
use tokio::time::timeout;

pub(crate) use self::header::Header;
use self::header::{SETUP, send};
pub(crate) use self::transport::{DetourTransport, Entrance, address, is_detour};

/// Bytes that a carrier holds for each direction of a detour. While they can't be written, it reads no more.
const BUFFER: usize = 16 << 10;

/// The carrier's answer once it has a stream to the destination. It refuses by closing the stream.
const READY: u8 = 1;

/// Asks the carrier at the other end of `stream` for a detour, and returns the stream once it leads to `to`.
pub(crate) async fn ask(mut stream: Stream, to: PeerId) -> io::Result<Stream> {
    let mut answer = [0];
    let asking = async {
        Header::To(to).write(&mut stream).await?;
        stream.read_exact(&mut answer).await
    };
    timeout(SETUP, asking).await??;
    if answer == [READY] { Ok(stream) } else { Err(io::ErrorKind::InvalidData.into()) }
}

/// Joins the stream of the node `from` to a stream to its destination, until either ends. Adds the bytes to `carried`.
pub(crate) async fn carry(from: PeerId, mut source: Stream, mut destination: Stream, carried: &AtomicU64) {
    let carrying = async {
        Header::From(from).write(&mut destination).await?;
        send(&mut source, &[READY]).await?;
        let ((from_source, to_source), (from_destination, to_destination)) = (source.split(), destination.split());
        try_join(copy(from_source, to_destination, carried), copy(from_destination, to_source, carried)).await
    };
    if let Err(error) = carrying.await {
        tracing::debug!(%from, %error, "a detour broke");
    }
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, count: &AtomicU64) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return to.close().await;
        }
        send(&mut to, &buffer[..length]).await?;
        count.fetch_add(length as u64, Ordering::Relaxed);
    }
}
