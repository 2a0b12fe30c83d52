//! A read buffer below rustls, which would make a system call for every few kilobytes.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

/// Four records of TLS.
const SIZE: usize = 66 << 10;

/// It has memory only from a read that fills its room until the stream runs empty. So small frames are not copied, and
/// an idle link holds nothing.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    unread: BytesMut,
    is_busy: bool,
}

impl ReadAhead {
    pub(crate) fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.is_busy {
            ready!(Pin::new(stream).poll_read(cx, room))?;
            self.is_busy = room.remaining() == 0;
            return Poll::Ready(Ok(()));
        }

        if self.unread.is_empty() {
            self.unread.reserve(SIZE);
            let read = pin!(stream.read_buf(&mut self.unread)).poll(cx);
            if self.unread.is_empty() {
                *self = Self::default();
                return read.map_ok(drop);
            }
        }

        let len = self.unread.len().min(room.remaining());
        room.put_slice(&self.unread[..len]);
        self.unread.advance(len);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn the_bytes_keep_their_order_and_an_empty_stream_frees_the_buffer() {
        let (mut near, mut far) = tokio::io::duplex(1 << 20);
        let mut ahead = ReadAhead::default();
        let mut cx = Context::from_waker(Waker::noop());

        for (len, is_buffered) in [(100, false), (3 * SIZE + 1, true), (4_095, false), (4_097, true)] {
            let sent: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            far.write_all(&sent).await.expect("has room");

            let (mut received, mut was_buffered) = (Vec::new(), false);
            let mut room = [0; 4_096];
            let mut room = ReadBuf::new(&mut room);
            while ahead.poll_read(&mut near, &mut cx, &mut room).is_ready() {
                received.extend_from_slice(room.filled());
                was_buffered |= ahead.is_busy;
                room.clear();
            }
            assert!(received == sent);
            assert_eq!((was_buffered, ahead.unread.capacity()), (is_buffered, 0));
        }
    }
}
