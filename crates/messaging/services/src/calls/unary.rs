//! Calls with one argument and one result, for clients of protocols that have no call frames.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use futures::future::Either;
use sinew_access::Permit;
use sinew_connection::{CallQueue, clock};
use sinew_topic::validate_topic;
use sinew_wire::call::{CallFrame, Flags, Inquiry, MAX_CHUNK, MAX_KEY, Reply, Request, Status, Strategy};
use sinew_wire::{HEADER_LEN, Headers, Limit, MAX_PAYLOAD, MAX_SMALL_HEADERS, PeerId, Refusal, ServiceInstance};
use tokio::time::{sleep, timeout};

use crate::calls::link::{CallLink, PeerKind};
use crate::calls::replies::{MERELY_BUSY, OUT_OF_MEMORY};
use crate::calls::router::Router;
use crate::calls::unary_slots::{Slot, Slots};

/// Each call has a link of its own, so all calls can have the same number.
const NUMBER: u64 = 1;

/// The SDK's default priority.
const PRIORITY: u8 = 128;

/// Size of the queue for a reply. The rest goes to the queue's backlog, which is charged to the memory budget.
const QUEUE_BYTES: usize = 64 << 10;

/// How many bytes of a stream's answers may be in transit or unread.
const STREAM_WINDOW: usize = 256 << 10;

/// A call that finds its provider too busy pauses for at most one of this many parts of its remaining time.
const PAUSE_SHARE: u32 = 4;

/// Makes calls on behalf of one client. Clones share the client's limit of open calls.
#[derive(Debug, Clone)]
pub struct UnaryCaller {
    pub(super) router: Arc<Router>,
    peer: PeerId,
    permit: Permit,
    pub(super) max_reply_bytes: usize,
    slots: Arc<Slots>,
}

/// The options of [`UnaryCaller::call_with`] and [`UnaryCaller::stream`].
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct UnaryOptions<'a> {
    /// They must be within the node's size limit for a message.
    pub headers: Headers<'a>,
    /// Zero for the node's default.
    pub timeout: Duration,
    /// [`Strategy::All`] needs a stream.
    pub strategy: Strategy,
    /// For [`Strategy::Sticky`]. At most [`MAX_KEY`] bytes count.
    pub key: &'a [u8],
    /// For [`Strategy::All`]: stop after this many answers, or wait for all if 0.
    pub answers: u16,
    /// See [`Request::priority`].
    pub priority: u8,
    /// See [`Flags::IDEMPOTENT`].
    pub idempotent: bool,
    /// See [`Flags::HEDGE`].
    pub hedged: bool,
    /// See [`Flags::FRESH`].
    pub fresh: bool,
}

impl Default for UnaryOptions<'_> {
    fn default() -> Self {
        Self {
            headers: Headers::default(),
            timeout: Duration::ZERO,
            strategy: Strategy::default(),
            key: &[],
            answers: 0,
            priority: PRIORITY,
            idempotent: false,
            hedged: false,
            fresh: false,
        }
    }
}

/// The outcome of [`UnaryCaller::call`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnaryReply {
    /// How the call ended. A result above the caller's size limit gives [`Status::Unknown`].
    pub status: Status,
    /// See [`Reply::code`].
    pub code: u16,
    /// See [`Reply::retry_after_ms`].
    pub retry_after_ms: u32,
    /// The encoded headers.
    pub headers: Bytes,
    /// The result, or an error text.
    pub body: Bytes,
    /// The reason for [`Status::Refused`].
    pub refusal: Option<Refusal>,
}

/// Dropping it cancels the call.
#[derive(Debug)]
pub(super) struct OpenCall {
    router: Arc<Router>,
    link: Arc<CallLink>,
    /// Frames that were taken from the link's queue, and not yet read.
    input: Bytes,
    _slot: Arc<Slot>,
}

impl UnaryCaller {
    pub(crate) fn new(router: Arc<Router>, peer: PeerId, permit: Permit, max_reply_bytes: usize) -> Self {
        let slots = Arc::new(Slots::new(router.config.max_calls_per_client));
        Self { router, peer, permit, max_reply_bytes, slots }
    }

    /// Starts a call at once, or when the client has a free slot. Dropping the future cancels it. A `timeout` of zero
    /// means the node's default.
    ///
    /// The caller must have checked `headers` and `body` against the node's size limits for a message.
    pub fn call(
        &self,
        name: &str,
        headers: Headers<'_>,
        body: &[u8],
        timeout: Duration,
    ) -> impl Future<Output = UnaryReply> + Send + use<> {
        self.call_with(name, &UnaryOptions { headers, timeout, ..UnaryOptions::default() }, body)
    }

    /// As [`UnaryCaller::call`], with more options.
    pub fn call_with(
        &self,
        name: &str,
        options: &UnaryOptions<'_>,
        body: &[u8],
    ) -> impl Future<Output = UnaryReply> + Send + use<> {
        let max_bytes = self.max_reply_bytes;
        let request = self.request(name, options, body, false);
        let opened = Self::check(&request).and_then(|()| match self.slots.try_take(name) {
            Some(slot) => self.send(&request, Arc::new(slot)).map(Either::Left),
            None => self.send_later(&request).map(|later| Either::Right(later.boxed())),
        });
        async move {
            match opened {
                Ok(Either::Left(call)) => call.finish(max_bytes).await,
                Ok(Either::Right(later)) => later.await,
                Err(refusal) => UnaryReply::refused(refusal),
            }
        }
    }

    /// Asks an instance to [describe](Inquiry::Describe) itself. The result is JSON. It does not wait for a slot.
    pub fn describe(
        &self,
        instance: &ServiceInstance,
        timeout: Duration,
    ) -> impl Future<Output = UnaryReply> + Send + use<> {
        let headers = instance.version_header();
        let headers = Headers::decode(&headers).unwrap_or_default();
        let options = UnaryOptions { headers, timeout, key: instance.provider.public_key(), ..UnaryOptions::default() };
        let request = Request {
            flags: Flags::INSTANCE,
            inquiry: Some(Inquiry::Describe),
            target: instance.instance,
            ..self.request(&instance.name, &options, &[], false)
        };
        let opened = Self::check(&request).and_then(|()| {
            self.send(&request, Arc::new(self.slots.try_take(request.name).ok_or_else(|| self.too_many_calls())?))
        });
        async move {
            match opened {
                Ok(call) => call.finish(MAX_CHUNK).await,
                Err(refusal) => UnaryReply::refused(refusal),
            }
        }
    }

    /// Opens a call for a stream of answers. It does not wait for a slot.
    pub(super) fn open_stream(&self, name: &str, options: &UnaryOptions<'_>, body: &[u8]) -> Result<OpenCall, Refusal> {
        let request = self.request(name, options, body, true);
        Self::check(&request)?;
        self.send(&request, Arc::new(self.slots.try_take(name).ok_or_else(|| self.too_many_calls())?))
    }

    fn request<'a>(&self, name: &'a str, options: &UnaryOptions<'a>, body: &'a [u8], is_stream: bool) -> Request<'a> {
        let is_gather = options.strategy == Strategy::All;
        let flags = [
            (options.idempotent, Flags::IDEMPOTENT),
            (options.hedged, Flags::HEDGE),
            (options.fresh, Flags::FRESH),
            (is_stream, Flags::ITEMS_OUT),
        ];
        let window = if is_stream { STREAM_WINDOW } else { self.max_reply_bytes.max(1) };

        Request {
            call: NUMBER,
            flags: flags
                .into_iter()
                .filter(|(is_set, _)| *is_set)
                .fold(Flags::default(), |all, (_, flag)| all.with(flag)),
            strategy: options.strategy,
            hides_failures: false,
            inquiry: None,
            priority: options.priority,
            target: 0,
            caller: self.peer,
            deadline_ms: u32::try_from(options.timeout.as_micros().div_ceil(1_000)).unwrap_or(u32::MAX),
            window: u32::try_from(window).unwrap_or(u32::MAX),
            answers: if is_gather { options.answers } else { 0 },
            name,
            key: &options.key[..options.key.len().min(MAX_KEY)],
            headers: options.headers,
            body,
        }
    }

    fn check(request: &Request<'_>) -> Result<(), Refusal> {
        validate_topic(request.name).map_err(|error| Refusal::InvalidName(error.to_string()))?;
        if request.headers.as_bytes().len() > MAX_SMALL_HEADERS {
            return Err(Refusal::Limit { limit: Limit::HeaderBytes, allowed: MAX_SMALL_HEADERS as u64 });
        }
        // The request is one frame, which providers and nodes of every release must accept.
        if request.body.len() > MAX_PAYLOAD {
            return Err(Refusal::Limit { limit: Limit::MessageBytes, allowed: MAX_PAYLOAD as u64 });
        }
        Ok(())
    }

    fn too_many_calls(&self) -> Refusal {
        self.router.metrics.limit_refused(Limit::CallsPerClient).inc();
        self.router.metrics.calls(Status::Refused).inc();
        Refusal::Limit { limit: Limit::CallsPerClient, allowed: self.router.config.max_calls_per_client as u64 }
    }

    /// Keeps a copy of the request until a slot is free. The wait counts towards the call's deadline.
    fn send_later(&self, request: &Request<'_>) -> Result<impl Future<Output = UnaryReply> + Send + use<>, Refusal> {
        let mut frame = BytesMut::new();
        request.encode(&mut frame);

        // Calls that only wait leave half of the memory to the rest of the node.
        let (budget, config) = (&self.router.budget, &self.router.config);
        let memory = budget.try_reserve(frame.len()).filter(|_| budget.free() >= budget.limit() / 2);
        let (memory, slot) = memory.zip(self.slots.wait(request.name)).ok_or_else(|| self.too_many_calls())?;

        let asked = Duration::from_millis(request.deadline_ms.into());
        let time = if asked.is_zero() { config.default_deadline } else { asked.min(config.max_deadline) };
        let (caller, begun) = (self.clone(), clock::now());
        let left = move || time.saturating_sub(clock::since(begun));

        Ok(async move {
            let _memory = memory;
            let Ok(slot) = timeout(time, slot).await.map(Arc::new) else {
                caller.router.metrics.calls(Status::TimedOut).inc();
                return UnaryReply::failure(Status::TimedOut, "no slot has become free in time".to_owned());
            };

            let reply = caller.send_copy(&frame, left(), Arc::clone(&slot)).await;
            if reply.status != Status::Overloaded || reply.code != MERELY_BUSY {
                return reply;
            }

            // If the refusal freed the slot, the forecast of one moment would refuse all waiting calls, one after another.
            sleep(Duration::from_millis(reply.retry_after_ms.into()).min(left() / PAUSE_SHARE)).await;
            caller.send_copy(&frame, left(), slot).await
        })
    }

    /// Makes the call of an encoded request, with the time that is `left` for it.
    async fn send_copy(&self, frame: &[u8], left: Duration, slot: Arc<Slot>) -> UnaryReply {
        let Ok(CallFrame::Request(request)) = CallFrame::decode(&frame[HEADER_LEN..]) else {
            return UnaryReply::failure(Status::NotSent, "the request is malformed".to_owned());
        };

        let deadline_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1);
        match self.send(&Request { deadline_ms, ..request }, slot) {
            Ok(call) => call.finish(self.max_reply_bytes).await,
            Err(refusal) => UnaryReply::refused(refusal),
        }
    }

    fn send(&self, request: &Request<'_>, slot: Arc<Slot>) -> Result<OpenCall, Refusal> {
        let router = &self.router;
        let mut frame = BytesMut::new();
        request.encode(&mut frame);
        let link = router.link(self.peer, PeerKind::Unary, self.permit.clone(), CallQueue::new(QUEUE_BYTES));
        router.request(&link, request, &frame[HEADER_LEN..], clock::now())?;
        Ok(OpenCall { router: Arc::clone(router), link, input: Bytes::new(), _slot: slot })
    }
}

impl OpenCall {
    async fn finish(self, max_bytes: usize) -> UnaryReply {
        self.reply(max_bytes).await.unwrap_or_else(|text| UnaryReply::failure(Status::Unknown, text))
    }

    /// Joins the data frames and the reply. The router's timer ends the wait at the deadline.
    async fn reply(mut self, max_bytes: usize) -> Result<UnaryReply, String> {
        let too_large = || format!("the result is larger than the limit of {max_bytes} bytes");
        let mut body = BytesMut::new();
        let mut memory = self.router.budget.try_reserve(0).ok_or(OUT_OF_MEMORY)?;
        loop {
            let frame = self.next_frame().await;
            match CallFrame::decode(&frame).map_err(|error| error.to_string())? {
                CallFrame::Data(data) if body.len() + data.body.len() > max_bytes => return Err(too_large()),
                CallFrame::Data(data) if !data.body.is_empty() => {
                    if !memory.resize(body.len() + data.body.len()) {
                        return Err(OUT_OF_MEMORY.to_owned());
                    }
                    body.extend_from_slice(data.body);
                    self.grant(data.body.len())?;
                }
                CallFrame::Reply(reply) => {
                    if reply.status != Status::Ok {
                        body.clear();
                    } else if body.len() + reply.body.len() > max_bytes {
                        return Err(too_large());
                    }
                    body.extend_from_slice(reply.body);
                    return Ok(UnaryReply::new(&reply, body.freeze()));
                }
                _ => {}
            }
        }
    }

    /// Returns the credit for the body of a data frame.
    pub(super) fn grant(&self, bytes: usize) -> Result<(), String> {
        let granted = self.router.credit_from_caller(&self.link, NUMBER, bytes as u32, clock::now());
        granted.map_err(|refusal| refusal.to_string())
    }

    /// Takes the body of the next frame from `input`, and refills `input` from the queue when it is empty. Cancel safe.
    pub(super) async fn next_frame(&mut self) -> Bytes {
        let input = &mut self.input;
        loop {
            // The queue hands out whole frames only.
            if let Some(len) = input.first_chunk().copied().map(u32::from_le_bytes) {
                return input.split_to(HEADER_LEN + len as usize).slice(HEADER_LEN..);
            }
            let mut chunks = Vec::new();
            if self.link.queue.collect(&mut chunks, usize::MAX) == 0 {
                self.link.queue.woken().await;
            }
            *input = chunks.concat().into();
        }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.router.link_down(&self.link, clock::now());
    }
}

impl UnaryReply {
    pub(super) fn new(reply: &Reply<'_>, body: Bytes) -> Self {
        let Reply { status, code, retry_after_ms, headers, .. } = *reply;
        if status == Status::Refused {
            return Self::refused(reply.refusal().unwrap_or_else(Refusal::from));
        }
        Self { status, code, retry_after_ms, headers: Bytes::copy_from_slice(headers.as_bytes()), body, refusal: None }
    }

    pub(super) fn failure(status: Status, text: String) -> Self {
        Self { status, code: 0, retry_after_ms: 0, headers: Bytes::new(), body: text.into(), refusal: None }
    }

    pub(super) fn refused(refusal: Refusal) -> Self {
        let failure = Self::failure(Status::Refused, refusal.to_string());
        Self { refusal: Some(refusal), ..failure }
    }
}
