use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use sinew_wire::{Announce, CachePolicy, DecodeError, Serve, rollout};

use crate::client::Client;
use crate::error::calls::AppError;
use crate::error::services::AnnounceError;
use crate::schema::Schema;
use crate::serve::execute::spawner;
use crate::serve::procedure::{Handling, Procedure, Spawn};
use crate::serve::request::Request;
use crate::serve::response::{IntoResponse, Response};
use crate::serve::serving::Serving;
use crate::services::announcement::Service;
use crate::services::lease::Offer;

/// Calls of a procedure that run at once by default.
const CONCURRENCY: u32 = 64;

/// The most calls of a procedure that a provider takes at once.
pub(super) const MAX_CONCURRENCY: u32 = 1_024;

/// The most bytes of a [default description](ServeBuilder::default_about).
const MAX_DEFAULT_ABOUT: usize = 4 << 10;

impl Client {
    /// Returns a builder for serving a procedure. A call from anywhere in the realm reaches one of the providers of its
    /// name.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::AnnounceError> {
    /// let serving = client
    ///     .serve("math.square")
    ///     .idempotent()
    ///     .handler(async |request| {
    ///         let number: i64 = std::str::from_utf8(&request.body)?.parse()?;
    ///         Ok((number * number).to_string())
    ///     })
    ///     .await?;
    /// serving.run().await?; // until SIGTERM or Ctrl-C
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "reply", alias = "respond")]
    pub fn serve(&self, name: impl Into<String>) -> ServeBuilder {
        ServeBuilder {
            client: self.clone(),
            service: Service::new(name),
            procedure: sinew_wire::Procedure::default(),
            concurrency: None,
            batch_wait: Duration::ZERO,
            handling: Handling::default(),
            weight: None,
            schema: None,
            default_about: None,
        }
    }
}

/// The options of a procedure. Created by [`Client::serve`].
#[must_use = "does nothing until it has a handler"]
pub struct ServeBuilder {
    pub(super) client: Client,
    service: Service,
    procedure: sinew_wire::Procedure,
    /// The default depends on the kind of handler.
    pub(super) concurrency: Option<u32>,
    pub(super) batch_wait: Duration,
    pub(super) handling: Handling,
    weight: Option<u16>,
    schema: Option<Schema>,
    default_about: Option<String>,
}

impl ServeBuilder {
    /// Calls that run at once, from 1 to 1,024; the others wait on the node. Default 64. For a
    /// [batch handler](ServeBuilder::batch_handler) it counts batches, and the default is 1.
    pub const fn concurrency(mut self, calls: u32) -> Self {
        self.concurrency = Some(match calls {
            0 => 1,
            1..=MAX_CONCURRENCY => calls,
            _ => MAX_CONCURRENCY,
        });
        self
    }

    /// Accepts the streams of callers who ask for [no deadline](crate::CallBuilder::endless). Other calls keep theirs.
    ///
    /// Each counts towards the [concurrency](ServeBuilder::concurrency) while it lasts. Beyond that, a new one goes to
    /// another provider, or fails at once as overloaded.
    pub const fn endless(mut self) -> Self {
        self.handling.endless = true;
        self
    }

    /// Like [`ServeBuilder::endless`], but the handler decides whether to accept each endless stream. Use it if the
    /// handler needs something that may be unavailable, such as a connection to another server.
    ///
    /// The caller waits until the handler calls [`Request::accept`], or first reads or writes the stream. Until then the
    /// caller's deadline applies, and the handler can [decline](Request::decline) the stream, which then goes to
    /// another provider. Calls with a deadline are not affected, and a stream with an argument above 64 KiB is accepted
    /// before the handler starts.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::AnnounceError> {
    /// use tokio::net::TcpStream;
    ///
    /// let serving = client
    ///     .serve("db.orders")
    ///     .accept_late()
    ///     .stream_handler(async |mut request| {
    ///         let mut tunnel = request.tunnel()?;
    ///         let mut socket = TcpStream::connect("127.0.0.1:5432").await.map_err(|error| request.decline(error))?;
    ///         request.accept();
    ///
    ///         tokio::io::copy_bidirectional(&mut tunnel, &mut socket).await?;
    ///         Ok(())
    ///     })
    ///     .await?;
    /// # drop(serving);
    /// # Ok(())
    /// # }
    /// ```
    pub const fn accept_late(mut self) -> Self {
        self.handling.accepts_late = true;
        self.endless()
    }

    /// Gives each request a [slot](Request::take_slot). For the Python package, whose threads cannot be stopped.
    #[doc(hidden)]
    pub const fn holds_slots(mut self) -> Self {
        self.handling.holds_slots = true;
        self
    }

    /// The lease's time to live. See [`Service::ttl`].
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.service = self.service.ttl(ttl);
        self
    }

    /// Adds a key and value that lookups return. See [`Service::metadata`].
    pub fn metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.service = self.service.metadata(key, value);
        self
    }

    /// Sets the metadata `version`. A call can [ask for a version](crate::CallBuilder::version), and the nodes' metrics
    /// count the calls of each.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.service = self.service.replacing(rollout::VERSION, version.into());
        self
    }

    /// This provider's share of the calls, relative to the weights of the others: from 0 to 10,000, by default 100. With
    /// 0, it gets only calls to all, and calls that [name it](crate::CallBuilder::instance). An operator can
    /// [change it](Client::set_weight).
    #[doc(alias = "canary")]
    pub const fn weight(mut self, weight: u16) -> Self {
        self.weight = Some(weight);
        self
    }

    /// Offers a schema of at most [`Schema::MAX_BYTES`], which clients [fetch](Client::describe) from this one.
    pub fn schema(mut self, schema: Schema) -> Self {
        self.schema = Some(schema);
        self
    }

    /// Says in one sentence what the procedure does. See [`Service::about`].
    pub fn about(mut self, sentence: impl AsRef<str>) -> Self {
        self.service = self.service.about(sentence);
        self
    }

    /// What [`Client::describe`] returns without [`ServeBuilder::about`], cut to 4 KiB. Unlike the metadata, only those
    /// who may call the procedure can read it. For the docstrings of the Python package.
    #[doc(hidden)]
    pub fn default_about(mut self, text: &str) -> Self {
        let cut = (1..=text.len().min(MAX_DEFAULT_ABOUT)).rev().find_map(|end| text.get(..end));
        self.default_about = cut.map(str::to_owned);
        self
    }

    /// Marks the procedure as safe to execute twice, so that nodes retry a call even if it may have been executed.
    pub const fn idempotent(mut self) -> Self {
        self.procedure.idempotent = true;
        self
    }

    /// Lets the callers' nodes cache results, and merge equal calls that run at the same time. Calls are equal if they
    /// have the same login, the same argument and the same values of the headers in `vary`. If a result is the same
    /// for every login, say so with [`CachePolicy::shared`].
    ///
    /// ```
    /// use sinew_client::CachePolicy;
    ///
    /// # fn example(procedure: sinew_client::ServeBuilder) -> sinew_client::ServeBuilder {
    /// procedure.cache(CachePolicy {
    ///     ttl_ms: 5_000,
    ///     negative_ttl_ms: 500,
    ///     max_bytes: 64 << 10,
    ///     vary: vec!["language".to_owned()],
    /// })
    /// # }
    /// ```
    pub fn cache(mut self, policy: CachePolicy) -> Self {
        self.procedure.cache = Some(policy);
        self
    }

    /// Serves calls of one argument and one result.
    ///
    /// Each call runs in a task. Its future is dropped when the call is cancelled, its deadline passes or the
    /// connection is lost. A panic fails only that call. A caller that expects a stream gets the result as its only
    /// item, and a caller that sends a stream is refused.
    ///
    /// Waits for a connection and for the node's confirmation. The procedure is announced again after each reconnect.
    /// Cancel safe.
    ///
    /// # Errors
    /// As [`Client::announce`].
    pub async fn handler<F, Fut, R>(self, handler: F) -> Result<Serving, AnnounceError>
    where
        F: Fn(Request) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, AppError>> + Send + 'static,
        R: IntoResponse + 'static,
    {
        let start = spawner(self.client.shared(), &self.service.name, handler);
        self.serve(false, start).await
    }

    /// Like [`ServeBuilder::handler`], but passes a clone of `shared` to each call.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::AnnounceError> {
    /// use std::collections::HashMap;
    /// use std::sync::Arc;
    ///
    /// use sinew_client::{AppError, Request};
    ///
    /// let capitals = Arc::new(HashMap::from([("France", "Paris"), ("Peru", "Lima")]));
    /// let serving = client
    ///     .serve("geo.capital")
    ///     .handler_with(capitals, async |capitals, request: Request| {
    ///         let country = std::str::from_utf8(&request.body)?;
    ///         capitals.get(country).copied().ok_or_else(|| AppError::new(404, "no such country"))
    ///     })
    ///     .await?;
    /// # drop(serving);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::announce`].
    pub async fn handler_with<S, F, Fut, R>(self, shared: S, handler: F) -> Result<Serving, AnnounceError>
    where
        S: Clone + Send + Sync + 'static,
        F: Fn(S, Request) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, AppError>> + Send + 'static,
        R: IntoResponse + 'static,
    {
        self.handler(move |request| handler(shared.clone(), request)).await
    }

    /// Serves streaming calls: read from [`Request::items`] and write to [`Request::sender`]. If the caller expects a
    /// stream, a non-empty return value becomes its last item. Plain calls work too, with the argument in
    /// [`Request::body`] and the return value as the result.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::AnnounceError> {
    /// let serving = client
    ///     .serve("text.upper")
    ///     .stream_handler(async |mut request| {
    ///         while let Some(line) = request.items.next().await {
    ///             request.sender.send(line.to_ascii_uppercase()).await?;
    ///         }
    ///         Ok(())
    ///     })
    ///     .await?;
    /// # drop(serving);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Otherwise it behaves like [`ServeBuilder::handler`].
    ///
    /// # Errors
    /// As [`Client::announce`].
    pub async fn stream_handler<F, Fut, R>(self, handler: F) -> Result<Serving, AnnounceError>
    where
        F: Fn(Request) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, AppError>> + Send + 'static,
        R: IntoResponse + 'static,
    {
        let start = spawner(self.client.shared(), &self.service.name, handler);
        self.serve(true, start).await
    }

    /// Like [`ServeBuilder::stream_handler`], but passes a clone of `shared` to each call.
    ///
    /// # Errors
    /// As [`Client::announce`].
    pub async fn stream_handler_with<S, F, Fut, R>(self, shared: S, handler: F) -> Result<Serving, AnnounceError>
    where
        S: Clone + Send + Sync + 'static,
        F: Fn(S, Request) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, AppError>> + Send + 'static,
        R: IntoResponse + 'static,
    {
        self.stream_handler(move |request| handler(shared.clone(), request)).await
    }

    /// Serves calls with a JSON argument and result, as made by [`Client::call_typed`]. An argument that is bare
    /// text counts as a string. An argument that cannot be parsed gets application error 400.
    ///
    /// Otherwise it behaves like [`ServeBuilder::handler`].
    ///
    /// # Errors
    /// As [`Client::announce`].
    pub async fn typed_handler<F, Fut, Req, Res>(self, handler: F) -> Result<Serving, AnnounceError>
    where
        F: Fn(Req) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Res, AppError>> + Send + 'static,
        Req: DeserializeOwned + Send + 'static,
        Res: Serialize,
    {
        let handler = move |request: Request| {
            let started = request.argument().map(&handler);
            async move { Response::json(&started?.await?) }
        };
        self.handler(handler).await
    }

    /// Like [`ServeBuilder::typed_handler`], but passes a clone of `shared` to each call.
    ///
    /// # Errors
    /// As [`Client::announce`].
    pub async fn typed_handler_with<S, F, Fut, Req, Res>(self, shared: S, handler: F) -> Result<Serving, AnnounceError>
    where
        S: Clone + Send + Sync + 'static,
        F: Fn(S, Req) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Res, AppError>> + Send + 'static,
        Req: DeserializeOwned + Send + 'static,
        Res: Serialize,
    {
        self.typed_handler(move |request| handler(shared.clone(), request)).await
    }

    async fn serve(self, streams: bool, start: Spawn) -> Result<Serving, AnnounceError> {
        let Announce { lease, name, ttl_ms, mut metadata } = self.service.check()?;
        let weight = self.weight.unwrap_or_else(|| rollout::weight_of(&metadata));
        rollout::set_weight(&mut metadata, rollout::check_weight(weight).map_err(AnnounceError::Metadata)?);
        if let Some(actual) = self.schema.as_ref().filter(|schema| !schema.fits()).map(Schema::encoded_len) {
            let too_long = DecodeError::TooLong { field: "the schema", actual, allowed: Schema::MAX_BYTES };
            return Err(AnnounceError::Metadata(too_long));
        }

        let procedure =
            sinew_wire::Procedure { concurrency: self.concurrency.unwrap_or(CONCURRENCY), ..self.procedure };
        let serve = Serve { lease, name, ttl_ms, metadata, procedure };
        serve.validate().map_err(AnnounceError::Metadata)?;
        let handling = Handling { streams, ..self.handling };
        let mut procedure = Procedure::new(serve.procedure.concurrency, handling, start);
        procedure.schema = self.schema;
        procedure.default_about = self.default_about.filter(|_| sinew_search::about(&serve.metadata).is_empty());
        procedure.set_weight(weight);
        let procedure = Arc::new(procedure);
        let offer = Offer::Procedure(serve, Arc::clone(&procedure));
        let (lease, answer) = self.client.shared().offer(offer).await?;
        // Created before the wait, so that cancellation withdraws the lease.
        let serving = Serving { lease, procedure, client: self.client.clone() };
        answer.await.unwrap_or(Err(AnnounceError::Closed))?;

        self.client.shared().with(|state| state.report_held(serving.lease.number));
        Ok(serving)
    }
}

debug_fields!(ServeBuilder, service, procedure, concurrency);
