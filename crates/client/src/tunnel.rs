//! A byte stream on top of an endless call.
//!
//! Each write is an item. The caller closes its direction with the end of its stream. The provider's stream has no end
//! before the reply, so it sends an empty item.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::Either;
use sinew_wire::call::{DataFlags, Flags};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::calls::builder::CallBuilder;
use crate::calls::open::OpenCall;
use crate::calls::table::CallEnd;
use crate::calls::transfer::{ItemReader, ItemWriter, NextItem, Room};
use crate::error::calls::{AppError, CallError, SendError};
use crate::serve::opening::{Opening, accept_once};
use crate::serve::procedure::ServeEnd;
use crate::serve::request::Request;

/// A connection through the mesh that behaves like one of TCP. Created by [`CallBuilder::tunnel`] and
/// [`Request::tunnel`].
///
/// A write waits while the other side does not read, and needs no flush. `shutdown` closes one direction. If the call
/// fails, reads and writes fail with [`io::ErrorKind::ConnectionReset`], which at the caller wraps the [`CallError`].
///
/// A caller ends it cleanly by shutting down and reading to the end. The later of the two waits until the handler has
/// returned, so that nothing is still on its way. Dropping it earlier is a reset. A handler ends it cleanly by
/// returning `Ok`, and resets it by returning an error.
#[must_use = "dropping it resets the connection"]
pub struct Tunnel {
    side: Side,
    unread: Bytes,
    /// The other side has closed its direction.
    is_read: bool,
    is_shut_down: bool,
    room: Option<Room>,
    /// Set until the first read or write of a provider that accepts late.
    opening: Option<Opening>,
}

enum Side {
    Caller(ItemReader<CallEnd>, ItemWriter<CallEnd>, Arc<Call>),
    Provider(ItemReader<ServeEnd>, ItemWriter<ServeEnd>),
}

/// Keeps the outcome of a call, which both directions report.
struct Call {
    open: Arc<OpenCall>,
    outcome: OnceLock<Result<Bytes, CallError>>,
}

impl Call {
    /// The body of the reply. The call must have ended.
    fn outcome(&self) -> io::Result<Bytes> {
        let outcome = self.outcome.get_or_init(|| self.open.end_of_stream(Bytes::new()).map(|reply| reply.body));
        outcome.clone().map_err(reset)
    }
}

impl CallBuilder {
    /// Opens a [`Tunnel`] to a provider, such as `sinew serve --tcp`. It is an [endless](CallBuilder::endless) stream,
    /// so the deadline covers only this opening. Dropping the future cancels it.
    ///
    /// # Errors
    /// As [`CallBuilder::send`].
    #[doc(alias = "forward", alias = "tcp")]
    pub async fn tunnel(self) -> Result<Tunnel, CallError> {
        let call = self.endless();
        let flags = Flags::ITEMS_IN.with(Flags::ITEMS_OUT);
        let open = call.spec(flags, Bytes::new())?.open_stream(&call.client).await?;

        Ok(Tunnel::new(Side::Caller(open.reader(), open.writer(), Arc::new(Call { open, outcome: OnceLock::new() }))))
    }
}

impl Request {
    /// Takes [`Request::items`] and [`Request::sender`] as a [`Tunnel`], which lasts until the handler returns. The
    /// procedure must be [endless](crate::ServeBuilder::endless). Taking the tunnel does not yet
    /// [accept](crate::ServeBuilder::accept_late) it.
    ///
    /// # Errors
    /// Application error 400 if the caller has not opened a tunnel.
    pub fn tunnel(&mut self) -> Result<Tunnel, AppError> {
        if self.is_endless()
            && self.items.reader.is_some()
            && let Some(writer) = self.sender.writer.take()
            && let Some(reader) = self.items.reader.take()
        {
            let mut tunnel = Tunnel::new(Side::Provider(reader, writer));
            tunnel.opening.clone_from(&self.opening);
            return Ok(tunnel);
        }
        Err(AppError::new(400, "this procedure takes only tunnels: use `sinew forward`"))
    }
}

impl Tunnel {
    const fn new(side: Side) -> Self {
        Self { side, unread: Bytes::new(), is_read: false, is_shut_down: false, room: None, opening: None }
    }

    /// Resolves when the connection is reset, even while nobody reads or writes. Cancel safe.
    pub fn broken(&self) -> impl Future<Output = io::Error> + Send + use<> {
        let ended = self.ended();
        async move {
            match ended.await {
                Ok(()) => std::future::pending().await,
                Err(error) => error,
            }
        }
    }

    /// Resolves when the call has ended, so that nobody reads further writes. Received bytes may still be unread. The
    /// end of one direction does not end the call. Cancel safe.
    ///
    /// # Errors
    /// The connection was reset. In a handler that is the only outcome, since the call otherwise ends with the handler.
    pub fn ended(&self) -> impl Future<Output = io::Result<()>> + Send + use<> {
        match &self.side {
            Side::Caller(_, _, call) => {
                let call = Arc::clone(call);
                Either::Left(async move {
                    call.open.pipe.ended().await;
                    call.outcome().map(drop)
                })
            }
            Side::Provider(reader, _) => {
                let pipe = Arc::clone(&reader.pipe);
                Either::Right(async move {
                    pipe.ended().await;
                    Err(reset(SendError::Ended))
                })
            }
        }
    }

    /// Refills `unread`, or finds the end.
    fn poll_receive(&mut self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        accept_once(&mut self.opening);
        let next = match &mut self.side {
            Side::Caller(reader, ..) => ready!(reader.poll_item(cx)),
            Side::Provider(reader, _) => ready!(reader.poll_item(cx)),
        };

        let is_last = match (&next, &self.side) {
            (NextItem::Whole(item), side) => item.is_empty() && matches!(side, Side::Caller(..)),
            _ => true,
        };
        self.unread = match (next, &self.side) {
            (NextItem::Whole(bytes) | NextItem::Complete(bytes), _) => bytes,
            (NextItem::Ended(front), Side::Caller(_, _, call)) => [front, call.outcome()?].concat().into(),
            (NextItem::Ended(_), Side::Provider(..)) => return Poll::Ready(Err(reset(SendError::Ended))),
            (NextItem::TooLarge, _) => return Poll::Ready(Err(reset("an item is longer than max_call_bytes"))),
        };
        self.is_read = is_last;
        Poll::Ready(Ok(()))
    }

    /// Sends one frame. Gives `None` if the handler has returned without an error.
    fn poll_send(&mut self, cx: &mut Context<'_>, bytes: &[u8], flags: DataFlags) -> Poll<io::Result<Option<usize>>> {
        accept_once(&mut self.opening);
        match &self.side {
            Side::Provider(_, writer) => {
                writer.poll_frame(cx, &mut self.room, bytes, flags).map(|sent| sent.map(Some).map_err(reset))
            }
            Side::Caller(_, writer, call) => {
                if let Ok(len) = ready!(writer.poll_frame(cx, &mut self.room, bytes, flags)) {
                    return Poll::Ready(Ok(Some(len)));
                }
                // A link that is closing refuses frames a moment before it ends its calls.
                ready!(call.open.pipe.poll_ended(cx));
                Poll::Ready(call.outcome().map(|_| None))
            }
        }
    }
}

impl AsyncRead for Tunnel {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.unread.is_empty() && !this.is_read {
            ready!(this.poll_receive(cx))?;
        }

        if this.unread.is_empty()
            && this.is_shut_down
            && let Side::Caller(reader, _, call) = &mut this.side
        {
            while !matches!(ready!(reader.poll_item(cx)), NextItem::Ended(_)) {}
            call.outcome()?;
        }

        let len = this.unread.len().min(buf.remaining());
        buf.put_slice(&this.unread.split_to(len));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Tunnel {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        // An empty item would close the direction.
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }

        let sent = if this.is_shut_down { None } else { ready!(this.poll_send(cx, bytes, DataFlags::END_ITEM))? };
        Poll::Ready(sent.ok_or_else(|| io::ErrorKind::BrokenPipe.into()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.is_shut_down {
            let end = if matches!(this.side, Side::Caller(..)) { DataFlags::END } else { DataFlags::END_ITEM };
            ready!(this.poll_send(cx, &[], end))?;
            this.is_shut_down = true;
        }

        if this.is_read
            && let Side::Caller(_, _, call) = &this.side
        {
            ready!(call.open.pipe.poll_ended(cx));
            call.outcome()?;
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        if let Side::Caller(_, _, call) = &self.side {
            call.open.cancel();
        }
    }
}

fn reset(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, cause)
}

debug_fields!(Tunnel, is_read, is_shut_down);
