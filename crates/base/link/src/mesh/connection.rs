//! A QUIC connection of the overlay, and its streams.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quinn::{Connecting, Connection, RecvStream, SendStream};
use sinew_wire::PeerId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::quic;

/// The streams that a connection of the overlay may have open. Each detour through a node takes one.
pub const MESH_STREAMS: u32 = 2_048;

/// quinn allocates memory for each stream that the peer may open, so the limit starts here and grows with the use.
pub(super) const FIRST_STREAMS: u32 = 256;

/// An authenticated connection with many streams.
#[derive(Debug, Clone)]
pub struct MeshConnection {
    connection: Connection,
    peer: PeerId,
    /// Each stream that the peer has opened holds a clone.
    accepted: Arc<()>,
}

impl MeshConnection {
    pub(super) async fn after(handshake: Connecting) -> io::Result<Self> {
        let connection = handshake.await?;

        // One that has come as a client would has a client's single stream so far.
        connection.set_max_concurrent_bi_streams(FIRST_STREAMS.into());
        Ok(Self { peer: quic::peer_of(&connection).map_err(io::Error::other)?, connection, accepted: Arc::default() })
    }

    /// The other end.
    pub const fn peer(&self) -> PeerId {
        self.peer
    }

    /// Waits until the peer allows another stream. The peer sees it once it carries data. Cancel safe.
    pub async fn open(self) -> io::Result<MeshStream> {
        let (send, receive) = self.connection.open_bi().await?;
        Ok(MeshStream { send, receive, _accepted: None })
    }

    /// The peer's next stream, in the order in which it has opened them. Cancel safe.
    pub async fn accept(self) -> io::Result<MeshStream> {
        let (send, receive) = self.connection.accept_bi().await?;

        let wanted = u32::try_from(2 * Arc::strong_count(&self.accepted)).unwrap_or(u32::MAX);
        if wanted > FIRST_STREAMS {
            self.connection.set_max_concurrent_bi_streams(wanted.min(MESH_STREAMS).into());
        }
        Ok(MeshStream { send, receive, _accepted: Some(self.accepted) })
    }

    /// Ends the connection and all its streams at once.
    pub fn close(&self) {
        self.connection.close(0u32.into(), b"");
    }
}

/// A stream in both directions.
#[derive(Debug)]
pub struct MeshStream {
    send: SendStream,
    receive: RecvStream,
    _accepted: Option<Arc<()>>,
}

impl AsyncRead for MeshStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        AsyncRead::poll_read(Pin::new(&mut self.receive), cx, room)
    }
}

impl AsyncWrite for MeshStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(&mut self.send), cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// libp2p's protocols may close a stream twice, which is the only error here.
    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let _was_closed = self.send.finish();
        Poll::Ready(Ok(()))
    }
}
