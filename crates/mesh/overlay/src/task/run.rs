//! Startup and event loop of the overlay task. It awaits only the swarm, its queues and its timer.

use std::io;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures::{FutureExt, StreamExt};
use hashbrown::HashSet;
use libp2p::core::transport::ListenerId;
use libp2p::swarm::SwarmEvent;
use libp2p::{Multiaddr, TransportError};
use tokio::sync::mpsc;
use tokio::task::coop::unconstrained;
use tokio::time::{self, timeout};

use super::bootstrap::Action;
use super::sweep::SWEEP;
use super::{Task, TaskResult, parse};
use crate::shared::Command;
use crate::{Event, OverlayError, address, names, peer_id};

/// Interval of the task's periodic work.
const TICK: Duration = Duration::from_millis(200);

/// After this time with nothing but messages and pings, the task ticks only for its sweeps.
const QUIET: Duration = Duration::from_secs(2);

/// How long listeners may take to bind.
const BIND: Duration = Duration::from_secs(5);

impl Task {
    /// Binds the listeners, and returns when each has an address.
    pub(crate) async fn listen(&mut self) -> Result<(), OverlayError> {
        let now = Instant::now();
        for text in self.config.external.clone() {
            let address = address::split_peer(parse(&text)?).0;
            self.external.insert(address);
            self.is_public = true;
        }
        for text in self.config.listen.clone() {
            let address = parse(&text)?;
            if address::is_relayed(&address) {
                self.listen_at_relay(&text, address, now)?;
                continue;
            }
            let listener = self.swarm.listen_on(address).map_err(|error| listen_error(&text, error))?;
            self.listeners.insert(listener, text);
        }
        let mut missing: HashSet<ListenerId> = self.listeners.keys().copied().collect();
        let binding = async {
            while !missing.is_empty() {
                let event = self.swarm.select_next_some().await;
                match &event {
                    SwarmEvent::NewListenAddr { listener_id, .. } => {
                        missing.remove(listener_id);
                    }
                    SwarmEvent::ListenerClosed { listener_id, reason: Err(error), .. }
                    | SwarmEvent::ListenerError { listener_id, error }
                        if missing.contains(listener_id) =>
                    {
                        let address = self.listeners.get(listener_id).cloned().unwrap_or_default();
                        let source = io::Error::new(error.kind(), error.to_string());
                        return Err(OverlayError::Listen { address, source });
                    }
                    _ => {}
                }
                self.on_swarm(event);
            }
            Ok(())
        };
        // Without a network there is no address to wait for; one may come later.
        timeout(BIND, binding).await.unwrap_or(Ok(()))?;

        // A listener on all interfaces has its addresses all at once, but the swarm reports them one by one.
        while let Some(event) = unconstrained(self.swarm.next()).now_or_never().flatten() {
            self.on_swarm(event);
        }

        self.review_mdns();
        self.update_nat_status();
        self.publish_addresses();
        self.publish_snapshots();
        Ok(())
    }

    /// Handles `<relay>/p2p/ID/p2p-circuit`: adds the relay as a bootstrap address and reserves once it is connected.
    fn listen_at_relay(&mut self, text: &str, address: Multiaddr, now: Instant) -> Result<(), OverlayError> {
        let problem = |problem: &str| OverlayError::Address { address: text.to_owned(), problem: problem.to_owned() };
        let (circuit, _) = address::split_peer(address);
        let relay = address::relay_of(&circuit).and_then(|relay| peer_id::from_libp2p(&relay));
        let relay = relay.ok_or_else(|| problem("the relay is not a Sinew node: its key is not an Ed25519 key"))?;
        let mut begin = circuit.clone();
        begin.pop();
        self.bootstrap.add(text, begin, now);
        self.relays.configure(relay, circuit, now);
        Ok(())
    }

    pub(crate) async fn run(mut self) {
        let mut tick = pin!(time::sleep(Duration::ZERO));
        let mut is_dozing = false;
        let ended = loop {
            tokio::select! {
                Some(event) = self.swarm.next_item() => self.on_swarm(event),
                command = self.commands.recv() => match command {
                    Some(Command::Shutdown { reply }) => break Some(reply),
                    Some(command) => self.on_command(command),
                    None => break None,
                },
                Some(reply) = self.replies.1.recv() => self.on_reply(reply),
                Some(message) = self.inbox.1.recv(), if self.event_queue.has_room() => self.on_message(message),
                () = room(&self.events), if !self.event_queue.is_empty() => {}
                Some(result) = self.tasks.join_next() => match result {
                    Ok(result) => self.on_task_result(result),
                    Err(error) => tracing::error!(%error, "an overlay task failed"),
                },
                () = &mut tick => {
                    let now = Instant::now();
                    self.on_tick(now.saturating_duration_since(tick.deadline().into_std()), now);

                    is_dozing = self.is_quiet(now);
                    let next = if is_dozing { self.align_sweep(now) } else { now + TICK * self.slowness().min(5) };
                    tick.as_mut().reset(next.into());
                    if let Some(beat) = self.shared.beat.get() {
                        beat().await;
                    }
                }
            }
            if is_dozing && !self.is_quiet(Instant::now()) {
                is_dozing = false;
                let soon = tick.deadline().min(time::Instant::now() + TICK);
                tick.as_mut().reset(soon);
            }

            // The snapshots must be at least as new as the events.
            if self.dirty && self.event_queue.has_peer_changes() {
                self.dirty = false;
                self.publish_snapshots();
            }
            self.event_queue.deliver(&self.events, &self.peers, &self.shared);
        };
        self.end().await;
        if let Some(ended) = ended {
            let _gone = ended.send(());
        }
    }

    /// Moves the next sweep to the next whole second, and returns its time.
    fn align_sweep(&mut self, now: Instant) -> Instant {
        let origin = self.config.tick_origin.unwrap_or(now);
        let passed = now.saturating_duration_since(origin).as_nanos() % SWEEP.as_nanos();

        self.next_sweep = now + SWEEP - Duration::from_nanos(passed as u64);
        self.next_sweep
    }

    pub(super) fn is_quiet(&self, now: Instant) -> bool {
        self.stirred + QUIET < now
    }

    fn on_command(&mut self, command: Command) {
        let now = Instant::now();
        if !matches!(command, Command::Send { .. }) {
            self.stirred = now;
        }

        match command {
            Command::Send { to, message } => self.send(to, message, now),
            Command::Request { to, purpose, body, reply } => self.request(to, purpose, body, reply, now),
            Command::Provide { key, reply } => self.provide(key, reply, now),
            Command::Providers { key, deadline, reply } => self.providers(key, deadline, reply),
            Command::OpenLink { peer, reply } => self.open_link(peer, reply, now),
            Command::Dial(peer) => _ = self.dial_nearby(peer_id::to_libp2p(&peer), now),
            Command::DialAddress(at) => self.dial_once(at),
            Command::ApplyFilter => self.apply_filter(),
            Command::Doubt { peer, gone } => self.doubt(peer, gone, now),
            Command::Late(peer) => self.on_late_answer(peer, now),
            Command::Shutdown { .. } => unreachable!("handled by the event loop"),
        }
    }

    pub(super) fn on_task_result(&mut self, result: TaskResult) {
        let now = Instant::now();
        match result {
            TaskResult::Written(written) => self.on_written(written, now),
            TaskResult::Resolved(index, result) => {
                self.stirred = now;
                for action in self.bootstrap.resolved(index, result, now) {
                    self.begin(action, now);
                }
            }
            TaskResult::Detour(step) => self.on_detour_step(step, now),
            TaskResult::Holes(peer, holes) => self.punch(peer, holes),
            TaskResult::Refused(connection) => _ = self.swarm.close_connection(connection),
            TaskResult::Pinged(peer, connection, answer) => self.on_pinged(peer, connection, answer, now),
            TaskResult::Read => {}
        }
    }

    /// `pause` is how late the tick is.
    fn on_tick(&mut self, pause: Duration, now: Instant) {
        self.update_patience();
        for action in self.bootstrap.due(now) {
            self.begin(action, now);
        }
        self.dial_waiting(now);
        self.watch_connections(pause, now);
        self.advance_searches(now);
        self.maintain_relays(now);
        self.maintain_dht(now);
        if self.next_sweep <= now {
            self.sweep(now);
        }
        if std::mem::take(&mut self.addresses_dirty) {
            self.publish_addresses();
        }
        if std::mem::take(&mut self.dirty) {
            self.publish_snapshots();
        }
    }

    /// Runs an action of the bootstrap.
    fn begin(&mut self, action: Action, now: Instant) {
        self.stirred = now;
        match action {
            Action::Resolve(index, address) => {
                self.tasks.spawn(async move {
                    TaskResult::Resolved(index, names::resolve(address).await.map_err(|error| error.to_string()))
                });
            }
            Action::Dial(index, address, expected) => self.dial_address(index, address, expected, now),
        }
    }
}

/// Waits until the event channel has capacity or is closed.
async fn room(events: &mpsc::Sender<Event>) {
    let _place = events.reserve().await;
}

fn listen_error(text: &str, error: TransportError<io::Error>) -> OverlayError {
    match error {
        TransportError::MultiaddrNotSupported(_) => {
            let problem = "a listen address needs an IP address, not a name".to_owned();
            OverlayError::Address { address: text.to_owned(), problem }
        }
        TransportError::Other(source) => OverlayError::Listen { address: text.to_owned(), source },
    }
}
