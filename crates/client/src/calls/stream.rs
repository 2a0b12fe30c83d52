use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use serde::Serialize;
use sinew_wire::call::{AnsweredBy, GatheredItem, Status};
use sinew_wire::{Headers, Mark, PeerId};

use crate::calls::idle::IdleTimer;
use crate::calls::open::OpenCall;
use crate::calls::reply::failure;
use crate::calls::table::CallEnd;
use crate::calls::transfer::{ItemReader, ItemWriter, NextItem};
use crate::error::calls::{CallError, SendError};

/// The answers of a call: a [`Stream`] of items that ends with the call. An error is its last item.
///
/// The provider is blocked once unread answers fill the [window](crate::CallBuilder::window). Dropping the stream
/// before its end cancels the call. It keeps the client connected.
#[must_use = "dropping it cancels the call"]
pub struct Answers {
    reader: ItemReader<CallEnd>,
    /// `None` after the last item.
    pub(crate) open: Option<Arc<OpenCall>>,
    headers: Bytes,
    idle: Option<IdleTimer>,
}

impl Answers {
    pub(crate) fn new(open: Arc<OpenCall>, idle_timeout: Option<Duration>) -> Self {
        let idle = idle_timeout.map(|limit| open.idle_timer(limit));
        Self { reader: open.reader(), open: Some(open), headers: Bytes::new(), idle }
    }

    /// The instance that sends the stream, and its version. It is known from the first item on, unless the client's node
    /// is older than release 0.3.0.
    pub fn answered_by(&self) -> Option<&AnsweredBy> {
        self.reader.pipe.answered_by()
    }

    /// Waits for the reader, but no longer than the idle timeout.
    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Result<NextItem, CallError>> {
        let next = self.reader.poll_item(cx);
        let Some(idle) = &mut self.idle else { return next.map(Ok) };
        if next.is_pending() {
            return idle.poll(cx, self.reader.partial_len()).map(|limit| Err(CallError::Idle(limit)));
        }

        idle.stop();
        next.map(Ok)
    }

    /// The headers of the final reply. Empty until the stream has ended.
    pub fn headers(&self) -> Headers<'_> {
        Headers::decode(&self.headers).unwrap_or_default()
    }

    /// The mark of the item that was returned last. After the end, it is that of the result.
    #[doc(hidden)]
    pub fn mark(&self) -> Option<Mark> {
        if self.open.is_some() { self.reader.mark() } else { Mark::of(self.headers()) }
    }

    /// Returns the next item, or `None` after the call has ended. Cancel safe.
    ///
    /// # Errors
    /// The call has failed or timed out, which ends it.
    pub async fn next(&mut self) -> Option<Result<Bytes, CallError>> {
        StreamExt::next(self).await
    }
}

impl Drop for Answers {
    fn drop(&mut self) {
        if let Some(open) = &self.open {
            open.cancel();
        }
    }
}

impl Stream for Answers {
    type Item = Result<Bytes, CallError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if this.open.is_none() {
            return Poll::Ready(None);
        }

        let next = ready!(this.poll_item(cx));
        let Some(open) = &this.open else { return Poll::Ready(None) };
        let end = match next {
            Ok(NextItem::Whole(item)) => return Poll::Ready(Some(Ok(item))),
            Ok(NextItem::Complete(_)) => None,
            Ok(NextItem::TooLarge) => Some(Err(CallError::ResultTooLarge { limit: open.limit() })),
            Err(idle) => Some(Err(idle)),
            Ok(NextItem::Ended(front)) => match open.end_of_stream(front) {
                Ok(reply) => {
                    let is_item =
                        !reply.body.is_empty() || matches!(Mark::of(reply.headers()), Some(Mark::Text | Mark::Bytes));
                    this.headers = reply.headers;
                    open.pipe.set_answered_by(reply.answered_by);
                    is_item.then_some(Ok(reply.body))
                }
                Err(error) => Some(Err(error)),
            },
        };
        if let Some(open) = this.open.take() {
            open.cancel();
        }
        Poll::Ready(end)
    }
}

debug_fields!(Answers);

/// The sending half of a call with streams: [`CallBuilder::open`](crate::CallBuilder::open).
///
/// Dropping it before [`CallSender::finish`] cancels the call, so that the provider never mistakes a truncated stream
/// for a complete one.
#[must_use = "dropping it cancels the call"]
pub struct CallSender {
    open: Arc<OpenCall>,
    writer: ItemWriter<CallEnd>,
    finished: bool,
}

impl CallSender {
    pub(crate) fn new(open: Arc<OpenCall>) -> Self {
        Self { writer: open.writer(), open, finished: false }
    }

    /// Sends an item. Waits for credit from the provider and for room in the outgoing queue.
    ///
    /// Cancel safe: either nothing was sent, or the rest of the item is sent before the next one.
    ///
    /// # Errors
    /// [`SendError::TooLarge`], or [`SendError::Ended`] if the call is over. [`Answers`] has its outcome.
    pub async fn send(&mut self, item: impl Into<Bytes> + Send) -> Result<(), SendError> {
        self.send_marked(item.into(), None).await
    }

    /// Like [`CallSender::send`], for a value that is sent as JSON. Its [arrays](crate::arrays) travel as raw bytes.
    ///
    /// # Errors
    /// Those of [`CallSender::send`], and [`SendError::Encode`].
    pub async fn send_json<T: Serialize + Sync + ?Sized>(&mut self, item: &T) -> Result<(), SendError> {
        let (item, mark) = crate::json::encode(item).map_err(|error| SendError::Encode(error.to_string()))?;
        self.send_marked(item, mark).await
    }

    /// Like [`CallSender::send`], for the bindings of other languages.
    #[doc(hidden)]
    pub async fn send_marked(&mut self, item: Bytes, mark: Option<Mark>) -> Result<(), SendError> {
        self.writer.item(item, mark).await
    }

    /// Marks the end of the stream.
    ///
    /// Dropping the future cancels the call.
    ///
    /// # Errors
    /// [`SendError::Ended`] if the call is already over. [`Answers`] has its outcome.
    pub async fn finish(mut self) -> Result<(), SendError> {
        self.writer.rest().await?;
        self.writer.last(Bytes::new()).await?;
        self.finished = true;
        Ok(())
    }
}

impl Drop for CallSender {
    fn drop(&mut self) {
        if !self.finished {
            self.open.cancel();
        }
    }
}

debug_fields!(CallSender);

/// One provider's answer: an item of [`Gathered`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GatheredAnswer {
    /// The node that the provider is connected to.
    pub node: PeerId,
    /// The provider.
    pub provider: PeerId,
    /// Its [instance number](crate::ServiceInstance::instance), which tells apart the providers that share a login. `None`
    /// if the answer stands for a silent node.
    pub instance: Option<u64>,
    /// Its result.
    pub result: Result<Bytes, CallError>,
    /// The mark of the result.
    #[doc(hidden)]
    pub mark: Option<Mark>,
}

/// The answers of several providers: a [`Stream`] that ends with the call. An error of the call as a whole is its last
/// item.
///
/// Dropping it before the end cancels what is left of the call.
#[must_use = "dropping it cancels the call"]
#[derive(Debug)]
pub struct Gathered {
    answers: Answers,
    procedure: String,
}

impl Gathered {
    pub(crate) const fn new(answers: Answers, procedure: String) -> Self {
        Self { answers, procedure }
    }

    /// Returns the next answer, or `None` after the last. Cancel safe.
    ///
    /// # Errors
    /// The whole call has failed, which ends it. The failure of one provider is in its answer.
    pub async fn next(&mut self) -> Option<Result<GatheredAnswer, CallError>> {
        StreamExt::next(self).await
    }
}

fn gathered(procedure: &str, item: &Bytes, mark: Option<Mark>) -> Result<GatheredAnswer, CallError> {
    let GatheredItem { node, provider, instance, status, code, body } =
        GatheredItem::decode(item).map_err(|error| CallError::Decode(error.to_string()))?;
    let body = item.slice_ref(body);
    let result = if status == Status::Ok { Ok(body) } else { Err(failure(procedure, status, code, 0, body)) };
    Ok(GatheredAnswer { node, provider, instance, result, mark })
}

impl Stream for Gathered {
    type Item = Result<GatheredAnswer, CallError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let item = ready!(self.answers.poll_next_unpin(cx));
        Poll::Ready(item.map(|item| item.and_then(|item| gathered(&self.procedure, &item, self.answers.mark()))))
    }
}
