//! Serves one link to another node, from the end of its greeting to the goodbye.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::FutureExt;
use sinew_connection::{
    CLOSE_TIMEOUT, Connection, End, Greeting, Handler, LinkClock, Liveness, Outgoing, Pace, SHORT_CLOSE_TIMEOUT, Wrote,
    overflow, sleep_until, write_paced,
};
use sinew_link::{BlackHole, LinkError, Signs};
use sinew_membership::Tag;
use sinew_observe::next_tick;
use sinew_overlay::Path;
use sinew_pubsub::{Congestion, Inbound};
use sinew_wire::forward::ForwardHeader;
use sinew_wire::round_trip::{RoundTrip, patience};
use sinew_wire::{Control, Frame, FrameKind, FrameLimits, HEADER_LEN, Limit, MAX_LARGE_PAYLOAD, MeshControl, Refusal};
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::node::greet::{self, Position};
use crate::node::outage::{self, Loss};
use crate::node::port::Port;
use crate::pool::Closed;
use crate::pool::handle::{Admission, Close};
use crate::realm::call_session::CallSession;
use crate::realm::config::LEAVE_TIME;
use crate::realm::context::Context;
use crate::realm::inbound::InboundGuard;
use crate::realm::info::LinkInfo;
use crate::realm::listings;
use crate::realm::member::Member;

/// The longest time between two liveness checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// On a Unix socket, calls to a node that has been silent for this long wait for its answer to a ping, as over QUIC. So
/// the calls that a frozen or killed node has not got can move to another provider.
const LOCAL_GUARD: Duration = Duration::from_millis(3);

/// A link that the pool has admitted.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) member: Arc<Member>,
    pub(crate) admission: Admission,
    pub(crate) greeting: Greeting,
    /// How much the peer has received on earlier links. Known only if this node dialled.
    pub(crate) position: Option<Position>,
}

/// What a link continues with after its greeting.
struct Resumed<'a> {
    inbound: &'a mut Inbound,
    calls: CallSession,
    position: Position,
    info: &'a LinkInfo,
}

/// Finishes the greeting, serves the link, and reports its end to the pool.
pub(crate) async fn run(context: &Arc<Context>, opened: Opened) {
    let Opened { member, admission: Admission { link, close, info }, mut greeting, position } = opened;
    let mut guard = None;
    let resuming = async {
        let inbound = guard.insert(lock_inbound(context, &member, &close).await?).inbound();
        inbound.note_link();
        let calls = member.call_slot.position();
        let ours = Position { received: inbound.received(), window: inbound.window(), calls };
        let theirs = match position {
            Some(theirs) => greet::resume(&mut greeting, ours).await.map(|()| theirs)?,
            None => greet::accept(&mut greeting, context, ours).await?,
        };

        let create = || CallSession::new(&context.calls, member.peer, member.features(), context.config.call_queue);
        let (calls, has_calls) = member.call_slot.resume(ours.calls, theirs.calls, create)?;
        if has_calls {
            context.counters.calls_resumed.inc();
        }
        Ok::<_, End>(Resumed { inbound, calls, position: theirs, info: &info })
    };
    let resumed = tokio::select! {
        biased;
        reason = close.wanted() => Err(closed(context, reason)),
        resumed = resuming => resumed,
    };
    let end = match resumed {
        Ok(resumed) => serve(context, &member, resumed, greeting, &close).await,
        Err(end) => {
            // The replacing link is waiting for the inbound lock, so don't delay it by sending a goodbye.
            let is_awaited = guard.is_some() && matches!(end, End::Closed(Refusal::Replaced));
            if is_awaited || matches!(end, End::Broken(_) | End::Goodbye(_)) {
                drop(greeting);
            } else {
                greeting.refuse(end.goodbye()).await;
            }
            end
        }
    };
    info!(peer = %member.peer.short(), name = Tag::Name.of(&member.record.load().info), path = %info.path, %end, lasted = ?info.since.elapsed(), "link to a node ended");
    context.pool.ended(member.peer, link, &end, count(context, &end, &close)).await;
    if let Some(guard) = guard {
        guard.deliver_blocked(&context.stop).await;
    }
}

/// Waits until the previous link to the member, if there is one, has ended.
async fn lock_inbound(context: &Context, member: &Member, close: &Close) -> Result<InboundGuard, End> {
    let locked = timeout(context.config.handshake_timeout, member.lock_inbound()).await;
    locked.map_err(|_| Refusal::Unavailable("the previous link has not ended yet".to_owned()))?.ok_or_else(|| {
        close.now(Closed::Gone);
        closed(context, Closed::Gone)
    })
}

/// The end of a link that the pool closes.
fn closed(context: &Context, reason: Closed) -> End {
    End::Closed(match reason {
        Closed::Idle => Refusal::Idle(context.config.pool.idle.as_millis() as u64),
        Closed::Evicted => Refusal::Limit { limit: Limit::Peers, allowed: context.config.pool.max as u64 },
        Closed::Replaced => Refusal::Replaced,
        Closed::Gone => Refusal::Unavailable("the node has left the realm, failed or restarted".to_owned()),
        _ => Refusal::Draining,
    })
}

/// Counts the end of a link, and returns its reason for the pool.
fn count(context: &Context, end: &End, close: &Close) -> Closed {
    match end {
        End::Closed(_) => close.reason(),
        End::Goodbye(Refusal::Replaced) => Closed::Replaced,
        End::Goodbye(_) | End::Eof => Closed::Peer,
        End::Broken(_) => Closed::Lost,
        End::Silent(_) => {
            context.counters.silent.inc();
            Closed::Lost
        }
        End::Refused(refusal) => {
            if let Refusal::Limit { limit, .. } = refusal {
                context.metrics.limit_refused(*limit).inc();
            }
            context.counters.violations.inc();
            Closed::Refused
        }
    }
}

async fn serve(
    context: &Arc<Context>,
    member: &Arc<Member>,
    Resumed { inbound, calls, position, info }: Resumed<'_>,
    greeting: Greeting,
    close: &Close,
) -> End {
    let round_trip = greeting.round_trip();
    let ((mut reader, writer), now) = (greeting.finish(), Instant::now());
    // The session's own pings find a dead link, with fewer bytes.
    reader.stop_keep_alive();
    reader.set_frame_limits(FrameLimits::for_payload(MAX_LARGE_PAYLOAD));
    let outgoing = member.remote.link_up(position.received, position.window);
    let queue = Arc::clone(&calls.queue);
    let pace = Arc::new(Pace::new(now));
    let mut session = Session {
        context,
        member,
        inbound,
        outgoing: &outgoing,
        calls,
        pace: &pace,
        clock: LinkClock::new(reader.signs(), true)
            .resume(context.clocks.of((member.peer, member.epoch)), round_trip.get()),
        is_dead: false,
        liveness: Liveness::default(),
        heard: now,
        signs: reader.signs(),
        last_signs: 0,
        black_hole: BlackHole::new(now),
        round_trip,
        ping: None,
        pings: 0,
        forwarded: member.remote.stats().forwarded,
        batch_messages: 0,
        batch_bytes: 0,
    };
    session.ask_for_time(now);
    session.liveness.enable_probe(&reader, Some(&queue));
    if info.path == Path::Unix {
        session.liveness.guard(&queue, LOCAL_GUARD);
    }
    let finding_port = Port::of(info.clone(), context.overlay.is_path_thin(member.peer));
    let finding_port = AbortOnDropHandle::new(tokio::spawn(finding_port));
    member.activity.touch(now);
    member.take_waiting_calls();
    member.questions.link_up(&outgoing);

    let calls_held = Arc::new(Notify::new());
    let (to, held, bytes_out) = (Arc::clone(member), Arc::clone(&calls_held), context.metrics.peer_bytes_out.clone());
    let writer = write_paced(writer, Arc::clone(&outgoing), queue, Some(Arc::clone(&pace)), move |wrote| match wrote {
        Wrote::Begun => to.alarm.ring(),
        Wrote::Sent { bytes, calls } => {
            to.traffic.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            bytes_out.inc_by(bytes as u64);
            if calls > 0 {
                to.activity.touch(Instant::now());
            }
        }
        Wrote::Held => held.notify_one(),
    });
    let mut connection = Connection::new(reader, writer);
    let Err(end) = session.run(&mut connection, &calls_held, close).await;

    let loss = if session.is_dead { Loss::Final } else { Loss::of(&end, info.path) };
    let found_port = if finding_port.is_finished() { finding_port.await.ok().flatten() } else { None };
    let port = session.liveness.trusted_port().map(Port::udp).or(found_port);
    drop(session.liveness);
    // Otherwise the peer would dial again, only to learn that its last frames have arrived.
    session.calls.acknowledge(&outgoing);
    outage::begin(context, member, session.calls, loss, (info.path, port));

    outgoing.close(end.goodbye(), false);
    let hurry = matches!(end, End::Closed(Refusal::Replaced) | End::Broken(_) | End::Silent(_));
    connection.close(if hurry { SHORT_CLOSE_TIMEOUT } else { CLOSE_TIMEOUT }).await;
    member.remote.link_down(&outgoing);
    end
}

struct Session<'a> {
    context: &'a Context,
    member: &'a Member,
    inbound: &'a mut Inbound,
    outgoing: &'a Outgoing,
    calls: CallSession,
    pace: &'a Pace,
    clock: LinkClock,
    /// A probe has found the peer's port closed.
    is_dead: bool,
    liveness: Liveness,
    /// When the last frame arrived.
    heard: Instant,
    signs: Signs,
    /// The total of `signs` at the last check.
    last_signs: u64,
    black_hole: BlackHole,
    /// Measured by the greeting and by pings. Unlike the transport's, it includes the way beyond a relay.
    round_trip: RoundTrip,
    /// When the last ping was sent. `None` once its pong has arrived.
    ping: Option<Instant>,
    pings: u64,
    /// Messages forwarded to the member as of the last check.
    forwarded: u64,
    /// Received in the current batch of frames. The shared counters are updated once per batch.
    batch_messages: u64,
    batch_bytes: u64,
}

impl Session<'_> {
    async fn run(
        &mut self,
        connection: &mut Connection,
        calls_held: &Notify,
        close: &Close,
    ) -> Result<Infallible, End> {
        let (config, unblocked) = (&self.context.config, self.inbound.woken());
        // All links are checked in one wake-up, since a collector may have hundreds.
        let interval = CHECK_INTERVAL.min(config.ping_after.min(config.call_ping_after) / 2);
        let mut checks = sinew_observe::ticks(interval);
        let mut is_asleep = false;
        loop {
            let deadline = self.inbound.deadline();
            tokio::select! {
                biased;
                reason = close.wanted() => {
                    // A member's leave announcement travels over the overlay, and may overtake its last
                    // replies on this link.
                    if self.member.left.load(Ordering::Acquire) {
                        connection.read_to_end(self, LEAVE_TIME + SHORT_CLOSE_TIMEOUT).await;
                    }
                    return Err(closed(self.context, reason));
                }
                () = unblocked.notified(), if self.inbound.is_blocked() => {
                    self.inbound.advance(Instant::now());
                    // This branch may be ready after every yield, and must not keep frames from being read.
                    if let Some(readable) = connection.readable().now_or_never() {
                        self.read(readable, connection, deadline).await?;
                    }
                    if self.inbound.is_blocked() {
                        connection.end_slice();
                    }
                }
                readable = connection.readable() => self.read(readable, connection, deadline).await?,
                () = sleep_until(deadline) => self.inbound.advance(Instant::now()),
                () = calls_held.notified() => if self.calls.queue.is_held() {
                    self.send_ping(Instant::now());
                },
                () = self.liveness.port_closed() => match self.ping {
                    Some(sent) if self.heard <= sent => {
                        self.is_dead = true;
                        return Err(End::Silent(self.heard.elapsed()));
                    }
                    _ => self.liveness.set_probing(false),
                },
                _ = checks.tick() => {
                    self.check(Instant::now())?;
                    self.review_backlog();
                    connection.reader().shrink();
                    self.calls.acknowledge(self.outgoing);
                    self.calls.queue.shrink();

                    is_asleep = self.is_quiet();
                    if is_asleep {
                        checks.reset_at(next_tick(interval, self.heard + config.keep_alive).into());
                    }
                }
                () = self.member.alarm.rung(), if is_asleep => {
                    is_asleep = false;
                    checks.reset_at(next_tick(interval, Instant::now()).into());
                    // Signs of life from during the sleep may be old.
                    self.last_signs = self.signs.total();
                }
            }
            if let Some(reason) = overflow(self.outgoing, &self.calls.queue) {
                return Err(reason.into());
            }
            connection.yield_now().await;
        }
    }

    async fn read(
        &mut self,
        readable: Result<(), End>,
        connection: &mut Connection,
        deadline: Option<Instant>,
    ) -> Result<(), End> {
        match readable {
            // `Closed` here means that the outgoing queue has overflowed because the peer does not read, so report it
            // as the peer's fault.
            Err(End::Closed(reason)) => return Err(End::Refused(reason)),
            // A write failed. The peer's goodbye, if there is one, has the better reason.
            Err(end) if connection.writer_ended() => {
                return Err(connection.read_to_end(self, SHORT_CLOSE_TIMEOUT).await.unwrap_or(end));
            }
            readable => readable?,
        }
        let now = Instant::now();
        self.heard = now;
        self.member.alarm.ring();
        self.liveness.received(now);
        connection.dispatch(self, now)?;
        self.ask_for_time(now);
        // The deadline's timer is not polled while there is more to read.
        if deadline.is_some_and(|at| at <= now) {
            self.inbound.advance(now);
        }
        Ok(())
    }

    fn ask_for_time(&mut self, now: Instant) {
        if let Some(question) = self.clock.question(now) {
            self.outgoing.control(&question);
        }
    }

    /// Pings a silent peer, and ends the link if the ping times out.
    fn check(&mut self, now: Instant) -> Result<(), End> {
        let (config, forwarded) = (&self.context.config, self.member.remote.stats().forwarded);
        if std::mem::replace(&mut self.forwarded, forwarded) != forwarded {
            self.member.activity.touch(now);
        }
        let (silence, has_calls) = (now.saturating_duration_since(self.heard), self.calls.endpoint.open() > 0);
        let (ping_after, ping_timeout) = if has_calls {
            (config.call_ping_after, config.call_dead_after.saturating_sub(config.call_ping_after))
        } else if self.member.is_busy() {
            (config.ping_after, config.dead_after.saturating_sub(config.ping_after))
        } else {
            (config.keep_alive, config.keep_alive)
        };
        if self.black_hole.is_found(|| self.signs.losses(), now) {
            return Err(End::Broken(LinkError::Transport("the path drops its large packets".to_owned())));
        }
        // A QUIC acknowledgement or part of a frame also shows that the peer runs.
        let signs = self.signs.total();
        if std::mem::replace(&mut self.last_signs, signs) != signs {
            self.liveness.reset();
            self.member.activity.heard(now);
        }
        let round_trip = self.round_trip.get().unwrap_or_default().max(self.context.least_round_trip(self.member.peer));
        let ping_timeout = patience(ping_timeout, self.signs.round_trip().max(round_trip));
        self.liveness.set_probing(silence >= ping_after && self.calls.endpoint.is_busy());
        match self.liveness.unanswered(now) {
            Some(waited) if waited >= ping_timeout => return Err(End::Silent(silence)),
            // The first ping goes out at once, to measure the round trip.
            None if silence >= ping_after || self.pings == 0 => self.send_ping(now),
            _ => {}
        }
        Ok(())
    }

    /// Whether nothing was read or written since the last check, and no check is needed before the next keep-alive.
    fn is_quiet(&self) -> bool {
        !self.member.alarm.reset()
            && self.ping.is_none()
            && !self.member.is_busy()
            && !self.calls.needs_link()
            && !self.inbound.is_blocked()
            && !self.member.suspect.load(Ordering::Relaxed)
    }

    fn review_backlog(&self) {
        let Some(Congestion { topic, bytes, waited }) = self.inbound.review_backlog(Instant::now()) else { return };
        warn!(
            peer = %self.member.peer.short(),
            name = Tag::Name.of(&self.member.record.load().info),
            topic,
            queued_bytes = bytes,
            waited_s = waited.as_secs(),
            "messages wait for the link to a node, which this topic fills: publish it with a priority below 128 or a time \
             to live, or subscribe to it with the policy `latest` or an interval"
        );
    }

    fn send_ping(&mut self, now: Instant) {
        self.pings += 1;
        self.ping = Some(now);
        self.liveness.pinged(now);
        self.outgoing.control(&Control::Ping { nonce: self.pings });
        if self.calls.queue.is_held() {
            // Over QUIC, `liveness` also tests periodically whether the peer's port is closed. Calls are waiting, so
            // restart that test now.
            self.liveness.set_probing(false);
            self.liveness.set_probing(true);
        }
    }
}

impl Handler for Session<'_> {
    fn frame(&mut self, frame: Frame<'_>, now: Instant) -> Result<(), End> {
        self.batch_bytes += (HEADER_LEN + frame.body.len()) as u64;
        match frame.kind {
            FrameKind::Forward => {
                let (header, entries) = ForwardHeader::decode(frame.body)?;
                // Neither node counts messages on reserved topics.
                let messages = if sinew_topic::is_reserved(header.topic) {
                    self.member.activity.touch_reserved(now);
                    0
                } else {
                    self.member.activity.touch(now);
                    u64::from(header.messages)
                };
                self.inbound.expiry = self.clock.take_expiry();
                self.inbound.forward(header, frame.keep(entries), now)?;
                self.batch_messages += messages;
            }
            FrameKind::Piece => {
                self.member.activity.touch(now);
                self.inbound.piece(frame.body, now)?;
            }
            FrameKind::Mesh => match MeshControl::decode(frame.body)? {
                MeshControl::CallAck { received } => self.calls.queue.acknowledge(received)?,
                MeshControl::Marker => self.outgoing.mesh_control(&self.pace.answer(now)),
                MeshControl::MarkerRead { at_us } => {
                    self.pace.answered(at_us, now)?;
                    self.outgoing.wake();
                }
                MeshControl::Question { id, body } => {
                    self.member.activity.touch(now);
                    listings::answer(self.context, &self.member.peer, self.outgoing, id, &body);
                }
                MeshControl::Answer { id, body } => {
                    self.member.activity.touch(now);
                    self.member.questions.answered(id, body);
                }
                control => self.inbound.control(control, now)?,
            },
            FrameKind::Call => {
                self.member.activity.touch(now);
                self.calls.frame(frame, self.outgoing, now)?;
            }
            FrameKind::Control => match Control::decode(frame.body)? {
                Control::Ping { nonce } => self.outgoing.control(&Control::Pong { nonce }),
                Control::Pong { nonce } => {
                    if let Some(sent) = self.ping.take_if(|_| nonce == self.pings) {
                        let took = now.saturating_duration_since(sent);
                        self.round_trip.measured(took);
                        self.member.activity.measured(took);
                    }
                }
                Control::Timing(timing) => {
                    if let Some(answer) = self.clock.handle(timing, now) {
                        self.outgoing.control(&answer);
                    }
                    if let Some(known) = self.clock.known_after(timing) {
                        self.context.clocks.keep((self.member.peer, self.member.epoch), known);
                    }
                }
                Control::Goodbye(goodbye) => return Err(End::Goodbye(goodbye.reason)),
                _ => return Err(End::violation("a frame that nodes don't send each other")),
            },
            FrameKind::Publish | FrameKind::Deliver | FrameKind::Stream => {
                return Err(End::violation("a kind of frame that is only for links to clients"));
            }
        }
        Ok(())
    }

    fn was_expensive(&mut self) -> bool {
        self.inbound.has_searched()
    }

    fn batch_done(&mut self) {
        let (messages, bytes) = (std::mem::take(&mut self.batch_messages), std::mem::take(&mut self.batch_bytes));
        self.member.traffic.received_messages.fetch_add(messages, Ordering::Relaxed);
        self.member.traffic.received_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.context.metrics.peer_bytes_in.inc_by(bytes);
    }
}
