//! The read loop of one link, its timers, and the handler of incoming frames.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_connection::{CLOSE_TIMEOUT, End, Handler, LinkClock, clock};
use sinew_link::Address;
use sinew_topic::{Pattern, TopicList};
use sinew_wire::call::{Answering, CallFrame};
use sinew_wire::deliver::{DeliverHeader, Flags};
use sinew_wire::entry::{self, EntryLimits};
use sinew_wire::{Control, Frame, FrameKind, PeerId, Refusal, pack};
use tokio::time::Sleep;

use crate::calls::turns::Turns;
use crate::dial::{Established, hang_up, writer_end};
use crate::discovery::Discovered;
use crate::events::{Connection, ConnectionEvent, DisconnectReason};
use crate::in_place::split_task;
use crate::inbox::Inbox;
use crate::liveness::{FreezeWatch, LivenessEvent, NodeMonitor, ResponseTimer, WriteActivity};
use crate::outgoing::write_loop;
use crate::received::RunData;
use crate::report::LAST_PING;
use crate::standby::{ENDLESS_PATIENCE, SEARCH_AFTER, Standby, lossless_failover_after, overdue};
use crate::state::{Shared, State};
use crate::token_renewal::TokenRenewal;

/// The shortest keep-alive interval, so that a node cannot make a client spin.
const MIN_KEEP_ALIVE: Duration = Duration::from_millis(50);

/// The longest keep-alive interval. Failover follows 2.25 s after an unanswered probe, so an idle client leaves a dead
/// node within 10 s.
const MAX_KEEP_ALIVE: Duration = Duration::from_secs(7);

/// How often a client sends a heartbeat while it receives heavy traffic. On a slow link, the node's liveness probe may
/// be queued behind that traffic, so the client shows that it is alive without waiting to be asked.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The bytes per interval that count as heavy traffic. Less than this cannot delay a probe for long.
const HEARTBEAT_BYTES: u64 = 16 << 10;

/// How often the deadlines of open calls are checked. One coarse timer is cheaper than one per call, and the node
/// enforces deadlines precisely.
const TICK: Duration = Duration::from_millis(50);

/// One link, from its welcome to its end.
pub(crate) struct Session {
    shared: Arc<Shared>,
    connection: sinew_connection::Connection,
    handler: FrameHandler,
    activity: Arc<WriteActivity>,
    liveness: NodeMonitor,
    /// When the last frame arrived.
    heard: Instant,
    /// The time of the last heartbeat check, and the bytes received until then.
    last_heartbeat: (Instant, u64),
    pub(crate) node: PeerId,
    /// See [`Established::unhandled`].
    unhandled: Vec<Control>,
    round_trip: Duration,
    keep_alive: Duration,
    idle_timeout: Duration,
}

/// How a session has ended.
#[derive(Debug)]
pub(crate) enum SessionEnd {
    /// The application closed the client.
    Closed,
    /// The connection was lost.
    Lost(DisconnectReason),
    /// The node is silent or lacks the store, and a replacement link is ready.
    Moved(DisconnectReason, Box<Established>),
}

/// Attaches a link to the client and starts its writer. With `discovered`, it asks for the addresses of other nodes.
pub(crate) fn start_session(
    established: Established,
    shared: &Arc<Shared>,
    discovered: Option<Arc<Mutex<Discovered>>>,
) -> Session {
    let Established { server, mut reader, writer, welcome, round_trip, unhandled } = established;
    let discovered = discovered.map(|discovered| (discovered, server.clone()));
    let config = &shared.config;
    // The dialer may be that of another client.
    reader.set_frame_limits(config.frame_limits);
    reader.allow_split_frames();
    let connection = Connection {
        server: server.clone(),
        node: welcome.node,
        session: welcome.session,
        max_message_bytes: saturate(welcome.max_message_bytes).min(config.max_payload),
        max_header_bytes: saturate(welcome.max_header_bytes).min(sinew_wire::MAX_HEADERS),
        max_in_flight: saturate(welcome.max_open_acks).min(config.max_in_flight),
        admin: welcome.admin,
    };
    shared.emit(ConnectionEvent::Connected { server, node: welcome.node, session: welcome.session });
    // Incoming messages are checked against this client's limit, not the node's.
    let limits = EntryLimits { payload: config.max_received(), headers: sinew_wire::MAX_HEADERS };
    shared.state.lock().turns = Turns::new(writer.turn());
    shared.state.lock().streams.signs = Some(reader.signs());
    let keep_alive = Duration::from_millis(welcome.keep_alive_ms).clamp(MIN_KEEP_ALIVE, MAX_KEEP_ALIVE);
    shared.state.lock().freeze = FreezeWatch::new(keep_alive);
    let link = shared.attach(connection, &welcome);

    // If the node has restarted, its first answer corrects the clock.
    let known = shared.state.lock().node_clock.filter(|(node, _)| *node == welcome.node).map(|(_, known)| known);
    let mut clock = LinkClock::new(reader.signs(), true).resume(known, Some(round_trip));
    if let Some(question) = clock.question(clock::now()) {
        shared.urgent(link, &question);
    }

    shared.announce_workers();
    if discovered.is_some() {
        shared.urgent(link, &Control::WatchNodes);
    }
    let activity = Arc::new(WriteActivity::default());
    let response_timer = ResponseTimer::new(reader.signs(), Arc::clone(&activity));
    let writing =
        write_loop(writer, Arc::clone(shared), config.compression.then_some(config.frame_limits), response_timer);
    let (in_place, writing) = split_task(writing);
    shared.state.lock().writer = Some(in_place);
    let now = clock::now();
    Session {
        shared: Arc::clone(shared),
        liveness: NodeMonitor::new(&reader, Arc::clone(&activity)),
        heard: now,
        last_heartbeat: (now, 0),
        connection: sinew_connection::Connection::new(reader, async { writer_end(writing.await) }),
        handler: FrameHandler {
            shared: Arc::clone(shared),
            link,
            limits,
            node: welcome.node,
            clock,
            inboxes: HashMap::new(),
            touched: Vec::new(),
            leases_touched: false,
            are_leases_paced: false,
            discovered,
            _token_renewal: TokenRenewal::default(),
        },
        activity,
        node: welcome.node,
        round_trip,
        unhandled,
        keep_alive,
        // A timeout below two keep-alive intervals could expire on a healthy link.
        idle_timeout: Duration::from_millis(welcome.idle_timeout_ms).max(keep_alive * 2),
    }
}

fn saturate(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

impl Session {
    /// Reads until the link ends or is replaced. `standby` dials a replacement while the node is silent; it is `None`
    /// if reconnecting is disabled. `better` finds one while the node lacks the store.
    pub(crate) async fn run(
        mut self,
        mut standby: Option<Standby<'_>>,
        mut better: BoxFuture<'_, Established>,
    ) -> SessionEnd {
        for control in std::mem::take(&mut self.unhandled) {
            if let Err(end) = self.handler.control(control) {
                return self.end(end).await;
            }
        }

        let mut idle_check = pin!(tokio::time::sleep(self.keep_alive));
        // When the next lease is to be renewed, if there is one.
        let mut renew = pin!(tokio::time::sleep(Duration::ZERO));
        let mut renews = false;
        let mut deadlines = tokio::time::interval(TICK);
        deadlines.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut calls = false;
        let mut closing = false;
        let shared = Arc::clone(&self.shared);
        loop {
            tokio::select! {
                biased;
                () = shared.closing.cancelled(), if !closing => {
                    shared.leave();
                    closing = true;
                }
                // These two come before the reader's branch, which may always be ready and would starve them.
                _ = deadlines.tick(), if calls => calls = shared.tick(tokio::time::Instant::now()),
                next = &mut better, if !closing => {
                    self.say_goodbye(Some(Refusal::Replaced)).await;
                    return SessionEnd::Moved(DisconnectReason::NoStore, Box::new(next));
                }
                readable = self.connection.readable() => {
                    if !self.connection.writer_ended() {
                        self.on_received(&mut standby);
                    }
                    if let Err(end) = readable.and_then(|()| self.connection.dispatch(&mut self.handler, self.heard)) {
                        return self.end(end).await;
                    }
                    if std::mem::take(&mut self.handler.leases_touched) {
                        renews = self.renew(renew.as_mut());
                    }
                }
                () = &mut renew, if renews => renews = self.renew(renew.as_mut()),
                () = shared.ticks_needed.notified(), if !calls => {
                    deadlines.reset();
                    calls = true;
                }
                liveness_event = self.liveness.due() => {
                    if let Some(end) = self.liveness_event(liveness_event, &mut standby).await {
                        return end;
                    }
                }
                () = searched(&mut standby) => {
                    if let Some(end) = self.silent(&mut standby) {
                        return end;
                    }
                }
                () = &mut idle_check => idle_check.as_mut().reset(self.idle_check().into()),
            }
            self.connection.yield_now().await;
        }
    }

    /// Closes the link as `end` requires, and converts `end` for the application.
    async fn end(&mut self, mut end: End) -> SessionEnd {
        if self.connection.writer_ended() {
            // The writer often notices a closed link first, while the node's goodbye is still unread.
            end = self.connection.read_to_end(&mut self.handler, CLOSE_TIMEOUT).await.unwrap_or(end);
        }
        let reason = match end {
            End::Goodbye(refusal) => {
                // A draining node accepts frames until this side closes too.
                self.say_goodbye(None).await;
                DisconnectReason::Goodbye(refusal)
            }
            End::Refused(refusal) => {
                let problem = if let Refusal::Protocol(problem) = refusal { problem } else { refusal.to_string() };
                self.say_goodbye(Some(Refusal::Protocol(problem.clone()))).await;
                DisconnectReason::Protocol(problem)
            }
            End::Eof => DisconnectReason::Broken("ended by the node".to_owned()),
            other => DisconnectReason::Broken(other.to_string()),
        };
        if self.shared.closing.is_cancelled() { SessionEnd::Closed } else { SessionEnd::Lost(reason) }
    }

    /// Sends the queued frames and a goodbye, and closes the link, all within [`CLOSE_TIMEOUT`].
    async fn say_goodbye(&mut self, reason: Option<Refusal>) {
        if !self.connection.writer_ended() {
            self.shared.finish(reason);
            hang_up(&mut self.connection).await;
        }
    }

    /// Records a sign of life, and sends a heartbeat if one is due.
    fn on_received(&mut self, standby: &mut Option<Standby<'_>>) {
        self.heard = clock::now();
        if self.liveness.heard() {
            self.answered(standby);
        }
        if let Some(question) = self.handler.clock.question(self.heard) {
            self.shared.urgent(self.handler.link, &question);
        }

        let (since, before) = self.last_heartbeat;
        if self.heard.saturating_duration_since(since) >= HEARTBEAT_INTERVAL {
            // Heavy traffic can keep the idle check from running.
            self.shared.with(State::check_link_if_frozen);

            let bytes = self.liveness.bytes();
            self.last_heartbeat = (self.heard, bytes);
            if bytes.saturating_sub(before) >= HEARTBEAT_BYTES {
                self.shared.urgent(self.handler.link, &Control::Pong { nonce: 0 });
            }
        }
    }

    /// Returns to normal operation after the node has answered a probe.
    fn answered(&self, standby: &mut Option<Standby<'_>>) {
        self.shared.set_blocked(false);
        if let Some(standby) = standby {
            standby.alive();
        }
    }

    async fn liveness_event(
        &mut self,
        liveness_event: LivenessEvent,
        standby: &mut Option<Standby<'_>>,
    ) -> Option<SessionEnd> {
        match liveness_event {
            LivenessEvent::Unanswered => self.ask(true),
            LivenessEvent::Alive => self.answered(standby),
            LivenessEvent::Gone => {
                return Some(SessionEnd::Lost(DisconnectReason::Broken("the node's port is closed".to_owned())));
            }
            LivenessEvent::Silent(silence) if silence >= self.idle_timeout => {
                self.say_goodbye(Some(Refusal::Idle(silence.as_millis() as u64))).await;
                return Some(SessionEnd::Lost(DisconnectReason::Silent(self.idle_timeout)));
            }
            LivenessEvent::Silent(_) => return self.silent(standby),
        }
        None
    }

    /// Handles an unanswered probe. Ends the session once `standby` offers a replacement.
    fn silent(&mut self, standby: &mut Option<Standby<'_>>) -> Option<SessionEnd> {
        let now = clock::now();
        let silence = self.liveness.silence(now);
        let round_trip = self.liveness.round_trip();
        let overdue = overdue(silence, round_trip);
        let early =
            silence >= lossless_failover_after(self.round_trip, round_trip) && self.shared.block_if_only_streams();
        // Block publishing while the node is silent: if the link is dead, new messages would be lost.
        self.shared.set_blocked(early || overdue >= SEARCH_AFTER);
        if overdue < ENDLESS_PATIENCE && self.shared.has_endless() {
            return None;
        }

        let to = standby.as_mut()?.silent(self.node, overdue, early, now)?;
        Some(SessionEnd::Moved(DisconnectReason::Silent(silence), Box::new(to)))
    }

    fn ask(&mut self, silent: bool) {
        if !self.liveness.is_asked() {
            self.liveness.ask(silent, clock::now());
            self.shared.urgent(self.handler.link, &Control::PROBE);
        }
    }

    /// Frees unused memory, and probes the node if the link is idle. Returns the time of the next check.
    fn idle_check(&mut self) -> Instant {
        self.shared.with(State::check_link_if_frozen);

        let wrote = self.activity.wrote.swap(false, Ordering::Relaxed);
        if !wrote {
            self.activity.idle.store(true, Ordering::Relaxed);
            self.shared.shrink();
        }
        self.connection.reader().shrink();
        self.handler.inboxes.retain(|_, inbox| inbox.ended().is_none());
        let now = clock::now();
        let next = self.heard + self.keep_alive;
        // A probe is due at `next`. It is sent up to an eighth of the interval early, which saves a wake-up.
        if next.saturating_duration_since(now) > self.keep_alive / 8 {
            if !wrote {
                // The node closes a link on which it receives nothing, even while it is sending.
                self.shared.urgent(self.handler.link, &Control::Pong { nonce: 0 });
            }
            return next;
        }
        self.ask(false);
        self.shared.ask_to_confirm();
        now + self.keep_alive
    }

    /// Renews the leases that are due and resets the timer. Returns whether another renewal is scheduled.
    fn renew(&self, clock: Pin<&mut Sleep>) -> bool {
        let Some(next) = self.shared.renew_leases(clock::now()) else { return false };
        clock.reset(next.into());
        true
    }
}

/// Handles the frames that the node sends on one link.
struct FrameHandler {
    shared: Arc<Shared>,
    link: u64,
    limits: EntryLimits,
    node: PeerId,
    clock: LinkClock,
    /// A cache of the client's inboxes, so that a delivery does not take the client's lock.
    inboxes: HashMap<u32, Arc<Inbox>>,
    /// The inboxes to wake after this batch of frames.
    touched: Vec<Arc<Inbox>>,
    /// A frame has changed a lease, so the renewal timer must be set again.
    leases_touched: bool,
    /// The node has sent [`Control::LeasesPaced`].
    are_leases_paced: bool,
    /// Takes the addresses of other nodes, if the client has asked for them. The address is that of this link.
    discovered: Option<(Arc<Mutex<Discovered>>, Address)>,
    _token_renewal: TokenRenewal,
}

impl Handler for FrameHandler {
    fn frame(&mut self, frame: Frame<'_>, _: Instant) -> Result<(), End> {
        match frame.kind {
            FrameKind::Deliver => self.deliver(frame),
            FrameKind::Control => self.control(Control::decode(frame.body)?),
            FrameKind::Publish => Err(End::violation("a node does not send publish frames")),
            FrameKind::Forward | FrameKind::Mesh | FrameKind::Piece => {
                Err(End::violation("frames between nodes are not for clients"))
            }
            FrameKind::Stream => Ok(self.shared.on_stream_frame(frame)?),
            FrameKind::Call if Answering::is_answering(frame.body) => {
                self.shared.on_answering(Answering::decode(frame.body)?);
                Ok(())
            }
            FrameKind::Call => {
                let decoded = CallFrame::decode(frame.body)?;
                self.shared.on_call_frame(self.link, &decoded, &frame).map_err(End::violation)
            }
        }
    }

    fn batch_done(&mut self) {
        for inbox in self.touched.drain(..) {
            inbox.wake();
            self.shared.settle_latest(&inbox);
        }
    }
}

impl FrameHandler {
    /// Validates a run and puts it into its inbox. Later code relies on this validation.
    fn deliver(&mut self, frame: Frame<'_>) -> Result<(), End> {
        let (header, block) = DeliverHeader::decode_frame(&frame)?;
        let expiry = self.clock.take_expiry();
        // Runs may still arrive for a subscription that was just dropped.
        let Some(inbox) = self.inbox(header.subscription) else { return Ok(()) };
        let topics = TopicList::parse(header.topic, header.messages as usize).map(Box::new);
        let topic = topics.as_ref().map_or_else(|| inbox.topic(header.topic), |list| Ok(list.topic(0)));
        let topic = topic.map_err(|error| End::violation(format!("invalid topic: {error}")))?;
        let entries = if header.flags.contains(Flags::PACKED) {
            Bytes::from(pack::unpack(block, header.entries_len, &self.shared.config.frame_limits)?)
        } else {
            frame.keep(block)
        };
        let summary = entry::validate(&entries, &self.limits)?;
        if summary.messages != header.messages as usize {
            return Err(End::violation("a run does not hold as many messages as it says"));
        }
        let run = RunData {
            topic,
            topics,
            publisher: header.publisher,
            instance: header.instance,
            first_seq: header.first_seq,
            retained: header.flags.contains(Flags::RETAINED),
            messages: header.messages,
            entries,
            ack: header.ack,
            link: self.link,
            expiry,
        };
        if inbox
            .deliver(Arc::new(run))
            .map_err(|overrun| End::violation(format!("delivery window exceeded: {overrun}")))?
        {
            self.touched.push(inbox);
        }
        Ok(())
    }

    fn control(&mut self, control: Control) -> Result<(), End> {
        match control {
            Control::PublishCredit { bytes } => {
                self.shared.on_publish_credit(bytes).map_err(|error| End::violation(error.to_string()))?;
            }
            Control::PublishResult(result) => self.shared.on_publish_result(self.link, result),
            Control::Unreachable { first_seq, nodes } => self.shared.on_unreachable(first_seq, nodes),
            Control::PublishDenied { topic, reason } => self.shared.on_publish_denied(topic, reason),
            Control::NotStored { topic, refusal } => self.shared.on_not_stored(topic, refusal),
            Control::Paused { patterns } => {
                self.shared.set_pauses(patterns.iter().filter_map(|pattern| Pattern::parse(pattern).ok()).collect());
            }
            Control::PauseCredit { pattern, bytes } => self.shared.on_pause_credit(&pattern, bytes),
            Control::Storing { nonce } => self.shared.state.lock().store_waits.begin(nonce),
            Control::Stored { nonce } => self.shared.on_stored(nonce),
            Control::Lagged { subscription, missed } => {
                let to_wake = self.inbox(subscription).filter(|inbox| inbox.lag(missed));
                self.touched.extend(to_wake);
            }
            Control::Subscribed { subscription } => {
                if let Some(inbox) = self.inbox(subscription) {
                    self.shared.on_subscribed(&inbox);
                }
            }
            Control::Unsubscribed { subscription, refusal } => {
                if let Some(inbox) = self.inbox(subscription) {
                    self.shared.on_unsubscribed(&inbox, refusal);
                }
                self.inboxes.remove(&subscription);
            }
            Control::Ping { nonce: LAST_PING } => self.shared.on_last_ping(self.link),
            Control::Ping { nonce } => {
                if !self.shared.urgent(self.link, &Control::Pong { nonce }) {
                    return Err(End::violation("the node sends pings but does not read the answers"));
                }
            }
            Control::Timing(timing) => {
                if let Some(answer) = self.clock.handle(timing, clock::now()) {
                    self.shared.urgent(self.link, &answer);
                }
                if let Some(known) = self.clock.known_after(timing) {
                    self.shared.state.lock().node_clock = Some((self.node, known));
                }
            }
            Control::Pong { nonce } => self.shared.on_pong(nonce),
            Control::TokenExpires { in_ms, refusal } => {
                self._token_renewal = TokenRenewal::schedule(&self.shared, self.link, in_ms, refusal);
            }
            Control::Goodbye(goodbye) => return Err(End::Goodbye(goodbye.reason)),
            Control::Announced { lease, ttl_ms } => {
                self.shared.on_announced(lease, ttl_ms, self.are_leases_paced);
                self.leases_touched = true;
            }
            Control::LeasesPaced => self.are_leases_paced = true,
            Control::LeaseEnded { lease, refusal } => {
                self.shared.on_lease_ended(lease, refusal);
                self.leases_touched = true;
            }
            Control::LookupResult { request, .. }
            | Control::LookupReported { request, .. }
            | Control::ServicePage { request, .. }
            | Control::ServicesFound { request, .. } => {
                self.shared.on_answer(request.into(), control);
            }
            Control::Settled { nonce, .. } => self.shared.on_answer(nonce, control),
            Control::ServiceChanged { request, name, instances } => {
                self.shared.on_service_changed(request, name, instances);
            }
            Control::WatchEnded { request, refusal } => {
                if self.shared.state.lock().freeze.answer(request) {
                    self.shared.wake_senders();
                }
                self.shared.on_watch_ended(request, refusal);
            }
            Control::ViewEvents { view, events } => self.shared.on_view_events(view, events).map_err(End::violation)?,
            Control::ViewEnded { view, refusal } => self.shared.on_view_ended(view, refusal),
            Control::Limit { limit, allowed } => self.shared.on_announced_limit(limit, allowed),
            Control::Nodes(nodes) => {
                if let Some((discovered, server)) = &self.discovered {
                    discovered.lock().learn(nodes, server);
                }
            }
            _ => return Err(End::violation("it sent a frame that only clients may send")),
        }
        Ok(())
    }

    fn inbox(&mut self, subscription: u32) -> Option<Arc<Inbox>> {
        if let Some(inbox) = self.inboxes.get(&subscription) {
            return Some(Arc::clone(inbox));
        }
        let inbox = self.shared.state.lock().inboxes.get(&subscription).cloned()?;
        self.inboxes.insert(subscription, Arc::clone(&inbox));
        Some(inbox)
    }
}

async fn searched(standby: &mut Option<Standby<'_>>) {
    match standby {
        Some(standby) => standby.searched().await,
        None => std::future::pending().await,
    }
}
