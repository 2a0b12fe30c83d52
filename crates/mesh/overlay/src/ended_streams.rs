//! Keeps a protocol from reading a stream that has ended in an endless loop.
//!
//! If the stream of a dial-back breaks before its first message, the AutoNAT client of libp2p reads it again and again,
//! without yielding. That blocks the thread until a timer fires, which the same thread may have to drive.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::{AsyncRead, AsyncWrite};
use libp2p::core::muxing::{StreamMuxer, StreamMuxerBox, StreamMuxerEvent, StreamMuxerExt};

/// How often a stream reports its end. Further reads wait for ever, so that the reader runs into its own timeout.
const MAX_REPORTS: u8 = 16;

/// Boxes a multiplexer, with that limit for each of its streams.
pub(crate) fn boxed<M>(muxer: M) -> StreamMuxerBox
where
    M: StreamMuxer<Substream: Unpin + Send + 'static, Error: Send + Sync + 'static> + Unpin + Send + 'static,
{
    StreamMuxerBox::new(Muxer(muxer))
}

struct Muxer<M>(M);

impl<M: StreamMuxer<Substream: Unpin> + Unpin> StreamMuxer for Muxer<M> {
    type Substream = Stream<M::Substream>;
    type Error = M::Error;

    fn poll_inbound(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<Self::Substream, M::Error>> {
        self.0.poll_inbound_unpin(cx).map_ok(Stream::new)
    }

    fn poll_outbound(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<Self::Substream, M::Error>> {
        self.0.poll_outbound_unpin(cx).map_ok(Stream::new)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), M::Error>> {
        self.0.poll_close_unpin(cx)
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<StreamMuxerEvent, M::Error>> {
        StreamMuxerExt::poll_unpin(&mut self.0, cx)
    }
}

struct Stream<S> {
    inner: S,
    reports: u8,
}

impl<S> Stream<S> {
    const fn new(inner: S) -> Self {
        Self { inner, reports: 0 }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Stream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, room: &mut [u8]) -> Poll<io::Result<usize>> {
        if self.reports == MAX_REPORTS {
            return Poll::Pending;
        }

        let read = ready!(Pin::new(&mut self.inner).poll_read(cx, room));
        if !room.is_empty() && !matches!(read, Ok(1..)) {
            self.reports += 1;
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, parts)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::{AsyncReadExt, FutureExt};

    use super::*;

    #[test]
    fn a_reader_that_ignores_the_end_of_a_stream_has_to_wait() {
        let mut stream = Stream::new(&[7; 100][..]);
        let reads = std::iter::from_fn(|| stream.read(&mut [0]).now_or_never()).take(1_000);

        let lengths: Vec<_> = reads.map(Result::unwrap).collect();
        assert_eq!(lengths, [vec![1; 100], vec![0; MAX_REPORTS.into()]].concat());
    }
}
