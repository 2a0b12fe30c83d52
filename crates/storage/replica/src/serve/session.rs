//! Serves the stream requests of one connection, on the client's node.

mod waiting;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_access::{Operation as Row, Permissions, Permit, Target, Verb};
use sinew_connection::{Outgoing, clock};
use sinew_core::{Budget, Reservation};
use sinew_pubsub::{Fence, Publisher, Run};
use sinew_stream::{ClientId, Item};
use sinew_wire::entry::{self, EntryLimits, Summary};
use sinew_wire::stream::{self, ConsumerRef, MAX_REQUEST_HEAD, Operation, Rejection, Request, Response};
use sinew_wire::{DecodeError, Features, MAX_PAYLOAD, MAX_STORED_PAYLOAD, Refusal};
use tokio::sync::mpsc;

use self::waiting::{Turn, WaitingWrites};
use super::arrays::{self, Reader, Room};
use super::authorize::Gate;
use super::backup::OpenBackup;
use super::caller::Caller;
use super::client::{AppendError, StoreClient};
use super::context::{CLEANUP_TIME, Context, REQUEST_OVERHEAD};
use super::doubts::Doubts;
use super::errand::{Answer, Errand, Reply, answer_queue};
use super::large;
use super::late::{LATE, has_moved_on};
use super::lookups;
use super::outbox::Outbox;
use super::own_consumers::restricted;
use super::probe::probe;
use super::quotas;
use super::republish::{Republisher, Undelivered, topics_of};
use super::visible::filter_answer;
use super::workers::Workers;
use crate::host::{self, HashMap};

/// The memory of one client's open requests. Further requests are declined, and the client repeats them.
const WINDOW_BYTES: usize = 16 << 20;

const MAX_OPEN: usize = WINDOW_BYTES / REQUEST_OVERHEAD;

/// Bytes of memory charged for each write of a series in addition to its size.
const WRITE_OVERHEAD: usize = 512;

/// The pages of one reader that are on their way from another node.
const MAX_PAGES_AHEAD: u8 = 16;

/// How long each step of a requeue may take.
const REQUEUE_TIME: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Open {
    id: u64,
    request: Request,
    /// How many pages may follow the one that `request` fetches.
    further_pages: u8,
    entries: Bytes,
    /// One for each write that stores messages.
    summaries: Vec<Summary>,
    received: Instant,
    /// The version of the permissions that allowed it.
    generation: u64,
    /// Its share of the client's window and of the node's queue memory.
    _memory: (Reservation, Reservation),
}

#[derive(Debug)]
enum Event {
    /// With the fence behind the earlier plain publishes that it must not overtake.
    Request(Box<Open>, Option<Fence>),
    PermissionsChanged,
    /// The client has closed, and will not reconnect.
    Closed,
    /// The client goes on at another node.
    Moved,
}

/// The stream requests of one connection. Dropping it gives the messages of the client's workers to other workers.
#[derive(Debug)]
pub struct StreamSession {
    events: mpsc::Sender<Event>,
    outbox: Outbox,
    limits: EntryLimits,
    window: Arc<Budget>,
    budget: Arc<Budget>,
    undelivered: Arc<Undelivered>,
}

impl StreamSession {
    pub(super) fn start(
        context: &Arc<Context>,
        client: ClientId,
        permit: Permit,
        outgoing: Arc<Outgoing>,
        limits: EntryLimits,
        features: Features,
    ) -> Self {
        let (events, received) = mpsc::channel(MAX_OPEN);
        let (answers, answered) = answer_queue(MAX_OPEN);
        let deferred = context.local.metrics.deferred.clone();
        let outbox = Outbox::new(outgoing, Arc::clone(&context.budget), deferred);
        let room = if features.contains(Features::LARGE_PAYLOADS) { context.budget.limit() / 2 } else { 0 };
        let undelivered = Arc::default();
        let task = Task {
            context: Arc::clone(context),
            client,
            session: host::random(),
            checked: permit.permissions(),
            is_narrowed: false,
            permit,
            outbox: outbox.clone(),
            republisher: Republisher::new(&context.pubsub, client.peer).in_order_with(client.instance, &undelivered),
            doubts: Doubts::default(),
            answers,
            answered,
            open: HashMap::default(),
            waiting: WaitingWrites::new(),
            last_errand: 0,
            workers: Workers::default(),
            has_written: false,
            backup: OpenBackup::default(),
            max_payload: room.max(MAX_PAYLOAD),
            reads_arrays: features.contains(Features::ARRAYS),
        };
        tokio::spawn(context.stopped.clone().run_until_cancelled_owned(task.run(received)));
        Self {
            events,
            outbox,
            limits: limits.for_streams(),
            window: Arc::new(Budget::new(WINDOW_BYTES)),
            budget: Arc::clone(&context.budget),
            undelivered,
        }
    }

    /// Whether a client may import messages above the node's limit. Its frames then take that much memory.
    pub fn imports_any_size(permit: &Permit) -> bool {
        Gate::new(permit).allows(Row::Store, Target::REALM)
    }

    /// The topics on which a stream frame stores messages. None if it is malformed.
    pub fn written_topics(body: &[u8]) -> Vec<String> {
        let Ok((_, request, _)) = stream::decode(body) else { return Vec::new() };
        written_topics(&request).map(str::to_owned).collect()
    }

    /// Call it before the client's `publisher` gets a run. The run then follows the stored messages on its topics.
    #[inline]
    pub fn go_before(&self, run: &Run, publisher: &mut Publisher) {
        self.undelivered.take(run, |fence| publisher.wait_behind(fence));
    }

    /// Handles the body of a stream frame. Its messages follow the runs that the client's `publisher` has got. Never waits.
    ///
    /// # Errors
    /// The frame is malformed, so the connection has to be closed.
    pub fn frame(&self, body: &[u8], publisher: Option<&mut Publisher>, received: Instant) -> Result<(), Refusal> {
        let (id, request, entries) = stream::decode(body)?;
        let summaries = match entry_summaries(&request, entries, &self.limits) {
            // After a reconnect, the client repeats messages that its previous node allowed.
            Err(error @ DecodeError::TooLarge { .. }) => {
                self.outbox.send(id, &Response::NotExecuted(Rejection::Invalid(error.to_string())), Bytes::new());
                return Ok(());
            }
            summaries => summaries?,
        };
        // A transaction has a limit of its own, and is refused beyond it.
        if body.len() - entries.len() > MAX_REQUEST_HEAD && !matches!(request, Request::Write(_, Operation::Commit(_)))
        {
            return Err(Refusal::Protocol("the head of a stream request is too large".to_owned()));
        }
        let (request, further_pages) = match request {
            Request::FetchPages(fetch, pages) => (Request::Fetch(fetch), pages.saturating_sub(1)),
            other => (other, 0),
        };
        let cost = body.len() + REQUEST_OVERHEAD + summaries.len().saturating_sub(1) * WRITE_OVERHEAD;
        // The largest message must fit beside the requests that wait for messages.
        let share = cost.min(WINDOW_BYTES / 2);
        let queued = self.window.try_reserve(share).zip(self.budget.try_reserve(cost)).is_some_and(|memory| {
            let publisher = publisher.filter(|_| !summaries.is_empty());
            let fence = publisher.and_then(|publisher| publisher.fence_for(written_topics(&request)));
            let entries = Bytes::copy_from_slice(entries);
            let open =
                Open { id, request, further_pages, entries, summaries, received, generation: 0, _memory: memory };
            self.events.try_send(Event::Request(Box::new(open), fence)).is_ok()
        });
        if !queued {
            self.outbox.defer(id);
        }
        Ok(())
    }

    /// Ends the waiting reads that are no longer allowed. Each response is checked in any case.
    pub fn permissions_changed(&self) {
        let _full = self.events.try_send(Event::PermissionsChanged);
    }

    /// Ends the session of a client that goes on at another node. Its workers keep their messages.
    pub fn moved(self) {
        let _full = self.events.try_send(Event::Moved);
    }

    /// Ends the session of a client that will not reconnect.
    pub fn close(self) {
        let _full = self.events.try_send(Event::Closed);
    }
}

fn written_topics(request: &Request) -> impl Iterator<Item = &str> + Clone {
    let (single, series) = match request {
        Request::Write(_, operation) => (Some(operation), &[][..]),
        Request::Series(series) => (None, &series.writes[..]),
        _ => (None, &[][..]),
    };
    single.into_iter().chain(series.iter().map(|(operation, _)| operation)).flat_map(topics_of)
}

/// Validates the entries of a request. The state trusts an append's description of them.
fn entry_summaries(request: &Request, entries: &[u8], limits: &EntryLimits) -> Result<Vec<Summary>, DecodeError> {
    match request {
        Request::Write(_, operation @ (Operation::Append(_) | Operation::Put(..) | Operation::PutSchedule(..))) => {
            Ok(vec![run_summary(operation, entries, limits)?])
        }
        Request::Write(_, Operation::Commit(transaction)) if !entries.is_empty() => {
            let summary = entry::validate(entries, limits)?;
            let mismatch = DecodeError::Invalid { field: "transaction", problem: "does not match its entries" };
            transaction.describes(entries).then(|| vec![summary]).ok_or(mismatch)
        }
        Request::Series(series) if series.is_valid(entries.len()) => {
            series.parts().map(|(operation, at)| run_summary(operation, &entries[at], limits)).collect()
        }
        Request::Series(_) => {
            Err(DecodeError::Invalid { field: "series", problem: "does not match its entries or limits" })
        }
        Request::Write(_, Operation::Import(import)) if import.message.is_some() => {
            // Only the size of its frames holds a client to the node's limit here.
            match entry::validate(entries, &EntryLimits::STORED)?.messages {
                1 => Ok(Vec::new()),
                _ => Err(DecodeError::Invalid { field: "import", problem: "must have one entry" }),
            }
        }
        _ if entries.is_empty() || *request == Request::Store => Ok(Vec::new()),
        _ => Err(DecodeError::Trailing(entries.len())),
    }
}

fn run_summary(operation: &Operation, entries: &[u8], limits: &EntryLimits) -> Result<Summary, DecodeError> {
    let is_put = matches!(operation, Operation::Put(..));
    let summary = entry::validate(entries, limits)?;
    let is_described = operation.append().is_some_and(|append| {
        (summary.messages, summary.any_id) == (append.messages as usize, append.any_id)
            && (summary.messages == 1 || (!append.any_id && append.if_revision.is_none() && !is_put))
            && (!append.delete || is_put || entries.len() == entry::FIXED_LEN)
    });
    is_described
        .then_some(summary)
        .ok_or(DecodeError::Invalid { field: "append", problem: "does not match its entries" })
}

struct Task {
    context: Arc<Context>,
    client: ClientId,
    session: u64,
    permit: Permit,
    /// The permissions at their last change.
    checked: Arc<Permissions>,
    /// A new `deny` may hide what the client has read, and the client has not been told.
    is_narrowed: bool,
    outbox: Outbox,
    republisher: Republisher,
    doubts: Doubts,
    answers: mpsc::Sender<(u64, Answer)>,
    answered: mpsc::Receiver<(u64, Answer)>,
    /// By the number of the errand, because a client could reuse its ids.
    open: HashMap<u64, Box<Open>>,
    waiting: WaitingWrites<Box<Open>>,
    last_errand: u64,
    workers: Workers,
    has_written: bool,
    backup: OpenBackup,
    /// The largest message that the client takes, and for which this node can have memory.
    max_payload: usize,
    reads_arrays: bool,
}

impl Task {
    async fn run(mut self, mut events: mpsc::Receiver<Event>) {
        let closed = loop {
            tokio::select! {
                biased;
                Some((errand, answer)) = self.answered.recv() => self.answer(errand, answer),
                () = self.republisher.advance(), if self.republisher.is_blocked() => {}
                Some(turn) = self.waiting.next(self.context.pubsub.intake()) => self.take_turn(turn),
                event = events.recv() => match event {
                    Some(Event::Request(open, fence)) => self.pace(open, fence),
                    Some(Event::PermissionsChanged) => self.recheck(),
                    Some(Event::Moved) => self.workers.clear(),
                    Some(Event::Closed) => break true,
                    None => break false,
                },
            }
        };
        let _timed_out = tokio::time::timeout(CLEANUP_TIME, self.clean_up(closed)).await;
    }

    /// A write also waits behind earlier ones, which keeps their order. Reads pass.
    fn pace(&mut self, open: Box<Open>, fence: Option<Fence>) {
        let wait = match open.entries.len() {
            0 => Ok(Duration::ZERO),
            bytes => self.permit.pace(bytes, open.received),
        };
        let is_behind = !self.waiting.is_empty() && matches!(open.request, Request::Write(..) | Request::Series(_));

        match wait {
            Ok(wait) if wait.is_zero() && !is_behind && fence.is_none() => self.request(open),
            Ok(wait) => {
                let due = open.received + wait;
                self.waiting.push(open, due, fence);
            }
            Err(over) => self.outbox.send(open.id, &Response::NotExecuted(over.into()), Bytes::new()),
        }
    }

    fn take_turn(&mut self, turn: Turn<Box<Open>>) {
        match turn {
            Turn::Go(open) => self.request(open),
            Turn::Stalled(open) => {
                let response = Response::unavailable("the client's earlier messages wait for the store");
                self.outbox.send(open.id, &response, Bytes::new());
            }
        }
    }

    fn request(&mut self, mut open: Box<Open>) {
        open.generation = self.permit.generation();
        if let Err(rejection) = Gate::new(&self.permit).restricted().request(&open.request) {
            return self.outbox.send(open.id, &Response::NotExecuted(rejection), Bytes::new());
        }
        // Each reader lists its stream at intervals, and any client repeats a request that is declined.
        if self.is_narrowed && matches!(open.request, Request::List(_)) && open.request != Request::probe() {
            self.is_narrowed = false;
            return self.outbox.send(open.id, &Response::NotExecuted(Rejection::permissions_changed()), Bytes::new());
        }
        self.workers.note(&open.request);
        self.last_errand += 1;
        let (request, entries, reply) =
            (open.request.clone(), open.entries.clone(), Reply::new(self.last_errand, &self.answers));
        let pages = open.further_pages.saturating_add(1).min(MAX_PAGES_AHEAD);
        self.open.insert(self.last_errand, open);
        let log = || self.context.local.log.clone();
        let errand = match request {
            Request::Write(sequence, operation) => {
                let client = self.client;
                let session = self.session;
                let item = move |operation| Item::Write { client, session, sequence, operation };

                if lookups::is_needed(Gate::new(&self.permit).restricted(), &operation) {
                    // The log declines the writes that overtake this one, and the client repeats them.
                    let context = Arc::clone(&self.context);
                    let permit = self.permit.clone();
                    return reply.spawn(async move {
                        lookups::propose(Gate::new(&permit).restricted(), operation, &context.router, item).await
                    });
                }

                let item = item(operation).with_owner(|| self.context.local.owner(&self.permit));
                Errand::Propose(quotas::charged(&self.permit, item))
            }
            Request::Series(series) => {
                Errand::Propose(Item::Series { client: self.client, session: self.session, series })
            }
            // Asking this node's replica for each page costs no round trip, and reads none that finds no room.
            Request::Fetch(fetch) if pages > 1 && !self.context.local.has_replica() && !self.outbox.has_backlog() => {
                Errand::Read(Request::FetchPages(fetch, pages))
            }
            Request::Pull(pull) => Errand::Propose(Item::Pull(pull)),
            Request::Prepare { replicas, without, .. } => {
                let context = Arc::clone(&self.context);
                let permit = self.permit.clone();
                return reply.spawn(async move { lookups::prepare(&context, &permit, replicas, &without).await });
            }
            Request::Requeue { stream_id, seq } | Request::Republish { stream_id, seq } => {
                let is_for_all = matches!(request, Request::Republish { .. });
                return reply.spawn(requeue(StoreClient::new(self.caller(), REQUEUE_TIME), stream_id, seq, is_for_all));
            }
            Request::CopyHealth(stream) => return reply.spawn(self.caller().copy_health(stream)),
            Request::Backup { part } => return reply.spawn(self.backup.clone().part(self.caller(), part)),
            Request::Store => {
                let log = log();
                return reply.spawn(async move { Ok(Answer::new(Response::Done, log.manage(&entries).await?.into())) });
            }
            Request::List(_) if request == Request::probe() => return reply.spawn(probe(Arc::clone(&self.context))),
            read => Errand::Read(read),
        };
        self.context.router.send(restricted(&self.permit, errand), entries, reply);
    }

    fn caller(&self) -> Caller {
        let context = Arc::clone(&self.context);
        Caller {
            context,
            peer: self.client.peer,
            permit: self.permit.clone(),
            is_jetstream: false,
            reads_arrays: self.reads_arrays,
        }
    }

    fn answer(&mut self, errand: u64, mut answer: Answer) {
        let Some(mut open) = self.open.remove(&errand) else { return };
        Gate::new(&self.permit).note_response(&answer.response, |gate| gate.request(&open.request));
        let allowed =
            still_allowed(&self.permit, &open).and_then(|()| filter_answer(&self.permit, &open.request, &mut answer));
        let mut is_cut = false;
        let answer = match allowed {
            Ok(None) => {
                is_cut = self.convert_arrays(&open.request, &mut answer);
                self.without_large(&open.request, answer)
            }
            Ok(Some(further)) => {
                open.request = further;
                return self.request(open);
            }
            Err(rejection) => rejection.into(),
        };
        if matches!(open.request, Request::Write(..) | Request::Series(_)) {
            // The client's next message follows the response, and must find these ones passed on.
            self.conclude(&open, answer.response.clone());
            return self.outbox.send(open.id, &answer.response, answer.entries);
        }

        let is_sent = self.outbox.try_send(open.id, &answer.response, answer.entries);
        if let (Request::Fetch(fetch), Response::Page(page)) = (&mut open.request, &answer.response)
            && is_sent
            && !page.at_end
            && open.further_pages > 0
        {
            // The pages that are on their way would not continue one that was cut.
            if is_cut || (self.outbox.has_backlog() && !answer.is_interim) {
                return self.outbox.send(open.id, &Response::Done, Bytes::new());
            }

            fetch.from = page.next;
            fetch.wait = false;
            open.further_pages -= 1;
            if answer.is_interim {
                self.open.insert(errand, open);
                return;
            }
            self.request(open);
        }
    }

    fn conclude(&mut self, open: &Open, response: Response) {
        let now = clock::now();
        let took = now.saturating_duration_since(open.received);
        let mut stored = 0;
        match &open.request {
            Request::Write(sequence, operation) => {
                self.doubts.note(sequence.number, operation, &response);
                let run = open.summaries.first().map(|summary| (open.entries.clone(), *summary));
                stored = self.finish_write(operation, response, run, took, now);
            }
            Request::Series(series) => {
                let responses = response.for_each_of(series.writes.len());
                let parts = series.parts().zip(responses).zip(&open.summaries);
                for (index, (((operation, at), response), summary)) in (0..).zip(parts) {
                    self.doubts.note(series.first.number.saturating_add(index), operation, &response);
                    // A subscriber's queue counts only the run, so that must not keep the whole series in memory.
                    let run = (Bytes::copy_from_slice(&open.entries[at]), *summary);
                    stored += self.finish_write(operation, response, Some(run), took, now);
                }
            }
            _ => {}
        }

        if stored > 0 {
            self.context.local.metrics.durable.observe(took, stored);
        }
        if self.doubts.is_full() {
            self.report_doubts();
        }
    }

    fn report_doubts(&mut self) {
        self.republisher.report_gaps(self.doubts.take().iter().map(String::as_str));
    }

    /// Returns the number of messages that the write has stored.
    fn finish_write(
        &mut self,
        operation: &Operation,
        response: Response,
        run: Option<(Bytes, Summary)>,
        took: Duration,
        now: Instant,
    ) -> u64 {
        self.context.local.metrics.failures.note_response(&response);
        quotas::note_response(&self.permit, &response);
        self.has_written |= !matches!(response, Response::NotExecuted(_));

        match (operation, response, run) {
            (Operation::Commit(_), Response::Committed(committed), Some((entries, _)))
                if committed.session == self.session =>
            {
                self.hold_if_late(took);
                self.republisher.publish_write(operation, &Response::Committed(committed), entries, now)
            }
            (
                Operation::Append(append) | Operation::Put(append, _),
                Response::Appended(stored),
                Some((entries, summary)),
            ) => {
                let is_import = matches!(operation, Operation::Put(_, put) if put.original.is_some());
                if stored.session == self.session && !stored.duplicate && !is_import {
                    self.hold_if_late(took);
                    self.republisher.publish(append, stored, entries, summary, now);
                }
                stored.messages.into()
            }
            (Operation::Release { worker, .. }, Response::Done | Response::Rejected(_), _) => {
                self.workers.remove(worker);
                0
            }
            _ => 0,
        }
    }

    /// Only after a message that this session has stored. Before, the log would name the client's previous session.
    fn hold_if_late(&mut self, took: Duration) {
        if took >= LATE {
            self.republisher.hold_until(has_moved_on(self.caller(), self.client, self.session));
        }
    }

    /// A reader gets a gap in place of a message that is too large for it. A worker fails it, so that another may get it.
    fn without_large(&self, request: &Request, mut answer: Answer) -> Answer {
        for run in large::withhold(&mut answer, self.max_payload) {
            let seq = run.first_seq;
            let error = format!(
                "message {seq} is above the {} bytes that this client and its node's limits.queue_memory allow",
                self.max_payload
            );
            match reader_of(request).miss(self.client.peer, seq, error) {
                Ok(failure) => failure.into_iter().for_each(|errand| self.send_unheard(errand)),
                Err(rejection) => return rejection.into(),
            }
        }
        answer
    }

    /// Gives JSON to a client that reads no arrays. Returns whether the page now ends earlier.
    fn convert_arrays(&self, request: &Request, answer: &mut Answer) -> bool {
        if self.reads_arrays || !arrays::has_arrays(answer) {
            return false;
        }

        let bytes = self.max_payload.min(MAX_STORED_PAYLOAD);
        let room = Room { bytes, may_end_early: matches!(request, Request::Fetch(_)) };
        arrays::page_as_json(answer, (&reader_of(request), self.client.peer), room, |errand| self.send_unheard(errand))
    }

    fn send_unheard(&self, errand: Errand) {
        self.context.router.send(errand, Bytes::new(), Reply::unheard());
    }

    fn recheck(&mut self) {
        // Any other loss of a permission refuses the reads that it affects.
        let earlier = std::mem::replace(&mut self.checked, self.permit.permissions());
        let has_denies = self.checked.denied(Verb::Read).chain(self.checked.denied(Verb::Subscribe)).next().is_some();
        self.is_narrowed |= has_denies && !self.checked.includes(&earlier);

        for (errand, open) in std::mem::take(&mut self.open) {
            let Err(rejection) = still_allowed(&self.permit, &open) else {
                self.open.insert(errand, open);
                continue;
            };
            self.outbox.send(open.id, &Response::NotExecuted(rejection), Bytes::new());
            if let Request::Pull(pull) = open.request {
                let release = self.release(pull.worker, pull.consumer);
                self.context.router.send(Errand::Propose(release), Bytes::new(), Reply::new(0, &self.answers));
            }
        }
    }

    const fn release(&self, worker: u64, consumer: ConsumerRef) -> Item {
        Item::Unnumbered(self.client.peer, Operation::Release { consumer, worker, failed: false })
    }

    /// Waits for the open writes, so that their messages reach ordinary subscribers. Then releases the client's workers.
    async fn clean_up(&mut self, closed: bool) {
        self.waiting.drop_paced();
        while let Some(turn) = self.waiting.next(self.context.pubsub.intake()).await {
            self.take_turn(turn);
        }

        self.open.retain(|_, open| matches!(open.request, Request::Write(..) | Request::Series(_)));
        while !self.open.is_empty()
            && let Some((errand, answer)) = self.answered.recv().await
        {
            self.answer(errand, answer);
        }
        self.report_doubts();

        self.answered.close();
        // The queued pages hold read slots.
        while self.answered.try_recv().is_ok() {}
        // A drain is not the workers' failure. They keep their messages, and acknowledge them after reconnecting.
        if !closed && self.context.local.log.is_draining() {
            self.workers.clear();
        }
        let endings = std::mem::take(&mut self.workers).endings(self.client.instance, closed);
        let items = endings.map(|ending| Item::Unnumbered(self.client.peer, ending));
        let items: Vec<_> = items.chain((closed && self.has_written).then_some(Item::Closed(self.client))).collect();
        let router = &self.context.router;
        let errands = items.into_iter().map(|item| restricted(&self.permit, Errand::Propose(item)));
        let endings = futures::future::join_all(errands.map(|errand| router.ask_until_applied(errand)));
        let messages = async {
            while self.republisher.is_blocked() {
                self.republisher.advance().await;
            }
        };
        tokio::join!(endings, messages);
    }
}

/// The SDKs look for no gap in the page of a scan.
fn reader_of(request: &Request) -> Reader {
    if matches!(request, Request::Scan(_)) { Reader::Lookup } else { Reader::of(request) }
}

/// Answers with the number of letters that it has removed.
async fn requeue(store: StoreClient, stream_id: u64, seq: u64, is_for_all: bool) -> Result<Answer, Rejection> {
    let letter = store.dead_letter(seq).await?.filter(|letter| letter.stream_id() == stream_id);
    let Some(letter) = letter else { return Ok(Response::Purged { messages: 0, next: None }.into()) };

    match letter.requeue(is_for_all).await {
        Ok((_, place)) => Ok(Response::Purged { messages: place.messages.into(), next: None }.into()),
        Err(AppendError::Refused(rejection)) => Err(rejection),
        Err(AppendError::Replaced | AppendError::Unknown) => Ok(Response::Interrupted.into()),
    }
}

/// Checks a read again if the permissions have changed since it arrived.
fn still_allowed(permit: &Permit, open: &Open) -> Result<(), Rejection> {
    let is_read = matches!(
        open.request,
        Request::Fetch(_)
            | Request::Pull(_)
            | Request::Get { .. }
            | Request::Select(..)
            | Request::Topics(..)
            | Request::Latest(_)
            | Request::Keys(..)
            | Request::Scan(_)
            | Request::Jobs(_)
    );
    if is_read && open.generation != permit.generation() {
        Gate::new(permit).restricted().request(&open.request)
    } else {
        Ok(())
    }
}
