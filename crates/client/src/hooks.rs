//! Hooks around all handlers and all calls of a client.
//!
//! See [`Builder::wrap_handlers`](crate::Builder::wrap_handlers) and [`Builder::wrap_calls`](crate::Builder::wrap_calls).

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use sinew_wire::{Headers, PeerId, encode_call_header};

use crate::error::calls::{AppError, CallError};

/// A call or job that a handler is about to get.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Incoming {
    /// The name of the procedure, or of the job's queue or stream.
    pub name: String,
    /// [`Request::caller`](crate::Request::caller). `None` for a job.
    pub caller: Option<PeerId>,
    /// [`Request::login`](crate::Request::login). `None` for a job.
    pub login: Option<String>,
    /// The argument, or the job's payload.
    pub body: Bytes,
    pub(crate) headers: Bytes,
}

impl Incoming {
    /// Whether it is a job instead of a call.
    pub const fn is_job(&self) -> bool {
        self.caller.is_none()
    }

    /// The headers of the call or job.
    pub fn headers(&self) -> Headers<'_> {
        Headers::decode(&self.headers).unwrap_or_default()
    }
}

/// A call that is about to be sent.
#[derive(Debug, Clone)]
pub struct Outgoing {
    pub(crate) name: String,
    pub(crate) headers: BytesMut,
}

impl Outgoing {
    /// The name of the procedure.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The headers of the call. The current trace context is added after the hooks.
    pub fn headers(&self) -> Headers<'_> {
        Headers::decode(&self.headers).unwrap_or_default()
    }

    /// Adds a header.
    ///
    /// # Errors
    /// It exceeds the limits of [`CallBuilder::header`](crate::CallBuilder::header).
    pub fn header(mut self, key: impl AsRef<str>, value: impl AsRef<[u8]>) -> Result<Self, CallError> {
        encode_call_header(key.as_ref(), value.as_ref(), &mut self.headers).map_err(CallError::Header)?;
        Ok(self)
    }
}

/// The result of a handler or call that has succeeded. The hook returns it.
#[must_use = "the hook must return it"]
pub struct Done(Box<dyn Any + Send>);

impl Done {
    pub(crate) fn new(result: impl Any + Send) -> Self {
        Self(Box::new(result))
    }

    /// `None` if a hook has returned the result of another kind of operation.
    pub(crate) fn take<T: Any>(self) -> Option<T> {
        self.0.downcast().ok().map(|result| *result)
    }
}

type Step<I, E> = Box<dyn FnOnce(I) -> BoxFuture<'static, Result<Done, E>> + Send>;

/// The handler, with any hooks that were added later.
#[must_use = "the handler runs only if you await `run`"]
pub struct NextHandler(Step<(), AppError>);

impl NextHandler {
    pub(crate) fn new<F>(run: impl FnOnce() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<Done, AppError>> + Send + 'static,
    {
        Self(Box::new(|()| Box::pin(run())))
    }

    /// Runs the handler. Dropping the future stops it.
    ///
    /// # Errors
    /// The handler's error. A panic and the error of a job have the code 1. If the hook returns the error unchanged, it
    /// has the same effect as without a hook.
    pub async fn run(self) -> Result<Done, AppError> {
        (self.0)(()).await
    }
}

/// The call, with any hooks that were added later.
#[must_use = "the call is sent only if you await `run`"]
pub struct NextCall(Step<Outgoing, CallError>);

impl NextCall {
    pub(crate) fn new<F>(run: impl FnOnce(Outgoing) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<Done, CallError>> + Send + 'static,
    {
        Self(Box::new(|call| Box::pin(run(call))))
    }

    /// Sends the call, and waits for its result after all retries. For a stream or a call to all providers, it waits
    /// only until the call is open. Dropping the future cancels the call.
    ///
    /// # Errors
    /// Those of [`CallBuilder::send`](crate::CallBuilder::send).
    pub async fn run(self, call: Outgoing) -> Result<Done, CallError> {
        (self.0)(call).await
    }
}

pub(crate) type HandlerHook =
    Arc<dyn Fn(Incoming, NextHandler) -> BoxFuture<'static, Result<Done, AppError>> + Send + Sync>;
pub(crate) type CallHook = Arc<dyn Fn(Outgoing, NextCall) -> BoxFuture<'static, Result<Done, CallError>> + Send + Sync>;

#[derive(Clone, Default)]
pub(crate) struct Hooks {
    pub(crate) handlers: Option<HandlerHook>,
    pub(crate) calls: Option<CallHook>,
}

impl Hooks {
    pub(crate) fn add_for_handlers(&mut self, inner: HandlerHook) {
        self.handlers = Some(match self.handlers.take() {
            None => inner,
            Some(outer) => Arc::new(move |incoming, next| {
                let (inner, copy) = (Arc::clone(&inner), incoming.clone());
                outer(incoming, NextHandler::new(move || inner(copy, next)))
            }),
        });
    }

    pub(crate) fn add_for_calls(&mut self, inner: CallHook) {
        self.calls = Some(match self.calls.take() {
            None => inner,
            Some(outer) => Arc::new(move |call, next| {
                let inner = Arc::clone(&inner);
                outer(call, NextCall::new(move |call| inner(call, next)))
            }),
        });
    }
}

impl fmt::Debug for Hooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hooks")
            .field("handlers", &self.handlers.is_some())
            .field("calls", &self.calls.is_some())
            .finish()
    }
}

debug_fields!(Done);
debug_fields!(NextHandler);
debug_fields!(NextCall);
