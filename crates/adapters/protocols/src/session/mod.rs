//! What a node keeps for one NATS, MQTT or HTTP client.

mod copies;
mod deliver;
mod echo;
mod jetstream;
mod late_answers;
mod login;
mod overlap;
mod pace;
mod presence;
mod quotas;
mod requests;
mod resume;
mod runs;
mod settle;
mod shares;
mod single;
mod statistics;
mod subscriptions;
mod trace;
mod warnings;
mod will;

use std::fmt::Display;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures::FutureExt;
use futures::future::OptionFuture;
use sinew_access::Verb;
use sinew_connection::End;
use sinew_core::Limits;
use sinew_core::session::{NotQueued, Publish, PublishOptions, Session, Subscribe};
use sinew_observe::{CloseReason, DropReason};
use sinew_peers::{ClientEntry, ClientEvent};
use sinew_pubsub::{Origin, Patience, Queued, SessionQueue, Submission};
use sinew_services::calls::UnaryCaller;
use sinew_wire::entry::Entry;
use sinew_wire::{Limit, PeerId, Refusal};
use tokio::sync::Notify;

use self::copies::Copies;
pub(crate) use self::echo::stored_mark;
use self::login::access_refused;
pub(crate) use self::login::{Credentials, Hello};
use self::overlap::Overlap;
pub(crate) use self::overlap::Taken;
use self::presence::Presence;
use self::requests::Requests;
pub(crate) use self::requests::{NO_RESPONDERS, find_header, reply_message};
use self::runs::Runs;
use self::shares::SentShares;
pub(crate) use self::subscriptions::Patterns;
use self::subscriptions::Subscriptions;
use self::warnings::{Loss, Warnings};
pub(crate) use self::will::UnstoredWill;
use crate::context::Context;
use crate::shared_payload::Payloads;

/// The limits of one client's queue, as on nats-server. Beyond them a NATS client is disconnected, and any
/// other loses its oldest messages.
pub(crate) const QUEUE_LIMITS: Limits = Limits { messages: usize::MAX, bytes: 64 << 20 };

/// A drain closes each client after its own delay in this range, so that they do not all reconnect at once.
const DRAIN_DELAY_MS: std::ops::Range<u64> = 50..400;

/// How long a drain delivers to a client whose subscriptions go on.
const DRAIN_DELIVERY: Duration = Duration::from_secs(1);

/// A session can outlive its connection. Dropping it ends its subscriptions and calls, and frees its slot.
#[derive(Debug)]
pub(crate) struct ClientSession {
    context: Arc<Context>,
    // Dropped before `queue`, so that queued messages for a queue group go to another member of that group.
    subscriptions: Subscriptions,
    runs: Runs,
    requests: Requests,
    /// Only for NATS clients.
    jetstream: Option<Box<sinew_jetstream::Connection>>,
    /// Only for NATS clients: the name of the node and the id of the client.
    traced_as: Option<(Arc<str>, u64)>,
    queue: Arc<SessionQueue>,
    copies: Option<Box<Copies>>,
    /// How many messages of the current item the codec did not write, because their subscription had ended.
    declined: usize,
    /// How many messages of the current slice come before the current item.
    item_start: u32,
    /// How many messages of the current slice an offline codec has not wanted, and how many it has had no room for.
    unwanted: u32,
    refused: u32,
    /// Only for an MQTT client with a shared subscription.
    shares: Option<Box<SentShares>>,
    payloads: Payloads,
    unblocked: Arc<Notify>,
    phase: Phase,
    warnings: Warnings,
    statistics_due: Option<Instant>,
    /// Whether the client's publishes and barriers are held until the other nodes know its earlier subscriptions.
    pub(crate) settles: bool,
    /// The topic of an MQTT client's will.
    pub(crate) will_topic: Option<Box<str>>,
    /// Whether a drain leaves the subscriptions in place, because the session goes on after its connection.
    pub(crate) outlives_drain: bool,
    /// Whether the session publishes under the id of a login.
    began_with_login: bool,
    overlap: Option<Box<Overlap>>,
    presence: Presence,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    /// The node is draining, and starts to close this session at the given time.
    LeavingAt(Instant),
    /// The subscriptions have ended, and the queue is being emptied.
    Flushing,
    /// The subscriptions go on, so the queue may never be empty. It is delivered at most until this time.
    FlushingUntil(Instant),
    /// That time has come.
    Leaving,
}

impl ClientSession {
    /// Logs a client in. Fails with `Denied` if the login is refused, with `Limit` at `max_clients`, and with
    /// `Draining` or `Unavailable` if the client should try another node.
    pub(crate) async fn open(context: &Arc<Context>, hello: Hello) -> Result<Self, Refusal> {
        Self::open_as(context, hello, None).await
    }

    /// As [`Self::open`]. A client without a login publishes under `lasting_id` instead of a random id.
    pub(crate) async fn open_as(
        context: &Arc<Context>,
        hello: Hello,
        lasting_id: Option<PeerId>,
    ) -> Result<Self, Refusal> {
        let warnings = Warnings::new(&hello.name);
        context.draining.run_until_cancelled(crate::joining::wait(&context.gateway, &context.joined)).await;
        let entry = hello.log_in(&context.gateway).await?;
        let peer = entry.permit().permissions().id().or(lasting_id).unwrap_or_else(|| entry.peer());
        let origin = Origin { peer, instance: lasting_id.map_or_else(|| entry.instance(), echo::marked_instance) };
        Ok(Self::new(context, origin, lasting_id, Presence::new(entry), warnings))
    }

    /// Creates an offline session for an MQTT client that has logged in earlier, from its [`Self::saved_login`].
    /// The access list names no login during a temporary refusal, so the session then goes by `saved_id`.
    pub(crate) fn reopen(
        context: &Arc<Context>,
        client_id: &str,
        login: &[u8],
        saved_id: Option<PeerId>,
    ) -> Result<Self, Refusal> {
        let admission = context.gateway.readmit(client_id, login).map_err(access_refused)?;
        let permissions = admission.permit().permissions();
        let id = if permissions.refusal().is_some() { saved_id } else { permissions.id() };

        let lasting_id = sinew_mqtt::fill::publisher_id(client_id);
        let origin = Origin { peer: id.unwrap_or(lasting_id), instance: echo::marked_instance(lasting_id) };
        let session =
            Self::new(context, origin, Some(lasting_id), Presence::offline(admission), Warnings::new(client_id));
        Ok(Self { began_with_login: id.is_some(), ..session })
    }

    fn new(
        context: &Arc<Context>,
        origin: Origin,
        lasting_id: Option<PeerId>,
        presence: Presence,
        warnings: Warnings,
    ) -> Self {
        let permit = presence.admission.permit();
        let queue = Arc::new(context.pubsub.session_queue(permit.clone(), QUEUE_LIMITS));
        let mut publisher = context.pubsub.publisher(Arc::new(origin), Arc::clone(queue.client()));
        if let Some(lasting_id) = lasting_id {
            publisher.set_mark(stored_mark(lasting_id));
        }

        let subscriptions = Subscriptions::new(Arc::clone(context));
        if let Some(entry) = &presence.entry {
            entry.on_listing(subscriptions.listing(&queue));
        }
        Self {
            context: Arc::clone(context),
            subscriptions,
            unblocked: publisher.woken(),
            runs: Runs::new(Arc::clone(context), publisher),
            requests: Requests::new(Arc::clone(context), permit.clone()),
            jetstream: None,
            traced_as: None,
            queue,
            copies: None,
            declined: 0,
            item_start: 0,
            unwanted: 0,
            refused: 0,
            shares: None,
            payloads: Payloads::Copied,
            phase: Phase::Serving,
            warnings,
            statistics_due: None,
            settles: false,
            will_topic: None,
            outlives_drain: false,
            began_with_login: permit.permissions().id().is_some(),
            overlap: None,
            presence,
        }
    }

    pub(crate) fn context(&self) -> &Context {
        &self.context
    }

    /// Its number in the table of clients, while it has a connection.
    pub(crate) fn number(&self) -> Option<u64> {
        self.presence.entry.as_ref().map(ClientEntry::session)
    }

    /// The name of the client's line in the access list.
    pub(crate) fn login_name(&self) -> Option<String> {
        self.presence.admission.permit().permissions().name().map(ToString::to_string)
    }

    pub(crate) fn queue(&self) -> &SessionQueue {
        &self.queue
    }

    /// Sets whether the client answers no request, for its present and later subscriptions.
    pub(crate) fn set_watcher(&mut self, is_watcher: bool) {
        self.subscriptions.set_watcher(is_watcher);
    }

    pub(crate) fn patterns(&self) -> Patterns {
        self.subscriptions.patterns()
    }

    /// Makes calls as this client, without publishing a request.
    pub(crate) fn caller(&self) -> UnaryCaller {
        let Context { calls, limits, .. } = self.context();
        calls.unary_caller(self.runs.publisher.origin().peer, self.permit().clone(), limits.message.payload)
    }

    pub(crate) const fn requests(&mut self) -> &mut Requests {
        &mut self.requests
    }

    /// The number that identifies this session as a publisher. The session publishes the client's messages, and also
    /// the replies that the node generates for the client's requests.
    pub(crate) fn instance(&self) -> u64 {
        self.runs.publisher.origin().instance
    }

    pub(crate) fn set_patience(&mut self, patience: Patience) {
        self.runs.publisher.set_patience(patience);
    }

    /// See [`sinew_pubsub::Publisher::show_reports`].
    pub(crate) const fn show_reports(&mut self) {
        self.runs.publisher.show_reports();
    }

    pub(crate) fn may_publish(&mut self, topic: &str) -> Result<(), Refusal> {
        self.runs.allowed_topic(topic.as_bytes()).map(drop)
    }

    /// Publishes one message as a run of its own, with any options of a [`Submission`].
    pub(crate) fn publish_now(
        &mut self,
        topic: &str,
        options: PublishOptions,
        entry: Entry<'_>,
        adjust: impl FnOnce(&mut Submission),
    ) -> Result<(), Refusal> {
        let now = Instant::now();
        self.runs.flush(now);
        self.runs.append(topic.as_bytes(), options, entry, now)?;
        self.runs.flush_with(now, adjust);
        Ok(())
    }

    /// Submits the messages that were published since the last call.
    pub(crate) fn flush(&mut self, now: Instant) {
        self.runs.flush(now);
        self.resume_jetstream();
        self.jetstream.iter_mut().for_each(|jetstream| jetstream.flush());
    }

    /// The most bytes of the client's input to read now.
    pub(crate) fn input_room(&mut self) -> usize {
        self.resume_jetstream();

        // With further input, a blocked publisher might never catch up.
        if self.jetstream.as_ref().is_some_and(|jetstream| jetstream.is_full() || jetstream.awaits_plain_publishes()) {
            0
        } else {
            self.runs.input_room()
        }
    }

    /// Waits until there may be something to deliver. An error means that the session must end now. Cancel safe.
    pub(crate) async fn changed(&mut self) -> Result<(), Refusal> {
        self.resume_jetstream();

        // Boxed, so that the tasks of other protocols keep no room for it.
        let jetstream = self.jetstream.as_mut().map(|jetstream| Box::pin(jetstream.changed()));
        tokio::select! {
            () = self.queue.ready() => {}
            Some(()) = OptionFuture::from(jetstream) => {}
            event = self.presence.changed() => self.apply(event)?,
            () = self.unblocked.notified(), if self.runs.publisher.is_blocked() => {
                self.runs.publisher.advance(Instant::now());
            }
            released = self.runs.new.next(&self.context), if self.runs.new.settling.is_holding() => {
                released.gaps.into_iter().for_each(|number| self.subscriptions.report_gap(number));
                self.runs.submit(released.items, Instant::now());
            }
            mut finished = self.requests.finished(), if self.requests.open_calls() > 0 => {
                let now = Instant::now();
                while let Some(call) = finished {
                    self.requests.answer(call, &self.runs, &self.queue, now);
                    finished = self.requests.finished().now_or_never().flatten();
                }
            }
        }
        Ok(())
    }

    fn apply(&mut self, event: ClientEvent) -> Result<(), Refusal> {
        match event {
            ClientEvent::Permissions => {
                // The quota `rate` may have been raised.
                self.runs.pace.paused_until = None;
                self.subscriptions.recheck(&self.queue, Instant::now());
                if let Some(jetstream) = &mut self.jetstream {
                    self.subscriptions.revoked.iter().for_each(|(number, _)| jetstream.unsubscribed(*number));
                }
                // If the new list denies the will's topic, this check adds a row to `sinew acl denied`.
                if let Some(topic) = &self.will_topic {
                    let _ = self.runs.allowed_topic(topic.as_bytes());
                }
            }
            // It ends the connection of a persistent session, and only pauses the subscriptions.
            ClientEvent::Refused(refusal) if self.subscriptions.keeps_denied && !refusal.ends_login() => {
                self.subscriptions.recheck(&self.queue, Instant::now());
                if self.presence.entry.is_some() {
                    return Err(access_refused(refusal));
                }
            }
            ClientEvent::Refused(refusal) => return Err(access_refused(refusal)),
            ClientEvent::Drain => {
                let delay = Duration::from_millis(rand::random_range(DRAIN_DELAY_MS));
                self.phase = Phase::LeavingAt(Instant::now() + delay);
            }
            ClientEvent::Abort => return Err(Refusal::Draining),
            ClientEvent::Dismissed(dismissal) => return Err(dismissal.into()),
        }
        Ok(())
    }

    /// When to call [`ClientSession::advance`].
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let leaving = if let Phase::LeavingAt(at) | Phase::FlushingUntil(at) = self.phase { Some(at) } else { None };
        [self.runs.publisher.deadline(), self.runs.pace.paused_until, leaving, self.statistics_due]
            .into_iter()
            .flatten()
            .min()
    }

    /// Applies the timeouts that are due.
    pub(crate) fn advance(&mut self, now: Instant) {
        if self.runs.publisher.deadline().is_some_and(|at| at <= now) {
            self.runs.publisher.advance(now);
        }
        self.send_statistics(now);
        self.runs.pace.paused_until.take_if(|until| *until <= now);
        match self.phase {
            Phase::LeavingAt(at) if at <= now && self.outlives_drain => {
                self.phase = Phase::FlushingUntil(now + DRAIN_DELIVERY);
            }
            Phase::LeavingAt(at) if at <= now => {
                self.phase = Phase::Flushing;
                match &mut self.jetstream {
                    Some(jetstream) => {
                        jetstream.start_closing();
                        self.subscriptions.end_all_but_inboxes();
                    }
                    None => self.subscriptions.end_all(),
                }
            }
            Phase::FlushingUntil(at) if at <= now => self.phase = Phase::Leaving,
            _ => {}
        }
    }

    /// Whether the client waits for an answer that needs the store.
    pub(crate) fn awaits_store(&self) -> bool {
        (self.runs.awaits_reports() && self.runs.publisher.awaits_store())
            || self.jetstream.as_ref().is_some_and(|jetstream| jetstream.awaits_store())
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.phase != Phase::Serving
    }

    /// Whether a drain has delivered everything, so that the connection can be closed.
    pub(crate) fn is_drained(&self) -> bool {
        match self.phase {
            Phase::Serving | Phase::LeavingAt(_) => false,
            Phase::Flushing | Phase::FlushingUntil(_) => {
                let is_answered = self.jetstream.as_ref().is_none_or(|jetstream| jetstream.is_idle());
                self.copies.is_none() && self.queue.is_empty() && !self.runs.awaits_reports() && is_answered
            }
            Phase::Leaving => true,
        }
    }

    /// Ends all subscriptions and calls, and discards their messages.
    pub(crate) fn reset(&mut self) {
        self.subscriptions.end_all();
        self.subscriptions.revoked.clear();
        self.requests.cancel_calls();
        self.queue.skip_retained(|_| true);
        while let Some(item) = self.queue.pop(usize::MAX, usize::MAX, Instant::now()) {
            if let Queued::Messages { confirm: Some(token), .. } = item {
                self.confirm(token);
            }
        }
        self.shrink();
    }

    /// Frees the buffers of an idle session.
    pub(crate) fn shrink(&mut self) {
        self.runs.shrink();
        self.jetstream.iter_mut().for_each(|jetstream| jetstream.shrink());
    }

    /// Records why the connection is over, for the log and the metrics.
    pub(crate) fn ended(&mut self, end: &End) {
        // A codec enforces this limit itself, before the message reaches the session.
        if let End::Refused(Refusal::Limit { limit: limit @ Limit::MessageBytes, .. }) = end {
            self.context.metrics.limit_refused(*limit).inc();
        }
        let (close, text) = match end {
            End::Goodbye(reason) | End::Closed(reason) | End::Refused(reason) => (reason.into(), reason.to_string()),
            End::Eof | End::Broken(_) | End::Silent(_) => (CloseReason::Lost, end.to_string()),
        };
        if let Some(entry) = &mut self.presence.entry {
            entry.set_close_reason(close, text);
        }
    }

    /// Ends the session. Waits until the messages that the client has published are in their subscribers' queues.
    pub(crate) async fn finish(mut self) {
        self.subscriptions.end_all();
        self.runs.flush_all(Instant::now());
        drop(self.queue);
        self.requests.leave_calls();
        let abort = &self.context.abort;
        let finished = async {
            let Some(mut jetstream) = self.jetstream else { return self.runs.publisher.drain().await };
            jetstream.start_closing();
            jetstream.resume_after(self.runs.publisher.stored());
            self.runs.publisher.drain().await;
            jetstream.finish().await;
        };
        abort.run_until_cancelled(finished).await;
    }

    fn warn_once(&mut self, loss: Loss, topic: Option<&str>, reason: impl Display) {
        self.warnings.log(self.number(), loss, topic, reason);
    }

    /// Counts a refused publish, and logs the first. The access list logs its own denials, and NATS clients ask for
    /// a JetStream domain by a request on a reserved subject.
    #[cold]
    fn note_refused(&mut self, message: &Publish<'_>, reason: &Refusal) {
        if !matches!((reason, message.reply), (Refusal::Denied(_), _) | (Refusal::Reserved, Some(_))) {
            self.warn_once(Loss::Publish, Some(&String::from_utf8_lossy(message.topic)), reason);
        }
        self.context.refused_messages.inc();
    }

    #[inline]
    fn route(&mut self, message: &Publish<'_>, now: Instant) -> Result<u64, Refusal> {
        let Publish { topic, reply, headers, payload, options } = *message;
        self.runs.note_message(message);
        if let Some(published) = self.offer_to_jetstream(message, now) {
            return published;
        }
        match reply {
            None => self.runs.append(topic, options, Entry { id: &[], headers, payload }, now),
            Some(reply_to) => self.requests.send(message, reply_to, &mut self.runs, &self.queue, now),
        }
    }
}

impl Session for ClientSession {
    #[inline]
    fn publish(&mut self, message: Publish<'_>, now: Instant) -> Result<u64, Refusal> {
        let published = match self.trace_of(&message) {
            Some(trace) => self.publish_traced(&message, &trace, now),
            None => self.route(&message, now),
        };
        published.inspect_err(|reason| self.note_refused(&message, reason))
    }

    fn subscribe(&mut self, subscribe: Subscribe<'_>, now: Instant) -> Result<(), Refusal> {
        self.runs.flush_before(|| subscribe.pattern.parse().ok(), now);
        if self.settles {
            self.runs.new.note_subscription(&subscribe, self.permit().is_enforced(), now);
        }
        // While flushing, report success without subscribing: the client would not repeat a refused subscription on its
        // next node.
        if self.phase == Phase::Flushing {
            return Ok(());
        }
        if self.jetstream.as_mut().is_some_and(|jetstream| jetstream.start_trace(subscribe.number, subscribe.pattern)) {
            return Ok(());
        }
        let started = self.subscriptions.start(subscribe, &self.queue, now);
        match &started {
            Ok(()) => {
                self.start_statistics(subscribe.pattern, subscribe.last, now);
                self.jetstream
                    .iter_mut()
                    .for_each(|jetstream| jetstream.subscribed(subscribe.number, subscribe.pattern, subscribe.group));
            }
            Err(Refusal::Denied(_)) => {}
            Err(reason) => self.warn_once(Loss::Subscription, Some(subscribe.pattern), reason),
        }
        started
    }

    fn may_subscribe(&self, pattern: &str) -> bool {
        let permissions = self.presence.admission.permit().permissions();
        // It starts paused, and is checked when the refusal ends.
        if self.subscriptions.were_granted && permissions.refusal().is_some() {
            return true;
        }

        pattern.parse().is_ok_and(|pattern| {
            permissions.check_subscription(&pattern, false).allowed || self.queue.client().may_filter(&pattern)
        })
    }

    fn may_receive(&self, names: &[String]) -> bool {
        let permit = self.permit();
        if names.iter().any(|name| permit.check_reply(Verb::Subscribe, name).is_err()) {
            return false;
        }

        // Replies and demand need no allow of their own.
        let is_exempt = |name: &str| sinew_topic::is_inbox(name) || name.starts_with(sinew_topic::DEMAND_PREFIX);
        names.iter().any(|name| is_exempt(name) || permit.may(Verb::Subscribe, name))
            || names.last().is_some_and(|name| permit.check(Verb::Subscribe, name).is_ok())
    }

    fn may_read(&self, stream: &str, topic: &str) -> bool {
        let permit = self.permit();
        permit.may(Verb::Subscribe, topic)
            && permit.may(Verb::Read, topic)
            && (permit.is_unrestricted() || !permit.permissions().is_denied_stream(stream))
    }

    fn expect_one(&mut self, number: u32) {
        self.runs.new.note_one_shot(number, || self.subscriptions.pattern(number));
    }

    fn unsubscribe(&mut self, number: u32, now: Instant) {
        self.runs.flush_before(|| self.subscriptions.pattern(number), now);
        self.subscriptions.unsubscribe(number);
        self.runs.new.note_end(number);
        self.jetstream.iter_mut().for_each(|jetstream| jetstream.unsubscribed(number));
    }

    fn barrier(&mut self, token: u64, now: Instant) {
        self.jetstream.iter_mut().for_each(|jetstream| jetstream.flush());
        self.runs.barrier(token, now);
    }

    fn confirm(&mut self, token: u64) {
        self.queue.client().confirm(token);
    }

    #[inline]
    fn write_payload(&mut self, payload: &[u8], output: &mut BytesMut) {
        self.payloads.write(payload, output);
    }

    fn decline(&mut self, messages: usize) {
        self.declined = messages;
    }

    fn not_queued(&mut self, why: NotQueued) {
        let count = if why == NotQueued::Unwanted { &mut self.unwanted } else { &mut self.refused };
        *count += 1;
    }

    fn keep_share(&mut self, index: usize) -> Option<NonZeroU64> {
        self.shares.get_or_insert_default().issue(self.item_start as usize + index)
    }

    fn release_share(&mut self, ticket: NonZeroU64) {
        self.shares.iter_mut().for_each(|shares| shares.release(ticket));
    }

    fn hand_over(&mut self, ticket: NonZeroU64, is_ending: bool) -> bool {
        self.shares.as_mut().is_some_and(|shares| shares.hand_over(ticket, is_ending, &self.queue))
    }

    fn count_dropped(&mut self, messages: u64) {
        self.context.metrics.dropped(DropReason::SubscriberGone).inc_by(messages);
    }
}
