//! Applies a batch of the log.

use std::sync::Arc;
use std::time::Duration;

use sinew_wire::PeerId;
use sinew_wire::stream::{Breach, Operation, Rejection, Response, ScheduleOwner, Sequence};

use crate::append::Block;
use crate::common::STEP;
use crate::item::{Account, ClientId, FormatError, Item, Owned, take_record};
use crate::lease_notes::Holder;
use crate::plain::part;
use crate::read::Selection;
use crate::run::Location;
use crate::state::State;
use crate::tally::Exhausted;
use crate::timetable::Row;

/// What a batch has done.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// The ticket and the outcome of each item, in order.
    pub outcomes: Vec<(u64, Outcome)>,
    /// The ids of the streams whose messages, consumers or settings may have changed.
    pub changed: Vec<u64>,
    /// The stream's id and the name of each consumer that may have changed, or has gone with its stream.
    pub consumers: Vec<(u64, Arc<str>)>,
    /// The names of the streams whose part of [`State::patterns`] or [`State::catalog`] may have changed or gone.
    pub redefined: Vec<String>,
    /// The number of messages stored.
    pub stored: u64,
    /// The messages that consumers with rules have given up.
    pub exhausted: Vec<Exhausted>,
}

/// The result of one item.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The response for the client.
    Response(Response),
    /// The messages that a pull has leased.
    Leased(Selection),
}

/// Removes the first item from `rest`, which is the end of a batch's `content`. Also returns its ticket and its entries.
pub(crate) fn take_item<'a>(
    batch: u64,
    content: &[u8],
    rest: &mut &'a [u8],
) -> Result<(u64, Item, Block<'a>), FormatError> {
    let (ticket, item, entries) = sinew_wire::stream::decode(take_record(rest)?)?;
    let offset = (content.len() - rest.len() - entries.len()) as u32;
    Ok((ticket, item, Block { entries, at: Location { batch, offset, len: entries.len() as u32 } }))
}

/// The size of all entries in a batch's `content`. `None` if it has data of users outside of them, namely the payload of
/// a schedule or the error of a job, or if it cannot be decoded.
pub fn entry_bytes(content: &[u8]) -> Option<u64> {
    let (mut rest, mut bytes) = (content, 0);
    while !rest.is_empty() {
        let (_, item, block) = take_item(0, content, &mut rest).ok()?;
        match item.operation() {
            Some(Operation::Fail { error, .. } | Operation::Report { error, .. }) if !error.is_empty() => return None,
            Some(operation) if operation.sets_schedule() => return None,
            _ => bytes += u64::from(block.at.len),
        }
    }
    Some(bytes)
}

impl State {
    /// Goes on removing the entries of removed streams from the tables, outside of a batch, as only a backup may. Returns
    /// whether some are left.
    pub fn empty_trash(&mut self) -> bool {
        self.trash.empty(4 * STEP, &mut *self.common.tables);
        !self.trash.is_empty()
    }

    /// Applies the batch with index `batch`, whose `content` is a sequence of encoded [`Item`]s.
    ///
    /// # Errors
    /// An item cannot be decoded. The state must not be used after that.
    pub fn apply(&mut self, batch: u64, time_ms: u64, content: &[u8]) -> Result<Effects, FormatError> {
        let previous = self.common.now;
        self.common.now = previous.max(time_ms);
        self.ids.outages.note_batch(previous, self.common.now, self.common.term.ends_before(batch));
        if self.common.has_incarnations {
            self.common.term.note_batch(batch, time_ms);
        }

        self.expire(STEP);
        let mut rest = content;
        let mut outcomes = Vec::new();
        while !rest.is_empty() {
            let (ticket, item, block) = take_item(batch, content, &mut rest)?;
            self.common.term.note_ticket(ticket);
            outcomes.push((ticket, self.apply_item(item, block)));
        }
        self.catch_up();
        Ok(Effects { outcomes, ..self.finish_batch() })
    }

    pub(crate) fn finish_batch(&mut self) -> Effects {
        self.reschedule();
        if self.common.excuses_outages {
            self.ids.plan_batch(self.common.now);
        }

        let topics_changed = std::mem::take(&mut self.topics_changed);
        let mut redefined = std::mem::take(&mut self.detached);
        let mut consumers = std::mem::take(&mut self.disturbed);
        for &id in &self.changed {
            let Some(stream) = self.streams.get_mut(&id) else { continue };
            debug_assert!(self.lookup.is_current(stream), "{} has changed without `reindex`", stream.config.name);
            redefined.extend(topics_changed.then(|| stream.config.name.clone()));
            consumers.extend(stream.consumers.take_changed().into_iter().map(|name| (id, name)));
        }

        Effects {
            outcomes: Vec::new(),
            consumers,
            changed: std::mem::take(&mut self.changed).into_iter().collect(),
            redefined: redefined.into_iter().collect(),
            stored: std::mem::take(&mut self.common.stored).0,
            exhausted: std::mem::take(&mut self.exhausted),
        }
    }

    fn apply_item(&mut self, item: Item, block: Block<'_>) -> Outcome {
        Outcome::Response(match item {
            Item::Write { client, session, sequence, operation } => {
                self.write(client, session, sequence, operation, block)
            }
            Item::Series { series, .. } if !series.is_valid(block.entries.len()) => {
                Response::NotExecuted(Rejection::Invalid("the series does not match its entries".to_owned()))
            }
            Item::Series { client, session, series } => {
                let responses = series.into_parts().map(|(sequence, operation, at)| {
                    self.write(client, session, sequence, operation, part(block, at.start, at.len())).into()
                });
                Response::Series(responses.collect())
            }
            Item::Charged { client, sequence, operation, account } => {
                sequence.and_then(|sequence| self.intercept(&client, sequence)).unwrap_or_else(|| {
                    let response = self.execute_charged(operation, *account, client.peer, block);
                    if let Some(sequence) = sequence {
                        self.clients.record(client, sequence, &response, self.common.now);
                    }
                    response
                })
            }
            Item::Owned(owned) => self.write_owned(*owned, block),
            Item::Plain { writer, number, runs } => self.write_plain(writer, number, &runs, None, block),
            Item::MarkedPlain { writer, number, runs, marks } => {
                self.write_plain(writer, number, &runs, Some(&marks), block)
            }
            Item::Marked(peer, mark, operation) => {
                self.with_mark(Some(mark), |state| state.execute(operation, peer, block))
            }
            Item::Unnumbered(peer, operation) => self.execute(operation, peer, block),
            Item::Pull(pull) if !self.has_rules() && pull.consumer.needs_rules() => {
                Response::Rejected(Breach::Format.into())
            }
            Item::Copy(peer, step) => self.copy(*step, peer, block).unwrap_or_else(Response::Rejected),
            Item::Pull(pull) => match self.check_workers(&pull.consumer.stream).and_then(|()| self.pull(&pull)) {
                Ok(selection) => return Outcome::Leased(selection),
                Err(rejection) => Response::Rejected(rejection),
            },
            Item::LeaseAhead(ahead) => match self.lease_ahead(&ahead) {
                Ok(selection) => return Outcome::Leased(selection),
                Err(rejection) => Response::Rejected(rejection),
            },
            Item::Recall(ahead) => self.recall(&ahead).map_or_else(Response::Rejected, |()| Response::Done),
            Item::Tick(tick) => self.tick(&tick, block).map_or_else(Response::Rejected, |()| Response::Done),
            Item::Clock(reading) => {
                self.note_clock(reading);
                Response::Done
            }
            Item::Closed(client) => {
                self.clients.close(client, self.common.now);
                Response::Done
            }
        })
    }

    fn write(
        &mut self,
        client: ClientId,
        session: u64,
        sequence: Sequence,
        operation: Operation,
        block: Block<'_>,
    ) -> Response {
        if let Some(response) = self.intercept(&client, sequence) {
            return response;
        }

        let mut response = self.execute(operation, client.peer, block);
        match &mut response {
            Response::Appended(appended) => appended.session = session,
            Response::Committed(committed) => committed.session = session,
            _ => {}
        }
        self.clients.record(client, sequence, &response, self.common.now);
        response
    }

    fn write_owned(&mut self, Owned { client, numbered, operation, owner }: Owned, block: Block<'_>) -> Response {
        if let Some(response) = numbered.and_then(|(_, sequence)| self.intercept(&client, sequence)) {
            return response;
        }

        let mut response = self.execute_owned(operation, client.peer, owner, block);
        if let Some((session, sequence)) = numbered {
            if let Response::Appended(appended) = &mut response {
                appended.session = session;
            }
            self.clients.record(client, sequence, &response, self.common.now);
        }
        response
    }

    fn execute_owned(
        &mut self,
        operation: Operation,
        peer: PeerId,
        owner: ScheduleOwner,
        block: Block<'_>,
    ) -> Response {
        let owner = Some(owner);
        let result = match operation {
            _ if !self.has_owners() => Err(Breach::Format.into()),
            Operation::Schedule { stream, name, schedule: Some(new) } => {
                self.set_schedule(&stream, Row { name, publisher: peer, schedule: *new, owner })
            }
            Operation::ImportState { stream, stream_id, state } => {
                self.import_state(&stream, stream_id, *state, peer, owner)
            }
            Operation::PutSchedule(append, change) => {
                let appended = self.put_schedule(append, *change, peer, owner, block);
                return appended.map_or_else(Response::Rejected, Response::Appended);
            }
            _ => Err(Rejection::Invalid("only a schedule can have an owner".to_owned())),
        };
        result.map_or_else(Response::Rejected, |()| Response::Done)
    }

    fn execute_charged(&mut self, operation: Operation, account: Account, peer: PeerId, block: Block<'_>) -> Response {
        let gain = match self.check_quotas(&operation, &account) {
            Ok(gain) => gain,
            Err(rejection) => return Response::Rejected(rejection),
        };

        let response = self.execute(operation, peer, block);
        if let Some(gain) = gain.filter(|_| response == Response::Done) {
            self.assign(gain, account.login);
        }
        response
    }

    pub(crate) fn execute(&mut self, operation: Operation, peer: PeerId, block: Block<'_>) -> Response {
        let result = match operation {
            // A leader of 0.1.1 proposes these, and refuses them when it applies them.
            operation if !self.has_rules() && operation.needs_rules() => Err(Breach::Format.into()),
            Operation::Append(append) => {
                return self.append(append, None, peer, block).map_or_else(Response::Rejected, Response::Appended);
            }
            Operation::Put(append, put) => {
                return self
                    .append(append, Some(&put), peer, block)
                    .map_or_else(Response::Rejected, Response::Appended);
            }
            Operation::Commit(transaction) => {
                return self.commit(&transaction, peer, block).map_or_else(Response::Rejected, Response::Committed);
            }
            Operation::Import(_) | Operation::Declare(..) | Operation::Pause(..) if !self.has_plain_writes() => {
                Err(Breach::Format.into())
            }
            Operation::Import(import) => {
                return self.import(*import, peer, block).map_or_else(Response::Rejected, Response::Appended);
            }
            Operation::ImportState { .. } if !self.has_whole_imports() => Err(Breach::Format.into()),
            Operation::ImportState { stream, stream_id, state } => {
                self.import_state(&stream, stream_id, *state, peer, None)
            }
            Operation::SetCopy { .. } if !self.has_copies() => Err(Breach::Format.into()),
            Operation::SetCopy { stream, direction } => self.set_copy(&stream, direction),
            Operation::SetReplies { .. } if !self.has_replies() => Err(Breach::Format.into()),
            Operation::SetReplies { stream, replies } => self.set_replies(&stream, replies),
            Operation::Define(definition) => self.define(*definition, None),
            Operation::Declare(definition, feed) => self.declare(*definition, *feed, block.at),
            Operation::DefineConsumer(consumer, definition) => self.define_consumer(&consumer, *definition, 0),
            Operation::Pause(consumer, definition, until) => self.define_consumer(&consumer, *definition, until),
            Operation::Schedule { .. } | Operation::PutSchedule(..) if !self.has_schedules() => {
                Err(Breach::Format.into())
            }
            Operation::Schedule { stream, name, schedule: Some(new) } => {
                self.set_schedule(&stream, Row { name, publisher: peer, schedule: *new, owner: None })
            }
            Operation::Schedule { stream, name, schedule: None } => {
                return self.unschedule(&stream, &name).unwrap_or_else(Response::Rejected);
            }
            Operation::PutSchedule(append, change) => {
                return self
                    .put_schedule(append, *change, peer, None, block)
                    .map_or_else(Response::Rejected, Response::Appended);
            }
            Operation::Dismiss(consumer) => self.dismiss(&consumer),
            Operation::Return { consumer, worker, seqs } => self.take_back(&consumer, worker, &seqs),
            Operation::Purge(purge) => return self.purge(purge, block.at.batch).unwrap_or_else(Response::Rejected),
            Operation::Clear(purge) => return self.clear(purge, block.at.batch).unwrap_or_else(Response::Rejected),
            Operation::Create(config) => self.create(config),
            Operation::Update(config) => self.update(config),
            Operation::Remove(name) => self.remove(&name),
            Operation::Consume { ack_wait: Some(wait), .. } if wait < Duration::from_millis(100) => {
                Err(Rejection::Invalid("ack-wait must be at least 100 ms".to_owned()))
            }
            Operation::Consume { max_deliveries: Some(0), .. } => {
                Err(Rejection::Invalid("max-deliveries must be at least 1".to_owned()))
            }
            Operation::Consume { consumer, filtered, start, ack_wait, max_deliveries } => self
                .add_consumer(&consumer, filtered, start)
                .and_then(|()| self.tune_consumer(&consumer, ack_wait, max_deliveries)),
            Operation::RemoveConsumer { stream, name } => self.remove_consumer(&stream, &name),
            Operation::Ack { consumer, worker, verdict, ranges } => self.ack(&consumer, worker, verdict, ranges, ""),
            Operation::Fail { .. } | Operation::Order(..) if !self.has_jobs() => Err(Breach::Format.into()),
            Operation::Fail { consumer, worker, seq, verdict, error } => {
                self.ack(&consumer, worker, verdict, vec![(seq, seq)], &error)
            }
            Operation::Renew { .. }
            | Operation::Report { .. }
            | Operation::Undo { .. }
            | Operation::Disconnect { .. }
            | Operation::Requeue { .. }
                if !self.has_leases() =>
            {
                Err(Breach::Format.into())
            }
            Operation::Renew { consumer, worker, deliveries } => {
                return self.renew(&consumer, worker, &deliveries).unwrap_or_else(Response::Rejected);
            }
            Operation::Report { consumer, worker, attempt, verdict, ranges, error } => {
                self.report(&consumer, Holder { worker, attempt }, verdict, ranges, &error)
            }
            Operation::Undo { consumer, worker, seq, attempt } => self.undo(&consumer, Holder { worker, attempt }, seq),
            Operation::Disconnect { consumer, worker, instance, last_write } => {
                let has_gone_on = self.clients.last_write(&ClientId { peer, instance }) > last_write;
                if has_gone_on { Ok(()) } else { self.release(&consumer, worker, true) }
            }
            Operation::Requeue { stream_id, seq } => {
                return self.requeue(stream_id, seq).map_or_else(Response::Rejected, Response::Appended);
            }
            Operation::Order(consumer, by) => self.set_order(&consumer, by),
            Operation::Release { consumer, worker, failed } => self.release(&consumer, worker, failed),
        };
        result.map_or_else(Response::Rejected, |()| Response::Done)
    }
}
