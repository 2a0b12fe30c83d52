//! Calls that take their input from a [`Stream`].

use std::fmt::Display;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use sinew_wire::Headers;
use sinew_wire::call::{AnsweredBy, Flags};

use crate::calls::builder::CallBuilder;
use crate::calls::reply::Reply;
use crate::calls::stream::Answers;
use crate::calls::table::CallEnd;
use crate::calls::transfer::ItemWriter;
use crate::error::calls::{CallError, SendError};

/// Converts an item of the application's stream to the bytes to send.
type Convert<T> = fn(T) -> Result<Bytes, CallError>;

impl CallBuilder {
    /// Sends a stream of items and waits for one result. If the procedure answers early, the rest of the stream is not
    /// read.
    ///
    /// Waiting and cancellation are as for [`CallBuilder::send`]. Streaming calls are never resent.
    ///
    /// # Errors
    /// As [`CallBuilder::send`].
    pub async fn upload<S>(self, items: S) -> Result<Reply, CallError>
    where
        S: Stream + Send,
        S::Item: Into<Bytes>,
    {
        self.upload_with(items, |item| Ok(item.into())).await
    }

    /// Like [`CallBuilder::upload`], for a stream that can fail, such as `tokio_util::io::ReaderStream::new(file)`.
    ///
    /// # Errors
    /// Those of [`CallBuilder::send`], and [`CallError::Input`] if the stream yields an error. That cancels the call,
    /// so the provider never mistakes a truncated upload for a complete one.
    pub async fn try_upload<T: Into<Bytes>, E: Display>(
        self,
        items: impl Stream<Item = Result<T, E>> + Send,
    ) -> Result<Reply, CallError> {
        self.upload_with(items, fallible).await
    }

    /// Sends a stream of items and receives a stream of answers at the same time.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::CallError> {
    /// let lines = futures::stream::iter(["one", "two"]);
    /// let mut answers = client.calling("text.upper").exchange(lines).await?;
    /// while let Some(line) = answers.next().await {
    ///     println!("{:?}", line?);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Waiting and cancellation are as for [`CallBuilder::open`]. No item is taken from `items` after the call has ended.
    /// If it ends while an item waits to be sent, a warning is logged. To keep such an item, use [`CallBuilder::open`].
    ///
    /// # Errors
    /// As [`CallBuilder::send`]. Later failures, in either direction, arrive through the [`Exchange`].
    #[doc(alias = "bidirectional", alias = "duplex")]
    pub async fn exchange<'a, T: Into<Bytes> + 'a>(
        self,
        items: impl Stream<Item = T> + Send + 'a,
    ) -> Result<Exchange<'a>, CallError> {
        self.exchange_with(items, |item| Ok(item.into())).await
    }

    /// Like [`CallBuilder::exchange`], for a stream that can fail. Its first error ends the call with
    /// [`CallError::Input`].
    ///
    /// # Errors
    /// As [`CallBuilder::exchange`].
    pub async fn try_exchange<'a, T: Into<Bytes> + 'a, E: Display + 'a>(
        self,
        items: impl Stream<Item = Result<T, E>> + Send + 'a,
    ) -> Result<Exchange<'a>, CallError> {
        self.exchange_with(items, fallible).await
    }

    async fn upload_with<S: Stream>(self, items: S, convert: Convert<S::Item>) -> Result<Reply, CallError> {
        let open = self.spec(Flags::ITEMS_IN, Bytes::new())?.open_stream(&self.client).await?;
        tokio::select! {
            biased;
            result = open.result() => result,
            error = send_all(self.name, open.writer(), items, convert) => Err(error),
        }
    }

    async fn exchange_with<'a, S: Stream + Send + 'a>(
        self,
        items: S,
        convert: Convert<S::Item>,
    ) -> Result<Exchange<'a>, CallError> {
        let open = self.spec(Flags::ITEMS_IN.with(Flags::ITEMS_OUT), Bytes::new())?.open_stream(&self.client).await?;
        let sending = Box::pin(send_all(self.name, open.writer(), items, convert));
        Ok(Exchange { sending, answers: Answers::new(open, self.idle_timeout) })
    }
}

fn fallible(item: Result<impl Into<Bytes>, impl Display>) -> Result<Bytes, CallError> {
    item.map(Into::into).map_err(|error| CallError::Input(error.to_string()))
}

/// Sends all items and the end of the stream. Resolves only on a local failure; the reply reports every other outcome.
async fn send_all<S: Stream>(
    procedure: String,
    mut writer: ItemWriter<CallEnd>,
    items: S,
    convert: Convert<S::Item>,
) -> CallError {
    let mut items = pin!(items);
    let mut taken = TakenItem { procedure, is_unsent: false };
    loop {
        // The source may outlive the call, so it keeps the items that could not be sent any more.
        let next = poll_fn(|cx| if writer.has_ended() { Poll::Ready(None) } else { items.as_mut().poll_next(cx) });
        let item = match next.await.map(convert) {
            Some(Ok(item)) => item,
            Some(Err(error)) => return error,
            None => break,
        };

        taken.is_unsent = true;
        let sent = writer.item(item, None).await;
        taken.is_unsent = sent == Err(SendError::Ended);
        match sent {
            Ok(()) => {}
            Err(SendError::TooLarge { actual, limit }) => return CallError::ItemTooLarge { actual, limit },
            Err(_ended) => break,
        }
    }
    let _ended = writer.last(Bytes::new()).await;
    std::future::pending().await
}

/// Warns if the call ends while an item of the application's source waits for credit.
struct TakenItem {
    procedure: String,
    is_unsent: bool,
}

impl Drop for TakenItem {
    fn drop(&mut self) {
        if self.is_unsent {
            tracing::warn!(
                "{}: an item was taken from the source and not sent; send with open() to keep such items",
                self.procedure
            );
        }
    }
}

/// The answers of [`CallBuilder::exchange`]: a [`Stream`] that ends with the call. An error is its last item.
///
/// Polling it also sends the caller's items, so nothing is sent while it is not read. Dropping it cancels the call.
#[must_use = "sends nothing until polled"]
pub struct Exchange<'a> {
    answers: Answers,
    sending: BoxFuture<'a, CallError>,
}

impl Exchange<'_> {
    /// Returns the next answer, or `None` after the call has ended. Cancel safe.
    ///
    /// # Errors
    /// The call has failed or timed out, which ends it.
    pub async fn next(&mut self) -> Option<Result<Bytes, CallError>> {
        StreamExt::next(self).await
    }

    /// The headers of the final reply. Empty until the stream has ended.
    pub fn headers(&self) -> Headers<'_> {
        self.answers.headers()
    }

    /// See [`Answers::answered_by`].
    pub fn answered_by(&self) -> Option<&AnsweredBy> {
        self.answers.answered_by()
    }
}

impl Stream for Exchange<'_> {
    type Item = Result<Bytes, CallError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.answers.open.is_some()
            && let Poll::Ready(error) = self.sending.as_mut().poll(cx)
        {
            // Dropping the open call cancels it.
            self.answers.open = None;
            return Poll::Ready(Some(Err(error)));
        }
        let answer = self.answers.poll_next_unpin(cx);
        if self.answers.open.is_none() {
            // Drops the input stream, so that its producer does not wait forever.
            self.sending = Box::pin(std::future::pending());
        }
        answer
    }
}

debug_fields!(Exchange<'a>);
