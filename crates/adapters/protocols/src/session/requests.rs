//! Requests: messages with a reply address. They go to the subscribers, and also to a service of the same name.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use sinew_access::{Permit, Verb};
use sinew_core::request::{SERVICE_ERROR, SERVICE_ERROR_CODE};
use sinew_core::session::{CORRELATION_ID, Publish, PublishOptions, REPLY_TO, STATUS};
use sinew_nats::SUBJECT;
use sinew_pubsub::SessionQueue;
use sinew_services::calls::{UnaryCaller, UnaryReply};
use sinew_topic::Topic;
use sinew_wire::call::Status;
use sinew_wire::entry::Entry;
use sinew_wire::{Headers, MAX_TEXT, MAX_TOPIC, PublishResult, Refusal, encode_header};

use super::runs::Runs;
use crate::context::Context;
use crate::trace_context;

/// The [`STATUS`] of the reply to a request that nobody receives.
pub(crate) const NO_RESPONDERS: &[u8] = b"503";

#[derive(Debug)]
pub(crate) struct Requests {
    /// Whether a request that nobody receives gets the reply [`NO_RESPONDERS`].
    pub(crate) report_no_responders: bool,
    /// The timeout of calls; zero for the node's default.
    pub(crate) timeout: Duration,
    /// How the latest call has ended.
    pub(crate) last_call: Option<LastCall>,
    context: Arc<Context>,
    permit: Permit,
    /// Created at the first call.
    calls: Option<Box<Calls>>,
    /// The reports of requests that went only to a service.
    pub(super) reports: Vec<PublishResult>,
    /// The topic and reply address of each request whose report will tell whether anyone has heard it, by its
    /// sequence number. `max_open_acks` bounds them.
    doubtful: BTreeMap<u64, (String, String)>,
    headers: BytesMut,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct LastCall {
    pub(crate) status: Status,
    pub(crate) code: u16,
    /// The request went to subscribers too.
    pub(crate) has_subscribers: bool,
}

#[derive(Debug)]
struct Calls {
    /// Enforces `max_calls_per_client`.
    caller: UnaryCaller,
    open: FuturesUnordered<BoxFuture<'static, Finished>>,
}

/// A call that has ended.
#[derive(Debug)]
pub(super) struct Finished {
    service: String,
    reply_to: String,
    correlation: Option<Bytes>,
    has_subscribers: bool,
    reply: UnaryReply,
}

impl Requests {
    pub(super) fn new(context: Arc<Context>, permit: Permit) -> Self {
        let (calls, reports, doubtful, headers) = Default::default();
        Self {
            report_no_responders: false,
            timeout: Duration::ZERO,
            last_call: None,
            context,
            permit,
            calls,
            reports,
            doubtful,
            headers,
        }
    }

    /// Publishes the request and calls the service, as far as the client may. Returns the sequence number.
    pub(super) fn send(
        &mut self,
        request: &Publish<'_>,
        reply_to: &str,
        runs: &mut Runs,
        queue: &SessionQueue,
        now: Instant,
    ) -> Result<u64, Refusal> {
        self.headers.clear();
        encode_header(REPLY_TO, reply_to.as_bytes(), &mut self.headers)?;
        self.headers.extend_from_slice(request.headers);
        let entry = Entry { id: &[], headers: &self.headers, payload: request.payload };
        runs.check_size(&entry)?;
        let name = std::str::from_utf8(request.topic).unwrap_or_default();
        let is_served = self.context.discovery.is_announced(name);
        let may_call = self.may_call(name);

        // A request that only a service hears is a call, and must not count as a message that nobody heard.
        let is_only_a_call = is_served
            && may_call
            && (!self.permit.may(Verb::Publish, name) || (!request.options.retain && runs.is_unheard(request.topic)));
        let (published, has_subscribers) = if is_only_a_call {
            (Ok(self.skip_publish(request, runs, now)), false)
        } else {
            // Only its own node knows whether a requester is new or has left.
            let is_doubtful = self.report_no_responders && runs.publisher.presumes_subscriber(name);
            let options = PublishOptions { report: request.options.report || is_doubtful, ..request.options };
            match runs.append(request.topic, options, entry, now) {
                Ok(seq) if is_doubtful => {
                    self.doubtful.insert(seq, (name.to_owned(), reply_to.to_owned()));
                    (Ok(seq), true)
                }
                Ok(seq) => (Ok(seq), runs.has_subscribers()),
                Err(refusal @ (Refusal::Reserved | Refusal::InvalidName(_))) => (Err(refusal), false),
                // The client may be asking for a service that is down.
                Err(refusal @ Refusal::Denied(_)) if may_call => (Err(refusal), false),
                Err(refusal) => return Err(refusal),
            }
        };
        let is_served = is_served || (!has_subscribers && may_call && !self.context.discovery.is_directory_whole());
        if is_served || (!has_subscribers && self.report_no_responders) {
            runs.flush_mixed(now);
        }

        // Without the permission and without subscribers, the call's refusal is the most useful reply.
        if is_served && published.is_ok() && (may_call || !has_subscribers) {
            self.call(name, request, reply_to, has_subscribers, runs);
        } else if !has_subscribers {
            self.no_responders(name, reply_to, runs, queue, now);
        }
        published
    }

    /// Call it with the result of each run.
    pub(super) fn reported(&mut self, result: &PublishResult, runs: &Runs, queue: &SessionQueue, now: Instant) {
        for seq in result.first_seq..result.first_seq + u64::from(result.messages) {
            if let Some((name, reply_to)) = self.doubtful.remove(&seq).filter(|_| result.matched == 0) {
                self.no_responders(&name, &reply_to, runs, queue, now);
            }
        }
    }

    fn skip_publish(&mut self, request: &Publish<'_>, runs: &mut Runs, now: Instant) -> u64 {
        let first_seq = runs.skip(now);
        self.reports.extend(request.options.report.then_some(PublishResult {
            first_seq,
            messages: 1,
            matched: 1,
            delivered: 1,
            dropped: 0,
            unknown: 0,
            duplicates: 0,
            refusal: None,
        }));
        first_seq
    }

    fn call(&mut self, service: &str, request: &Publish<'_>, reply_to: &str, has_subscribers: bool, runs: &Runs) {
        let Context { calls, limits, .. } = &*self.context;
        let Calls { caller, open } = &mut **self.calls.get_or_insert_with(|| {
            let caller = calls.unary_caller(runs.publisher.origin().peer, self.permit.clone(), limits.message.payload);
            Box::new(Calls { caller, open: FuturesUnordered::new() })
        });
        let headers = Headers::decode(request.headers).unwrap_or_default();
        let correlation = find_header(headers, CORRELATION_ID).map(Bytes::copy_from_slice);

        // Subscribers get the publisher's spelling, because NATS clients tell the cases apart.
        let respelled = trace_context::in_lower_case(headers);
        let headers = respelled.as_deref().and_then(|encoded| Headers::decode(encoded).ok()).unwrap_or(headers);
        let call = caller.call(service, headers, request.payload, self.timeout);
        let (service, reply_to) = (service.to_owned(), reply_to.to_owned());
        open.push(call.map(move |reply| Finished { service, reply_to, correlation, has_subscribers, reply }).boxed());
    }

    pub(crate) fn may_call(&self, service: &str) -> bool {
        self.permit.may(Verb::Call, service)
    }

    pub(super) fn open_calls(&self) -> usize {
        self.calls.as_ref().map_or(0, |calls| calls.open.len())
    }

    pub(crate) fn cancel_calls(&mut self) {
        self.calls.iter_mut().for_each(|calls| calls.open.clear());
    }

    /// Lets the open calls run until they end or time out. For its client a request is a message, which a disconnect
    /// does not take back.
    pub(super) fn leave_calls(self) {
        if let Some(calls) = self.calls.filter(|calls| !calls.open.is_empty()) {
            tokio::spawn(self.context.abort.clone().run_until_cancelled_owned(calls.open.count()));
        }
    }

    /// Waits for the next call to end. Returns `None` at once if none is open. Cancel safe.
    pub(super) async fn finished(&mut self) -> Option<Finished> {
        self.calls.as_mut()?.open.next().await
    }

    /// Queues the reply for the client's own subscriptions.
    pub(super) fn answer(&mut self, finished: Finished, runs: &Runs, queue: &SessionQueue, now: Instant) {
        let Finished { service, reply_to, correlation, has_subscribers, reply } = finished;
        self.last_call = Some(LastCall { status: reply.status, code: reply.code, has_subscribers });
        match reply.status {
            Status::NoProvider | Status::NoPeers if !has_subscribers => {
                return self.no_responders(&service, &reply_to, runs, queue, now);
            }
            // As with any other responder, the client's own timeout applies.
            Status::NoProvider | Status::NoPeers | Status::TimedOut | Status::Cancelled => return,
            _ => {}
        }

        let (headers, body) = encode_reply(&reply, correlation.as_deref());
        if let Ok(topic) = Topic::parse(&reply_to) {
            queue.deliver_own(runs.single(topic, &headers, &body, now));
        }
    }

    fn no_responders(&self, name: &str, reply_to: &str, runs: &Runs, queue: &SessionQueue, now: Instant) {
        let mut headers = BytesMut::new();
        if self.report_no_responders
            && let Ok(topic) = Topic::parse(reply_to)
            && encode_header(STATUS, NO_RESPONDERS, &mut headers).is_ok()
            && encode_header(SUBJECT, &name.as_bytes()[..name.len().min(MAX_TOPIC)], &mut headers).is_ok()
        {
            queue.deliver_own(runs.single(topic, &headers, &[], now));
        }
    }
}

/// The encoded headers and the payload of the message for a call's reply. `asked` are the headers of the request.
pub(crate) fn reply_message(reply: &UnaryReply, asked: Headers<'_>) -> (BytesMut, Bytes) {
    encode_reply(reply, find_header(asked, CORRELATION_ID))
}

fn encode_reply(reply: &UnaryReply, correlation: Option<&[u8]>) -> (BytesMut, Bytes) {
    let code = match reply.status {
        Status::Ok => None,
        Status::Application => Some(reply.code),
        Status::Refused if matches!(reply.refusal, Some(Refusal::Denied(_))) => Some(403),
        Status::Unknown | Status::Panicked => Some(500),
        _ => Some(503),
    };
    let body = reply.refusal.as_ref().map_or_else(|| reply.body.clone(), |refusal| refusal.to_string().into());
    let mut headers = BytesMut::new();
    // Only the service's own headers can exceed the limit, and they come last.
    let mut add = |key, value: &[u8]| _ = encode_header(key, value, &mut headers);
    if let Some(code) = code {
        let text = if body.is_empty() { reply.status.as_str().as_bytes() } else { &body[..body.len().min(MAX_TEXT)] };
        add(SERVICE_ERROR, text.trim_ascii());
        add(SERVICE_ERROR_CODE, code.to_string().as_bytes());
    }
    let own = Headers::decode(&reply.headers).unwrap_or_default();
    if let Some(id) = correlation.filter(|_| find_header(own, CORRELATION_ID).is_none()) {
        add(CORRELATION_ID, id);
    }
    own.iter().for_each(|(key, value)| add(key, value));
    (headers, body)
}

/// The first value of a header, whatever the case of its key.
pub(crate) fn find_header<'a>(headers: Headers<'a>, key: &str) -> Option<&'a [u8]> {
    headers.iter().find(|(found, _)| found.eq_ignore_ascii_case(key)).map(|(_, value)| value)
}
