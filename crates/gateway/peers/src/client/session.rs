//! Serves one client, from the welcome to the goodbye. Its frames go through the [`router`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use hashbrown::HashMap;
use sinew_connection::{
    CLOSE_TIMEOUT, CallQueue, Connection, End, Greeting, LinkClock, Outgoing, SHORT_CLOSE_TIMEOUT, Wrote, clock,
    not_sent, overflow, sleep_until, write,
};
use sinew_core::ReceiveWindow;
use sinew_link::{LinkError, Transport};
use sinew_observe::CloseReason;
use sinew_pubsub::{ClientState, Origin, Publisher};
use sinew_replica::serve::StreamSession;
use sinew_services::calls::CallEndpoint;
use sinew_services::find::{Owner, Parting};
use sinew_wire::{Control, Features, FrameLimits, Limit, Refusal, Welcome};
use tracing::{debug, info};

use self::held::HeldFrames;
use crate::client::context::Context;
use crate::client::liveness::DEAD_AFTER;
use crate::client::monitor::{Findings, Registration};
use crate::client::provider::{ProviderCheck, Trigger, Verdict};
use crate::client::renewal::Renewal;
use crate::client::requests::Requests;
use crate::client::subscriptions::Subscriptions;
use crate::client::table::{Client, ClientSlot};

/// A client that pauses this long between frames is idle, and its buffers are freed after each read.
const IDLE: Duration = Duration::from_secs(1);

/// The nonce of the ping that announces a drain. A client answers it once its publishes have their results.
const LAST_PING: u64 = u64::MAX;

/// How long the goodbye waits for that answer, and for the store to take the client's last messages.
const LAST_PING_WAIT: Duration = Duration::from_secs(2);

struct Session {
    context: Arc<Context>,
    client: Arc<Client>,
    outgoing: Arc<Outgoing>,
    calls: Arc<CallQueue>,
    publisher: Publisher,
    credit: ReceiveWindow,
    clock: LinkClock,
    subscriptions: Subscriptions,
    requests: Requests,
    held: HeldFrames,
    endpoint: CallEndpoint,
    /// Started by the first stream frame.
    streams: Option<Box<StreamSession>>,
    renewal: Option<Renewal>,
    provider: ProviderCheck,
    monitor: Registration,
    /// When the last frame arrived.
    heard: Instant,
    /// The end of the last [long](Self::is_long) pause between frames. After one, the client may have given up on this
    /// connection.
    heard_late: Option<Instant>,
    /// The generation of the permit that subscriptions and leases were last checked against.
    permit_generation: u64,
    draining: bool,
    /// Set from [`LAST_PING`] until the goodbye.
    goodbye_due: Option<Instant>,
    /// Set once the client has answered [`LAST_PING`]. It ends when the client's plain publishes are stored.
    last_publishes: Option<BoxFuture<'static, ()>>,
    /// The current batch of frames has announced a procedure.
    serves: bool,
}

/// Runs a session to its end.
pub(crate) async fn run(greeting: Box<Greeting>, welcome: Welcome, slot: ClientSlot, context: Arc<Context>) {
    let (client, metrics) = (&slot.client, &context.metrics);
    metrics.links_opened.inc();
    metrics.clients.inc();
    info!(session = client.session, peer = %client.peer.short(), name = %client.name, remote = %client.endpoint.remote, "client connected");

    let (mut session, mut connection) = Session::start(*greeting, welcome, client, &context);
    let Err(mut end) = session.serve(&mut connection).await;
    if matches!(end, End::Closed(Refusal::Draining)) {
        // The client may have published more before it read the goodbye.
        connection.read_to_end(&mut session, CLOSE_TIMEOUT).await;
    } else if connection.writer_ended() && matches!(end, End::Broken(_)) {
        // A program that publishes and exits makes a write fail, while its last messages are still unread.
        end = connection.read_to_end(&mut session, SHORT_CLOSE_TIMEOUT).await.unwrap_or(end);
    }
    // The client's subscriptions end, so nothing has to wait for them.
    let _ends_anyway = session.release_all();

    let (close, reason) = match &end {
        End::Goodbye(Refusal::Idle(_)) => {
            (CloseReason::Client, "the client timed out waiting for this node".to_owned())
        }
        End::Goodbye(Refusal::Replaced) => (CloseReason::Client, "the client has moved to another node".to_owned()),
        End::Goodbye(_) => (CloseReason::Client, Refusal::Closed.to_string()),
        End::Closed(reason) | End::Refused(reason) => (reason.into(), reason.to_string()),
        End::Eof | End::Broken(_) | End::Silent(_) => {
            (CloseReason::Lost, format!("the connection has ended without a goodbye: {end}"))
        }
    };
    // Boxed, so that an idle session does not carry a second copy of its state.
    Box::pin(session.end(&end, close, &mut connection)).await;

    metrics.clients.dec();
    metrics.link_closed(close).inc();
    info!(session = client.session, peer = %client.peer.short(), reason, "client gone");
}

impl Session {
    fn start(greeting: Greeting, welcome: Welcome, client: &Arc<Client>, context: &Arc<Context>) -> (Self, Connection) {
        let round_trip = greeting.round_trip().get();
        let (config, features, (mut reader, writer)) = (&context.config, welcome.features, greeting.finish());
        if features.contains(Features::IMPORTS) && StreamSession::imports_any_size(client.permit()) {
            reader.set_frame_limits(FrameLimits { imports: true, ..context.run_limits.frame });
        }

        let state = ClientState::new(features, client.permit().clone());
        let (outgoing, calls) = (Arc::clone(state.outgoing()), CallQueue::new(config.call_queue));
        outgoing.control(&Control::Welcome(welcome));
        if features.contains(Features::LIMITS) {
            let allowed = context.calls.max_per_client() as u64;
            outgoing.control(&Control::Limit { limit: Limit::CallsPerClient, allowed });
            outgoing.control(&Control::Limit { limit: Limit::CallCredit, allowed: context.calls.max_window().into() });
        }
        let origin = Arc::new(Origin { peer: client.peer, instance: client.instance });
        let owner = Owner { session: client.session, peer: client.peer, instance: client.instance };
        let trigger = Arc::new(Trigger::default());
        let mut publisher = context.pubsub.publisher(Arc::clone(&origin), Arc::clone(&state));
        if features.contains(Features::RELEASE_0_2_0) {
            publisher.allow_pauses(config.publish_window as usize + context.run_limits.frame.run);
        }
        let session = Self {
            context: Arc::clone(context),
            client: Arc::clone(client),
            outgoing: Arc::clone(&outgoing),
            calls: Arc::clone(&calls),
            publisher,
            credit: ReceiveWindow::new(config.publish_window, context.run_limits.frame.run as u64),
            clock: LinkClock::new(reader.signs(), features.contains(Features::VIEWS))
                .resume(context.clocks.of((client.peer, client.instance)), round_trip),
            subscriptions: Subscriptions {
                context: Arc::clone(context),
                client: Arc::clone(client),
                origin,
                state,
                outgoing: Arc::clone(&outgoing),
                active: HashMap::new(),
                in_groups: 0,
            },
            requests: Requests::new(context, &outgoing, owner, client.permit(), features),
            endpoint: context.calls.client(owner, client.permit().clone(), features, Arc::clone(&calls)),
            held: HeldFrames::default(),
            streams: None,
            renewal: Renewal::start(context, client, &outgoing, features),
            provider: ProviderCheck::new(Arc::clone(&trigger), Arc::clone(&calls), config.provider_silence),
            monitor: context.monitor.register(Arc::clone(&outgoing), reader.signs()),
            heard: clock::now(),
            heard_late: None,
            permit_generation: 1,
            draining: false,
            goodbye_due: None,
            last_publishes: None,
            serves: false,
        };
        let (bytes_out, written) = (context.metrics.bytes_out.clone(), session.monitor.written());
        let writer = write(writer, outgoing, calls, move |wrote| {
            if let Wrote::Sent { bytes, .. } = wrote {
                bytes_out.inc_by(bytes as u64);
                written();
            }
            trigger.note(wrote);
        });
        (session, Connection::new(reader, writer))
    }

    async fn serve(&mut self, connection: &mut Connection) -> Result<std::convert::Infallible, End> {
        let unblocked = self.publisher.woken();
        // A drain may have started before the session registered with the monitor.
        self.check_monitor()?;
        loop {
            let offer_due = self.requests.deadline();
            let deadline = self.publisher.deadline().into_iter().chain(self.goodbye_due).chain(offer_due).min();
            let is_holding = self.held.settling.is_holding();
            let may_read = !is_holding || !self.held.is_full();
            tokio::select! {
                biased;
                // These branches come first, because a busy client's connection is always readable.
                () = self.monitor.changed() => self.check_monitor()?,
                released = self.held.next(&self.context), if is_holding => self.release(released)?,
                () = unblocked.notified(), if self.publisher.is_waiting() => {
                    self.publisher.advance(clock::now());
                    // This branch may be ready after every yield, and must not keep frames from being read.
                    if may_read && let Some(readable) = connection.readable().now_or_never() {
                        self.read(readable, connection, deadline)?;
                    }
                    if self.publisher.is_blocked() {
                        connection.end_slice();
                    }
                }
                readable = connection.readable(), if may_read => self.read(readable, connection, deadline)?,
                () = self.provider.due(), if may_read => self.check_provider()?,
                Some(()) = OptionFuture::from(self.last_publishes.as_mut()), if self.draining => {
                    self.last_publishes = None;
                    self.goodbye_due = self.goodbye_due.map(|_| clock::now());
                }
                () = sleep_until(deadline) => self.publisher.advance(clock::now()),
            }
            if offer_due.is_some() {
                self.requests.advance(clock::now());
            }
            self.return_credit();
            if self.goodbye_due.take_if(|due| *due <= clock::now()).is_some() {
                self.outgoing.close(Refusal::Draining, true);
            }
            if !self.draining
                && let Some(reason) = overflow(&self.outgoing, &self.calls)
            {
                return Err(reason.into());
            }
            connection.yield_now().await;
        }
    }

    fn read(
        &mut self,
        readable: Result<(), End>,
        connection: &mut Connection,
        deadline: Option<Instant>,
    ) -> Result<(), End> {
        let now = clock::now();
        let pause = now.saturating_duration_since(std::mem::replace(&mut self.heard, now));
        if self.is_long(pause) {
            self.heard_late = Some(now);
        }
        readable?;
        self.provider.received(now);
        self.endpoint.attach(now);
        connection.dispatch(self, now)?;
        if let Some(question) = self.clock.question(now) {
            self.outgoing.control(&question);
        }
        if self.subscriptions.in_groups > 0 {
            self.context.pubsub.heard(&self.subscriptions.state, now);
        }
        if connection.has_backlog() {
            self.monitor.note_backlog();
        }
        // The deadline's timer is not polled while there is more to read.
        if deadline.is_some_and(|at| at <= now) {
            self.publisher.advance(now);
        }
        if std::mem::take(&mut self.serves) {
            self.provider.serves(connection.reader());
        }
        if pause >= IDLE {
            connection.reader().shrink();
            self.calls.shrink();
        }
        Ok(())
    }

    fn check_provider(&mut self) -> Result<(), End> {
        // An endless stream cannot fail over, so it gains nothing from quick checks.
        match self.provider.check(|| self.endpoint.with_deadline(), self.heard, clock::now()) {
            Verdict::Fine => {}
            Verdict::Ping => self.outgoing.control(&Control::Ping { nonce: 0 }),
            Verdict::Silent => {
                info!(session = self.client.session, "a provider is silent, and gets no new calls until it answers");
                self.endpoint.detach();
                self.endpoint.fail_over();

                // An unanswered write makes the monitor find out whether the client is dead.
                self.outgoing.control(&Control::Ping { nonce: 0 });
            }
            Verdict::Dead(silence) => return Err(End::Silent(silence)),
        }
        Ok(())
    }

    /// Acts on the monitor's findings and on a drain, and sends the client any credit that is still due.
    fn check_monitor(&mut self) -> Result<(), End> {
        if self.context.abort.is_cancelled() {
            return Err(Refusal::Draining.into());
        }
        if let Some(dismissal) = self.client.dismissal() {
            return Err(Refusal::from(dismissal).into());
        }
        let generation = self.client.permit().generation();
        if std::mem::replace(&mut self.permit_generation, generation) != generation {
            if let Some(refusal) = self.client.permit().permissions().refusal() {
                return Err(End::Refused(refusal.into()));
            }
            self.permissions_changed();
        }
        let Findings { silent, dead, idle } = self.monitor.findings();
        self.context.pubsub.set_silent(&self.subscriptions.state, silent);
        self.flush_credit();
        if self.context.draining.is_cancelled() && !std::mem::replace(&mut self.draining, true) {
            self.outgoing.control(&Control::Ping { nonce: LAST_PING });
            self.goodbye_due = Some(clock::now() + if silent { Duration::ZERO } else { LAST_PING_WAIT });
        }
        let allowed = self.context.config.idle_timeout.as_millis() as u64;
        match dead {
            Some(silence) => Err(End::Silent(silence)),
            None if idle => Err(Refusal::Limit { limit: Limit::IdleTime, allowed }.into()),
            None => Ok(()),
        }
    }

    /// Ends whatever the access list no longer allows.
    fn permissions_changed(&mut self) {
        self.requests.permissions_changed();
        debug!(session = self.client.session, "permissions changed");
        self.subscriptions.recheck();
        if let Some(streams) = &self.streams {
            streams.permissions_changed();
        }
    }

    /// Sends credit half a window at a time, to save frames. The remainder follows at the monitor's next check.
    fn return_credit(&mut self) {
        let processed = self.publisher.take_processed();
        if processed == 0 {
            return;
        }
        match self.credit.consume(processed) {
            Some(bytes) => self.outgoing.control(&Control::PublishCredit { bytes }),
            None if self.draining => self.flush_credit(),
            None => self.monitor.schedule_credit(),
        }
    }

    fn flush_credit(&mut self) {
        if let Some(bytes) = self.credit.flush() {
            self.outgoing.control(&Control::PublishCredit { bytes });
        }
    }

    /// Whether a pause is longer than keep-alives allow. Then the client or the node was stopped, or the network cut.
    fn is_long(&self, pause: Duration) -> bool {
        pause > self.context.config.idle_timeout * 3 / 4
    }

    /// Whether the client is probably still running and will resume its subscriptions, as it does after a timeout.
    fn may_resume(&self, end: &End) -> bool {
        match end {
            End::Goodbye(Refusal::Idle(_))
            | End::Broken(LinkError::TimedOut)
            | End::Refused(Refusal::Limit { limit: Limit::IdleTime, .. }) => true,
            End::Silent(silence) if *silence >= DEAD_AFTER => true,
            // The client was probably killed, unless a long pause came first or it has already reconnected.
            End::Eof | End::Broken(_) | End::Silent(_) => {
                self.is_long(clock::since(self.heard))
                    || self.heard_late.is_some_and(|at| clock::since(at) < DEAD_AFTER)
                    || !self.context.clients.other_sessions(&self.client).is_empty()
            }
            End::Goodbye(_) | End::Refused(_) | End::Closed(_) => false,
        }
    }

    /// Whether the client is expected to announce its services again.
    fn parting(&self, end: &End) -> Parting {
        let is_shut_out = self.client.permit().permissions().refusal().is_some();
        match end {
            // A client in this process has no other node to go to.
            _ if is_shut_out || self.client.endpoint.transport == Transport::Memory.as_str() => Parting::Final,
            End::Goodbye(Refusal::Closed) => Parting::Final,
            End::Goodbye(Refusal::Replaced) => Parting::Moving,
            _ if self.draining => Parting::Moving,
            _ => Parting::Broken,
        }
    }

    /// Releases everything that the session holds, and sends the goodbye.
    async fn end(mut self, end: &End, close: CloseReason, connection: &mut Connection) {
        match (self.streams.take(), end) {
            (Some(streams), End::Goodbye(Refusal::Closed)) => streams.close(),
            (Some(streams), End::Goodbye(Refusal::Replaced)) => streams.moved(),
            _ => {}
        }
        let may_resume = self.may_resume(end);
        let parting = self.parting(end);
        if self.draining && matches!(parting, Parting::Moving) {
            self.subscriptions.send_away();
        }
        let Self { context, client, outgoing, calls, publisher, mut subscriptions, requests, mut endpoint, .. } = self;
        debug!(session = client.session, ?end, "session ends");
        let unwritten = calls.close();
        // The client's leases end first, so that the unwritten calls are retried on another provider.
        requests.end(parting);
        not_sent(unwritten, |frame| _ = endpoint.frame(frame, clock::now()));
        drop(endpoint);
        if close == CloseReason::Lost {
            // Passes the client's unconfirmed messages to the other members of its queue groups.
            context.pubsub.set_silent(&subscriptions.state, true);
        }
        subscriptions.end(may_resume).await;
        context.abort.run_until_cancelled(publisher.drain()).await;
        let reason = if let End::Broken(error) = end { Refusal::Protocol(error.to_string()) } else { end.goodbye() };
        outgoing.close(context.counted(reason), false);
        connection.close(if matches!(end, End::Silent(_)) { SHORT_CLOSE_TIMEOUT } else { CLOSE_TIMEOUT }).await;
        subscriptions.state.abandon();
    }
}

mod held;
mod router;
#[cfg(test)]
mod tests;
