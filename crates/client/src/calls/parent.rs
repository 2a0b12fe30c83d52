//! Passes the deadline and trace context of an incoming call on to a nested call.

use sinew_wire::{Headers, TRACEPARENT};

use crate::calls::builder::CallBuilder;
use crate::serve::request::Request;
use crate::trace::context::TRACESTATE;

/// The headers of a W3C trace context.
const TRACE_HEADERS: [&str; 2] = [TRACEPARENT, TRACESTATE];

impl CallBuilder {
    /// Gives the call the deadline and the trace context of the request that a handler is serving. Without this
    /// option, a nested call has the client's default deadline. It gets the trace context by itself, unless it is made
    /// in a task that the handler has spawned.
    ///
    /// ```no_run
    /// use sinew_client::{AppError, Client, Request};
    ///
    /// async fn total(client: Client, request: Request) -> Result<Vec<u8>, AppError> {
    ///     let price = client.calling("shop.price").parent(&request).send(request.body.clone()).await?;
    ///     Ok(price.body.into())
    /// }
    /// ```
    ///
    /// If the call also has its own [deadline](CallBuilder::deadline), the earlier one applies. If the request's
    /// deadline has passed, the call fails with [`CallError::TimedOut`](crate::CallError::TimedOut) and is not sent. An
    /// endless stream has no deadline to pass on.
    ///
    /// The headers `traceparent` and `tracestate` are copied, unless the call sets them itself. No other header is
    /// copied, and the provider sees this client as the caller.
    #[doc(alias = "propagate", alias = "context", alias = "inherit")]
    pub fn parent(mut self, request: &Request) -> Self {
        self.options.parent = Some(request.number());
        if !request.is_endless() {
            self.parent_deadline = Some(request.deadline().into());
        }

        for key in TRACE_HEADERS {
            let is_set = Headers::decode(&self.headers).is_ok_and(|own| own.get(key).is_some());
            if !is_set && let Some(value) = request.headers().get(key) {
                self = self.header(key, value);
                self.inherited.push(key);
            }
        }
        self
    }

    /// For a handler that runs outside the SDK's task, as in Python: names its [call](Request::number), so that it can
    /// still call a procedure that stops together with its own.
    #[doc(hidden)]
    pub const fn made_for(mut self, call: Option<u64>) -> Self {
        self.options.parent = call;
        self
    }
}
