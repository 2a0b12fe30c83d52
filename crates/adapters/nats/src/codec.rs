//! The state of one NATS connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_core::session::{Codec, Item, Publish, Session};
use sinew_wire::Refusal;

use crate::error::{Violation, refuse_publish, write_error, write_goodbye};
use crate::handshake::{Connect, Info, Options};
use crate::headers;
use crate::parse::{self, Body, Operation, PublishLine};
use crate::subjects;
use crate::subscriptions::Subscriptions;
use crate::traffic::TrafficMeter;

/// A client gets a `PING` after this long without input. Clients send their own only every two minutes.
const PING_AFTER: Duration = Duration::from_secs(30);

/// Pings that a client may leave unanswered. It is closed after six minutes, as on nats-server: a worker with one
/// thread answers nothing while it computes.
const MAX_PINGS: u32 = 11;

/// How long to wait after the first `PONG` before sending an updated `INFO`. nats.py needs that `PONG` in a WebSocket
/// frame of its own.
const UPDATE_DELAY: Duration = Duration::from_millis(20);

/// A `PING` puts a barrier (a marker) with this token into the session's queue, and the `PONG` is written when the
/// barrier leaves the queue. All other barriers have the number of an ended subscription as their token.
const PONG: u64 = u64::MAX;

/// The [`Codec`] of a NATS client. Its input includes the `CONNECT` line.
#[derive(Debug)]
pub struct NatsCodec {
    info: Info,
    /// This node's entries in the `connect_urls` of `info`.
    own_urls: Vec<String>,
    /// The client has not seen the current `info`.
    info_changed: bool,
    /// The earliest time for another `INFO`. An `INFO` before the first `PONG` would break the client's handshake.
    updates_from: Option<Instant>,
    options: Options,
    subscriptions: Subscriptions,
    /// The headers of the current `HPUB`, in Sinew's encoding.
    headers: BytesMut,
    next_ping: Instant,
    unanswered_pings: u32,
    meter: Arc<TrafficMeter>,
}

impl NatsCodec {
    /// Creates the codec of a client that has received `info`. `own_urls` are this node's entries in
    /// `info.connect_urls`. They are removed when the node drains, so that the client fails over to another node.
    pub fn new(info: Info, own_urls: Vec<String>, now: Instant) -> Self {
        Self {
            info,
            own_urls,
            info_changed: false,
            updates_from: None,
            options: Connect::default().options(),
            subscriptions: Subscriptions::default(),
            headers: BytesMut::new(),
            next_ping: now + PING_AFTER,
            unanswered_pings: 0,
            meter: Arc::default(),
        }
    }

    /// The connection's message counts.
    pub fn meter(&self) -> Arc<TrafficMeter> {
        Arc::clone(&self.meter)
    }

    /// Schedules an `INFO` if the addresses that the client can fail over to have changed.
    pub fn set_connect_urls(&mut self, urls: Vec<String>) {
        // Send no updates in lame duck mode (`ldm`): clients would treat each `INFO` as a new drain notice.
        if !self.info.ldm {
            self.info_changed |= self.info.connect_urls != urls;
            self.info.connect_urls = urls;
        }
    }

    /// Returns the input that is left.
    fn handle<'a>(
        &mut self,
        mut input: &'a [u8],
        session: &mut impl Session,
        output: &mut BytesMut,
        now: Instant,
    ) -> Result<&'a [u8], Violation> {
        while let Some(line) = parse::line(input)? {
            let operation = parse::operation(line)?;
            let Operation::Publish(publish) = operation else {
                self.control(operation, session, output, now)?;
                input = &input[line.len()..];
                continue;
            };
            if publish.total > self.info.max_payload {
                return Err(Violation::LargePayload(self.info.max_payload));
            }
            // As on nats-server, only a pedantic client may not publish on a wildcard.
            let topic = subjects::to_sinew(publish.subject, self.options.pedantic);
            let reply = publish.reply.map(|reply| subjects::to_sinew(reply, false));
            let named = PublishLine { subject: &topic, reply: reply.as_deref(), ..publish };
            // A busy publisher often repeats its line, and comparing it is cheaper than parsing it.
            while let Some(after) = input.strip_prefix(line) {
                let Some(body) = publish.body(after)? else { return Ok(input) };
                self.publish(&named, &body, session, output, now);
                input = body.rest;
            }
        }
        Ok(input)
    }

    fn control(
        &mut self,
        operation: Operation<'_>,
        session: &mut impl Session,
        output: &mut BytesMut,
        now: Instant,
    ) -> Result<(), Violation> {
        match operation {
            Operation::Connect(json) => {
                self.options = Connect::parse(json)?.options();
                self.acknowledge(output);
            }
            Operation::Subscribe(line) => {
                if self.subscriptions.start(line, !self.options.echo, session, output, now) {
                    self.acknowledge(output);
                }
            }
            Operation::Unsubscribe { sid, max } => {
                self.subscriptions.limit(sid, max, session, now);
                self.acknowledge(output);
            }
            Operation::Ping => session.barrier(PONG, now),
            Operation::Publish(_) | Operation::Nothing => {}
        }
        Ok(())
    }

    #[inline]
    fn publish(
        &mut self,
        line: &PublishLine<'_>,
        body: &Body<'_>,
        session: &mut impl Session,
        output: &mut BytesMut,
        now: Instant,
    ) {
        self.meter.inbound.count(1, line.total);
        self.headers.clear();
        if !body.headers.is_empty()
            && let Err(problem) = headers::decode(body.headers, &mut self.headers)
        {
            return refuse_publish(line.subject, problem, output);
        }
        let Ok(reply) = line.reply.map(std::str::from_utf8).transpose() else {
            return refuse_publish(line.subject, "the reply subject is not UTF-8", output);
        };
        let (topic, headers, payload) = (line.subject, &*self.headers, body.payload);
        match session.publish(Publish { topic, reply, headers, payload, ..Publish::default() }, now) {
            Err(refusal @ Refusal::InvalidName(_))
                if subjects::is_too_long(topic) || str::from_utf8(topic).is_err() =>
            {
                refuse_publish(topic, refusal, output)
            }
            Err(Refusal::InvalidName(_)) if self.options.pedantic => write_error("Invalid Publish Subject", output),
            // As on nats-server, an invalid subject matches no subscription.
            Ok(_) | Err(Refusal::InvalidName(_)) => self.acknowledge(output),
            // A request on a reserved subject, such as that of a JetStream domain, is not an error. The session replies
            // with status 503 (no responders).
            Err(Refusal::Reserved) if reply.is_some() => self.acknowledge(output),
            Err(refusal) => refuse_publish(topic, refusal, output),
        }
    }

    #[inline]
    fn acknowledge(&self, output: &mut BytesMut) {
        if self.options.verbose {
            output.extend_from_slice(b"+OK\r\n");
        }
    }

    fn update_due(&self) -> Option<Instant> {
        self.updates_from.filter(|_| self.info_changed && self.options.updates)
    }
}

impl Codec for NatsCodec {
    const COPY_PER_SUBSCRIPTION: bool = true;
    const CLOSES_ON_OVERFLOW: bool = true;

    fn read(
        &mut self,
        input: &[u8],
        session: &mut impl Session,
        output: &mut BytesMut,
        now: Instant,
    ) -> Result<usize, Refusal> {
        (self.next_ping, self.unanswered_pings) = (now + PING_AFTER, 0);
        let rest = self.handle(input, session, output, now).map_err(|violation| violation.report(output))?;
        Ok(input.len() - rest.len())
    }

    fn write(&mut self, item: Item<'_>, session: &mut impl Session, output: &mut BytesMut, now: Instant) {
        match item {
            Item::Messages(messages) => {
                self.subscriptions.write(&messages, self.options.headers, &self.meter, session, output, now)
            }
            Item::Direct(message) => {
                self.subscriptions.write_direct(&message, self.options.headers, &self.meter, session, output, now)
            }
            Item::Gap { subscription, missed } => self.subscriptions.missed(subscription, missed),
            Item::Barrier(PONG) => {
                output.extend_from_slice(b"PONG\r\n");
                self.updates_from.get_or_insert(now + UPDATE_DELAY);
            }
            Item::Barrier(number) => self.subscriptions.forget(number as u32),
            Item::Ended { subscription, reason } => self.subscriptions.revoke(subscription, reason, output),
            Item::Published(_) => {}
        }
    }

    fn deadline(&self) -> Option<Instant> {
        Some(self.update_due().unwrap_or(self.next_ping))
    }

    fn tick(&mut self, output: &mut BytesMut, now: Instant) -> Result<(), Refusal> {
        if self.update_due().is_some_and(|at| at <= now) {
            self.info_changed = false;
            self.info.write(output);
        }
        if now < self.next_ping {
            return Ok(());
        }
        if self.unanswered_pings == MAX_PINGS {
            let reason = Refusal::Idle((PING_AFTER * (MAX_PINGS + 1)).as_millis() as u64);
            write_goodbye(&reason, output);
            return Err(reason);
        }
        (self.next_ping, self.unanswered_pings) = (now + PING_AFTER, self.unanswered_pings + 1);
        output.extend_from_slice(b"PING\r\n");
        Ok(())
    }

    fn announce_drain(&mut self) {
        self.info_changed |= !std::mem::replace(&mut self.info.ldm, true);
        self.info.connect_urls.retain(|url| !self.own_urls.contains(url));
    }

    fn close(&mut self, reason: &Refusal, output: &mut BytesMut) {
        write_goodbye(reason, output);
    }
}
