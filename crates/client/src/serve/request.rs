use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use serde::de::DeserializeOwned;
use sinew_wire::call::Flags;
use sinew_wire::{Headers, PeerId, TRACEPARENT};

use crate::calls::transfer::{ItemReader, ItemWriter, NextItem};
use crate::error::calls::{AppError, SendError};
use crate::serve::procedure::{IncomingCall, ProviderPipe, ServeEnd};
use crate::state::Shared;

/// The most bytes of a caller's stream that may be in transit or unread. The caller's own window, which nodes may have
/// reduced, also limits it.
pub(crate) const WINDOW: u32 = 256 << 10;

/// An incoming call, as passed to a handler.
#[derive(Debug)]
#[non_exhaustive]
pub struct Request {
    /// The argument; empty if the caller sends a stream.
    pub body: Bytes,
    /// The caller's identity, as authenticated by its node.
    pub caller: PeerId,
    /// The caller's stream; it ends at once if there is none.
    pub items: Items,
    /// Sends a stream to the caller, if it asked for one.
    pub sender: ItemSender,
    headers: Bytes,
    until: tokio::time::Instant,
    pipe: Arc<ProviderPipe>,
}

impl Request {
    pub(crate) fn new(shared: &Arc<Shared>, call: IncomingCall) -> Self {
        let IncomingCall { pipe, flags, until, caller, extra_credit, headers, body } = call;
        let items = flags
            .contains(Flags::ITEMS_IN)
            .then(|| ItemReader::new(Arc::clone(shared), Arc::clone(&pipe), extra_credit));
        let sender = flags.contains(Flags::ITEMS_OUT).then(|| ItemWriter::new(Arc::clone(shared), Arc::clone(&pipe)));
        Self { body, caller, items: Items(items), sender: ItemSender(sender), headers, until, pipe }
    }

    /// Parses the argument as JSON.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::AnnounceError> {
    /// use sinew_client::{Request, Response};
    ///
    /// let serving = client
    ///     .serve("math.sum")
    ///     .handler(async |request: Request| {
    ///         let numbers: Vec<i64> = request.json()?;
    ///         Response::json(&numbers.iter().sum::<i64>())
    ///     })
    ///     .await?;
    /// # drop(serving);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Application error 400 if the argument is not valid JSON for a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, AppError> {
        serde_json::from_slice(&self.body).map_err(|error| AppError::new(400, error.to_string()))
    }

    /// Headers of the call.
    pub fn headers(&self) -> Headers<'_> {
        Headers::decode(&self.headers).unwrap_or_default()
    }

    /// The caller's W3C trace context, if it sent one.
    pub fn traceparent(&self) -> Option<&str> {
        self.headers().get(TRACEPARENT).and_then(|context| std::str::from_utf8(context).ok())
    }

    /// The call's deadline. The handler's future is dropped then.
    pub fn deadline(&self) -> Instant {
        self.until.into_std()
    }

    /// Time until [`Request::deadline`].
    pub fn time_left(&self) -> Duration {
        self.deadline().saturating_duration_since(Instant::now())
    }

    /// Whether the caller asked for a stream of items.
    pub const fn wants_items(&self) -> bool {
        self.sender.0.is_some()
    }

    /// Resolves when the call ends. Use it to stop work in other tasks; the handler's own future is simply dropped.
    pub fn cancelled(&self) -> impl Future<Output = ()> + Send + use<> {
        let pipe = Arc::clone(&self.pipe);
        async move { pipe.ended().await }
    }
}

/// The stream of a caller, as its provider sees it.
///
/// The stream ends only if it is complete. If the caller is lost, the handler's future is dropped instead. A separate
/// task that reads the stream would then wait forever, so it must also await [`Request::cancelled`].
pub struct Items(Option<ItemReader<ServeEnd>>);

impl Items {
    /// Returns the next item, or `None` after the last. Cancel safe.
    ///
    /// An item larger than [`Builder::max_call_bytes`](crate::Builder::max_call_bytes) ends the call.
    pub async fn next(&mut self) -> Option<Bytes> {
        StreamExt::next(self).await
    }
}

impl Stream for Items {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let Some(reader) = &mut self.0 else { return Poll::Ready(None) };
        match ready!(reader.poll_item(cx)) {
            NextItem::Whole(item) => Poll::Ready(Some(item)),
            NextItem::Complete(rest) => {
                self.0 = None;
                // The last item may end with the stream.
                Poll::Ready(if rest.is_empty() { None } else { Some(rest) })
            }
            NextItem::TooLarge => {
                reader.pipe.end(ServeEnd::TooLarge);
                Poll::Pending
            }
            // The handler is about to be dropped.
            NextItem::Ended(_) => Poll::Pending,
        }
    }
}

debug_fields!(Items);

/// Sends a caller the items of a stream. The stream ends when the handler returns.
pub struct ItemSender(Option<ItemWriter<ServeEnd>>);

impl ItemSender {
    /// Sends an item. Waits for credit from the caller and for room in the outgoing queue.
    ///
    /// Cancel safe: either nothing was sent, or the rest of the item is sent before the next one. If the handler
    /// returns while an item is partly sent, the caller gets [`CallError::Unknown`](crate::CallError::Unknown).
    ///
    /// # Errors
    /// The caller did not ask for a stream, the item is too large, or the call has ended.
    pub async fn send(&mut self, item: impl Into<Bytes> + Send) -> Result<(), SendError> {
        let Some(writer) = &mut self.0 else { return Err(SendError::NotWanted) };
        writer.item(item.into()).await
    }
}

debug_fields!(ItemSender);
