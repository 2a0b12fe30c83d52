//! The leaf's side: one task that waits for its turn, dials the hub and runs the session.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sinew_access::Permit;
use sinew_connection::sleep_until;
use sinew_core::request::node_tag;
use sinew_uplink::message::Cause;
use sinew_uplink::{Duty, MAX_DEPTH, Redial, Setback, Standing, State, WAIT_TIME};
use sinew_wire::PeerId;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::board::{Board, Terms};
use crate::copies::link::Copies;
use crate::copies::list::CopyList;
use crate::dial::{Failure, HubDialer, Welcomed};
use crate::session::{Event, Session};
use crate::status::LinkStatus;

/// A standby that reaches the hub leaves the holder this long to do the same, and so to keep its session.
const PROBE_PAUSE: Duration = Duration::from_secs(6);

pub(crate) struct Uplink {
    board: Arc<Board>,
    hub: Arc<HubDialer>,
    copies: Arc<CopyList>,
    status: Arc<Mutex<LinkStatus>>,
    session: Option<Box<Session>>,
    /// The hub's node to dial first.
    server: usize,
    /// The one that has the session.
    node: Option<PeerId>,
    /// The search for another one, after that node has asked for it.
    search: Option<BoxFuture<'static, (Cause, Option<Welcomed>)>>,
    /// What that has found, until the session with the old node is over.
    successor: Option<Welcomed>,
    above: Vec<u64>,
    /// When this node took the uplink, or last had a connection.
    since: Instant,
    redial: Redial,
}

impl Uplink {
    pub(crate) fn new(
        board: Arc<Board>,
        hub: HubDialer,
        copies: Arc<CopyList>,
        status: Arc<Mutex<LinkStatus>>,
    ) -> Self {
        let (server, since) = (hub.any_server(), Instant::now());
        Self {
            board,
            hub: Arc::new(hub),
            copies,
            status,
            session: None,
            server,
            node: None,
            search: None,
            successor: None,
            above: Vec::new(),
            since,
            redial: Redial::default(),
        }
    }

    /// Returns after `draining`, when the link is empty.
    pub(crate) async fn run(mut self, draining: CancellationToken) {
        let context = Arc::clone(&self.board.context);
        let work = async {
            // Until then this node has no standing, so the others don't leave the uplink to it.
            self.copies.start(&self.status).await;
            loop {
                self.stand_by().await;
                self.hold().await;
            }
        };
        draining.run_until_cancelled(work).await;
        if let Some(mut session) = self.session.take() {
            session.finish();
            while !matches!(session.serve().await, Event::Ended(_)) {}
            session.close().await;
        }
        context.set_standing(None);
    }

    fn enter(&self, state: State) {
        self.status.lock().enter(state);
        let keys = [node_tag(self.hub.dialer.peer_id())].into_iter().chain(self.above.iter().copied()).collect();
        self.board.context.set_standing(Some(Standing { state, keys }));
    }

    fn duty(&self) -> Duty {
        let others: Vec<_> =
            self.board.context.candidates().into_iter().map(|(node, other)| (node, other.state)).collect();
        self.status.lock().state.duty(self.board.context.node, &others)
    }

    /// Returns when this node should take the uplink.
    async fn stand_by(&mut self) {
        let mut members = self.board.context.members();
        (self.session, self.above, self.status.lock().problem) = Default::default();
        self.enter(State::Standby);
        loop {
            match self.duty() {
                Duty::Hold => return,
                Duty::Wait => members.changed().await,
                Duty::Probe => {
                    let reaches_hub = self.hub.reach(self.server).await.is_ok();
                    let until = Instant::now() + PROBE_PAUSE;
                    while self.duty() == Duty::Probe
                        && tokio::time::timeout_at(until.into(), members.changed()).await.is_ok()
                    {}
                    if reaches_hub && self.duty() == Duty::Probe {
                        return;
                    }
                }
            }
        }
    }

    /// Returns when another node should have the uplink.
    async fn hold(&mut self) {
        let (mut members, mut dialling, mut pause) = (self.board.context.members(), None, Duration::ZERO);
        (self.since, self.redial) = (Instant::now(), Redial::default());
        self.enter(State::Connecting);
        while self.duty() == Duty::Hold {
            let state = self.status.lock().state;
            if state != State::Up && dialling.is_none() {
                dialling = Some(self.dial(std::mem::take(&mut pause)));
            }
            let offline_at = matches!(state, State::Connecting | State::Reconnecting).then(|| self.since + WAIT_TIME);
            let session = &mut self.session;
            let search = &mut self.search;
            tokio::select! {
                Some(event) = async { Some(session.as_mut()?.serve().await) } => {
                    if matches!(event, Event::Ended(_)) {
                        dialling = None;
                    }
                    pause = self.handle(event).await;
                }
                Some(dialled) = async { Some(dialling.as_mut()?.await) } => {
                    dialling = None;
                    pause = dialled.and_then(|welcomed| self.attach(welcomed)).map_or_else(|failure| self.failed(failure), |()| Duration::ZERO);
                }
                Some((cause, found)) = async { Some(search.as_mut()?.await) } => self.searched(cause, found),
                () = sleep_until(offline_at) => self.enter(State::Offline),
                () = members.changed() => {}
            }
        }
        info!("another node of this realm has the uplink");
    }

    fn dial(&self, pause: Duration) -> BoxFuture<'static, Result<Welcomed, Failure>> {
        let resume = self.session.as_ref().and_then(|session| Some((session.id, session.resumable()?)));
        let (hub, server, stopped) = (Arc::clone(&self.hub), self.server, self.board.context.stopped.clone());
        let copies = Arc::clone(&self.copies);
        let board = Arc::clone(&self.board);
        async move {
            sleep(pause).await;
            board.open().await;
            if resume.is_none() {
                let _last_list_stays = copies.load(true).await;
            }
            hub.connect(server, resume, stopped).await
        }
        .boxed()
    }

    fn start_search(&mut self, cause: Cause) {
        let Some((session, node)) = self.session.as_mut().zip(self.node) else { return };
        if self.search.is_some() && cause == Cause::NoStore {
            return;
        }

        let succession = session.succession(cause);
        let hub = Arc::clone(&self.hub);
        let server = self.server;
        let stopped = self.board.context.stopped.clone();
        self.search = Some(async move { (cause, hub.successor(server, node, &succession, stopped).await) }.boxed());
    }

    fn searched(&mut self, cause: Cause, found: Option<Welcomed>) {
        self.search = None;
        let Some(session) = &mut self.session else { return };
        if found.is_none() && cause == Cause::NoStore {
            return session.stay();
        }

        info!(?cause, has_successor = found.is_some(), "the uplink leaves its node at the hub");
        session.leave(cause, found.is_some());
        self.successor = found;
    }

    /// Returns the pause before the next dial.
    fn failed(&mut self, failure: Failure) -> Duration {
        let (problem, setback) = match failure {
            Failure::Unreachable(problem) => (problem, Setback::Unreachable),
            Failure::Busy(problem) => (problem, Setback::Busy),
            Failure::Refused(problem) => {
                // Another of the hub's nodes may be newer, or have room.
                self.server = (self.server + 1) % self.hub.servers.len();
                (problem, Setback::Refused)
            }
        };
        self.status.lock().complain(problem);
        // The leaves of a hub that restarts should not return together.
        self.redial.pause(setback, self.since.elapsed()).mul_f64(rand::random_range(0.5..1.0))
    }

    fn check_above(&mut self, above: Vec<u64>) -> Result<(), Failure> {
        if above.contains(&node_tag(self.hub.dialer.peer_id())) {
            return Err(Failure::Refused(
                "the hub is this realm or one of its leaves: realms must form a tree, not a ring".to_owned(),
            ));
        } else if above.len() >= MAX_DEPTH {
            return Err(Failure::Refused(format!("a tree of realms has at most {MAX_DEPTH} levels below its root")));
        }
        self.above = above;
        Ok(())
    }

    fn attach(
        &mut self,
        Welcomed { channel, server, session: id, features, received, above, clock, is_seamless }: Welcomed,
    ) -> Result<(), Failure> {
        self.check_above(above)?;
        self.board.context.streams.note_hub_clock(clock);

        let is_resumed = self.session.as_ref().is_some_and(|session| session.id == id);
        let copies = Copies::of_leaf(Arc::clone(&self.copies));
        let mut session = match self.session.take() {
            Some(session) if is_resumed => session,
            Some(mut session) if session.has_parted() => {
                session.restart(id, copies, is_seamless);
                session
            }
            former => {
                // The new session would take its subscriptions for those of this realm.
                drop(former);
                let (outbound, inbound) = self.hub.filters.clone();
                let terms = (Terms { key: self.hub.dialer.peer_id(), inbound, outbound }, Permit::unrestricted());
                let session = Session::new(id, &self.board, terms, copies, Arc::clone(&self.status));
                session.report_gap();
                Box::new(session)
            }
        };
        self.node = Some(channel.peer);
        session.attach(channel, features, received)?;
        self.board.context.counters.resumed.inc_by(is_resumed.into());
        info!(hub = %self.hub.servers[server], is_resumed, "the uplink is up");
        (self.session, self.server, self.redial) = (Some(session), server, Redial::default());
        let mut status = self.status.lock();
        (status.remote, status.problem) = (self.hub.servers[server].to_string(), None);
        drop(status);
        self.enter(State::Up);
        Ok(())
    }

    /// Returns the pause before the next dial.
    async fn handle(&mut self, event: Event) -> Duration {
        let failure = match event {
            Event::Disconnected(end) => Failure::Unreachable(format!("the connection has ended: {end}")),
            Event::Leave(cause) => {
                self.start_search(cause);
                return Duration::ZERO;
            }
            Event::Left => return Duration::ZERO,
            Event::Parted => match self.successor.take().map(|successor| self.attach(successor)) {
                Some(Ok(())) => {
                    self.board.context.counters.moved.inc();
                    return Duration::ZERO;
                }
                Some(Err(failure)) => failure,
                None => Failure::Unreachable("the hub's node has closed the link".to_owned()),
            },
            Event::Absent => {
                self.enter(State::Offline);
                return Duration::ZERO;
            }
            Event::Above(above) => {
                let Err(ring) = self.check_above(above) else {
                    self.enter(State::Up);
                    return Duration::ZERO;
                };
                self.session = None;
                ring
            }
            Event::Ended(problem) => {
                let Some(session) = self.session.take() else { return Duration::ZERO };
                if self.status.lock().state == State::Offline {
                    return Duration::ZERO;
                }
                session.close().await;
                problem.map_or_else(
                    || Failure::Unreachable("the hub's node has closed the link".to_owned()),
                    Failure::Refused,
                )
            }
        };
        self.search = None;
        self.successor = None;
        self.session.iter_mut().for_each(|session| session.stay());
        (self.since, self.above) = (Instant::now(), Vec::new());
        self.enter(if self.session.is_some() { State::Reconnecting } else { State::Connecting });
        self.failed(failure)
    }
}
