//! Vectored sends that fail with an error if the peer is gone, and raise no SIGPIPE.
//!
//! The standard library and tokio use `writev` for them, which cannot suppress the signal. A program that embeds a node
//! or a client may not ignore SIGPIPE, and the crash of a neighbour would then kill it.

use std::io::{self, IoSlice};
use std::task::{Context, Poll, ready};

use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// `MSG_NOSIGNAL`. On macOS, tokio sets `SO_NOSIGPIPE` on its sockets instead.
const FLAGS: i32 = if cfg!(any(target_os = "linux", target_os = "android")) { 0x4000 } else { 0 };

/// The kernel's limit for one send.
const MAX_SLICES: usize = 1024;

pub(crate) fn send(socket: &SockRef<'_>, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    socket.send_vectored_with_flags(&slices[..slices.len().min(MAX_SLICES)], FLAGS)
}

pub(crate) fn poll_send(stream: &TcpStream, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
    loop {
        ready!(stream.poll_write_ready(cx))?;

        match stream.try_io(Interest::WRITABLE, || send(&stream.into(), slices)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            sent => return Poll::Ready(sent),
        }
    }
}
