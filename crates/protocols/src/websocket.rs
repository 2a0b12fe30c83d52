//! A WebSocket as a byte stream. Frame boundaries mean nothing to NATS and MQTT.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::extract::ws::{CloseFrame, Message, WebSocket, close_code};
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// Proxies close connections that are silent for a minute.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// The largest frame that is written. The library keeps a buffer of that size for as long as the connection lasts.
const MAX_FRAME: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct WebSocketStream {
    socket: WebSocket,
    /// The rest of the last message.
    unread: Bytes,
    /// MQTT forbids text frames.
    allows_text: bool,
    pings: Interval,
    closing: bool,
}

impl WebSocketStream {
    pub(crate) fn new(socket: WebSocket, allows_text: bool) -> Self {
        let mut pings = interval_at(Instant::now() + PING_INTERVAL, PING_INTERVAL);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { socket, unread: Bytes::new(), allows_text, pings, closing: false }
    }

    fn poll_send(&mut self, cx: &mut Context<'_>, message: impl FnOnce() -> Message) -> Poll<io::Result<()>> {
        ready!(self.socket.poll_ready_unpin(cx)).map_err(io::Error::other)?;
        Poll::Ready(self.socket.start_send_unpin(message()).map_err(io::Error::other))
    }
}

impl AsyncRead for WebSocketStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.pings.poll_tick(cx).is_ready() {
            // A connection that is too busy for a ping needs none, and the read below reports a broken one.
            let _ = self.poll_send(cx, || Message::Ping(Bytes::new()));
            let _ = self.socket.poll_flush_unpin(cx);
        }
        while self.unread.is_empty() {
            self.unread = match ready!(self.socket.poll_next_unpin(cx)).transpose().map_err(io::Error::other)? {
                Some(Message::Binary(bytes)) => bytes,
                Some(Message::Text(text)) if self.allows_text => text.into(),
                Some(Message::Text(_)) => return Poll::Ready(Err(io::Error::other("MQTT needs binary frames"))),
                // The library answers these during the next read.
                Some(Message::Ping(_) | Message::Pong(_) | Message::Close(_)) => continue,
                None => return Poll::Ready(Ok(())),
            };
        }
        let len = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(len));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WebSocketStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let frame = &bytes[..bytes.len().min(MAX_FRAME)];
        self.poll_send(cx, || Message::Binary(Bytes::copy_from_slice(frame))).map_ok(|()| frame.len())
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_flush_unpin(cx).map_err(io::Error::other)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.closing {
            let frame = CloseFrame { code: close_code::NORMAL, reason: "".into() };
            ready!(self.poll_send(cx, || Message::Close(Some(frame))))?;
            self.closing = true;
        }
        self.poll_flush(cx)
    }
}
