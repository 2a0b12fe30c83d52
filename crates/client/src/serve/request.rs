use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sinew_connection::clock;
use sinew_wire::call::Flags;
use sinew_wire::{Headers, Mark, PeerId, TRACEPARENT, encode_call_header};
use tokio::sync::{mpsc, oneshot};

use crate::calls::transfer::{ItemReader, ItemWriter, NextItem};
use crate::clock::deadline_in;
use crate::error::calls::{AppError, CallError, SendError};
use crate::json;
use crate::serve::opening::{Opening, accept_once};
use crate::serve::procedure::{IncomingCall, ProviderPipe, ServeEnd};
use crate::serve::reference::FailureReference;
use crate::state::Shared;

/// The initial window for a caller's stream, unless the caller's own window is smaller.
pub(crate) const WINDOW: u32 = 256 << 10;

/// The application error of a handler that declines a call which no other provider can take any more.
const UNAVAILABLE: u16 = 503;

/// An incoming call, as passed to a handler.
#[derive(Debug)]
#[non_exhaustive]
pub struct Request {
    /// The argument; empty if the caller sends a stream.
    pub body: Bytes,
    /// The caller's identity, as authenticated by its node.
    pub caller: PeerId,
    /// The name of the caller's login, such as `hall` or `acme:4711`. Its node sets it, and no client can. A call from a
    /// leaf has the leaf's name.
    ///
    /// `None` if the caller has no login in an access list.
    pub login: Option<String>,
    /// The caller's stream; it ends at once if there is none.
    pub items: Items,
    /// Sends a stream to the caller, if it asked for one.
    pub sender: ItemSender,
    headers: Bytes,
    hides_failures: bool,
    /// `None` for an endless stream.
    pub(super) until: Option<tokio::time::Instant>,
    pipe: Arc<ProviderPipe>,
    /// Only for an endless stream of a procedure that accepts late.
    pub(crate) opening: Option<Opening>,
    /// Only for a procedure that holds slots.
    pub(crate) slot: Option<oneshot::Sender<()>>,
}

impl Request {
    pub(crate) fn from_call(shared: &Arc<Shared>, call: IncomingCall, opening: Option<Opening>) -> Self {
        let IncomingCall { pipe, flags, until, caller, login, hides_failures, extra_credit, headers, body, .. } = call;
        let items = flags
            .contains(Flags::ITEMS_IN)
            .then(|| ItemReader::new(Arc::clone(shared), Arc::clone(&pipe), extra_credit));
        let sender = flags.contains(Flags::ITEMS_OUT).then(|| ItemWriter::new(Arc::clone(shared), Arc::clone(&pipe)));
        Self {
            body,
            caller,
            login,
            items: Items { reader: items, given: VecDeque::new(), opening: opening.clone() },
            sender: ItemSender { writer: sender, capture: None, opening: opening.clone() },
            headers,
            hides_failures,
            until,
            pipe,
            opening,
            slot: None,
        }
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
        json::read(&self.body).map_err(|error| AppError::new(400, error.to_string()))
    }

    /// Reads the argument of a typed handler.
    pub(crate) fn argument<T: DeserializeOwned>(&self) -> Result<T, AppError> {
        json::decode(&self.body, Mark::of(self.headers())).map_err(|error| AppError::new(400, error.to_string()))
    }

    /// The node's number of the call.
    #[doc(hidden)]
    pub fn number(&self) -> u64 {
        self.pipe.call
    }

    /// Keeps a [pause](crate::Client::set_paused) from giving the call back. `false` if one has done so. Call it once.
    #[doc(hidden)]
    pub fn begin(&self) -> bool {
        self.pipe.claim()
    }

    /// A new reference for an unexpected failure, or `None` if the caller may see the failure's text.
    #[doc(hidden)]
    pub fn failure_reference(&self) -> Option<FailureReference> {
        self.hides_failures.then(FailureReference::new)
    }

    /// Headers of the call.
    pub fn headers(&self) -> Headers<'_> {
        Headers::decode(&self.headers).unwrap_or_default()
    }

    /// The caller's W3C trace context, if it sent one.
    pub fn traceparent(&self) -> Option<&str> {
        self.headers().get(TRACEPARENT).and_then(|context| std::str::from_utf8(context).ok())
    }

    /// The call's deadline. The handler's future is dropped then. For an endless stream it is always a year away, once
    /// the stream is [accepted](crate::ServeBuilder::accept_late).
    pub fn deadline(&self) -> Instant {
        let until = self.until.or_else(|| self.opening.as_ref()?.until());
        until.unwrap_or_else(|| deadline_in(Duration::MAX)).into_std()
    }

    /// Whether it is a stream [without a deadline](crate::ServeBuilder::endless).
    pub const fn is_endless(&self) -> bool {
        self.until.is_none()
    }

    /// Time until [`Request::deadline`].
    pub fn time_left(&self) -> Duration {
        self.deadline().saturating_duration_since(clock::now())
    }

    /// Whether the caller asked for a stream of items.
    pub const fn wants_items(&self) -> bool {
        self.sender.writer.is_some() || self.sender.capture.is_some()
    }

    /// Resolves when the call ends. Use it to stop work in other tasks; the handler's own future is simply dropped.
    pub fn cancelled(&self) -> impl Future<Output = ()> + Send + use<> {
        let pipe = Arc::clone(&self.pipe);
        async move { pipe.ended().await }
    }

    /// Accepts an endless stream of a procedure that [accepts late](crate::ServeBuilder::accept_late), which lifts the
    /// deadline. Does nothing for any other call, or if the stream is already accepted or declined.
    pub fn accept(&self) {
        if let Some(opening) = &self.opening {
            opening.accept();
        }
    }

    /// Declines an endless stream that is [not yet accepted](crate::ServeBuilder::accept_late), and ends the call. The
    /// node tries another provider, and counts a failure of this one. If no provider accepts the stream, the caller
    /// gets [`CallError::Declined`] with the reason. The call counts as not executed, so decline before any side effect.
    ///
    /// The handler should return the result. It reaches the caller only if the call could not be declined, because it is
    /// already accepted or has a deadline: as application error 503, with the reason.
    #[must_use = "the handler should return this error"]
    pub fn decline(&self, reason: impl fmt::Display) -> AppError {
        let reason = reason.to_string();
        if let Some(opening) = &self.opening {
            opening.decline(&reason);
        }
        AppError::new(UNAVAILABLE, reason)
    }

    /// Takes the call's slot, if the procedure [holds slots](crate::ServeBuilder::holds_slots). If the call ends without
    /// an answer, no other call starts in the slot until this value is dropped.
    #[doc(hidden)]
    pub const fn take_slot(&mut self) -> Option<oneshot::Sender<()>> {
        self.slot.take()
    }
}

/// Constructors for testing a handler without a node.
impl Request {
    /// Creates a request with this argument, a deadline in 10 s and a placeholder [`Request::caller`]. It is never
    /// cancelled.
    ///
    /// ```
    /// use sinew_client::{AppError, Request};
    ///
    /// async fn double(request: Request) -> Result<String, AppError> {
    ///     Ok((request.json::<i32>()? * 2).to_string())
    /// }
    ///
    /// # futures::executor::block_on(async {
    /// assert_eq!(double(Request::new("21")).await.unwrap(), "42");
    /// # });
    /// ```
    pub fn new(body: impl Into<Bytes>) -> Self {
        Self {
            body: body.into(),
            caller: PeerId::from_public_key([0; 32]),
            login: None,
            items: Items::default(),
            sender: ItemSender::default(),
            headers: Bytes::new(),
            hides_failures: false,
            until: Some(deadline_in(Duration::from_secs(10))),
            pipe: Arc::new(ProviderPipe::new(0, 0, false, Default::default(), 0)),
            opening: None,
            slot: None,
        }
    }

    /// Adds a header.
    ///
    /// # Errors
    /// The header exceeds the limits of [`CallBuilder::header`](crate::CallBuilder::header).
    pub fn with_header(self, key: impl AsRef<str>, value: impl AsRef<[u8]>) -> Result<Self, CallError> {
        let mut headers = BytesMut::from(self.headers);
        encode_call_header(key.as_ref(), value.as_ref(), &mut headers).map_err(CallError::Header)?;
        Ok(Self { headers: headers.freeze(), ..self })
    }

    /// Sets the value that [`Request::time_left`] counts down from. The deadline is not enforced.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { until: Some(deadline_in(deadline)), ..self }
    }

    /// Sets the items that [`Request::items`] yields.
    #[must_use]
    pub fn with_items(self, items: impl IntoIterator<Item = impl Into<Bytes>>) -> Self {
        Self { items: Items { given: items.into_iter().map(Into::into).collect(), ..Items::default() }, ..self }
    }

    /// Returns the items that the handler writes to [`Request::sender`]. The stream ends when the request is dropped.
    /// It buffers 1,024 items; then the handler waits.
    pub fn capture_items(&mut self) -> impl Stream<Item = Bytes> + Send + Unpin + use<> {
        let (capture, mut items) = mpsc::channel(1_024);
        self.sender.capture = Some(capture);
        futures::stream::poll_fn(move |cx| items.poll_recv(cx))
    }
}

/// The stream of items that a handler receives from its caller.
///
/// The stream ends only if it is complete. If the caller is lost, the handler's future is dropped instead. A separate
/// task that reads the stream would then wait forever, so it must also await [`Request::cancelled`].
#[derive(Default)]
pub struct Items {
    pub(crate) reader: Option<ItemReader<ServeEnd>>,
    /// Set by [`Request::with_items`].
    given: VecDeque<Bytes>,
    opening: Option<Opening>,
}

impl Items {
    /// Returns the next item, or `None` after the last. Cancel safe.
    ///
    /// An item larger than [`Builder::max_call_bytes`](crate::Builder::max_call_bytes) ends the call.
    pub async fn next(&mut self) -> Option<Bytes> {
        StreamExt::next(self).await
    }

    /// The mark of the item that was returned last.
    #[doc(hidden)]
    pub fn mark(&self) -> Option<Mark> {
        self.reader.as_ref()?.mark()
    }
}

impl Stream for Items {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        accept_once(&mut self.opening);
        let Some(reader) = &mut self.reader else { return Poll::Ready(self.given.pop_front()) };
        match ready!(reader.poll_item(cx)) {
            NextItem::Whole(item) => Poll::Ready(Some(item)),
            NextItem::Complete(rest) => {
                self.reader = None;
                // The end of the stream also completes an unfinished item.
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
#[derive(Default)]
pub struct ItemSender {
    pub(crate) writer: Option<ItemWriter<ServeEnd>>,
    /// Set by [`Request::capture_items`].
    capture: Option<mpsc::Sender<Bytes>>,
    opening: Option<Opening>,
}

impl ItemSender {
    /// Sends an item. Waits for credit from the caller and for room in the outgoing queue.
    ///
    /// Cancel safe: either nothing was sent, or the rest of the item is sent before the next one. If the handler
    /// returns while an item is partly sent, the caller gets [`CallError::Unknown`].
    ///
    /// # Errors
    /// The caller did not ask for a stream, the item is too large, or the call has ended.
    pub async fn send(&mut self, item: impl Into<Bytes> + Send) -> Result<(), SendError> {
        self.send_marked(item.into(), None).await
    }

    /// Like [`ItemSender::send`], for a value that is sent as JSON. Its [arrays](crate::arrays) travel as raw bytes.
    ///
    /// # Errors
    /// Those of [`ItemSender::send`], and [`SendError::Encode`].
    pub async fn send_json<T: Serialize + Sync + ?Sized>(&mut self, item: &T) -> Result<(), SendError> {
        let (item, mark) = json::encode(item).map_err(|error| SendError::Encode(error.to_string()))?;
        self.send_marked(item, mark).await
    }

    /// Like [`ItemSender::send`], for the bindings of other languages.
    #[doc(hidden)]
    pub async fn send_marked(&mut self, item: Bytes, mark: Option<Mark>) -> Result<(), SendError> {
        if let Some(capture) = &self.capture {
            return capture.send(item).await.map_err(|_| SendError::Ended);
        }
        let Some(writer) = &mut self.writer else { return Err(SendError::NotWanted) };
        accept_once(&mut self.opening);
        writer.item(item, mark).await
    }
}

debug_fields!(ItemSender);
