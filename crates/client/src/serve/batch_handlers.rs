//! The handlers that take several calls at once.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::calls::AppError;
use crate::error::services::AnnounceError;
use crate::serve::batches::{Batcher, Batching, Outcomes};
use crate::serve::builder::{MAX_CONCURRENCY, ServeBuilder};
use crate::serve::request::{ItemSender, Request};
use crate::serve::response::{IntoResponse, Response};
use crate::serve::serving::Serving;

impl ServeBuilder {
    /// How long the first call of a [batch](ServeBuilder::batch_handler) that is not full waits for more calls. By
    /// default it does not wait.
    pub const fn batch_wait(mut self, wait: Duration) -> Self {
        self.batch_wait = wait;
        self
    }

    /// Serves calls in batches, for work such as a model's inference that costs little more for many calls than for one.
    ///
    /// The handler gets the calls that are waiting, from 1 to `size`, and returns their outcomes in the same order. An
    /// error in the list fails its call. An error in place of the list, a list of another length, or a panic fails all.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::AnnounceError> {
    /// use sinew_client::Request;
    ///
    /// let serving = client
    ///     .serve("text.length")
    ///     .batch_handler(32, async |requests: Vec<Request>| {
    ///         Ok(requests.iter().map(|request| Ok(request.body.len().to_string())).collect())
    ///     })
    ///     .await?;
    /// # drop(serving);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The [concurrency](ServeBuilder::concurrency) counts batches, and is 1 by default. The provider has slots for the
    /// calls of one batch more, but at most 1,024. Further calls wait at the node, and can move to another provider.
    ///
    /// Each call keeps its own deadline, cancellation and trace. A call that ends while it waits is left out, and the
    /// handler's future is dropped when all its calls have ended. The handler belongs to no trace, so a nested call joins
    /// one only by naming its [parent](crate::CallBuilder::parent). It can neither read nor send streams.
    ///
    /// Otherwise it behaves like [`ServeBuilder::handler`].
    ///
    /// # Errors
    /// As [`Client::announce`](crate::Client::announce).
    pub async fn batch_handler<F, Fut, R>(self, size: u32, handler: F) -> Result<Serving, AnnounceError>
    where
        F: Fn(Vec<Request>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Vec<Result<R, AppError>>, AppError>> + Send + 'static,
        R: IntoResponse + 'static,
    {
        let handler = move |requests| {
            let handling = handler(requests);
            async move { Ok(handling.await?.into_iter().map(|outcome| outcome.map(R::into_response)).collect()) }
        };
        self.serve_batches(size, Ok, handler).await
    }

    /// Like [`ServeBuilder::batch_handler`], with JSON arguments and results as in [`ServeBuilder::typed_handler`]. An
    /// argument that cannot be parsed gets application error 400, and joins no batch.
    ///
    /// # Errors
    /// As [`Client::announce`](crate::Client::announce).
    pub async fn typed_batch_handler<F, Fut, Req, Res>(self, size: u32, handler: F) -> Result<Serving, AnnounceError>
    where
        F: Fn(Vec<Req>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Vec<Result<Res, AppError>>, AppError>> + Send + 'static,
        Req: DeserializeOwned + Send + 'static,
        Res: Serialize,
    {
        let handler = move |arguments| {
            let handling = handler(arguments);
            async move { Ok(handling.await?.into_iter().map(|outcome| Response::json(&outcome?)).collect()) }
        };
        self.serve_batches(size, |request| request.argument(), handler).await
    }

    /// `read` makes the handler's value of one call, or fails that call.
    pub(crate) async fn serve_batches<T, F, Fut>(
        mut self,
        size: u32,
        read: fn(Request) -> Result<T, AppError>,
        handler: F,
    ) -> Result<Serving, AnnounceError>
    where
        T: Send + 'static,
        F: Fn(Vec<T>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Outcomes> + Send + 'static,
    {
        let (size, concurrency) = (size.clamp(1, MAX_CONCURRENCY), self.concurrency.unwrap_or(1));
        let batching = Batching {
            size: size as usize,
            wait: self.batch_wait,
            concurrency: concurrency as usize,
            is_stoppable: !self.handling.holds_slots,
        };
        let batcher = Batcher::start(&self.client.shared().clock, batching, handler);

        let enqueue = move |mut request: Request| {
            request.sender = ItemSender::default();
            let number = request.number();
            let queued = read(request).map(|argument| batcher.call(number, argument));
            async move { queued?.await }
        };
        (self.handling.endless, self.handling.accepts_late) = (false, false);
        // The next batch fills while the others run.
        self.concurrency(size * (concurrency + 1)).handler(enqueue).await
    }
}
