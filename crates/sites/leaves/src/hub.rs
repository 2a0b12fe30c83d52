//! The hub's side: greets leaves, and runs a task for each session.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use sinew_access::{Permissions, Permit, Verb};
use sinew_connection::{Channel, Greeting};
use sinew_observe::{CloseReason, wall_clock_ms};
use sinew_peers::{ClientEntry, ClientEvent};
use sinew_replica::Outage;
use sinew_topic::overlaps;
use sinew_uplink::message::{Cause, FEATURES, Hello, Succession, Welcome, check_features, decode, encode};
use sinew_uplink::{Claimant, Filters, State};
use sinew_wire::PeerId;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::board::{Board, Terms};
use crate::claim::Claim;
use crate::copies::answer::LeafNames;
use crate::copies::link::Copies;
use crate::refusals::Refusals;
use crate::session::{Event, Session};
use crate::status::LinkStatus;

const MAX_HELLO: usize = 512 << 10;

/// After a leaf has left, its session waits for the messages that are on their way from other nodes, and then for the
/// replies to its last requests.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const REPLY_TIME: Duration = Duration::from_millis(200);

/// The longest pause between two requests to look for a node with the store. Each costs the leaves a few handshakes.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// A connection whose hello has been read.
struct Visit {
    channel: Channel,
    remote: String,
    entry: ClientEntry,
    hello: Hello,
    succession: Option<Succession>,
    terms: Terms,
}

#[derive(Debug)]
struct Known {
    status: Arc<Mutex<LinkStatus>>,
    visits: mpsc::Sender<Box<Visit>>,
}

/// The leaves of this node.
#[derive(Debug)]
pub(crate) struct Hub {
    board: Arc<Board>,
    /// The most sessions, including those without a connection.
    limit: usize,
    sessions: Mutex<HashMap<(PeerId, u64), Known>>,
    /// For the roster. If it is full, the roster keeps what it last saw of the leaf.
    ended: mpsc::Sender<LinkStatus>,
    /// Asks the leaves to move. In a drain, only the sessions whose leaf can do so keep their receiver.
    leave: watch::Sender<Option<Cause>>,
    refusals: Mutex<Refusals>,
}

impl Hub {
    pub(crate) fn new(board: Arc<Board>, limit: usize, ended: mpsc::Sender<LinkStatus>) -> Self {
        Self {
            board,
            limit,
            sessions: Mutex::default(),
            ended,
            leave: watch::Sender::default(),
            refusals: Mutex::default(),
        }
    }

    /// Asks the leaves to go to other nodes, and waits until they have. Cancel safe.
    pub(crate) async fn hand_over(&self) {
        self.leave.send_replace(Some(Cause::Drain));
        self.leave.closed().await;
    }

    fn is_draining(&self) -> bool {
        *self.leave.borrow() == Some(Cause::Drain)
    }

    /// Asks the leaves to look for another node, for as long as this one may be cut off from the store.
    pub(crate) async fn follow_store(self: Arc<Self>) {
        let is_cut_off = |outage: &Option<Outage>| outage.is_some_and(|outage| outage.may_be_cut_off);
        let mut outage = self.board.context.streams.outage();
        while outage.wait_for(is_cut_off).await.is_ok() {
            let mut pause = Outage::GRACE;
            while timeout(pause, outage.wait_for(|outage| !is_cut_off(outage))).await.is_err() {
                self.leave.send_if_modified(|cause| *cause.get_or_insert(Cause::NoStore) == Cause::NoStore);
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
        }
    }

    /// Why a leaf that leaves another node would be no better off here.
    async fn objection(&self, cause: Cause) -> Option<&'static str> {
        if self.is_draining() {
            return Some("this node is shutting down");
        }
        let lacks_store = cause == Cause::NoStore && !self.board.context.streams.reaches_leader().await;
        lacks_store.then_some("this node does not reach the store either")
    }

    pub(crate) fn leaves(&self) -> Vec<LinkStatus> {
        self.sessions.lock().values().map(|known| known.status.lock().clone()).collect()
    }

    /// Serves a leaf that has logged in. The task lasts as long as the session, if this connection starts one.
    pub(crate) async fn accept(self: Arc<Self>, greeting: Box<Greeting>, entry: ClientEntry) {
        let Some(mut visit) = Box::pin(self.greet(*greeting, entry)).await else { return };
        let key = visit.terms.key;
        if let Some((session, _)) = visit.hello.resume {
            let known = self.sessions.lock().get(&(key, session)).map(|known| known.visits.clone());
            if let Some(visits) = known {
                let Err(mpsc::error::SendError(ended)) = visits.send(visit).await else { return };
                visit = ended;
            }
        }
        let succession = visit.succession.take();
        if let Some(succession) = &succession
            && let Some(problem) = Box::pin(self.objection(succession.cause)).await
        {
            return Box::pin(self.refuse(visit.channel, &visit.entry, problem.to_owned())).await;
        }
        Box::pin(self.board.open()).await;
        Box::pin(self.board.context.jetstream.ready()).await;

        let own = Claimant { session: rand::random(), process: visit.hello.process };
        let Some(claim) = Box::pin(Claim::new(&self.board.context, key, own, succession.is_some())).await else {
            let problem =
                "this leaf is connected already, from another of its nodes or from a clone with the same identity file";
            return Box::pin(self.refuse(visit.channel, &visit.entry, problem.to_owned())).await;
        };
        // It keeps the session's permit current while the session has no connection.
        let admission = visit.entry.admission();
        let (permit, (visits, visitors)) = (admission.permit(), mpsc::channel(1));
        let name = permit.permissions().name().map(ToString::to_string);
        let names =
            LeafNames { own: name_of(permit, key), stored: name.into_iter().chain([key.to_string()]).collect() };
        let status = Arc::new(Mutex::new(LinkStatus::new(false, names.own.clone(), key)));
        if !self.register((key, own.session), Known { status: Arc::clone(&status), visits }) {
            let problem = format!("limit max_clients reached: at most {} leaves, including absent ones", self.limit);
            return Box::pin(self.refuse(visit.channel, &visit.entry, problem)).await;
        }
        let copies = Copies::of_hub(names);
        let terms = (visit.terms.clone(), permit.clone());
        let mut session = Box::new(Session::new(own.session, &self.board, terms, copies, status));
        unpermitted(&visit.terms, permit).into_iter().for_each(|problem| session.complain(problem));
        session.set_process(own.process);
        if !succession.as_ref().is_some_and(Succession::is_seamless) {
            session.report_gap();
        }
        if let Some(interest) = succession.and_then(|succession| succession.interest) {
            session.prepare(interest);
            if !Box::pin(self.board.context.try_settle()).await {
                session.start_early();
            }
        }

        let entry = self.welcome(&mut session, *visit, 0);
        let entry = self.serve(&mut session, entry, (claim, permit), visitors).await;
        session.status.lock().enter(State::Offline);
        let _full = self.ended.try_send(session.status.lock().clone());
        self.sessions.lock().remove(&(key, own.session));
        Box::pin(session.close()).await;
        drop(entry);
    }

    /// Returns whether there was room.
    fn register(&self, id: (PeerId, u64), known: Known) -> bool {
        let mut sessions = self.sessions.lock();
        sessions.len() < self.limit && sessions.insert(id, known).is_none()
    }

    async fn greet(&self, greeting: Greeting, entry: ClientEntry) -> Option<Box<Visit>> {
        let (key, remote, limit) = (greeting.peer, greeting.remote.clone(), greeting.timeout());
        let mut channel = Channel::accept(greeting, self.board.context.stopped.clone()).await.ok()?;
        let hello = timeout(limit * 2, channel.receiver.recv(MAX_HELLO)).await.ok()?.ok()?;
        let (hello, body): (Hello, _) = decode(&hello).ok()?;
        if let Err(too_old) = check_features(hello.features) {
            let problem = format!("the leaf is {too_old}");
            // Without a session, only the roster can show the operators why this leaf is offline.
            let mut status = LinkStatus::new(false, name_of(entry.admission().permit(), key), key);
            status.enter(State::Offline);
            status.heard = Some(Instant::now());
            status.remote = remote;
            status.problem = Some(problem.clone());
            let _full = self.ended.try_send(status);

            self.refuse(channel, &entry, problem).await;
            return None;
        }

        let succession = decode(&body).ok().map(|(succession, _)| succession);
        match Filters::parse(&hello.send)
            .and_then(|inbound| Ok(Terms { key, inbound, outbound: Filters::parse(&hello.receive)? }))
        {
            Ok(terms) => Some(Box::new(Visit { channel, remote, entry, hello, succession, terms })),
            Err(problem) => {
                self.refuse(channel, &entry, problem).await;
                None
            }
        }
    }

    async fn refuse(&self, Channel { peer, mut sender, .. }: Channel, entry: &ClientEntry, problem: String) {
        if self.refusals.lock().is_news(peer, &problem, Instant::now()) {
            let login = entry.admission().permit().permissions().name().map(ToString::to_string);
            tracing::warn!(leaf = %peer.short(), login, problem, "a leaf is refused");
        }
        self.board.context.counters.refused.inc();
        sender.queue(encode(&Welcome::Refused(problem), &[]));
        let _unread = timeout(Duration::from_secs(5), sender.finish()).await;
    }

    /// Returns the connection's place among the clients, unless it has failed already.
    fn welcome(
        &self,
        session: &mut Session,
        Visit { mut channel, remote, entry, hello, .. }: Visit,
        has: u64,
    ) -> Option<ClientEntry> {
        session.detach();
        let (received, above) = (session.resumable()?, self.board.context.keys_above());
        let welcome = Welcome::Open { features: FEATURES, session: session.id, received, above };
        channel.sender.queue(encode(&welcome, &wall_clock_ms().to_le_bytes()));
        session.attach(channel, hello.features, has).ok()?;
        session.status.lock().remote = remote;
        let status = Arc::clone(&session.status);
        entry.on_listing(move |row| {
            let status = status.lock();
            (row.queued, row.missed) = (status.backlog as usize, status.missed);
        });
        Some(entry)
    }

    fn last_messages(&self) -> BoxFuture<'_, ()> {
        let arrived = async {
            let _cut_off = timeout(SETTLE_TIME, self.board.context.settle()).await;
            sleep(REPLY_TIME).await;
        };
        arrived.boxed()
    }

    /// Returns when the session is over.
    async fn serve(
        &self,
        session: &mut Session,
        mut entry: Option<ClientEntry>,
        (mut claim, permit): (Claim, &Permit),
        mut visitors: mpsc::Receiver<Box<Visit>>,
    ) -> Option<ClientEntry> {
        let mut permissions = permit.permissions();
        let mut leave = Some(self.leave.subscribe());
        leave.iter_mut().filter(|_| self.is_draining()).for_each(watch::Receiver::mark_changed);
        let mut last_messages: Option<BoxFuture<'_, ()>> = None;
        let mut is_moving = false;
        let mut has_left = false;

        let (reason, text) = loop {
            tokio::select! {
                event = session.serve() => match event {
                    Event::Disconnected(end) => entry.take().into_iter().for_each(|mut entry| entry.set_close_reason(CloseReason::Lost, end.to_string())),
                    Event::Left => {
                        has_left = true;
                        last_messages = Some(self.last_messages());
                    }
                    Event::Absent | Event::Above(_) | Event::Leave(_) | Event::Parted => {}
                    Event::Ended(problem) => break (CloseReason::Client, problem.unwrap_or_else(|| "the link was closed".to_owned())),
                },
                Some(cause) = next_cause(&mut leave) => {
                    let is_asked = session.ask_to_leave(cause);
                    is_moving = is_asked && cause == Cause::Drain;
                    leave.take_if(|_| !is_asked && cause == Cause::Drain);
                }
                Some(()) = OptionFuture::from(last_messages.as_mut()) => {
                    last_messages = None;
                    session.finish();
                }
                Some(visit) = visitors.recv() => {
                    let has = visit.hello.resume.map_or(0, |(_, received)| received);
                    let is_same = visit.terms == *session.terms() && follow(session, permit, &mut permissions);
                    entry = Some(is_same.then(|| self.welcome(session, *visit, has))??);
                    self.board.context.counters.resumed.inc();
                }
                others = claim.contested() => match claim.own.gives_way(&others, session.is_up()) {
                    true => break (CloseReason::Lost, "the leaf has connected again".to_owned()),
                    false => session.probe(),
                },
                Some(event) = async { Some(entry.as_mut()?.changed().await) } => match event {
                    ClientEvent::Drain if has_left => {}
                    ClientEvent::Drain if is_moving => session.finish_early(),
                    ClientEvent::Drain => session.finish(),
                    ClientEvent::Permissions if follow(session, permit, &mut permissions) => {}
                    // The leaf dials again, and gets a session with its new permissions or the reason why not.
                    _ => {
                        session.detach();
                        break (CloseReason::Lost, "it has lost a permission, or was disconnected".to_owned());
                    }
                },
            }
        };
        entry.iter_mut().for_each(|entry| entry.set_close_reason(reason, text.clone()));
        entry
    }
}

/// See [`LeafNames::own`].
fn name_of(permit: &Permit, key: PeerId) -> String {
    permit.permissions().login().map_or_else(|| key.to_string(), str::to_owned)
}

/// Cancel safe.
async fn next_cause(leave: &mut Option<watch::Receiver<Option<Cause>>>) -> Option<Cause> {
    let leave = leave.as_mut()?;
    leave.changed().await.ok()?;
    *leave.borrow_and_update()
}

/// Applies the changes since the `known` permissions. Returns false if they take something away: what waits for the link
/// was checked already, so the session has to end.
fn follow(session: &mut Session, permit: &Permit, known: &mut Arc<Permissions>) -> bool {
    let earlier = std::mem::replace(known, permit.permissions());
    if !known.includes(&earlier) {
        return false;
    } else if !earlier.includes(known) {
        session.widen(permit);
        unpermitted(session.terms(), permit).into_iter().for_each(|problem| session.complain(problem));
    }
    true
}

/// Describes the leaf's filters under which its role allows nothing.
fn unpermitted(terms: &Terms, permit: &Permit) -> Option<String> {
    let permissions = permit.permissions();
    let lists = [
        ("send", &terms.inbound, [Verb::Publish, Verb::Call]),
        ("receive", &terms.outbound, [Verb::Subscribe, Verb::Serve]),
    ];
    let problems = lists.into_iter().filter(|_| permit.is_enforced()).filter_map(|(name, filters, verbs)| {
        let allowed = || verbs.into_iter().flat_map(|verb| permissions.allowed(verb));
        let useless =
            filters.iter().find(|filter| !allowed().any(|(_, pattern)| overlaps(pattern, &filter.pattern)))?;
        Some(format!("{name} nothing of {}", useless.pattern))
    });
    problems.reduce(|a, b| format!("{a}, and {b}")).map(|all| format!("the leaf's permissions let it {all}"))
}
