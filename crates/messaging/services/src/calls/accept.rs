//! Checks an incoming request and opens its call. Requests come from local clients and from other nodes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_access::Verb;
use sinew_observe::SpanKind;
use sinew_topic::Topic;
use sinew_wire::call::{Flags, Reply, Request, Status, Strategy, refused_body};
use sinew_wire::{Limit, PeerId, Refusal, TRACEPARENT, rollout};
use tracing::debug;

use crate::calls::call::{Caching, Call, Mobility, ReplyTo, Route, Spec, Stage};
use crate::calls::id::CallId;
use crate::calls::link::CallLink;
use crate::calls::provider::{Applicant, LocalProvider};
use crate::calls::replies::{BUSY_MS, OUT_OF_MEMORY, TABLE_FULL, overloaded, refused};
use crate::calls::router::Router;
use crate::calls::span::CallSpan;
use crate::calls::sticky::KeyHash;
use crate::calls::wants::Asker;
use crate::calls::{inquiry, pace};

/// A client may have this many times more streams than other calls, because most of them are idle.
const STREAMS_PER_CALL: usize = 16;

/// Why a request does not open a call.
enum Rejection {
    /// Closes the connection. The other variants are sent as a reply.
    Fatal(Refusal),
    Refused(Refusal),
    Overloaded(&'static str),
    NotSent(&'static str),
}

impl Router {
    /// Handles a request that was decoded from `frame`. An error closes the connection.
    pub(crate) fn request(
        self: &Arc<Self>,
        link: &Arc<CallLink>,
        request: &Request<'_>,
        frame: &[u8],
        now: Instant,
    ) -> Result<(), Refusal> {
        let body;
        let reply = match self.accept(link, request, frame, now) {
            Ok(()) => return Ok(()),
            Err(Rejection::Fatal(refusal)) => return Err(refusal),
            Err(Rejection::Refused(refusal)) => {
                body = refused_body(&refusal);
                refused(&body)
            }
            Err(Rejection::Overloaded(text)) => overloaded(BUSY_MS, text),
            Err(Rejection::NotSent(text)) => Reply::failure(0, Status::NotSent, text),
        };
        if link.is_client() && request.inquiry.is_none() {
            self.metrics.calls(reply.status).inc();
            if let Some(procedure) = self.procedures.get(request.name, now) {
                let version = requested_version(request).ok().flatten();
                procedure.series_without_choice(version).record(reply.status, None);
            }
            // Invalid names are kept out of the live view.
            if self.metrics.events.wanted() && Topic::parse(request.name).is_ok() {
                self.report(&request.name.into(), None, reply.status, Duration::ZERO);
            }
        }
        link.queue.push_always(|out| Reply { call: request.call, ..reply }.encode(out));
        Ok(())
    }

    fn accept(
        self: &Arc<Self>,
        link: &Arc<CallLink>,
        request: &Request<'_>,
        frame: &[u8],
        now: Instant,
    ) -> Result<(), Rejection> {
        let asked = Duration::from_millis(request.deadline_ms.into());
        let timeout = if asked.is_zero() { self.config.default_deadline } else { asked };
        if timeout > self.config.max_deadline && !request.is_endless() {
            static WARNED: std::sync::Once = std::sync::Once::new();
            let allowed = self.config.max_deadline;
            WARNED.call_once(|| {
                tracing::warn!(
                    request.name,
                    ?asked,
                    ?allowed,
                    "limits.max_call_deadline shortens the deadline of a call; an endless stream has no such limit"
                );
            });
        }

        let deadline = now + timeout.min(self.config.max_deadline);
        let rechecks = self.rechecks.load(Ordering::Acquire);
        // This node chooses the provider for its own clients. Another node has chosen already.
        let (route, target, caller, kind) = match link.is_client() {
            true => (Some(self.check_client(link, request, timeout, now)?), None, link.peer, SpanKind::Call),
            false => (None, Some(self.target(request)?), request.caller, SpanKind::Serve),
        };
        let delay =
            pace::charge_request(link, request, timeout, now).map_err(|over| Rejection::Refused(over.into()))?;
        let Some(memory) = self.budget.try_reserve(frame.len()) else {
            self.metrics.limit_refused(Limit::QueueMemory).inc();
            return Err(Rejection::Overloaded(OUT_OF_MEMORY));
        };
        let (span, frame) = CallSpan::begin(&self.metrics.spans, kind, request, frame);
        let reply_to = ReplyTo::Peer { link: Arc::clone(link), number: request.call };
        // A named instance concerns only this node, and leaves no second provider to ask.
        let flags = match request.flags.contains(Flags::INSTANCE) {
            true => request.flags.without(Flags::INSTANCE).without(Flags::HEDGE),
            false => request.flags,
        };
        let key = KeyHash::of_request(link, request);
        let mobility = match request.strategy {
            _ if link.is_client() || !flags.contains(Flags::MOVABLE) => Mobility::Fixed,
            // It may name an instance.
            Strategy::Sticky if key.is_none_or(|key| key == KeyHash::UNKNOWN) => Mobility::Fixed,
            Strategy::Balanced => Mobility::Balanced,
            _ => Mobility::Movable,
        };
        let spec = Spec {
            reply_to,
            caller,
            login: login(link, request),
            hides_failures: request.hides_failures || link.is_bridge || self.has_access_list(),
            inquiry: request.inquiry,
            flags,
            priority: request.priority,
            key,
            request: frame,
            opened: now,
            mobility,
            span,
            _memory: Some(memory),
        };
        let call = Call::new(spec, route, deadline, request.window.min(self.config.max_window));
        if link.is_client() && !request.is_endless() && call.is_sent_once() {
            self.counts.sent_once.inc();
        }
        let attempt = self.insert(link, request, call)?.attempt(0);
        // A new access list arrived after the check, and its scan of the table may have missed this call.
        if self.rechecks.load(Ordering::Acquire) != rechecks && self.end_if_denied(attempt.call, now) {
            return Ok(());
        }
        trace(request, if link.is_client() { "a client calls" } else { "another node calls" });
        match target {
            Some(instance) if request.inquiry.is_some() => self.inquire_here(attempt, &instance, now),
            Some(instance) => {
                let offered_to = request.flags.contains(Flags::OFFERED).then(|| Asker::OtherNode(Arc::downgrade(link)));
                let is_endless = request.is_endless();
                let call = Applicant { attempt, priority: request.priority, key, deadline, is_endless, offered_to };
                self.admit(&call, &instance, now);
            }
            None if delay.is_zero() => self.route(attempt, now),
            // The call's timer routes it.
            None => _ = self.table.with(attempt, |call| call.on_wait(Stage::Paced).then(|| call.wake_by(now + delay))),
        }
        Ok(())
    }

    /// Checks a client's request and returns the initial routing state of its call.
    fn check_client(
        &self,
        link: &CallLink,
        request: &Request<'_>,
        timeout: Duration,
        now: Instant,
    ) -> Result<Box<Route>, Rejection> {
        if request.caller != link.peer && *request.caller.public_key() != [0; PeerId::LEN] {
            return Err(Rejection::Fatal(Refusal::Denied("a client may only call under its own identity".to_owned())));
        }
        if self.is_draining() {
            return Err(Rejection::Refused(Refusal::Draining));
        }
        if timeout > self.config.max_deadline {
            return Err(self.limit(Limit::CallDeadline, self.config.max_deadline.as_millis() as u64));
        }
        if request.strategy == Strategy::All && request.flags.contains(Flags::MORE) {
            let text = "the argument of a call to all providers may have at most 64 KiB; store a larger one as an \
                        object, and pass its name";
            return Err(Rejection::Refused(Refusal::Unavailable(text.to_owned())));
        }
        let known = self.procedures.get(request.name, now);
        if known.is_none() {
            Topic::parse(request.name).map_err(|error| Rejection::Refused(Refusal::InvalidName(error.to_string())))?;
        }
        link.permit.check(Verb::Call, request.name).map_err(|denied| Rejection::Refused(denied.into()))?;
        if let Some(asked) = request.inquiry {
            inquiry::check(link, request, asked).map_err(Rejection::Refused)?;
        }
        let version = requested_version(request)?;

        let whole = known.unwrap_or_else(|| self.procedures.get_or_insert(request.name, now));
        let procedure = match version {
            Some(version) => self.procedures.version_of(&whole, version, now),
            None => whole,
        };
        let names_instance = request.flags.contains(Flags::INSTANCE);
        let strategy = if names_instance { Strategy::Sticky } else { request.strategy };
        // The cache does not distinguish providers.
        let bypasses_cache = names_instance || request.flags.contains(Flags::FRESH);
        Ok(Box::new(Route::new(procedure, strategy, if bypasses_cache { Caching::Never } else { Caching::Allowed })))
    }

    /// The local provider that another node's request is addressed to.
    fn target(&self, request: &Request<'_>) -> Result<Arc<LocalProvider>, Rejection> {
        self.check_remote_caller(request.caller).map_err(Rejection::Refused)?;
        match self.instance(request.target).filter(|instance| *instance.name == *request.name) {
            None => Err(Rejection::NotSent("there is no such provider any more")),
            Some(_) if self.is_draining() => Err(Rejection::NotSent("the node is shutting down")),
            // The instance may have changed its version since the other node has listed it.
            Some(instance) if requested_version(request)?.is_some_and(|version| !instance.has_version(version)) => {
                Err(Rejection::Refused(Refusal::Unavailable("the chosen provider has another version".to_owned())))
            }
            Some(instance) => Ok(instance),
        }
    }

    /// Registers the call under the peer's number for it. Reusing the number of an open call is a protocol error.
    fn insert(&self, link: &CallLink, request: &Request<'_>, mut call: Box<Call>) -> Result<CallId, Rejection> {
        let number = request.call;
        let mut incoming = link.incoming.lock();
        if incoming.closed {
            return Err(Rejection::Fatal(Refusal::Closed));
        }
        if incoming.calls.contains_key(&number) {
            return Err(Rejection::Fatal(Refusal::Protocol("a call number that is in use".to_owned())));
        }

        let streams = incoming.streams.count();
        let max_streams = self.config.max_calls_per_client.saturating_mul(STREAMS_PER_CALL);
        // A stream with a deadline that finds no room among the streams may still be one of the other calls.
        let counts_as_stream =
            request.is_endless() || (link.is_client() && streams < max_streams && is_stream(request));
        if counts_as_stream {
            call.count_as_stream(incoming.streams.mark());
        }
        let (open, allowed) = match counts_as_stream {
            true => (streams, max_streams),
            false => (incoming.calls.len().saturating_sub(streams), self.config.max_calls_per_client),
        };
        if link.is_client() && open >= allowed {
            return Err(self.limit(Limit::CallsPerClient, allowed as u64));
        }

        if request.is_endless() {
            // They never make room, so they must leave some.
            let allowed = self.table.max() / 2;
            if self.endless.count() >= allowed {
                return Err(self.limit(Limit::Calls, allowed as u64));
            }
            call.make_endless(self.endless.mark(), request.initial_credit());
        }

        let id = self.table.insert(call).ok_or_else(|| match link.is_client() {
            true => self.limit(Limit::Calls, self.table.max() as u64),
            false => Rejection::Overloaded(TABLE_FULL),
        })?;
        incoming.calls.insert(number, id);
        Ok(id)
    }

    fn limit(&self, limit: Limit, allowed: u64) -> Rejection {
        self.metrics.limit_refused(limit).inc();
        Rejection::Refused(Refusal::Limit { limit, allowed })
    }
}

fn requested_version<'a>(request: &Request<'a>) -> Result<Option<&'a str>, Rejection> {
    rollout::requested_version(request.headers)
        .map_err(|error| Rejection::Refused(Refusal::InvalidName(error.to_string())))
}

fn is_stream(request: &Request<'_>) -> bool {
    request.strategy != Strategy::All
        && (request.flags.contains(Flags::ITEMS_IN) || request.flags.contains(Flags::ITEMS_OUT))
}

/// Only a node of the realm vouches for another's login. A leaf is a client, so its calls get its own name.
fn login(link: &CallLink, request: &Request<'_>) -> Bytes {
    match link.is_client() {
        true if link.permit.is_unrestricted() => Bytes::new(),
        true => Bytes::copy_from_slice(link.permit.permissions().login().unwrap_or_default().as_bytes()),
        false => Bytes::copy_from_slice(request.key),
    }
}

/// Logs a request with its trace context.
fn trace(request: &Request<'_>, what: &str) {
    if tracing::enabled!(tracing::Level::DEBUG) {
        let traceparent = request.headers.get(TRACEPARENT).and_then(|value| std::str::from_utf8(value).ok());
        debug!(name = request.name, caller = %request.caller.short(), traceparent, "{what}");
    }
}
