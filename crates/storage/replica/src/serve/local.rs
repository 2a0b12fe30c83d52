//! This node's copy of the state, and the requests that wait for it to change.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::{Mutex, MutexGuard, RwLock};
use sinew_access::{Access, Permit};
use sinew_pubsub::PubSub;
use sinew_stream::{Item, Outcome, State};
use sinew_wire::stream::{Breach, Rejection, Response, ScheduleOwner, Written};
use tokio::sync::{Semaphore, oneshot, watch};

use super::advisories::Advisories;
use super::deletes::{hides_delete, kind_of};
use super::errand::Reply;
use super::lanes::turn_of;
use super::logins::Logins;
use super::metrics::StreamMetrics;
use super::open_changes::{CHANGED, OpenChange, Seen, changed_by};
use super::read_ahead::ReadAhead;
use super::redefined::Redefined;
use super::signals::Signals;
use crate::error::LogError;
use crate::host::{self, HashMap};
use crate::log::Log;
use crate::machine::Batch;
use crate::proposals::{Proposal, Turn};
use crate::shared::View;
use crate::tables::Failure;

/// How long a fetch or a pull waits for messages. It bounds the life of a request that its client has abandoned.
pub(super) const POLL_TIME: Duration = Duration::from_secs(10);

/// Pages that are read from the log at once. A large message takes a slot per MiB. Further reads wait.
pub(super) const READ_SLOTS: usize = 64;

/// Receives the outcome of a proposed item.
#[derive(Debug)]
enum Waiter {
    Reply(Reply),
    Task(oneshot::Sender<Outcome>),
}

/// The proposed items, by ticket. The log's limit on uncommitted bytes bounds them.
#[derive(Debug, Default)]
struct Proposed {
    waiters: HashMap<u64, Waiter>,
    changes: BTreeMap<u64, OpenChange>,
    /// Starts at a random number, so that the items of other leaders have other tickets.
    last_ticket: u64,
    /// The term in which they were proposed.
    term: u64,
    buffer: BytesMut,
}

#[derive(Debug)]
pub(super) struct Local {
    pub(super) log: Log,
    pub(super) view: watch::Receiver<View>,
    pub(super) state: RwLock<State>,
    pub(super) failure: Failure,
    pub(super) metrics: StreamMetrics,
    pub(super) read_slots: Arc<Semaphore>,
    pub(super) read_ahead: ReadAhead,
    /// The version of the catalog. It also changes with the leader.
    pub(super) topics_changed: watch::Sender<u64>,
    /// Like `topics_changed`, but also without a replica.
    pub(super) topics_learned: watch::Sender<()>,
    pub(super) redefined_for_capture: Redefined,
    pub(super) redefined_for_catalog: Redefined,
    /// It is set before the node admits a client.
    pub(super) logins: OnceLock<Logins>,
    advisories: Advisories,
    proposed: Mutex<Proposed>,
    /// By the id of the stream.
    changes: Signals<u64>,
    /// By the id of the stream and the name of the consumer.
    pub(super) consumer_changes: Signals<(u64, Arc<str>)>,
}

fn set_voters(response: &mut Response, voters: u8) {
    match response {
        Response::Appended(appended) => appended.voters = voters,
        Response::Committed(committed) => committed.voters = voters,
        Response::Series(each) => {
            for written in each {
                if let Written::Appended(appended) = written {
                    appended.voters = voters;
                }
            }
        }
        _ => {}
    }
}

impl Local {
    pub(super) fn new(log: Log, pubsub: &PubSub) -> Self {
        Self {
            advisories: Advisories::new(pubsub, log.node()),
            view: log.view(),
            log,
            state: RwLock::default(),
            failure: Failure::default(),
            metrics: StreamMetrics { losses: Arc::clone(pubsub.intake().losses()), ..StreamMetrics::default() },
            read_slots: Arc::new(Semaphore::new(READ_SLOTS)),
            read_ahead: ReadAhead::default(),
            topics_changed: watch::Sender::new(host::random()),
            topics_learned: watch::Sender::default(),
            redefined_for_capture: Redefined::default(),
            redefined_for_catalog: Redefined::default(),
            logins: OnceLock::new(),
            proposed: Mutex::new(Proposed { last_ticket: host::random(), ..Proposed::default() }),
            changes: Signals::new(),
            consumer_changes: Signals::new(),
        }
    }

    pub(super) fn is_leading(&self) -> bool {
        self.view.borrow().leading
    }

    /// The date on which the replicas agree, if this node leads.
    pub(super) fn date(&self) -> u64 {
        let time = self.log.time();
        self.state.read().date_at(time)
    }

    /// The node's access list, once it is known.
    pub(super) fn access(&self) -> Option<Arc<Access>> {
        self.logins.get().map(|logins| logins.access.load())
    }

    /// What a schedule records of the client that sets it.
    pub(super) fn owner(&self, permit: &Permit) -> Option<ScheduleOwner> {
        self.access()?.owner(&permit.permissions())
    }

    pub(super) fn has_replica(&self) -> bool {
        matches!(*self.view.borrow(), View { replica: true, paused: false, .. })
    }

    /// Reads from the state's tables.
    pub(super) fn checked<T>(&self, read: impl FnOnce(&State) -> Result<T, Rejection>) -> Result<T, Rejection> {
        let state = self.state.read();
        let result = read(&state);
        self.failure.check()?;
        result
    }

    /// Proposes an item, and answers with its outcome.
    pub(super) fn propose_for(&self, item: &Item, entries: &[u8], reply: Reply) {
        let mut proposed = self.proposed.lock();
        let mut submitted = self.submit(&mut proposed, item, entries, kind_of(item, entries), turn_of(item));

        // Reading the tables is worth it only on full disks. The state must not be locked after the proposed items.
        if matches!(submitted, Err(LogError::DiskFull))
            && let Some(operation) = item.operation()
            && MutexGuard::unlocked(&mut proposed, || self.state.read().needs_no_space(operation, entries))
        {
            submitted = self.submit(&mut proposed, item, entries, Proposal::Control, turn_of(item));
        }

        match submitted {
            Ok(ticket) => drop(proposed.waiters.insert(ticket, Waiter::Reply(reply))),
            // After this answer, writers send the writes of a series one by one.
            Err(LogError::DiskFull) if hides_delete(item, entries) => {
                reply.send(Response::NotExecuted(Breach::Format.into()));
            }
            Err(error) => reply.send(Response::NotExecuted(error.into())),
        }
    }

    /// Proposes an item. The receiver fails if this node stops leading before the item is applied.
    pub(super) fn propose(&self, item: &Item, entries: &[u8]) -> Result<oneshot::Receiver<Outcome>, LogError> {
        self.propose_in(turn_of(item), item, entries)
    }

    /// Like [`Local::propose`], in a lane that the item does not show.
    pub(super) fn propose_in(
        &self,
        turn: Turn,
        item: &Item,
        entries: &[u8],
    ) -> Result<oneshot::Receiver<Outcome>, LogError> {
        let (mut proposed, (sender, outcome)) = (self.proposed.lock(), oneshot::channel());
        let ticket = self.submit(&mut proposed, item, entries, kind_of(item, entries), turn)?;
        proposed.waiters.insert(ticket, Waiter::Task(sender));
        Ok(outcome)
    }

    /// Like [`Local::propose`], if the stream will still be as `seen` when the item is applied.
    pub(super) fn propose_if(&self, item: &Item, seen: &Seen) -> Result<oneshot::Receiver<Outcome>, Rejection> {
        // While both are locked, each earlier change is in the state or still open.
        let state = self.state.read();
        let mut proposed = self.proposed.lock();
        if !self.check_term(&mut proposed) {
            return Err(LogError::NotLeader.into());
        }

        if proposed.changes.values().any(|open| open.stream == seen.name) || !seen.is_current(&state) {
            tracing::debug!(stream = seen.name, "declined a change that was checked against other settings");
            return Err(Rejection::Unavailable(CHANGED.to_owned()));
        }

        let turn = turn_of(item);
        let change = OpenChange { stream: seen.name.clone(), guarded: Some(turn.lane) };
        let ticket = self.submit(&mut proposed, item, &[], kind_of(item, &[]), turn)?;

        let (sender, outcome) = oneshot::channel();
        proposed.changes.insert(ticket, change);
        proposed.waiters.insert(ticket, Waiter::Task(sender));
        Ok(outcome)
    }

    fn submit(
        &self,
        proposed: &mut Proposed,
        item: &Item,
        entries: &[u8],
        kind: Proposal,
        mut turn: Turn,
    ) -> Result<u64, LogError> {
        if !self.check_term(proposed) {
            return Err(LogError::NotLeader);
        }

        let changed = changed_by(item);
        if let Some(stream) = changed {
            let guarded = proposed.changes.values().filter(|open| open.stream == stream).find_map(|open| open.guarded);
            turn.after = guarded.filter(|lane| *lane != turn.lane);
        }

        proposed.last_ticket = proposed.last_ticket.wrapping_add(1);
        proposed.buffer.clear();
        item.encode(proposed.last_ticket, entries, &mut proposed.buffer);
        self.log.propose(&proposed.buffer, kind, turn)?;

        if let Some(stream) = changed {
            proposed.changes.insert(proposed.last_ticket, OpenChange { stream: stream.to_owned(), guarded: None });
        }
        Ok(proposed.last_ticket)
    }

    /// Interrupts the items of a term that this node no longer leads. Returns whether it leads now.
    fn check_term(&self, proposed: &mut Proposed) -> bool {
        let View { term, leading, .. } = *self.view.borrow();
        if std::mem::replace(&mut proposed.term, term) != term || !leading {
            proposed.waiters.clear();
            proposed.changes.clear();
        }
        leading
    }

    pub(super) fn apply(&self, batch: &Batch) -> Result<(), LogError> {
        let mut state = self.state.write();
        let effects = state.apply(batch.index, batch.time, &batch.data);
        if let Some(effects) = effects.as_ref().ok().filter(|effects| !effects.redefined.is_empty()) {
            self.redefined_for_capture.add(&effects.redefined);
            self.redefined_for_catalog.add(&effects.redefined);
        }
        drop(state);

        self.failure.check()?;
        let effects = effects.map_err(|error| LogError::Refused(error.to_string()))?;
        self.metrics.stored.inc_by(effects.stored);
        if !effects.redefined.is_empty() {
            self.note_new_topics();
        }
        if self.is_leading() {
            for exhausted in &effects.exhausted {
                let date = self.state.read().calendar().date(batch.time);
                self.advisories.publish(exhausted, date);
            }
        }
        let voters = self.view.borrow().voters;
        let mut proposed = self.proposed.lock();
        for (ticket, mut outcome) in effects.outcomes {
            if let Outcome::Response(response) = &mut outcome {
                set_voters(response, voters);
            }
            proposed.changes.remove(&ticket);
            match (proposed.waiters.remove(&ticket), outcome) {
                (Some(Waiter::Reply(reply)), Outcome::Response(response)) => reply.send(response),
                (Some(Waiter::Task(task)), outcome) => drop(task.send(outcome)),
                _ => {}
            }
        }
        drop(proposed);
        effects.changed.into_iter().for_each(|stream| self.wake(stream));
        effects.consumers.iter().for_each(|consumer| self.consumer_changes.wake(consumer));
        Ok(())
    }

    /// Puts another state in the place of this one.
    pub(super) fn replace_state(&self, new: State) {
        let mut state = self.state.write();
        *state = new;
        self.redefined_for_capture.add_all();
        self.redefined_for_catalog.add_all();
    }

    /// Makes all waiting requests check the state and this node's role again.
    pub(super) fn wake_all(&self) {
        self.check_term(&mut self.proposed.lock());
        self.changes.wake_all();
        self.consumer_changes.wake_all();
        self.note_new_topics();
    }

    fn note_new_topics(&self) {
        self.topics_changed.send_modify(|version| *version = version.wrapping_add(1));
    }

    /// Makes all that waits for the changes of some stream look again.
    pub(super) fn wake_streams(&self) {
        self.changes.wake_all();
    }

    pub(super) fn wake(&self, stream: u64) {
        self.changes.wake(&stream);
    }

    /// Signals the changes of a stream after this call.
    pub(super) fn changes(&self, stream: u64) -> watch::Receiver<()> {
        self.changes.subscribe(stream)
    }
}
