//! Closes a connection whose client may still be sending (RFC 9112, section 9.6).
//!
//! Many clients write their whole request before they read. If the node closed with their body unread, they would get a
//! reset in place of the response that says what was wrong.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use sinew_link::ByteStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::input::Input;

/// How long input is discarded at most, and how long a pause in it may be.
const LINGER: Duration = Duration::from_secs(30);
const SILENCE: Duration = Duration::from_secs(2);

/// Returns a stream for hyper, and the means to get it back afterwards.
pub(super) fn lend(stream: Box<dyn ByteStream>) -> (Lent, Linger) {
    let (back, returned) = oneshot::channel();
    let input = Arc::<Input>::default();
    (Lent { stream, back: Some(back), input: Arc::clone(&input) }, Linger { returned, input })
}

pub(super) struct Linger {
    returned: oneshot::Receiver<Box<dyn ByteStream>>,
    input: Arc<Input>,
}

impl Linger {
    /// Call it when hyper is done. It leaves a stream alone that has become a WebSocket.
    pub(super) async fn discard_input(mut self) {
        let Ok(mut stream) = self.returned.try_recv() else { return };
        if !self.input.has_body() {
            return;
        }

        let mut buffer = vec![0; 16 << 10];
        let discarding = async { while let Ok(Ok(1..)) = timeout(SILENCE, stream.read(&mut buffer)).await {} };
        let _still_sending = timeout(LINGER, discarding).await;
    }
}

pub(super) struct Lent {
    stream: Box<dyn ByteStream>,
    back: Option<oneshot::Sender<Box<dyn ByteStream>>>,
    pub(super) input: Arc<Input>,
}

impl Drop for Lent {
    fn drop(&mut self) {
        if let Some(back) = self.back.take() {
            let _unwanted = back.send(std::mem::replace(&mut self.stream, Box::new(tokio::io::empty())));
        }
    }
}

impl AsyncRead for Lent {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        let result = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        let has_ended = room > 0 && buffer.remaining() == room;
        if has_ended && self.input.hide_end() { Poll::Pending } else { Poll::Ready(result) }
    }
}

impl AsyncWrite for Lent {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = ready!(Pin::new(&mut self.stream).poll_flush(cx));
        self.input.flushed(cx.waker());
        Poll::Ready(result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
