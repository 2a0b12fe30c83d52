use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sinew_topic::validate_topic;
use sinew_wire::call::{ENDLESS, Flags, MAX_KEY, Strategy};
use sinew_wire::rollout::VERSION_HEADER;
use sinew_wire::{Headers, Mark, PeerId, ServiceInstance, TRACEPARENT, encode_call_header};
use tokio::time::Instant;

use crate::calls::open::{CallOptions, CallSpec};
use crate::calls::reply::Reply;
use crate::calls::stream::{Answers, CallSender, Gathered};
use crate::client::Client;
use crate::clock::deadline_in;
use crate::error::calls::CallError;
use crate::json;

/// Smallest window, in bytes.
const MIN_WINDOW: u32 = 4 << 10;

/// Largest window, in bytes. Nodes reduce a larger one.
const MAX_WINDOW: u32 = 1 << 20;

/// A call with options. Created by [`Client::calling`].
///
/// ```no_run
/// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::CallError> {
/// use std::time::Duration;
///
/// let reply = client
///     .calling("images.resize")
///     .deadline(Duration::from_secs(2))
///     .header("width", "200")
///     .idempotent()
///     .send("holiday.png")
///     .await?;
/// println!("{} bytes", reply.body.len());
/// # Ok(())
/// # }
/// ```
#[must_use = "does nothing until sent"]
#[derive(Clone)]
pub struct CallBuilder {
    pub(crate) client: Client,
    pub(crate) name: String,
    pub(crate) options: CallOptions,
    key: Bytes,
    /// The provider and its instance number.
    pub(crate) instance: Option<(PeerId, u64)>,
    pub(crate) headers: BytesMut,
    /// The keys of the headers that were copied from the [parent](CallBuilder::parent).
    pub(crate) inherited: Vec<&'static str>,
    pub(crate) parent_deadline: Option<Instant>,
    pub(crate) idle_timeout: Option<Duration>,
    /// The first invalid option, reported when the call is sent.
    invalid: Option<CallError>,
}

impl Client {
    /// Calls a procedure and waits for its result, within the client's [default
    /// deadline](crate::Builder::call_deadline), 10 s.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::CallError> {
    /// let reply = client.call("math.square", "12").await?;
    /// println!("{:?}", reply.body);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// See [`CallBuilder::send`] for waiting and cancellation.
    ///
    /// # Errors
    /// Those of [`CallBuilder::send`].
    #[doc(alias = "rpc")]
    pub async fn call(&self, name: impl AsRef<str> + Send, body: impl Into<Bytes> + Send) -> Result<Reply, CallError> {
        let name = name.as_ref();
        check_procedure(name)?;
        let options = CallOptions::default();
        let until = deadline_in(self.shared().config.call_deadline);
        CallSpec { name, key: &[], headers: &[], options, body: body.into(), until, span: span(name) }.unary(self).await
    }

    /// Returns a builder for a call with a deadline, headers, a strategy or streams.
    pub fn calling(&self, name: impl Into<String>) -> CallBuilder {
        CallBuilder {
            client: self.clone(),
            name: name.into(),
            options: CallOptions::default(),
            key: Bytes::new(),
            instance: None,
            headers: BytesMut::new(),
            inherited: Vec::new(),
            parent_deadline: None,
            idle_timeout: None,
            invalid: None,
        }
    }

    /// Calls a procedure with a JSON argument and result, such as one served by
    /// [`ServeBuilder::typed_handler`](crate::ServeBuilder::typed_handler). A result that is bare text counts as a string.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::CallError> {
    /// #[derive(serde::Serialize)]
    /// struct Order { item: u32, count: u32 }
    /// #[derive(serde::Deserialize)]
    /// struct Receipt { total: f64 }
    ///
    /// let receipt: Receipt = client.call_typed("shop.order", &Order { item: 7, count: 2 }).await?;
    /// println!("{}", receipt.total);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`CallBuilder::send`], [`CallError::Encode`] and [`CallError::Decode`].
    pub async fn call_typed<Req, Res>(&self, name: impl AsRef<str> + Send, request: &Req) -> Result<Res, CallError>
    where
        Req: Serialize + Sync + ?Sized,
        Res: DeserializeOwned,
    {
        self.calling(name.as_ref()).send_typed(request).await
    }
}

impl CallBuilder {
    /// The time limit of the whole call, streams included: from 1 ms to the node's maximum (5 min by default). It
    /// starts when the call is sent, and the provider sees it. Default:
    /// [`Builder::call_deadline`](crate::Builder::call_deadline).
    ///
    /// The node enforces the deadline. If the node does not answer, the client gives up half a second later.
    #[doc(alias = "timeout")]
    pub const fn deadline(mut self, deadline: Duration) -> Self {
        self.options.deadline = Some(deadline);
        self
    }

    /// Limits the silence in a stream of answers, apart from the [deadline](CallBuilder::deadline). If the program has
    /// waited this long for an item, the first one included, the call is cancelled and fails with [`CallError::Idle`].
    /// The time starts again whenever a part of a large item arrives. There is no limit by default.
    #[doc(alias = "read_timeout", alias = "silence")]
    pub const fn idle_timeout(mut self, limit: Duration) -> Self {
        self.idle_timeout = Some(limit);
        self
    }

    /// Asks for a stream without a deadline, which the provider must [allow](crate::ServeBuilder::endless). It lasts
    /// until a side ends it, is gone or loses its permission, or a node on its way shuts down.
    ///
    /// The [deadline](CallBuilder::deadline) then covers only the opening, which waits until a provider has accepted
    /// the stream, and is retried as [`CallBuilder::send`] is. That method and [`CallBuilder::gather`] keep their
    /// deadline.
    ///
    /// A node allows each client 4,096 such streams by default, besides its other calls.
    pub const fn endless(mut self) -> Self {
        self.options.endless = true;
        self
    }

    /// Calls only this instance, which [`Client::lookup`] has returned. If it is gone, the call fails with
    /// [`CallError::NoProvider`]. Strategy, key, hedging and cached results do not apply.
    pub const fn instance(mut self, instance: &ServiceInstance) -> Self {
        self.instance = Some((instance.provider, instance.instance));
        self
    }

    /// Calls only providers of this [version](crate::ServeBuilder::version), which has 1 to 128 bytes. If there is none,
    /// the call fails with [`CallError::NoProvider`].
    pub fn version(mut self, version: impl AsRef<str>) -> Self {
        self.remove_header(VERSION_HEADER);
        self.header(VERSION_HEADER, version.as_ref())
    }

    /// Adds a header. A key has 1 to 255 bytes. All headers together may have 4 KiB, counting 3 extra bytes for each.
    /// An invalid header makes the call fail when it is sent.
    pub fn header(mut self, key: impl AsRef<str>, value: impl AsRef<[u8]>) -> Self {
        let key = key.as_ref();
        if let Some(index) = self.inherited.iter().position(|inherited| *inherited == key) {
            self.inherited.swap_remove(index);
            self.remove_header(key);
        }

        self.add_header(key, value.as_ref());
        self
    }

    fn add_header(&mut self, key: &str, value: &[u8]) {
        if let Err(error) = encode_call_header(key, value, &mut self.headers) {
            self.invalid.get_or_insert(CallError::Header(error));
        }
    }

    fn remove_header(&mut self, key: &str) {
        let headers = std::mem::take(&mut self.headers);
        for (other, value) in Headers::decode(&headers).unwrap_or_default().iter().filter(|(other, _)| *other != key) {
            self.add_header(other, value);
        }
    }

    /// Adds a W3C trace context. Nodes log it, and the provider reads it with
    /// [`Request::traceparent`](crate::Request::traceparent). Without it, a call that a handler makes has the
    /// context that the handler has received.
    pub fn traceparent(self, context: impl AsRef<str>) -> Self {
        self.header(TRACEPARENT, context.as_ref())
    }

    /// Under overload, waiting calls of lower priority are rejected first. Default 128.
    pub const fn priority(mut self, priority: u8) -> Self {
        self.options.priority = priority;
        self
    }

    /// How to choose among providers. Default [`Strategy::Balanced`]. For [`Strategy::All`] see
    /// [`CallBuilder::gather`], for [`Strategy::Sticky`] see [`CallBuilder::key`].
    pub const fn strategy(mut self, strategy: Strategy) -> Self {
        self.options.strategy = strategy;
        self
    }

    /// Sends calls with the same key to the same provider while it is available ([`Strategy::Sticky`]). At most 256
    /// bytes.
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        let key = key.into();
        if key.len() > MAX_KEY {
            self.invalid.get_or_insert(CallError::KeyTooLong { actual: key.len() });
        }
        self.key = key;
        self.options.strategy = Strategy::Sticky;
        self
    }

    /// Marks the call as safe to execute twice, so that it is retried even if it may have been executed.
    pub const fn idempotent(mut self) -> Self {
        self.options.flags = self.options.flags.with(Flags::IDEMPOTENT);
        self
    }

    /// Waits for a provider within the deadline, instead of failing immediately.
    ///
    /// The call is retried with backoff after [`CallError::NoProvider`], [`CallError::NoPeers`],
    /// [`CallError::Overloaded`], [`CallError::NotSent`] and [`CallError::Declined`]. The procedure did not run in
    /// those cases, so it need not be idempotent. If the next retry would come after the deadline, the last error is
    /// returned.
    ///
    /// A streaming call cannot be resent. It waits until a provider exists, and is then sent once.
    #[doc(alias = "retry", alias = "wait_for_ready")]
    pub const fn patient(mut self) -> Self {
        self.options.patient = true;
        self
    }

    /// Also calls a second provider if the first is unusually slow. The call or the procedure must be
    /// [idempotent](CallBuilder::idempotent).
    pub const fn hedged(mut self) -> Self {
        self.options.flags = self.options.flags.with(Flags::HEDGE);
        self
    }

    /// Bypasses cached results.
    pub const fn fresh(mut self) -> Self {
        self.options.flags = self.options.flags.with(Flags::FRESH);
        self
    }

    /// Ends [`CallBuilder::gather`] after this many answers. The default, 0, waits for all providers.
    pub const fn answers(mut self, answers: u16) -> Self {
        self.options.answers = answers;
        self
    }

    /// Fixes how many bytes of answers may be in transit or unread, from 4 KiB to 1 MiB. By default the window starts
    /// at 256 KiB and grows for large items and while the application keeps up, as far as the node's `limits.call_window` allows.
    pub const fn window(mut self, bytes: u32) -> Self {
        self.options.window = Some(match bytes {
            0..MIN_WINDOW => MIN_WINDOW,
            MIN_WINDOW..=MAX_WINDOW => bytes,
            _ => MAX_WINDOW,
        });
        self
    }

    /// Sends the call and waits for the result.
    ///
    /// Within the deadline, it waits for a connection and for a free slot
    /// ([`Builder::max_calls`](crate::Builder::max_calls)). After a lost connection it retries a call that was not yet
    /// sent or is [idempotent](CallBuilder::idempotent). A call that a draining node refused is retried on the next
    /// connection.
    ///
    /// Dropping the future cancels the call and drops the provider's handler. The call may already have been executed.
    ///
    /// # Errors
    /// The name, a header, the key or the size is invalid, the call failed, or the client is closed.
    /// [`CallError::executed`] says whether the procedure ran.
    pub async fn send(self, body: impl Into<Bytes> + Send) -> Result<Reply, CallError> {
        self.spec(Flags::default(), body.into())?.unary(&self.client).await
    }

    /// Like [`Client::call_typed`], with the options of this call.
    ///
    /// # Errors
    /// Those of [`CallBuilder::send`], [`CallError::Encode`] and [`CallError::Decode`].
    pub async fn send_typed<Req, Res>(self, request: &Req) -> Result<Res, CallError>
    where
        Req: Serialize + Sync + ?Sized,
        Res: DeserializeOwned,
    {
        let (call, body) = self.with_json(request)?;
        let reply = call.send(body).await?;
        json::decode(&reply.body, Mark::of(reply.headers())).map_err(|error| CallError::Decode(error.to_string()))
    }

    /// The body for this argument, and the call with the body's mark.
    pub(crate) fn with_json<T: Serialize + ?Sized>(self, argument: &T) -> Result<(Self, Bytes), CallError> {
        let (body, mark) = json::encode(argument).map_err(|error| CallError::Encode(error.to_string()))?;
        let call = match mark.map(Mark::header) {
            Some((key, value)) => self.header(key, value),
            None => self,
        };
        Ok((call, body))
    }

    /// Sends one argument and receives a stream of answers.
    ///
    /// Waits as [`CallBuilder::send`] does, and returns once the argument is sent. Streaming calls are never resent.
    /// Dropping the future cancels the call.
    ///
    /// # Errors
    /// As [`CallBuilder::send`]. Failures after the request was sent arrive through [`Answers`].
    pub async fn stream(self, body: impl Into<Bytes> + Send) -> Result<Answers, CallError> {
        let spec = self.spec(Flags::ITEMS_OUT, body.into())?;
        let open = spec.open_stream(&self.client).await?;
        open.send_rest(&spec.body).await;
        Ok(Answers::new(open, self.idle_timeout))
    }

    /// Opens a call with a stream in each direction.
    ///
    /// Waits as [`CallBuilder::send`] does, and returns once the request is queued. Dropping the future cancels the
    /// call.
    ///
    /// # Errors
    /// As [`CallBuilder::send`]. Failures after the request was sent arrive through [`Answers`].
    pub async fn open(self) -> Result<(CallSender, Answers), CallError> {
        let flags = Flags::ITEMS_IN.with(Flags::ITEMS_OUT);
        let open = self.spec(flags, Bytes::new())?.open_stream(&self.client).await?;
        Ok((CallSender::new(Arc::clone(&open)), Answers::new(open, self.idle_timeout)))
    }

    /// Calls all providers at once ([`Strategy::All`]) and yields their answers as they arrive. The stream ends when
    /// [enough](CallBuilder::answers) or all have answered, or at the deadline.
    ///
    /// Waiting and cancellation are as for [`CallBuilder::stream`].
    ///
    /// # Errors
    /// As [`CallBuilder::stream`].
    #[doc(alias = "scatter", alias = "broadcast")]
    pub async fn gather(mut self, body: impl Into<Bytes> + Send) -> Result<Gathered, CallError> {
        if self.instance.is_some() {
            return Err(CallError::NotSent("a call to all providers cannot name an instance".to_owned()));
        }

        self.options.strategy = Strategy::All;
        let procedure = self.name.clone();
        self.stream(body).await.map(|answers| Gathered::new(answers, procedure))
    }

    pub(crate) fn spec(&self, flags: Flags, body: Bytes) -> Result<CallSpec<'_>, CallError> {
        if let Some(invalid) = &self.invalid {
            return Err(invalid.clone());
        }
        check_procedure(&self.name)?;

        let mut options = CallOptions { flags: self.options.flags.with(flags), ..self.options };
        let mut key = &self.key[..];
        if let Some((provider, instance)) = &self.instance {
            options.flags = options.flags.with(Flags::INSTANCE);
            options.strategy = Strategy::Sticky;
            options.target = *instance;
            key = provider.public_key();
        }

        let streams = flags.contains(Flags::ITEMS_IN) || flags.contains(Flags::ITEMS_OUT);
        options.endless &= streams && options.strategy != Strategy::All;
        if options.strategy != Strategy::All {
            options.answers = if options.endless { ENDLESS } else { options.answers.min(ENDLESS - 1) };
        }

        options.inherits_trace = self.inherited.contains(&TRACEPARENT);
        let until = self.until();
        Ok(CallSpec { name: &self.name, key, headers: &self.headers, options, body, until, span: span(&self.name) })
    }

    /// The deadline of the call, if it is sent now.
    pub(crate) fn until(&self) -> Instant {
        let own = self.options.deadline.map(deadline_in);
        let earliest = own.into_iter().chain(self.parent_deadline).min();
        earliest.unwrap_or_else(|| deadline_in(self.client.shared().config.call_deadline))
    }
}

/// The span of a call, which lasts through all its attempts.
fn span(procedure: &str) -> tracing::Span {
    tracing::debug_span!("call", procedure)
}

fn check_procedure(name: &str) -> Result<(), CallError> {
    validate_topic(name)?;
    if sinew_topic::is_reserved(name) { Err(CallError::Reserved) } else { Ok(()) }
}

debug_fields!(CallBuilder, name);
