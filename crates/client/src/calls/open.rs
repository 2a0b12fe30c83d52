use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use sinew_wire::call::{Flags, Inquiry, MAX_CHUNK, Request, Strategy, encode_cancel};
use sinew_wire::{Headers, Limit, PeerId, Refusal, arrays, rollout};
use tokio::time::Instant;
use tracing::Span;

use crate::calls::idle::IdleTimer;
use crate::calls::pipe::Pipe;
use crate::calls::reply::Reply;
use crate::calls::slots::{CallSlot, CallSlots, Target};
use crate::calls::table::{CallEnd, CallEntry, CallerPipe};
use crate::calls::transfer::{ItemReader, ItemWriter, NextItem};
use crate::calls::window::{CallWindow, first_window};
use crate::client::Client;
use crate::clock::{deadline_in, millis, wait_for};
use crate::error::calls::{CallError, Executed};
use crate::error::services::LookupError;
use crate::serve::stopping::handled_call;
use crate::state::{Shared, State};

/// The delay before a patient call's first retry. It doubles up to [`MAX_RETRY_DELAY`].
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(20);

/// A lookup waits for silent nodes, although a call needs only one provider. So a patient stream makes short lookups.
const PATIENT_LOOKUP: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);

/// After this wait for a slot, a call suspects that it is nested in the calls that hold the slots.
const STALL: Duration = Duration::from_secs(1);

/// The fixed-size options of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallOptions {
    pub(crate) flags: Flags,
    pub(crate) strategy: Strategy,
    pub(crate) inquiry: Option<Inquiry>,
    pub(crate) priority: u8,
    pub(crate) answers: u16,
    pub(crate) patient: bool,
    pub(crate) endless: bool,
    /// Its `traceparent` is that of its parent, and not the application's choice.
    pub(crate) inherits_trace: bool,
    /// With [`Flags::INSTANCE`], the number of that instance.
    pub(crate) target: u64,
    /// `None` for a window that grows.
    pub(crate) window: Option<u32>,
    /// `None` for the client's default.
    pub(crate) deadline: Option<Duration>,
    /// The number of the incoming call for which this call is made.
    pub(crate) parent: Option<u64>,
}

impl Default for CallOptions {
    fn default() -> Self {
        Self {
            flags: Flags::default(),
            strategy: Strategy::Balanced,
            inquiry: None,
            priority: 128,
            answers: 0,
            patient: false,
            endless: false,
            inherits_trace: false,
            target: 0,
            window: None,
            deadline: None,
            parent: None,
        }
    }
}

impl CallOptions {
    fn is_stream(&self) -> bool {
        self.strategy != Strategy::All
            && (self.flags.contains(Flags::ITEMS_IN) || self.flags.contains(Flags::ITEMS_OUT))
    }
}

/// Everything needed to send a call, or to resend it.
#[derive(Debug, Clone)]
pub(crate) struct CallSpec<'a> {
    pub(crate) name: &'a str,
    pub(crate) key: &'a [u8],
    pub(crate) headers: &'a [u8],
    pub(crate) options: CallOptions,
    pub(crate) body: Bytes,
    pub(crate) until: Instant,
    pub(crate) span: Span,
}

impl CallSpec<'_> {
    /// The version that the call asks for. An invalid one counts as empty, and the node refuses it.
    pub(crate) fn version(&self) -> Option<&str> {
        rollout::requested_version(Headers::decode(self.headers).unwrap_or_default()).unwrap_or(Some(""))
    }

    /// Makes the call and waits for its result. Resends it after a lost link if that is safe.
    pub(super) async fn send_unary(&self, client: &Client) -> Result<Reply, CallError> {
        let mut maybe_executed = false;
        let result = self.attempts(client, &mut maybe_executed).await;
        result.map_err(|error| of_all_attempts(error, maybe_executed))
    }

    async fn attempts(&self, client: &Client, maybe_executed: &mut bool) -> Result<Reply, CallError> {
        let mut delay = FIRST_RETRY_DELAY;
        loop {
            let open = self.open(client).await?;
            open.send_rest(&self.body).await;
            match open.result().await {
                Ok(reply) => return Ok(reply),
                // Boxed, so that its timers do not enlarge the future of every call.
                Err(error) => Box::pin(self.prepare_retry(client, open, error, &mut delay, maybe_executed)).await?,
            }
        }
    }

    /// Opens an endless stream. Nothing but the request is sent until it is accepted, so it can be resent.
    async fn open_endless(&self, client: &Client, maybe_executed: &mut bool) -> Result<Arc<OpenCall>, CallError> {
        let mut delay = FIRST_RETRY_DELAY;
        loop {
            let open = self.open(client).await?;
            match open.accepted().await {
                Ok(()) => return Ok(open),
                Err(error) => self.prepare_retry(client, open, error, &mut delay, maybe_executed).await?,
            }
        }
    }

    /// Waits until a failed call can be resent. Returns `error` if that is not safe, or cannot help.
    async fn prepare_retry(
        &self,
        client: &Client,
        open: Arc<OpenCall>,
        error: CallError,
        delay: &mut Duration,
        maybe_executed: &mut bool,
    ) -> Result<(), CallError> {
        let shared = client.shared();
        let link = open.pipe.link;
        // Frees the slot for other calls during a wait.
        drop(open);

        match error {
            CallError::Refused(Refusal::Draining) => {
                // The call was not executed. Retry it on the next connection.
                let link_ended = wait_for(&shared.call_room, || (shared.state.lock().link != link).then_some(()));
                let gone = shared.clock.timeout_at(self.until, link_ended).await;
                gone.map_err(|_| CallError::Refused(Refusal::Draining))?;
            }
            // The node's limit is lower than ours. It is known now, so the retry waits for a slot.
            CallError::Refused(Refusal::Limit { limit: Limit::CallsPerClient, allowed })
                if allowed < shared.call_slots.max as u64 && !self.options.endless => {}
            CallError::Disconnected { maybe_executed: false } => {}
            CallError::Disconnected { .. } if self.options.flags.contains(Flags::IDEMPOTENT) => *maybe_executed = true,
            error if self.options.patient => self.wait_to_retry(client, error, delay).await?,
            error => return Err(error),
        }
        Ok(())
    }

    /// Sleeps before a patient call's next attempt. Returns `error` if waiting cannot help or would pass the deadline.
    async fn wait_to_retry(&self, client: &Client, error: CallError, delay: &mut Duration) -> Result<(), CallError> {
        let wait = match error {
            CallError::Overloaded { retry_after } => retry_after.max(*delay),
            CallError::NoProvider { .. } | CallError::NoPeers | CallError::NotSent(_) | CallError::Declined(_) => {
                *delay
            }
            _ => return Err(error),
        };
        *delay = (*delay * 2).min(MAX_RETRY_DELAY);
        // Jitter keeps calls that failed together from retrying together.
        let retry_at = deadline_in(wait.mul_f64(rand::random_range(1.0..1.5)));
        if retry_at >= self.until {
            return Err(error);
        }
        client.shared().clock.sleep_until(retry_at).await;
        Ok(())
    }

    /// Opens a streaming call. A stream cannot be resent, so a patient one first waits until a lookup finds a provider.
    pub(super) async fn send_opening(&self, client: &Client) -> Result<Arc<OpenCall>, CallError> {
        if self.options.endless {
            let mut maybe_executed = false;
            let opened = self.open_endless(client, &mut maybe_executed).await;
            return opened.map_err(|error| of_all_attempts(error, maybe_executed));
        }

        let mut delay = FIRST_RETRY_DELAY;
        if self.options.patient {
            loop {
                let left = self.until - Instant::now();
                let error = match client.lookup_any(self.name, left.min(PATIENT_LOOKUP)).await {
                    Err((LookupError::NotFound, missing)) => CallError::NoProvider {
                        procedure: self.name.to_owned(),
                        version: self.version().map(str::to_owned),
                        missing_nodes: missing.iter().map(PeerId::short).collect(),
                    },
                    Err((LookupError::NoPeers, _)) => CallError::NoPeers,
                    Err((LookupError::TimedOut(_), _)) if left > 2 * PATIENT_LOOKUP => continue,
                    _ => break,
                };
                self.wait_to_retry(client, error, &mut delay).await?;
            }
        }
        self.open(client).await
    }

    /// Sends the request as soon as there is room for it, within the deadline.
    async fn open(&self, client: &Client) -> Result<Arc<OpenCall>, CallError> {
        let shared = client.shared();
        let limit = shared.config.max_call_bytes;
        if self.body.len() > limit {
            return Err(CallError::TooLarge { actual: self.body.len(), limit });
        }
        if let Some(window) = self.options.window {
            shared.check_window(window);
        }

        if let Some(parent) = self.options.parent.or_else(handled_call)
            && shared.note_use(parent, self.name)
        {
            let served = shared.until_stopping(|state| !state.must_wait_for(parent, self.name));
            let served = Box::pin(shared.clock.timeout_at(self.until, served));
            served.await.map_err(|_| CallError::TimedOut { maybe_executed: false })?;
        }

        let needs_stream_slot = self.options.is_stream() && !self.options.endless;
        let slots = shared.slots(needs_stream_slot);
        let is_own = !self.options.is_stream() && shared.state.lock().serves(self.name);
        let target = Target { procedure: (!needs_stream_slot).then_some(self.name), is_own };
        if let Some(slot) = slots.try_take(target)
            && let Some(sent) = self.try_send(shared)?
        {
            return Ok(self.opened(client, sent, slot));
        }

        // An endless stream needs its slot only until it is accepted.
        if !self.options.endless {
            slots.warn_if_full(target);
        }

        // Only this slow path needs a timer. The session's tick covers open calls.
        let opening = async {
            let slot = self.wait_for_slot(shared, slots, target).await;
            let sent = wait_for(&shared.call_room, || self.try_send(shared).transpose()).await?;
            Ok(self.opened(client, sent, slot))
        };
        // Boxed, so that the timers do not enlarge the future of every call.
        let opening = Box::pin(opening);
        let timed_out = |_| Err(CallError::TimedOut { maybe_executed: false });
        shared.clock.timeout_at(self.until, opening).await.unwrap_or_else(timed_out)
    }

    async fn wait_for_slot(&self, shared: &Shared, slots: &Arc<CallSlots>, target: Target<'_>) -> CallSlot {
        let mut taking = pin!(slots.take(target));

        if let Some(progress) = slots.shares.progress() {
            match shared.clock.timeout_at(deadline_in(STALL).min(self.until), &mut taking).await {
                Ok(slot) => return slot,
                Err(_) => slots.warn_if_stalled(progress),
            }
        }
        taking.await
    }

    fn opened(&self, client: &Client, (pipe, json): Sent, slot: CallSlot) -> Arc<OpenCall> {
        Arc::new(OpenCall {
            client: client.clone(),
            procedure: self.name.to_owned(),
            version: self.version().map(str::to_owned),
            pipe,
            json,
            slot: Mutex::new(Some(slot)),
            span: self.span.clone(),
        })
    }

    /// Sends the request now. Returns `None` if there is no room or no connection.
    fn try_send(&self, shared: &Shared) -> Result<Option<Sent>, CallError> {
        let now = Instant::now();
        if self.until <= now {
            return Err(CallError::TimedOut { maybe_executed: false });
        }
        shared.with(|state| {
            // It could cross the goodbye, and nobody would know whether it was executed.
            if state.results.is_draining {
                return Ok(None);
            }
            let sent = if state.sends_json && arrays::is_marked(self.headers) && state.has_room() {
                self.begin_as_json(state, shared.config.max_call_bytes, now)?
            } else {
                state.begin_call(self, now)?.map(|pipe| (pipe, None))
            };
            Ok(sent.inspect(|_| shared.start_ticking(state)))
        })
    }

    #[cold]
    fn begin_as_json(&self, state: &mut State, limit: usize, now: Instant) -> Result<Option<Sent>, CallError> {
        let converted = arrays::value_as_json(self.headers, &self.body, limit);
        let (headers, json) = converted.map_err(|error| CallError::Encode(error.to_string()))?;

        let spec = CallSpec { headers: &headers, body: json.into(), ..self.clone() };
        Ok(state.begin_call(&spec, now)?.map(|pipe| (pipe, Some(spec.body))))
    }
}

/// A request that was sent, and its argument if that was converted to JSON.
type Sent = (Arc<CallerPipe>, Option<Bytes>);

/// The last attempt's error must not deny what an earlier one may have done.
fn of_all_attempts(error: CallError, maybe_executed: bool) -> CallError {
    match error {
        error if !maybe_executed || error.executed() != Executed::No => error,
        CallError::TimedOut { .. } => CallError::TimedOut { maybe_executed },
        _ => CallError::Disconnected { maybe_executed },
    }
}

/// An open call. Dropping it cancels the call, unless it has ended.
pub(crate) struct OpenCall {
    client: Client,
    procedure: String,
    version: Option<String>,
    pub(crate) pipe: Arc<CallerPipe>,
    /// The argument, if the client has converted its arrays.
    json: Option<Bytes>,
    /// `None` for an endless stream that was accepted.
    slot: Mutex<Option<CallSlot>>,
    span: Span,
}

impl OpenCall {
    pub(crate) fn reader(&self) -> ItemReader<CallEnd> {
        ItemReader::new(Arc::clone(self.client.shared()), Arc::clone(&self.pipe), 0)
    }

    pub(super) fn idle_timer(&self, limit: Duration) -> IdleTimer {
        IdleTimer::new(Arc::clone(self.client.shared()), limit)
    }

    pub(crate) fn writer(&self) -> ItemWriter<CallEnd> {
        ItemWriter::new(Arc::clone(self.client.shared()), Arc::clone(&self.pipe))
    }

    /// Cancels the call, unless it has ended.
    pub(crate) fn cancel(&self) {
        let pipe = &self.pipe;
        if pipe.has_ended() {
            return;
        }
        self.client.shared().with(|state| {
            if state.calls.open.remove(&pipe.call).is_some() && state.can_write(pipe.link) {
                state.batch.frames(|out| encode_cancel(pipe.call, out));
            }
        });
        pipe.end(CallEnd::Cancelled);
    }

    /// Waits until the provider has accepted an endless stream.
    async fn accepted(&self) -> Result<(), CallError> {
        if poll_fn(|cx| self.pipe.poll_accepted(cx)).await {
            *self.slot.lock() = None;
            return Ok(());
        }

        if self.pipe.has_ended() {
            self.result().await?;
        }
        let text = "the provider does not support endless streams";
        Err(CallError::Unknown(text.to_owned()))
    }

    /// Sends the part of an argument that did not fit into the request frame.
    pub(crate) async fn send_rest(&self, body: &Bytes) {
        let body = self.json.as_ref().unwrap_or(body);
        if body.len() > MAX_CHUNK {
            // If the call has ended, its result has the reason.
            let _ended = self.writer().last(body.slice(MAX_CHUNK..)).await;
        }
    }

    /// Waits for the result of a call that returns no stream.
    pub(crate) async fn result(&self) -> Result<Reply, CallError> {
        let mut reader = self.reader();
        loop {
            match poll_fn(|cx| reader.poll_item(cx)).await {
                NextItem::Ended(front) => return self.end_of_stream(front),
                NextItem::TooLarge => return Err(CallError::ResultTooLarge { limit: self.limit() }),
                // A single result has no item boundaries, and a provider ends it with a reply, not an end flag.
                NextItem::Whole(_) | NextItem::Complete(_) => {}
            }
        }
    }

    /// The result of a call that has ended. `front` holds the bytes received after the last item.
    pub(crate) fn end_of_stream(&self, front: Bytes) -> Result<Reply, CallError> {
        let result = match self.pipe.take_end() {
            Some(CallEnd::RawReply(answer)) => answer
                .result(&self.procedure, front, self.limit())
                .map_err(|error| error.for_version(self.version.as_deref())),
            Some(CallEnd::Lost { written }) => Err(CallError::Disconnected { maybe_executed: written }),
            Some(CallEnd::TimedOut) => Err(CallError::TimedOut { maybe_executed: true }),
            Some(CallEnd::Cancelled) | None => Err(CallError::Cancelled),
        };
        result.inspect_err(|error| {
            tracing::debug!(parent: &self.span, %error, "call failed");
            crate::trace::handling::note_failure(&self.procedure, error);
        })
    }

    pub(crate) fn limit(&self) -> usize {
        self.client.shared().config.max_call_bytes
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl State {
    fn begin_call(&mut self, spec: &CallSpec<'_>, now: Instant) -> Result<Option<Arc<CallerPipe>>, CallError> {
        if self.is_closed() {
            return Err(self.end_error(CallError::Closed, CallError::Refused));
        }
        if !self.has_room() || !self.turns.admit((self.calls.last + 1, true), spec.body.len().min(MAX_CHUNK)) {
            return Ok(None);
        }

        let options = &spec.options;
        self.calls.last += 1;
        let call = self.calls.last;
        let start = first_window(options.is_stream(), options.endless, self.calls.open.len());
        let first = &spec.body[..spec.body.len().min(MAX_CHUNK)];
        let more = first.len() < spec.body.len() || options.flags.contains(Flags::ITEMS_IN);
        // An endless stream sends its argument only to the provider that has accepted it.
        let is_repeatable = first.len() < spec.body.len() && !options.endless;
        let rest = is_repeatable.then(|| spec.body.slice(MAX_CHUNK..));
        let flags = if is_repeatable { options.flags.with(Flags::MOVABLE) } else { options.flags };
        let request = Request {
            call,
            flags: if more { flags.with(Flags::MORE) } else { flags },
            strategy: options.strategy,
            hides_failures: false,
            inquiry: options.inquiry,
            priority: options.priority,
            target: options.target,
            caller: PeerId::from_public_key([0; 32]),
            deadline_ms: millis(spec.until.saturating_duration_since(now)),
            window: options.window.unwrap_or(start),
            answers: options.answers,
            name: spec.name,
            key: spec.key,
            headers: Headers::decode(spec.headers).unwrap_or_default(),
            body: first,
        };
        self.batch.frames(|out: &mut BytesMut| request.encode(out));
        let window =
            options.window.map_or_else(|| CallWindow::growing(start, 0, &self.calls.windows), CallWindow::fixed);
        let pipe = Arc::new(Pipe::new(call, self.link, true, window, request.initial_credit()));
        self.calls.open.insert(
            call,
            CallEntry { pipe: Arc::clone(&pipe), until: Some(spec.until), endless: options.endless, rest },
        );
        Ok(Some(pipe))
    }
}
