//! Executes errands on this node's replica, for its own clients and for other nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::Serialize;
use sinew_pubsub::PubSub;
use sinew_stream::{Item, Outcome};
use sinew_wire::stream::{self, ConsumerRef, Operation, Rejection, Request, Response};
use sinew_wire::{Features, MAX_STORED_PAYLOAD, PeerId};

use super::ahead::shown_by;
use super::arrays::{self, Reader, Room};
use super::capture::{Capture, Settle};
use super::catalog::Catalog;
use super::errand::{Answer, Errand, Reply, answer_queue};
use super::large;
use super::local::Local;
use super::open_changes::Seen;
use super::pull::{Asker, Pulls};
use super::{removal, schedules};
use crate::channel::Channel;
use crate::host::HashMap;

/// Open errands of one node to another. Further ones are declined, and their clients repeat them.
pub(super) const MAX_CHANNEL_ERRANDS: usize = 65_536;

/// Set in the id of an answer that is not the last one to its errand.
pub(super) const INTERIM: u64 = 1 << 63;

/// The message with which the asking node lets its channel rest. It is too short for an errand.
pub(super) const REST: &[u8] = &[0];

/// Whether an errand only waits for a change of the catalog, as an idle node does for ever. Any other ends a rest.
pub(super) const fn allows_rest(errand: &Errand) -> bool {
    matches!(errand, Errand::Catalog { known: Some(_), .. })
}

/// The roll calls before a change of the streams is answered. Without the first, a JetStream publish on a new stream could
/// reach a node that takes it for an ordinary request. Without the second, a message could cross an uplink twice.
pub(super) const RELOAD_CATALOG: &str = "$store.reload";
pub(super) const RELOAD_COPIES: &str = "$store.recheck";

/// A failed node delays a change by this much.
const RELOAD_TIME: Duration = Duration::from_secs(1);

pub(super) fn channel_message(id: u64, head: &impl Serialize, entries: &[u8]) -> Bytes {
    let mut message = BytesMut::new();
    stream::encode(id, head, entries, &mut message);
    message.freeze()
}

#[derive(Debug)]
pub(super) struct Executor {
    pub(super) local: Arc<Local>,
    pub(super) pulls: Arc<Pulls>,
    pub(super) capture: Capture,
    pub(super) catalog: Arc<Catalog>,
    pubsub: PubSub,
    mesh: Option<Box<dyn Settle>>,
}

impl Executor {
    pub(super) fn new(local: Arc<Local>, pubsub: PubSub, mesh: Option<Box<dyn Settle>>) -> Self {
        let capture = Capture::new(Arc::clone(&local), pubsub.clone());
        let catalog = Arc::new(Catalog::load(Arc::clone(&local), pubsub.clone()));
        Self { capture, catalog, pubsub, local, pulls: Arc::default(), mesh }
    }

    pub(super) async fn settle(&self) {
        if let Some(mesh) = &self.mesh {
            mesh.settle().await;
        }
    }

    /// Follows the changes of this node's role and of the streams' topics.
    pub(super) async fn run(self: Arc<Self>) {
        let mut view = self.local.view.clone();
        let mut topics = self.local.topics_changed.subscribe();
        topics.mark_changed();
        loop {
            tokio::select! {
                biased;
                Ok(()) = view.changed() => self.local.wake_all(),
                Ok(()) = topics.changed() => self.capture.resubscribe(),
                else => return,
            }
        }
    }

    /// Never waits. Writes enter the log in the order of these calls.
    pub(super) fn execute(self: &Arc<Self>, errand: Errand, entries: &[u8], asker: Asker, reply: Reply) {
        // The client's node has checked the permissions only for the name. The state would refuse the item too,
        // but the waiting pulls are found without it.
        if let Some(consumer) = errand.consumer()
            && self.local.state.read().is_misnamed(consumer.stream_id, &consumer.stream)
        {
            tracing::debug!(stream = consumer.stream, "refused a request with the id of another stream");
            return reply.send(Rejection::NoSuchStream(consumer.stream.clone()));
        }

        let (mut item, seen) = match errand {
            Errand::Read(Request::FetchPages(fetch, pages)) => {
                let pages = Arc::clone(&self.local).fetch_pages(fetch, pages, reply.interim());
                return reply.spawn(pages);
            }
            Errand::Read(request) => return reply.spawn(self.read(request)),
            Errand::FetchMarked(fetch) => return reply.spawn(Arc::clone(&self.local).fetch_marked(fetch)),
            Errand::FetchFew(fetch, runs) => return reply.spawn(Arc::clone(&self.local).fetch_few(fetch, runs)),
            Errand::Catalog { known, offset } => {
                return reply.spawn(Arc::clone(&self.local).catalog(known, offset));
            }
            Errand::Subjects(list) => return reply.spawn(Arc::clone(&self.local).subjects(list)),
            Errand::LastSession(client) => return reply.spawn(Arc::clone(&self.local).last_session(client)),
            Errand::KnownTopics { after } => return reply.send(self.catalog.page_of_patterns(&after)),
            Errand::KnownRows { offset } => return reply.send(self.catalog.page_of_rows(offset)),
            Errand::Sources { stream_id } => {
                return reply.send(self.local.source_states(stream_id).unwrap_or_else(Answer::from));
            }
            Errand::Ages { stream_id } => {
                return reply.send(self.local.ages(stream_id, entries).unwrap_or_else(Answer::from));
            }
            Errand::Vitals { stream, consumers } => return reply.send(self.local.vitals(&stream, &consumers)),
            Errand::Propose(Item::Pull(pull)) => return reply.spawn(self.pulls.open(&self.local, pull).serve()),
            Errand::Take(pull, wait_ms) => return reply.run(self.pulls.open(&self.local, pull).take(wait_ms, asker)),
            Errand::Propose(ref item @ Item::Unnumbered(_, Operation::Return { ref consumer, .. }))
                if self.pulls.ahead.has(consumer) =>
            {
                return self.give_back(consumer.clone(), item.clone(), reply);
            }
            Errand::AsOwner { item, wait_ms, ownership } => {
                let errand = match (self.local.check_ownership(&item, &ownership), item, wait_ms) {
                    (Err(rejection), ..) => return reply.send(rejection),
                    (Ok(()), Item::Pull(pull), Some(wait_ms)) => Errand::Take(pull, wait_ms),
                    (Ok(()), item, _) => Errand::Propose(item),
                };
                return self.execute(errand, entries, asker, reply);
            }
            Errand::Propose(item) => (item, None),
            Errand::ProposeIf(item, seen) => (item, Some(seen)),
        };
        if let Err(rejection) = large::admit(entries) {
            return reply.send(rejection);
        }

        let json = match arrays::item_as_json(&mut item, entries, || self.local.state.read().has_arrays()) {
            Ok(json) => json,
            Err(rejection) => return reply.send(arrays::refusal(rejection)),
        };
        let entries = json.as_deref().unwrap_or(entries);

        if let Err(rejection) = schedules::admit(&self.local, &mut item) {
            tracing::debug!(%rejection, "refused a schedule");
            return reply.send(rejection);
        }

        item.excuse_full_disks(|| self.local.state.read().has_codes());
        match item.operation() {
            // Most often the command was meant for a leaf, and went to its hub.
            Some(Operation::SetCopy { direction: Some(_), .. })
                if self.local.is_leading() && self.pubsub.roll_call(RELOAD_COPIES).is_none() =>
            {
                let problem = "the stream is not copied, because no running node of this realm has an --uplink";
                return reply.send(Response::NotExecuted(Rejection::Conflict(problem.to_owned())));
            }
            Some(
                Operation::Create(_)
                | Operation::Update(_)
                | Operation::Define(_)
                | Operation::Declare(..)
                | Operation::SetReplies { .. }
                | Operation::SetCopy { .. },
            ) => {
                return self.change_topics(&item, seen.as_deref(), reply);
            }
            Some(Operation::Remove(name)) => return removal::remove(&self.local, &item, name.clone(), reply),
            Some(Operation::Release { consumer, worker, .. } | Operation::Disconnect { consumer, worker, .. }) => {
                self.pulls.cancel(consumer, *worker)
            }
            _ => {}
        }
        self.local.propose_for(&item, entries, reply);
    }

    fn read(&self, request: Request) -> impl Future<Output = Result<Answer, Rejection>> + use<> {
        let local = Arc::clone(&self.local);
        let ahead = Arc::clone(&self.pulls.ahead);
        async move {
            let mut _recalled = None;
            if let Some((stream, name)) = shown_by(&request) {
                let is_shown = |it: &ConsumerRef| it.stream == stream && name.is_none_or(|name| it.name == name);
                _recalled = Some(ahead.recall(is_shown).await);
            }
            local.read(request).await
        }
    }

    /// Only the last deliveries can be undone without a trace, so those that are leased ahead go first.
    fn give_back(&self, consumer: ConsumerRef, item: Item, reply: Reply) {
        let local = Arc::clone(&self.local);
        let ahead = Arc::clone(&self.pulls.ahead);
        tokio::spawn(async move {
            let _recalled = ahead.recall(|leased| *leased == consumer).await;
            local.propose_for(&item, &[], reply);
        });
    }

    /// Answers only when the new topics are captured and in all catalogs, so that any publish after the answer is stored.
    fn change_topics(self: &Arc<Self>, item: &Item, seen: Option<&Seen>, reply: Reply) {
        let outcome = match seen {
            Some(seen) => self.local.propose_if(item, seen),
            None => self.local.propose(item, &[]).map_err(Rejection::from),
        };

        let this = Arc::clone(self);
        reply.spawn(async move {
            let Ok(Outcome::Response(response)) = outcome?.await else { return Ok(Response::Interrupted.into()) };
            this.capture.resubscribe();
            if response == Response::Done {
                let calls = [RELOAD_CATALOG, RELOAD_COPIES].map(|topic| this.pubsub.roll_call(topic));
                this.settle().await;
                join_all(calls.into_iter().flatten().map(|call| call.run(RELOAD_TIME))).await;
            }
            Ok(response.into())
        });
    }

    fn answer_as_json(self: &Arc<Self>, answer: &mut Answer, reader: &Reader, node: PeerId) {
        if arrays::has_arrays(answer) {
            let room = Room { bytes: MAX_STORED_PAYLOAD, may_end_early: false };
            let fail = |errand| self.execute(errand, &[], Asker::ThisNode, Reply::unheard());
            arrays::page_as_json(answer, (reader, node), room, fail);
        }
    }

    /// Executes the errands of another node until the channel closes.
    pub(super) async fn serve(self: Arc<Self>, Channel { peer, tx, mut rx, rest, features }: Channel) {
        let (answers, mut answered) = answer_queue(MAX_CHANNEL_ERRANDS);
        // The open errands of a node that reads no arrays.
        let json_readers = (!features.contains(Features::RELEASE_0_3_0)).then(|| Mutex::new(HashMap::default()));
        let receive = async {
            while let Some(message) = rx.recv().await {
                if message == REST {
                    rest.set(true);
                    continue;
                }

                let decoded = stream::decode(&message);
                if !matches!(&decoded, Ok((_, errand, _)) if allows_rest(errand)) {
                    rest.set(false);
                }

                match decoded {
                    Ok((id, errand, entries)) => {
                        if let Some(readers) = &json_readers {
                            readers.lock().insert(id, Reader::of_errand(&errand));
                        }
                        self.execute(errand, entries, Asker::OtherNode, Reply::new(id, &answers))
                    }
                    Err(error) => {
                        return tracing::warn!(peer = %peer.short(), %error, "invalid stream request from a node");
                    }
                }
            }
        };
        let send = async {
            while let Some((id, mut answer)) = answered.recv().await {
                if let Some(readers) = &json_readers {
                    let reader =
                        if answer.is_interim { readers.lock().get(&id).cloned() } else { readers.lock().remove(&id) };
                    self.answer_as_json(&mut answer, &reader.unwrap_or(Reader::Lookup), peer);
                }

                let id = if answer.is_interim { id | INTERIM } else { id };
                if tx.send(channel_message(id, &answer.response, &answer.entries)).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = receive => {}
            () = send => {}
        }
    }
}
