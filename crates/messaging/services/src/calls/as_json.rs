//! Gives JSON to the callers and providers that read no arrays. [`conversion`](super::conversion) explains the credit.

use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use sinew_connection::{Body, CallQueueError, sleep_until};
use sinew_wire::arrays::{self, ArrayError};
use sinew_wire::call::{CallFrame, DataFlags, Flags, MAX_CHUNK, Reply, Request, Status, refused_body};
use sinew_wire::{HEADER_LEN, Headers, Mark, Refusal};

use crate::calls::call::{Call, Cause, Forward};
use crate::calls::conversion::{Flushed, Key, MAX_BYTES, Unconverted};
use crate::calls::id::Attempt;
use crate::calls::link::CallLink;
use crate::calls::replies::{not_acceptable, refused, unconverted_text};
use crate::calls::router::Router;

/// The credit that the sender of a converted stream gets.
const WINDOW: u32 = 256 << 10;

impl Router {
    /// Call it with the call locked, before the provider's frame with arrays is taken from the credit.
    pub(crate) fn expect_arrays_for_caller(&self, call: &Call, from: &CallLink) {
        if let Some((caller, number)) = call.peer().filter(|(caller, _)| !caller.reads_arrays())
            && call.stage().is_at(from)
        {
            caller.conversions.open((number, false), call.window(), &self.budget);
        }
    }

    /// Call it with the call locked, after `unsent` bytes with arrays were taken from the caller's credit.
    pub(crate) fn expect_arrays_for_provider(&self, call: &mut Call, unsent: usize) {
        let credit = call.upload().credit().saturating_add(unsent as u32);
        if let Some(provider) = call.stage().link().filter(|provider| !provider.reads_arrays()) {
            provider.conversions.open((call.attempt().id.number(), true), credit, &self.budget);
        }
    }

    /// Sends a data frame, or gives it to the conversion of its call. Fails only if the frame was lost.
    pub(crate) fn pass_data(
        self: &Arc<Self>,
        to: &Arc<CallLink>,
        number: u64,
        (flags, body): (DataFlags, Body<'_>),
        now: Instant,
    ) -> Result<(), CallQueueError> {
        let key = (number, flags.contains(DataFlags::CALLER));
        if to.conversions.has(key) {
            match to.conversions.push(key, flags, body.as_slice()) {
                Ok(()) => self.flush_converted(to, key, now),
                Err(error) => self.end_unconverted(to, key, error, now),
            }
            return Ok(());
        }

        // Its call has just ended.
        if flags.mark() == Some(Mark::Arrays) && !to.reads_arrays() {
            return Ok(());
        }
        to.send_data(number, flags, body)
    }

    /// Sends what the reader has credit for. If nothing is left, the sender gets credit.
    pub(crate) fn flush_converted(self: &Arc<Self>, to: &Arc<CallLink>, key: Key, now: Instant) {
        let (number, is_upload) = key;
        match to.conversions.flush(key, |flags, part| to.send_data(number, flags, part.into())) {
            Ok(Flushed::Waiting) => {}
            Ok(Flushed::All) if is_upload => self.top_up_caller(to, number, now),
            Ok(Flushed::All) => self.top_up_provider(to, number),
            Ok(Flushed::Reply(frame)) => {
                if let Ok(CallFrame::Reply(reply)) = CallFrame::decode(&frame[HEADER_LEN..]) {
                    to.deliver(number, &reply);
                }
            }
            Err(error) => self.end_unconverted(to, key, error, now),
        }
    }

    /// What a sender with this much credit gets in addition.
    fn top_up(&self, credit: u32) -> u32 {
        let window = WINDOW.min(self.config.max_window);
        if credit <= window / 2 { window - credit } else { 0 }
    }

    fn top_up_caller(self: &Arc<Self>, provider: &CallLink, number: u64, now: Instant) {
        let amount = |call: &mut Call| call.upload().is_open().then(|| self.top_up(call.upload().credit()));
        let _is_within_the_limit = self.grant_to_caller(provider, Attempt::of_number(number), amount, now);
    }

    fn top_up_provider(&self, caller: &CallLink, number: u64) {
        let grant = |call: &mut Call| call.on_caller_credit(self.top_up(call.window()), self.config.max_window).ok();
        if let Some((Forward::To(to, number), bytes)) = caller.call(number).and_then(|id| self.table.update(id, grant))
        {
            to.queue.send_credit((number, true), bytes);
        }
    }

    /// Ends a call whose data cannot reach its reader `to`.
    fn end_unconverted(self: &Arc<Self>, to: &Arc<CallLink>, key: Key, error: Unconverted, now: Instant) {
        let (number, is_upload) = key;
        let text = unconverted_text(if is_upload { "provider" } else { "caller" }, error);
        let lost = Reply::failure(0, Status::Unknown, &text);

        let taken = match is_upload {
            true => self.table.take_if(Attempt::of_number(number).call, |call| call.attempt().id.number() == number),
            false => to.call(number).and_then(|id| self.table.take_if(id, |call| call.came_from(to))),
        };
        let Some(call) = taken else {
            // The provider has ended the call already, and its reply is held back.
            if !is_upload && error == Unconverted::Congested && to.conversions.close(key) {
                to.deliver(number, &lost);
            }
            return;
        };

        let refusal = refused_body(&Refusal::Unavailable(text.clone()));
        let reply = match error {
            // No handler starts without its whole argument.
            _ if is_upload && !call.spec().flags.contains(Flags::ITEMS_IN) => refused(&refusal),
            Unconverted::Value(_) if !is_upload => not_acceptable(&text),
            _ => lost,
        };
        self.finish(call, Cause::Unconverted, &reply, now);
    }

    /// Returns the request for a provider that reads no arrays. What its frame cannot hold follows as data.
    pub(crate) fn request_as_json(
        &self,
        provider: &CallLink,
        request: &Request<'_>,
    ) -> Result<(Flags, BytesMut, Bytes), Unconverted> {
        let key = (request.call, true);
        let open = || {
            provider.conversions.open(key, request.initial_credit(), &self.budget);
            provider.conversions.set_awaits_acceptance(key, request.is_endless());
        };

        if request.flags.contains(Flags::MORE) {
            let headers = arrays::headers_of_json(request.headers.as_bytes(), arrays::form_of(request.body)?);
            open();
            provider.conversions.push(key, DataFlags::CALLER.marked(Some(Mark::Arrays)), request.body)?;
            return Ok((request.flags, headers, Bytes::new()));
        }

        let (headers, json) = arrays::value_as_json(request.headers.as_bytes(), request.body, MAX_BYTES)?;
        let mut json = Bytes::from(json);
        if json.len() <= MAX_CHUNK {
            return Ok((request.flags, headers, json));
        }
        open();
        provider.conversions.queue(key, DataFlags::CALLER.with(DataFlags::END), json.split_off(MAX_CHUNK))?;
        Ok((request.flags.with(Flags::MORE), headers, json))
    }

    /// Sends the reply of a call that has ended, converted and behind its converted data if need be.
    pub(crate) fn reply_to_caller(self: &Arc<Self>, call: &Call, reply: &Reply<'_>, now: Instant) {
        let Some((caller, number)) = call.peer() else { return };
        let key = (number, false);
        let has_arrays = arrays::is_marked(reply.headers.as_bytes()) && !caller.reads_arrays();
        if !has_arrays && !caller.conversions.has(key) {
            return caller.deliver(number, reply);
        }

        if !matches!(reply.status, Status::Ok | Status::Application | Status::Panicked) {
            caller.conversions.close(key);
            return caller.deliver(number, &Reply { headers: Headers::default(), ..*reply });
        }

        caller.conversions.open(key, call.window(), &self.budget);
        let until = call.deadline().min(now + self.config.max_deadline);
        let held = match result_as_json(caller, key, reply, has_arrays) {
            Ok((headers, body)) => {
                let headers = Headers::decode(&headers).unwrap_or_default();
                hold(caller, &Reply { call: number, headers, body: &body, ..*reply }, until)
            }
            Err(error) => {
                let text = unconverted_text("caller", error);
                hold(caller, &Reply { call: number, answerer: reply.answerer, ..not_acceptable(&text) }, until)
            }
        };

        match held {
            Ok(()) => self.flush_converted(caller, key, now),
            Err(error) => {
                caller.conversions.close(key);
                caller.deliver(number, &Reply::failure(0, Status::Unknown, &unconverted_text("caller", error)));
            }
        }
    }
}

/// Returns the headers and the body of the reply. The earlier parts of a large result are queued.
fn result_as_json(
    caller: &CallLink,
    key: Key,
    reply: &Reply<'_>,
    has_arrays: bool,
) -> Result<(BytesMut, Bytes), Unconverted> {
    let front = caller.conversions.take_array(key);
    if !has_arrays && front.is_some() && reply.status == Status::Ok {
        return Err(ArrayError::Malformed("its reply lacks the mark").into());
    }
    if !has_arrays {
        return Ok((reply.headers.as_bytes().into(), Bytes::copy_from_slice(reply.body)));
    }

    let mut whole = front.unwrap_or_default();
    whole.extend_from_slice(reply.body);
    let (headers, json) = arrays::value_as_json(reply.headers.as_bytes(), &whole, MAX_BYTES)?;

    let mut json = Bytes::from(json);
    if json.len() > MAX_CHUNK {
        caller.conversions.queue(key, DataFlags::default(), json.split_to(json.len() - MAX_CHUNK))?;
    }
    Ok((headers, json))
}

/// The call has left the table, so its reply needs a timer of its own against a caller that gives no credit.
fn hold(caller: &Arc<CallLink>, reply: &Reply<'_>, until: Instant) -> Result<(), Unconverted> {
    let mut frame = BytesMut::new();
    reply.encode(&mut frame);

    let number = reply.call;
    let link = Arc::downgrade(caller);
    let timer = tokio::spawn(async move {
        sleep_until(Some(until)).await;
        if let Some(caller) = link.upgrade().filter(|caller| caller.conversions.close((number, false))) {
            caller
                .deliver(number, &Reply { code: 1, ..Reply::failure(0, Status::TimedOut, "the deadline has passed") });
        }
    });
    caller.conversions.hold_reply((number, false), frame.freeze(), timer.abort_handle())
}
