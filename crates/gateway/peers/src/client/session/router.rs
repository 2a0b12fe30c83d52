//! The gateway router: passes each frame of a client to pub/sub, to the services or to the store.
//!
//! Routing is sharded by connection. Each session routes its own frames in its own task, so there is no central queue.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};

use sinew_connection::{End, Handler, clock};
use sinew_observe::DropReason;
use sinew_pubsub::{Block, Submission, Wants};
use sinew_wire::publish::{Flags, PublishHeader};
use sinew_wire::{Control, Features, Frame, FrameKind, HEADER_LEN, Limit, Refusal, Subscribe, entry, ttl};
use tracing::warn;

use super::held::{Held, after_wait, is_request, is_write};
use super::{LAST_PING, Session};
use crate::settling::Released;

/// A ping ends the connection if more is queued behind a blocked run than this many pings, and as many runs as credit
/// allows. Pings need this limit because they cost no credit.
const MAX_WAITING_PINGS: usize = 65_536;

/// Default deadline of an acknowledged publish.
const ACK_DEADLINE: Duration = Duration::from_secs(10);

/// Default deadline of a delivery report. It is shorter than the time the realm takes to declare a node dead.
const REPORT_DEADLINE: Duration = Duration::from_secs(2);

impl Handler for Session {
    fn frame(&mut self, frame: Frame<'_>, now: Instant) -> Result<(), End> {
        self.context.metrics.bytes_in.inc_by((HEADER_LEN + frame.body.len()) as u64);
        match frame.kind {
            FrameKind::Publish => Ok(self.publish(frame, now)?),
            FrameKind::Control if self.held.settling.is_holding() => {
                self.offer(Held::Control(Control::decode(frame.body)?), now)
            }
            FrameKind::Call if self.must_hold(|| is_request(frame.body)) => {
                self.offer(Held::Call(frame.keep(frame.body)), now)
            }
            FrameKind::Stream if self.must_hold(|| is_write(frame.body)) => {
                self.offer(Held::Stream(frame.keep(frame.body)), now)
            }
            FrameKind::Control => self.control(Control::decode(frame.body)?, now),
            FrameKind::Call => Ok(self.endpoint.receive(frame, now)?),
            FrameKind::Stream => self.stream_frame(frame.body, now),
            FrameKind::Deliver => Err(End::violation("a client does not send deliver frames")),
            FrameKind::Forward | FrameKind::Mesh | FrameKind::Piece => {
                Err(End::violation("a client does not send frames between nodes"))
            }
        }
    }

    fn was_expensive(&mut self) -> bool {
        self.publisher.has_searched()
    }
}

impl Session {
    /// Whether a frame waits for the client's new subscriptions, because it `may_cause` messages or follows one that does.
    #[inline]
    fn must_hold(&mut self, may_cause: impl FnOnce() -> bool) -> bool {
        let settling = &mut self.held.settling;
        !settling.is_settled()
            && ((may_cause() && settling.must_wait(|| self.context.mesh.clone())) || settling.is_holding())
    }

    pub(super) fn release(&mut self, Released { items, gaps }: Released<(Held, Instant)>) -> Result<(), End> {
        let told = gaps.iter().filter_map(|number| self.subscriptions.active.get(number));
        told.for_each(|subscription| subscription.missed_some());

        let mut items = items.into_iter();
        while let Some((frame, arrived)) = items.next() {
            let subscriptions = self.subscriptions.active.len();
            self.pass_on(frame, arrived)?;

            // The frames behind a subscription that was held have yet to wait for it.
            if self.subscriptions.active.len() > subscriptions {
                return items.chain(self.held.take_all()).try_for_each(|(frame, arrived)| self.offer(frame, arrived));
            }
        }
        Ok(())
    }

    pub(super) fn release_all(&mut self) -> Result<(), End> {
        self.held.take_all().into_iter().try_for_each(|(frame, arrived)| self.pass_on(frame, arrived))
    }

    fn offer(&mut self, frame: Held, arrived: Instant) -> Result<(), End> {
        let must_wait = match &frame {
            Held::Publish(_) => self.must_hold(|| true),
            Held::Call(body) => self.must_hold(|| is_request(body)),
            Held::Stream(body) => self.must_hold(|| is_write(body)),
            Held::Control(control) => self.held.must_follow(control),
        };
        if !must_wait {
            return self.pass_on(frame, arrived);
        }

        self.held.hold(frame, arrived);
        Ok(())
    }

    fn pass_on(&mut self, frame: Held, arrived: Instant) -> Result<(), End> {
        let now = clock::now();
        match frame {
            Held::Publish(submission) => self.submit(submission, arrived),
            Held::Call(body) => self.endpoint.frame(&after_wait(body, now.saturating_duration_since(arrived)), now)?,
            Held::Stream(body) => self.stream_frame(&body, arrived)?,
            Held::Control(control) => self.control(control, now)?,
        }
        Ok(())
    }

    #[inline]
    fn submit(&mut self, submission: Submission, now: Instant) {
        if let Some(streams) = &self.streams {
            streams.go_before(&submission.run, &mut self.publisher);
        }
        self.publisher.submit(submission, now);
    }

    fn subscribe(
        &mut self,
        subscribe: Subscribe,
        position: Option<u64>,
        every_ms: u32,
        now: Instant,
    ) -> Result<(), End> {
        let number = subscribe.subscription;
        self.subscriptions.subscribe(subscribe, position, every_ms, now)?;

        if self.subscriptions.active.contains_key(&number) {
            self.held.settling.note_subscription(number, now);
        }
        Ok(())
    }

    fn publish(&mut self, frame: Frame<'_>, now: Instant) -> Result<(), Refusal> {
        let (header, entries) = PublishHeader::decode(frame.body)?;
        let PublishHeader { flags, topic, entries_len, messages, first_seq, ttl_ms, deadline_ms } = header;
        if sinew_topic::is_read_only(topic) {
            return Err(Refusal::Reserved);
        }
        if ttl_ms == ttl::LONG && !self.subscriptions.state.features().contains(Features::RELEASE_0_1_7) {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| {
                warn!(
                    topic,
                    "a client before 0.1.7 cannot send a time to live above 49 days, so its message does not expire"
                );
            });
        }

        let (bytes, packed) = (frame.keep(entries), flags.contains(Flags::PACKED));
        let block = Block { bytes, packed, entries_len, messages, first_seq, ttl_ms };
        let is_plain = flags.without(Flags::PACKED.with(Flags::LOW).with(Flags::HIGH)) == Flags::default();
        let mut run = self.publisher.read_frame(topic, is_plain, block, &self.context.run_limits, now)?;
        run.priority = flags.into();
        run.expire_by(self.clock.take_expiry());
        let config = &self.context.config;
        if self.credit.receive(run.entries.len() as u64).is_err() {
            return Err(Refusal::Limit { limit: Limit::PublishCredit, allowed: config.publish_window });
        }
        let (retain, require_subscribers) = (flags.contains(Flags::RETAIN), flags.contains(Flags::REQUIRE_SUBSCRIBERS));
        let (wants, default) = if flags.contains(Flags::ACKED) {
            (Some(Wants::Confirmed), ACK_DEADLINE)
        } else if flags.contains(Flags::REPORT) || require_subscribers {
            (Some(Wants::Queued), REPORT_DEADLINE)
        } else {
            (None, ACK_DEADLINE)
        };
        let deadline = if deadline_ms == 0 { default } else { Duration::from_millis(deadline_ms.into()) };
        if deadline_ms > 0 && deadline > config.max_deadline {
            static WARNED: Once = Once::new();
            let allowed = config.max_deadline;
            WARNED.call_once(|| {
                warn!(topic, ?deadline, ?allowed, "limits.max_ack_deadline shortens the deadline of a publish")
            });
        }

        let deadline = deadline.min(config.max_deadline);
        let submission = Submission { run, wants, deadline, retain, require_subscribers };
        match self.must_hold(|| true) {
            true => self.held.hold(Held::Publish(submission), now),
            false => self.submit(submission, now),
        }
        Ok(())
    }

    fn max_backlog(&self) -> usize {
        MAX_WAITING_PINGS + self.context.config.publish_window as usize / entry::FIXED_LEN
    }

    fn control(&mut self, control: Control, now: Instant) -> Result<(), End> {
        match control {
            Control::DeliverCredit { subscription, bytes } => {
                // An unknown number is no error: the subscription may have ended while this frame was in transit.
                if let Some(subscription) = self.subscriptions.active.get(&subscription) {
                    subscription.grant(bytes).map_err(|_| End::violation("more delivery credit than was spent"))?;
                }
            }
            Control::DeliverAck { token } => self.subscriptions.state.confirm(token),
            Control::Expired { token, messages } => {
                self.context.metrics.dropped(DropReason::Expired).inc_by(messages.into());
                self.subscriptions.state.confirm_except(token, messages.into());
            }
            Control::Replaced { token, messages } => {
                self.context.metrics.dropped(DropReason::Conflated).inc_by(messages.into());
                self.subscriptions.state.confirm_except(token, messages.into());
            }
            Control::Timing(timing) => {
                if let Some(answer) = self.clock.handle(timing, now) {
                    self.outgoing.control(&answer);
                }
                if let Some(known) = self.clock.known_after(timing) {
                    self.context.clocks.keep((self.client.peer, self.client.instance), known);
                }
            }
            Control::Subscribe(subscribe) => self.subscribe(subscribe, None, 0, now)?,
            Control::Resume { subscribe, position } => self.subscribe(subscribe, Some(position), 0, now)?,
            Control::SubscribeEvery { subscribe, position, every_ms } => {
                self.subscribe(subscribe, position, every_ms, now)?
            }
            Control::Every { subscription, every_ms } => self.subscriptions.set_every(subscription, every_ms),
            Control::Unsubscribe { subscription } => {
                self.held.settling.note_end(subscription);
                self.subscriptions.unsubscribe(subscription);
            }
            Control::Ping { .. } if self.publisher.backlog() > self.max_backlog() => {
                return Err(End::violation("too much sent while a publish waits"));
            }
            Control::Ping { nonce } => self.publisher.barrier(nonce),
            // After the goodbye the client publishes through another node, which must not overtake this one.
            Control::Pong { nonce: LAST_PING } if self.publisher.awaits_store() => {
                self.last_publishes = Some(Box::pin(self.publisher.stored()));
            }
            Control::Pong { nonce: LAST_PING } => self.goodbye_due = self.goodbye_due.and(Some(now)),
            Control::Pong { .. } => {}
            Control::RenewToken(token) => {
                self.renewal
                    .as_ref()
                    .ok_or_else(|| End::violation("this login has no token to renew"))?
                    .offer(token)?;
            }
            Control::Goodbye(goodbye) => return Err(End::Goodbye(goodbye.reason)),
            Control::Hello(_) => return Err(End::violation("a second hello")),
            request => {
                self.serves |= matches!(request, Control::Serve(_));
                if !self.requests.handle(request) {
                    return Err(End::violation("a frame that only a node sends"));
                }
            }
        }
        self.monitor.in_group.store(self.subscriptions.in_groups > 0, Ordering::Relaxed);
        Ok(())
    }

    fn stream_frame(&mut self, body: &[u8], now: Instant) -> Result<(), End> {
        let streams = self.context.streams.as_ref().ok_or_else(|| End::violation("this node has no streams"))?;
        let session = self.streams.get_or_insert_with(|| {
            let (permit, outgoing) = (self.client.permit().clone(), Arc::clone(&self.outgoing));
            let limits = self.context.run_limits.entry;
            Box::new(streams.session(
                self.publisher.origin(),
                permit,
                outgoing,
                limits,
                self.subscriptions.state.features(),
            ))
        });
        Ok(session.frame(body, Some(&mut self.publisher), now)?)
    }
}
