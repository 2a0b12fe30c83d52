//! Takes errands to a replica that can execute them: this node's, or another node's over a channel.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;
use sinew_stream::Item;
use sinew_wire::stream::{self, Rejection, Request, Response};
use sinew_wire::{Cause, Features, PeerId};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::arrays::{item_as_json, refusal};
use super::catalog::Catalog;
use super::errand::{Answer, Errand, Reply};
use super::execute::{Executor, INTERIM, MAX_CHANNEL_ERRANDS, REST, allows_rest, channel_message};
use super::large;
use super::local::Local;
use super::own_consumers::unknown_to_leader;
use super::pull::Asker;
use super::read::may_be_stale;
use crate::bugs::Bug;
use crate::channel::Channel;
use crate::error::LogError;
use crate::host::HashMap;

/// How long errands wait while a replica is searched. After that they are declined, so that a client at its timeout knows
/// that nothing was stored.
const CONNECT_WAIT: Duration = Duration::from_millis(100);

/// How long the first errands wait for the catalog, which the same leader is about to send.
const CATALOG_WAIT: Duration = Duration::from_secs(1);

/// A node without a replica asks for the leader again when an errand has been open for one to two of these periods.
const OVERDUE: Duration = Duration::from_millis(400);
/// How long the former leader may still answer the writes that have no number. A repeat would not tell what they stored.
const LAST_ANSWERS: Duration = Duration::from_millis(300);

/// A channel rests when its node has needed nothing from the replica for one to two of these periods.
const REST_AFTER: Duration = Duration::from_secs(10);

type Queued = (Errand, Bytes, Reply);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Leader,
    AnyReplica,
}

#[derive(Debug)]
pub(super) struct Router {
    pub(super) executor: Arc<Executor>,
    /// The queue of each [`Target`].
    remote: [mpsc::Sender<Queued>; 2],
}

impl Router {
    pub(super) fn start(executor: Arc<Executor>, stopped: &CancellationToken) -> Self {
        let remote = [Target::Leader, Target::AnyReplica].map(|target| {
            let (sender, errands) = mpsc::channel(MAX_CHANNEL_ERRANDS);
            let catalog = Arc::clone(&executor.catalog);
            let forwarder = Forwarder { local: Arc::clone(&executor.local), catalog, target, errands };
            tokio::spawn(stopped.clone().run_until_cancelled_owned(forwarder.run()));
            sender
        });
        Self { executor, remote }
    }

    /// Cancel safe.
    pub(super) async fn ask(&self, errand: Errand, entries: Bytes) -> Answer {
        // Reading one message takes less time than a task and a channel for its answer would.
        let errand = match errand {
            Errand::Read(Request::Select(scope, which)) if self.executor.local.has_replica() => {
                return self.executor.local.select(&scope, &which).boxed().await.unwrap_or_else(Answer::from);
            }
            Errand::Read(request @ Request::Get { .. }) if self.executor.local.has_replica() => {
                let read = Arc::clone(&self.executor.local).read(request);
                return read.boxed().await.unwrap_or_else(Answer::from);
            }
            other => other,
        };

        let (answers, mut answered) = mpsc::channel(1);
        self.send(errand, entries, Reply::new(0, &answers));
        answered.recv().await.map_or_else(|| Response::Interrupted.into(), |(_, answer)| answer)
    }

    /// Repeats an idempotent item while the log is unavailable.
    pub(super) async fn propose_until_applied(&self, item: Item) {
        self.ask_until_applied(Errand::Propose(item)).await;
    }

    /// The same for an errand that proposes such an item.
    pub(super) async fn ask_until_applied(&self, errand: Errand) {
        loop {
            match self.ask(errand.clone(), Bytes::new()).await.response {
                Response::Interrupted | Response::NotExecuted(Rejection::Unavailable(_)) => {}
                _ => return,
            }
            tokio::time::sleep(CONNECT_WAIT).await;
        }
    }

    /// Never waits.
    pub(super) fn send(&self, errand: Errand, entries: Bytes, reply: Reply) {
        let local = &self.executor.local;
        let (is_here, target) = match &errand {
            Errand::Propose(_)
            | Errand::ProposeIf(..)
            | Errand::AsOwner { .. }
            | Errand::Take(..)
            | Errand::Ages { .. } => (local.is_leading(), Target::Leader),
            Errand::Read(request) if may_be_stale(request) => (local.has_replica(), Target::AnyReplica),
            Errand::FetchMarked(_) | Errand::FetchFew(..) => (local.has_replica(), Target::AnyReplica),
            Errand::KnownTopics { .. } | Errand::KnownRows { .. } => (true, Target::AnyReplica),
            Errand::Read(_)
            | Errand::Catalog { .. }
            | Errand::Sources { .. }
            | Errand::Subjects(_)
            | Errand::LastSession(_)
            | Errand::Vitals { .. } => (local.has_replica(), Target::Leader),
        };
        if is_here {
            self.executor.execute(errand, &entries, Asker::ThisNode, reply);
        } else if let Err(full) = self.remote[target as usize].try_send((errand, entries, reply)) {
            defer(local, full.into_inner().2);
        }
    }
}

fn defer(local: &Local, reply: Reply) {
    local.metrics.deferred.inc();
    reply.send(Response::unavailable("the node has too many open requests"));
}

/// Tells whether a channel may rest.
#[derive(Default)]
struct Usage {
    /// The last errand that waits for a change of the catalog.
    watching: Option<u64>,
    /// Another errand has been open since the last review.
    is_recent: bool,
}

/// Keeps one channel to its target, from the first errand on.
struct Forwarder {
    local: Arc<Local>,
    catalog: Arc<Catalog>,
    target: Target,
    errands: mpsc::Receiver<Queued>,
}

impl Forwarder {
    async fn run(mut self) {
        let mut wait = CONNECT_WAIT;
        while let Some(first) = self.errands.recv().await {
            let mut first = Some(first);
            let connected = match self.connect(&mut first, wait).await {
                // Clients would take it to mean that their key or stream does not exist.
                Err(LogError::NoLog) if self.catalog.awaits_members() => Err(self.local.log.why_unavailable()),
                connected => connected,
            };
            wait = if matches!(connected, Err(LogError::Unavailable(_))) { Duration::ZERO } else { CONNECT_WAIT };
            match connected {
                Ok(channel) => {
                    self.wait_for_catalog().await;
                    self.forward(first, channel).await;
                }
                Err(error) => {
                    let queued = first.into_iter().chain(std::iter::from_fn(|| self.errands.try_recv().ok()));
                    queued
                        .take(MAX_CHANNEL_ERRANDS)
                        .for_each(|(_, _, reply)| reply.send(Rejection::from(error.clone())));
                }
            }
        }
    }

    async fn connect(&mut self, first: &mut Option<Queued>, wait: Duration) -> Result<Channel, LogError> {
        let (local, log, target) = (&*self.local, &self.local.log, self.target);
        let connect = async {
            let node = if target == Target::Leader { log.leader().await? } else { log.any_replica().await? };
            if node == log.node() {
                return Err(LogError::NotLeader);
            }
            tokio::select! {
                channel = log.connect(node) => channel,
                () = replaced(local, node) => Err(LogError::NotLeader),
            }
        };
        let decline = async {
            tokio::time::sleep(wait).await;
            let reason = Rejection::from(log.why_unavailable());
            while let Some((_, _, reply)) = if first.is_some() { first.take() } else { self.errands.recv().await } {
                reply.send(reason.clone());
            }
        };
        tokio::select! {
            biased;
            channel = connect => channel,
            () = decline => Err(LogError::NotLeader),
        }
    }

    /// A node learns the streams before its clients use the store. The store's node may stop as soon as they are done
    /// with it, and this one would then hold the acknowledgements of all topics.
    async fn wait_for_catalog(&self) {
        if self.target == Target::Leader && !self.local.has_replica() && !Bug::RequestOvertakesCatalog.is_planted() {
            let _errands_do_not_need_it = tokio::time::timeout(CATALOG_WAIT, self.catalog.streams_named()).await;
        }
    }

    /// Returns when the channel is no longer useful. Its open errands are then interrupted.
    async fn forward(&mut self, mut first: Option<Queued>, Channel { peer, tx, mut rx, rest, features }: Channel) {
        let open = Mutex::new(HashMap::<u64, Reply>::default());
        // The open errands that a working leader answers at once.
        let prompt = Mutex::new(BTreeSet::new());
        let unnumbered = Mutex::new(BTreeSet::new());
        let usage = Mutex::new(Usage::default());
        let send = async {
            for id in 0.. {
                let was_idle = first.is_none() && self.errands.is_empty();
                let (mut errand, mut entries, reply) =
                    if first.is_some() { first.take() } else { self.errands.recv().await }?;

                // While the leader is busy anyway, the clients that are ready to run go first. Their errands share a packet.
                if was_idle && !prompt.lock().is_empty() {
                    tokio::task::yield_now().await;
                }

                if let Errand::AsOwner { ownership, .. } = &errand
                    && !features.contains(Features::RELEASE_0_3_0)
                {
                    reply.send(unknown_to_leader(ownership));
                    continue;
                }
                if matches!(errand, Errand::Propose(_) | Errand::AsOwner { .. })
                    && let Err(rejection) = large::admit(&entries)
                {
                    reply.send(rejection);
                    continue;
                }
                if let Errand::Propose(item) = &mut errand
                    && !features.contains(Features::RELEASE_0_3_0)
                {
                    match item_as_json(item, &entries, || false) {
                        Ok(json) => entries = json.unwrap_or(entries),
                        Err(rejection) => {
                            reply.send(refusal(rejection));
                            continue;
                        }
                    }
                }
                if open.lock().len() >= MAX_CHANNEL_ERRANDS {
                    defer(&self.local, reply);
                    continue;
                }
                open.lock().insert(id, reply);
                if allows_rest(&errand) {
                    usage.lock().watching = Some(id);
                } else {
                    usage.lock().is_recent = true;
                    rest.set(false);
                }

                let may_wait = matches!(
                    errand,
                    Errand::Propose(Item::Pull(_))
                        | Errand::AsOwner { item: Item::Pull(_), .. }
                        | Errand::Take(..)
                        | Errand::Catalog { .. }
                );
                if self.target == Target::Leader && !may_wait {
                    prompt.lock().insert(id);
                }
                if let Errand::Propose(item) | Errand::ProposeIf(item, _) | Errand::AsOwner { item, .. } = &errand
                    && (item.is_unnumbered() || matches!(item, Item::Copy(..)))
                {
                    unnumbered.lock().insert(id);
                }
                tx.send(channel_message(id, &errand, &entries)).await.ok()?;
            }
            Some(())
        };
        let receive = async {
            loop {
                let message = rx.recv().await?;
                let (id, response, entries) = stream::decode(&message).ok()?;
                let wrong_node =
                    matches!(&response, Response::NotExecuted(why) if why.cause() == Some(Cause::WrongNode));
                prompt.lock().remove(&id);
                unnumbered.lock().remove(&id);
                pass_on(&mut open.lock(), id, Answer::new(response, message.slice_ref(entries)));
                if wrong_node {
                    return Some(());
                }
            }
        };
        let rest_when_idle = async {
            loop {
                tokio::time::sleep(REST_AFTER).await;
                let Ok(place) = tx.reserve().await else { return };

                let mut usage = usage.lock();
                let is_waiting = open.lock().keys().any(|id| Some(*id) != usage.watching);
                let is_used = std::mem::replace(&mut usage.is_recent, is_waiting) || is_waiting;
                if !is_used && !rest.is_set() {
                    place.send(Bytes::from_static(REST));
                    rest.set(true);
                }
            }
        };
        tokio::select! {
            biased;
            _ = receive => {}
            () = replaced(&self.local, peer) => {}
            () = self.local.log.superseded() => {}
            () = replaced_while_overdue(&self.local, peer, &prompt) => {}
            _ = send => {}
            () = rest_when_idle => {}
        }

        let mut open = open.into_inner();
        open.retain(|id, _| unnumbered.lock().contains(id));
        if !open.is_empty() {
            tokio::spawn(tokio::time::timeout(
                LAST_ANSWERS,
                take_last_answers(Channel { peer, tx, rx, rest, features }, open),
            ));
        }
    }
}

async fn take_last_answers(mut channel: Channel, mut open: HashMap<u64, Reply>) {
    while !open.is_empty()
        && let Some(message) = channel.rx.recv().await
        && let Ok((id, response, entries)) = stream::decode(&message)
    {
        pass_on(&mut open, id, Answer::new(response, message.slice_ref(entries)));
    }
}

/// An errand whose caller takes no more answers is interrupted, and the rest of them are dropped.
fn pass_on(open: &mut HashMap<u64, Reply>, id: u64, answer: Answer) {
    let Some(reply) = open.remove(&(id & !INTERIM)) else { return };
    if id & INTERIM == 0 {
        reply.send(answer);
    } else if reply.interim().send(answer) {
        open.insert(id & !INTERIM, reply);
    }
}

/// Waits until this node's replica learns of a leader other than `node`. That is faster than the channel's timeout.
async fn replaced(local: &Local, node: PeerId) {
    let mut view = local.view.clone();
    let _ = view.wait_for(|view| view.leader.is_some_and(|leader| leader != node)).await;
}

/// Like [`replaced`], for a node without a replica, which has to ask. It does so only while one of `errands` is overdue.
async fn replaced_while_overdue(local: &Local, node: PeerId, errands: &Mutex<BTreeSet<u64>>) {
    loop {
        let oldest = errands.lock().first().copied();
        tokio::time::sleep(OVERDUE).await;
        let is_overdue = oldest.is_some_and(|id| errands.lock().contains(&id));
        if is_overdue && local.log.leader().await.is_ok_and(|leader| leader != node) {
            return;
        }
    }
}
