//! A QUIC connection as the swarm sees it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use futures::future::BoxFuture;
use libp2p::PeerId;
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent};
use sinew_link::{MeshConnection, MeshStream};
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt};

use crate::peer_id;

pub(crate) type Handshake = BoxFuture<'static, io::Result<(PeerId, Muxer)>>;

type NextStream = Option<BoxFuture<'static, io::Result<MeshStream>>>;

pub(crate) struct Muxer {
    connection: MeshConnection,
    inbound: NextStream,
    outbound: NextStream,
}

impl Muxer {
    pub(super) async fn after(
        handshake: impl Future<Output = io::Result<MeshConnection>>,
    ) -> io::Result<(PeerId, Self)> {
        let connection = handshake.await?;
        Ok((peer_id::to_libp2p(&connection.peer()), Self { connection, inbound: None, outbound: None }))
    }
}

impl StreamMuxer for Muxer {
    type Substream = Compat<MeshStream>;
    type Error = io::Error;

    fn poll_inbound(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<Self::Substream>> {
        let Self { connection, inbound, .. } = self.get_mut();
        let stream = ready!(inbound.get_or_insert_with(|| connection.clone().accept().boxed()).poll_unpin(cx));
        *inbound = None;
        Poll::Ready(stream.map(MeshStream::compat))
    }

    fn poll_outbound(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<Self::Substream>> {
        let Self { connection, outbound, .. } = self.get_mut();
        let stream = ready!(outbound.get_or_insert_with(|| connection.clone().open().boxed()).poll_unpin(cx));
        *outbound = None;
        Poll::Ready(stream.map(MeshStream::compat))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.connection.close();
        Poll::Ready(Ok(()))
    }

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<StreamMuxerEvent>> {
        Poll::Pending
    }
}

/// The swarm drops an idle or failed connection without closing it, and a stream could keep it open.
impl Drop for Muxer {
    fn drop(&mut self) {
        self.connection.close();
    }
}
