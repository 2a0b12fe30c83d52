//! The two halves of a connected Unix socket, without needless wake-ups after sends.
//!
//! tokio registers its `UnixStream` for writing too, so each read of the peer wakes the process that has written. Here
//! the socket is registered for writing only while a send is blocked ([`Writability`]). For reading it is wrapped as the
//! receiving end of a pipe, which is tokio's only type that registers just for reading and reads into uncleared memory.

use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use quinn::UdpPoller;
use socket2::SockRef;
use tokio::io::ReadBuf;
use tokio::net::UnixStream;
use tokio::net::unix::pipe::Receiver;
use tokio::task::coop::poll_proceed;

use crate::tcp::write_chunks;
use crate::writability::Writability;
use crate::{LinkError, no_sigpipe};

/// Slices per vectored write: the kernel's limit.
const SLICES: usize = 1024;

/// Unlike TCP, a Unix socket does not grow its buffer. With the default, 208 KiB on Linux and 8 KiB on macOS, the two
/// ends wake each other several times for one large write. The kernel may grant less, and uses only what is unread.
/// This size makes messages of 256 KiB 14 % faster.
const SEND_BUFFER: usize = 512 << 10;

#[derive(Debug)]
pub(crate) struct UnixReader(Arc<Receiver>);

/// Dropping it shuts down the sending side.
#[derive(Debug)]
pub(crate) struct UnixWriter {
    socket: Arc<Receiver>,
    writability: Arc<Writability<Receiver>>,
    poller: Pin<Box<dyn UdpPoller>>,
}

pub(crate) fn split(stream: UnixStream) -> io::Result<(UnixReader, UnixWriter)> {
    // A failure costs only speed.
    let _refused = SockRef::from(&stream).set_send_buffer_size(SEND_BUFFER);

    let socket = Arc::new(Receiver::from_owned_fd_unchecked(stream.into_std()?.into())?);
    let writability = Writability::new(Arc::clone(&socket));
    let poller = Arc::clone(&writability).poller();
    Ok((UnixReader(Arc::clone(&socket)), UnixWriter { socket, writability, poller }))
}

impl UnixReader {
    /// Reads nothing at the end of the stream.
    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<Result<(), LinkError>> {
        loop {
            ready!(self.0.poll_read_ready(cx))?;

            let mut count = 0;
            let read = self.0.try_io(|| {
                count = self.0.try_read_buf(room)?;

                // A short read has emptied the socket. Clearing its readiness now saves a second system call.
                let is_empty = count > 0 && room.remaining() > 0;
                if is_empty { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            });

            match read {
                _ if count > 0 => return Poll::Ready(Ok(())),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                ended => return Poll::Ready(Ok(ended?)),
            }
        }
    }
}

impl UnixWriter {
    pub(crate) async fn send(&mut self, chunks: &mut [Bytes]) -> Result<(), LinkError> {
        Ok(write_chunks::<SLICES>(chunks, |cx, slices| self.poll_write(cx, slices)).await?)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let budget = ready!(poll_proceed(cx));
        loop {
            ready!(self.poller.as_mut().poll_writable(cx))?;

            let sent = self.writability.try_send(|socket| no_sigpipe::send(&socket.into(), slices));
            if !sent.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
                budget.made_progress();
                return Poll::Ready(sent);
            }
        }
    }

    /// Shuts down the sending side. The kernel keeps written data until the peer reads it.
    pub(crate) fn finish(self) -> Result<(), LinkError> {
        Ok(self.shut_down(Shutdown::Write)?)
    }

    pub(crate) fn abort(&self) {
        let _gone_already = self.shut_down(Shutdown::Both);
    }

    fn shut_down(&self, how: Shutdown) -> io::Result<()> {
        SockRef::from(&*self.socket).shutdown(how)
    }
}

impl Drop for UnixWriter {
    fn drop(&mut self) {
        let _gone_already = self.shut_down(Shutdown::Write);
    }
}
