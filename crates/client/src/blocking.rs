//! A client for programs without `async`. It runs the connection on a background thread.
//!
//! ```no_run
//! use sinew_client::{Error, blocking};
//!
//! fn main() -> Result<(), Error> {
//!     let client = blocking::connect("tls://127.0.0.1:4400")?;
//!     let mut readings = client.subscribe("sensors.>")?;
//!     client.publish("sensors.kitchen", "21.5")?;
//!     println!("{:?}", readings.next());
//!     Ok(client.close()?)
//! }
//! ```
//!
//! Each method has the behaviour and the errors of its async counterpart. [`Client::wait`] gives access to the rest of
//! the async API.
//!
//! # Panics
//! The methods that block panic if they are called from an async task. Use [`crate::Client`] there.

use std::pin::pin;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;

use crate::clock::deadline_in;
use crate::{
    AnnounceError, AppError, Builder, CallError, ConnectError, Event, FlushError, IntoResponse, LookupError, Message,
    PublishError, Reply, Request, ServiceInstance, SubscribeError, SubscriptionBuilder,
};

/// Connects with the default settings.
///
/// # Errors
/// Those of [`Builder::connect_blocking`].
pub fn connect(servers: impl AsRef<str>) -> Result<Client, ConnectError> {
    crate::Client::builder().server(servers).connect_blocking()
}

impl Builder {
    /// Like [`Builder::connect`], but needs no runtime and returns a [blocking client](crate::blocking).
    ///
    /// # Panics
    /// If called from an async task, or if the operating system cannot create the runtime or its thread.
    ///
    /// # Errors
    /// Those of [`Builder::connect`].
    pub fn connect_blocking(self) -> Result<Client, ConnectError> {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("cannot create a runtime");
        let client = runtime.block_on(self.connect())?;
        let (handle, shared) = (runtime.handle().clone(), Arc::clone(client.shared()));
        let (in_use, dropped) = tokio::sync::oneshot::channel();
        let thread = std::thread::spawn(move || {
            let _never_sent = runtime.block_on(dropped);
            shared.leave();
            runtime.block_on(shared.done.cancelled());
            // Does not wait for handlers that are still running.
            runtime.shutdown_background();
        });
        Ok(Client(Arc::new(Background { client, handle, thread: Some((in_use, thread)) })))
    }
}

/// An async client and the thread that runs its tasks.
#[derive(Debug)]
struct Background {
    client: crate::Client,
    handle: Handle,
    /// Dropping the sender makes the thread close the client and exit.
    thread: Option<(tokio::sync::oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Drop for Background {
    fn drop(&mut self) {
        // A handler may own the last clone, and the thread cannot join itself.
        if let Some((in_use, thread)) = self.thread.take()
            && thread.thread().id() != std::thread::current().id()
        {
            drop(in_use);
            let _panicked = thread.join();
        }
    }
}

/// The blocking form of [`crate::Client`]. Cheap to clone, and usable from many threads.
///
/// Dropping its last clone, [`Subscription`] and [`Serving`] closes the connection. That drop blocks until the queued
/// messages are sent, for at most [`Builder::close_timeout`].
#[derive(Debug, Clone)]
#[doc(alias = "sync")]
pub struct Client(Arc<Background>);

impl Client {
    /// The async client behind this one. Handles created from it work until this client is dropped.
    pub fn as_async(&self) -> &crate::Client {
        &self.0.client
    }

    /// Blocks until a future of the async API has finished.
    ///
    /// ```no_run
    /// # fn example(client: sinew_client::blocking::Client) -> Result<(), sinew_client::Error> {
    /// let call = client.as_async().calling("math.square").patient();
    /// let reply = client.wait(call.send("12"))?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn wait<F: Future>(&self, future: F) -> F::Output {
        self.0.handle.block_on(pin!(future))
    }

    /// Publishes a message.
    ///
    /// # Errors
    /// Those of [`crate::Client::publish`].
    pub fn publish(&self, topic: impl AsRef<str>, payload: impl AsRef<[u8]>) -> Result<(), PublishError> {
        self.wait(self.as_async().publish(topic.as_ref(), payload.as_ref()))
    }

    /// Subscribes with the default options.
    ///
    /// # Errors
    /// Those of [`crate::Client::subscribe`].
    pub fn subscribe(&self, pattern: impl AsRef<str>) -> Result<Subscription, SubscribeError> {
        self.subscribe_with(pattern, |options| options)
    }

    /// Subscribes with options: `client.subscribe_with("jobs", |options| options.queue_group("workers"))`.
    ///
    /// # Errors
    /// Those of [`SubscriptionBuilder::subscribe`].
    pub fn subscribe_with(
        &self,
        pattern: impl AsRef<str>,
        options: impl FnOnce(SubscriptionBuilder) -> SubscriptionBuilder,
    ) -> Result<Subscription, SubscribeError> {
        let inner = self.wait(options(self.as_async().subscription(pattern)).subscribe())?;
        Ok(Subscription { inner, client: self.clone() })
    }

    /// Calls a procedure.
    ///
    /// # Errors
    /// Those of [`crate::Client::call`].
    pub fn call(&self, name: impl AsRef<str>, body: impl Into<Bytes>) -> Result<Reply, CallError> {
        self.wait(self.as_async().call(name.as_ref(), body.into()))
    }

    /// Calls a procedure with a JSON argument and result.
    ///
    /// # Errors
    /// Those of [`crate::Client::call_typed`].
    pub fn call_typed<Req: Serialize + Sync + ?Sized, Res: DeserializeOwned>(
        &self,
        name: impl AsRef<str>,
        request: &Req,
    ) -> Result<Res, CallError> {
        self.wait(self.as_async().call_typed(name.as_ref(), request))
    }

    /// Serves a procedure with the default options. See [`crate::ServeBuilder::handler`].
    ///
    /// The handler runs on a pool of at most 64 threads per procedure. It may block, and may use this client. A running
    /// handler is not interrupted when its call is cancelled or times out; its result is discarded.
    ///
    /// # Errors
    /// Those of [`crate::ServeBuilder::handler`].
    pub fn serve<R: IntoResponse>(
        &self,
        name: impl Into<String>,
        handler: impl Fn(Request) -> Result<R, AppError> + Send + Sync + 'static,
    ) -> Result<Serving, AnnounceError> {
        // A cancelled call frees its slot while its thread still runs, so the threads need their own limit.
        let state = (Arc::new(handler), Arc::new(tokio::sync::Semaphore::new(64)));
        let serving = self.as_async().serve(name).handler_with(state, |(handler, threads), request| async move {
            let (permit, span) = (threads.acquire_owned().await?, tracing::Span::current());
            let running = tokio::task::spawn_blocking(crate::trace::handling::carry(move || {
                let _permit = permit;
                span.in_scope(|| handler(request).map(R::into_response))
            }));
            match running.await {
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                joined => joined?,
            }
        });
        Ok(Serving { inner: self.wait(serving)?, client: self.clone() })
    }

    /// Returns the instances of a service.
    ///
    /// # Errors
    /// Those of [`crate::Client::lookup`].
    pub fn lookup(&self, name: impl AsRef<str>) -> Result<Vec<ServiceInstance>, LookupError> {
        self.wait(self.as_async().lookup(name.as_ref()))
    }

    /// Returns the instances of a service, and the nodes that may have further ones.
    ///
    /// # Errors
    /// Those of [`crate::Client::lookup_report`].
    pub fn lookup_report(&self, name: impl AsRef<str>, deadline: Duration) -> Result<crate::LookupReport, LookupError> {
        self.wait(self.as_async().lookup_report(name.as_ref(), deadline))
    }

    /// Waits until the node has processed all published messages.
    ///
    /// # Errors
    /// Those of [`crate::Client::flush`].
    pub fn flush(&self) -> Result<(), FlushError> {
        self.wait(self.as_async().flush())
    }

    /// Flushes and closes the connection.
    ///
    /// # Errors
    /// Those of [`crate::Client::close`].
    pub fn close(&self) -> Result<(), FlushError> {
        self.wait(self.as_async().close())
    }
}

/// The blocking form of [`crate::Subscription`]: an iterator of [`Event`]s.
#[derive(Debug)]
pub struct Subscription {
    inner: crate::Subscription,
    client: Client,
}

impl Subscription {
    /// Returns the next event, or `Ok(None)` if none arrives within `timeout`.
    ///
    /// # Errors
    /// The subscription has ended for this reason, and all its events were read.
    pub fn next_timeout(&mut self, timeout: Duration) -> Result<Option<Event>, SubscribeError> {
        let clock = &self.client.as_async().shared().clock;
        match self.client.wait(clock.timeout_at(deadline_in(timeout), self.inner.next())) {
            Ok(None) => Err(self.inner.end_reason().unwrap_or(SubscribeError::Closed)),
            event => Ok(event.unwrap_or(None)),
        }
    }

    /// Iterates over only the messages, and logs gaps. See [`crate::Subscription::messages`].
    pub fn messages(self) -> impl Iterator<Item = Message> + Send {
        let (mut messages, client) = (self.inner.messages(), self.client);
        std::iter::from_fn(move || {
            // Captured first, so that it unsubscribes before the client closes.
            let next = messages.next();
            client.wait(next)
        })
    }

    /// Changes the interval.
    ///
    /// # Errors
    /// Those of [`crate::Subscription::set_every`].
    pub fn set_every(&self, every: Duration) -> Result<(), SubscribeError> {
        self.inner.set_every(every)
    }

    /// Unsubscribes gracefully.
    ///
    /// # Errors
    /// Those of [`crate::Subscription::stop`].
    pub fn stop(&mut self) -> Result<(), SubscribeError> {
        self.client.wait(self.inner.stop())
    }
}

impl Iterator for Subscription {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        self.client.wait(self.inner.next())
    }
}

/// The blocking form of [`crate::Serving`].
#[derive(Debug)]
#[must_use = "dropping it withdraws the procedure"]
pub struct Serving {
    inner: crate::Serving,
    client: Client,
}

impl Serving {
    /// Blocks until the procedure's lease has ended permanently. See [`crate::Serving::ended`].
    pub fn ended(&self) -> AnnounceError {
        self.client.wait(self.inner.ended())
    }

    /// Withdraws the procedure and waits for its open calls.
    ///
    /// # Errors
    /// Those of [`crate::Serving::stop`].
    pub fn stop(self) -> Result<(), AnnounceError> {
        self.client.wait(self.inner.stop())
    }
}
