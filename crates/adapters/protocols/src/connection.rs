//! A client's byte stream with its two buffers.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use bytes::{Buf, BufMut, BytesMut};
use sinew_connection::CLOSE_TIMEOUT;
use sinew_core::Reservation;
use sinew_link::ByteStream;
use sinew_observe::Metrics;
use sinew_peers::Queued;
use sinew_wire::Refusal;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tracing::{debug, info};

use crate::certificate::Names;
use crate::shared_payload::SharedPayload;

/// Bytes per read. It starts small, because most clients send little, and grows while reads fill it.
const MIN_READ: usize = 1 << 10;
const MAX_READ: usize = 256 << 10;

/// Where a connection comes from, and over what.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Remote {
    pub(crate) address: SocketAddr,
    /// The node's end.
    pub(crate) local: SocketAddr,
    pub(crate) tls: bool,
    pub(crate) websocket: bool,
}

impl Remote {
    pub(crate) const fn transport(&self) -> &'static str {
        match (self.websocket, self.tls) {
            (false, false) => "tcp",
            (false, true) => "tls",
            (true, false) => "ws",
            (true, true) => "wss",
        }
    }
}

/// All methods are cancel safe.
pub(crate) struct Connection {
    /// Read, and not yet handled.
    pub(crate) input: BytesMut,
    /// To be written. Only append to it.
    pub(crate) output: BytesMut,
    /// To be written within `output`.
    pub(crate) payload: Option<Box<SharedPayload>>,
    /// Pays for `input` while that holds a large message.
    pub(crate) input_memory: Option<Reservation>,
    pub(crate) remote: Remote,
    /// On a listener where the certificate is the login, until the client has logged in.
    pub(crate) certified: Option<Names>,
    stream: Box<dyn ByteStream>,
    /// The part of `output` that the stream has taken.
    written: usize,
    read_size: usize,
    /// Bounds the connections that have no session yet.
    pending: Option<Queued>,
    metrics: Metrics,
}

impl Connection {
    /// Boxed, because a task keeps room for each copy of a value that its async functions pass on.
    pub(crate) fn new(
        stream: Box<dyn ByteStream>,
        remote: Remote,
        certified: Option<Names>,
        pending: Option<Queued>,
        metrics: Metrics,
    ) -> Box<Self> {
        let (input, output, payload, input_memory) = Default::default();
        Box::new(Self {
            input,
            output,
            payload,
            input_memory,
            remote,
            certified,
            stream,
            written: 0,
            read_size: MIN_READ,
            pending,
            metrics,
        })
    }

    /// From here on `max_clients` bounds the connection.
    pub(crate) fn end_handshake(&mut self) {
        self.pending = None;
    }

    /// Logs why a client did not get in. A client that speaks the protocol wrongly may not show the reason itself.
    pub(crate) fn log_refused(&self, protocol: &str, reason: &Refusal) {
        let remote = self.remote.address;
        match reason {
            Refusal::Protocol(_) | Refusal::Limit { .. } => info!(protocol, %remote, %reason, "refused"),
            _ => debug!(protocol, %remote, %reason, "refused"),
        }
    }

    /// Does not count a client that has left without a word, as the health check of a load balancer does.
    pub(crate) fn count_failed_handshake(&self, reason: &Refusal) {
        if !matches!(reason, Refusal::Closed) || !self.input.is_empty() {
            self.metrics.handshakes_failed.inc();
        }
    }

    /// Appends to `input`. The end of the stream is an error.
    pub(crate) async fn fill(&mut self) -> io::Result<()> {
        poll_fn(|cx| self.poll_fill(usize::MAX, cx)).await
    }

    /// Writes and empties `output`.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        poll_fn(|cx| self.poll_flush(cx)).await
    }

    pub(crate) fn poll_fill(&mut self, max_bytes: usize, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.input.reserve(self.read_size);
        let mut room = (&mut self.input).limit(self.read_size.min(max_bytes));
        let Poll::Ready(read) = pin!(self.stream.read_buf(&mut room)).poll(cx)? else {
            // An idle connection waits here, and needs no buffer for that.
            if self.read_size == MIN_READ && self.input.is_empty() {
                self.input = BytesMut::new();
            }
            return Poll::Pending;
        };
        if read == 0 {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        if read == self.read_size {
            self.read_size = (read * 4).min(MAX_READ);
        }
        self.metrics.bytes_in.inc_by(read as u64);
        Poll::Ready(Ok(()))
    }

    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            let end = self.payload.as_ref().map_or(self.output.len(), |payload| payload.at);
            let shared = self.payload.as_mut().filter(|_| self.written == end).map(|payload| &mut payload.rest);
            let next = shared.as_deref().map_or_else(|| &self.output[self.written..end], |rest| &rest[..]);
            if next.is_empty() {
                break;
            }
            let written = ready!(Pin::new(&mut self.stream).poll_write(cx, next))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            match shared {
                Some(rest) if written == rest.len() => self.payload = None,
                Some(rest) => rest.advance(written),
                None => self.written += written,
            }
            self.metrics.bytes_out.inc_by(written as u64);
        }
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.output.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    /// Frees the buffers that are empty. A node has many idle connections.
    pub(crate) fn shrink(&mut self) {
        if self.input.is_empty() {
            (self.input, self.read_size) = (BytesMut::new(), MIN_READ);
        }
        if self.output.is_empty() {
            self.output = BytesMut::new();
        }
    }

    /// Writes `output` and ends this side of the stream. The client can still send.
    pub(crate) async fn shutdown(&mut self) -> io::Result<()> {
        self.flush().await?;
        self.stream.shutdown().await
    }

    /// Writes `output` and closes the connection, within [`CLOSE_TIMEOUT`].
    pub(crate) async fn close(mut self: Box<Self>) {
        let closing = async {
            if self.shutdown().await.is_ok() {
                // Closing with unread input would reset the connection, and the client could lose the last output.
                while self.fill().await.is_ok() {
                    self.input.clear();
                }
            }
        };
        let _timed_out = tokio::time::timeout(CLOSE_TIMEOUT, closing).await;
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("remote", &self.remote).finish_non_exhaustive()
    }
}
