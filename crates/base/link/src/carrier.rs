//! What TLS runs on. It is one type, so that a program has one copy of the code above it.

use std::cell::Cell;
use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::no_sigpipe;
use crate::read_ahead::ReadAhead;

thread_local! {
    static HAS_READ: Cell<bool> = const { Cell::new(false) };
}

/// Runs `poll`, and also returns whether it has read bytes from any carrier.
///
/// TLS passes on only whole records, and on a slow link one takes seconds. The thread carries the answer, because the
/// socket may be below several layers of TLS, HTTP and WebSocket.
pub(crate) fn noting_reads<T>(poll: impl FnOnce() -> T) -> (T, bool) {
    HAS_READ.set(false);
    (poll(), HAS_READ.get())
}

/// TCP, TLS or WebSocket.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

impl fmt::Debug for dyn ByteStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ByteStream")
    }
}

/// Wraps a socket so that no write to it raises SIGPIPE.
pub fn byte_stream(socket: TcpStream) -> Box<dyn ByteStream> {
    Box::new(Carrier::Tcp(socket))
}

#[derive(Debug)]
pub(crate) enum Carrier {
    Tcp(TcpStream),
    /// See [`Carrier::read_ahead`].
    BufferedTcp(TcpStream, ReadAhead),
    /// A stream of another protocol, and the task that has last read it.
    Nested(Box<dyn ByteStream>, Waker),
    Aborted,
}

impl Carrier {
    pub(crate) fn nested(stream: impl ByteStream + 'static) -> Self {
        Self::Nested(Box::new(stream), Waker::noop().clone())
    }

    /// Makes a busy socket be read in larger pieces than rustls asks for.
    pub(crate) fn read_ahead(self) -> Self {
        match self {
            Self::Tcp(socket) => Self::BufferedTcp(socket, ReadAhead::default()),
            other => other,
        }
    }

    pub(crate) const fn socket(&self) -> Option<&TcpStream> {
        if let Self::Tcp(socket) | Self::BufferedTcp(socket, _) = self { Some(socket) } else { None }
    }

    /// Closes both directions, and wakes the reader.
    pub(crate) fn abort(&mut self) {
        if let Some(socket) = self.socket() {
            let _gone_already = SockRef::from(socket).shutdown(std::net::Shutdown::Both);
        } else if let Self::Nested(_, reader) = std::mem::replace(self, Self::Aborted) {
            reader.wake();
        }
    }

    fn stream(&mut self) -> io::Result<Pin<&mut dyn ByteStream>> {
        let stream: &mut dyn ByteStream = match self {
            Self::Tcp(socket) | Self::BufferedTcp(socket, _) => socket,
            Self::Nested(stream, _) => &mut **stream,
            Self::Aborted => return Err(io::ErrorKind::ConnectionAborted.into()),
        };
        Ok(Pin::new(stream))
    }
}

impl AsyncRead for Carrier {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Self::Nested(_, reader) = &mut *self {
            reader.clone_from(cx.waker());
        }

        let before = room.filled().len();
        let read = match self.get_mut() {
            Self::BufferedTcp(socket, ahead) => ahead.poll_read(socket, cx, room),
            other => other.stream()?.poll_read(cx, room),
        };
        if room.filled().len() > before {
            HAS_READ.set(true);
        }
        read
    }
}

impl AsyncWrite for Carrier {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().stream()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(socket) | Self::BufferedTcp(socket, _) => no_sigpipe::poll_send(socket, cx, parts),
            nested => nested.stream()?.poll_write_vectored(cx, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.socket().is_some()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream()?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(socket) | Self::BufferedTcp(socket, _) => Pin::new(socket).poll_shutdown(cx),
            // TLS has marked the end already. A proxy that saw a WebSocket close would end the other direction too.
            nested => nested.stream()?.poll_flush(cx),
        }
    }
}
