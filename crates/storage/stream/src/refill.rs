//! The last resort when the tables are lost, and the log can no longer be replayed from its start.
//!
//! The snapshot still has the streams and consumers. They are emptied, and get the messages of the batches that are
//! left. A batch does not say which numbers its messages got, so they get new ones. For the same reason,
//! acknowledgements and purges by number have no effect.

use std::sync::Arc;

use sinew_wire::PeerId;
use sinew_wire::stream::{
    Append, CopiedRun, CopyDirection, Import, ImportedState, Label, Operation, Part, Purge, Put, Response, Rollup,
    ScheduleOwner, Sequence, Series, StreamKind, Transaction, WhenFull,
};

use crate::append::Block;
use crate::apply::take_item;
use crate::clients::Clients;
use crate::common::Common;
use crate::copy_step::{CopyPage, CopyStep};
use crate::epochs::Epochs;
use crate::ids::Ids;
use crate::index::Index;
use crate::item::{ClientId, FormatError, Item, PlainRun};
use crate::key::Section;
use crate::marks;
use crate::open::OpenMessages;
use crate::pairs::Pairs;
use crate::plain::part;
use crate::state::State;
use crate::stream::Stream;
use crate::timetable::Row;

/// Fills a state anew. Give it the batches in their order.
#[derive(Debug)]
pub struct Refill {
    state: State,
    /// Finds the writes that are in the log twice.
    clients: Clients,
    /// The last batch that the snapshot includes, and its time.
    saved: u64,
    saved_time: u64,
    unbroken_from: u64,
    clock_ms: u64,
}

impl Refill {
    /// `state` is the snapshot of batch `saved`, with empty tables. No batch is missing from `unbroken_from` on.
    pub fn new(mut state: State, saved: u64, unbroken_from: u64, clock_ms: u64) -> Self {
        // The messages keep their times, so the log's time passes once more.
        let saved_time = std::mem::take(&mut state.common.now);
        let clock_ms = clock_ms.max(saved_time);

        state.streams.values_mut().for_each(|stream| stream.start_anew(clock_ms, &state.common));
        state.reindex_all();
        state.ids = Ids::default();
        state.common.runs = 0;
        state.common.keys = 0;
        Self { state, clients: Clients::default(), saved, saved_time, unbroken_from, clock_ms }
    }

    /// Stores the messages of a batch. The arguments and errors are those of [`State::apply`].
    pub fn add(&mut self, batch: u64, time_ms: u64, content: &[u8]) -> Result<(), FormatError> {
        self.state.common.now = self.state.common.now.max(time_ms);
        self.clients.expire(time_ms);

        let mut rest = content;
        while !rest.is_empty() {
            let (_, item, block) = take_item(batch, content, &mut rest)?;
            self.add_item(item, block);
        }

        self.state.catch_up();
        self.state.finish_batch();
        Ok(())
    }

    /// Call it where batches are missing.
    pub fn skip_gap(&mut self) {
        self.clients = Clients::default();
    }

    /// The state after the last batch.
    pub fn finish(mut self) -> State {
        self.state.common.now = self.state.common.now.max(self.saved_time);
        self.state
    }

    fn add_item(&mut self, item: Item, block: Block<'_>) {
        match item {
            Item::Write { client, sequence, operation, .. } if self.is_new(client, sequence) => {
                self.execute(operation, client.peer, None, block);
            }
            Item::Charged { client, sequence, operation, .. } if sequence.is_none_or(|it| self.is_new(client, it)) => {
                self.execute(operation, client.peer, None, block);
            }
            Item::Series { client, series, .. } if series.is_valid(block.entries.len()) => {
                for (sequence, operation, at) in series.into_parts() {
                    if self.is_new(client, sequence) {
                        self.execute(operation, client.peer, None, part(block, at.start, at.len()));
                    }
                }
            }
            Item::Unnumbered(peer, operation) => self.execute(operation, peer, None, block),
            Item::Owned(owned) if owned.numbered.is_none_or(|(_, sequence)| self.is_new(owned.client, sequence)) => {
                self.execute(owned.operation, owned.client.peer, Some(owned.owner), block);
            }
            Item::Plain { writer, number, runs } => self.store_plain(writer, number, &runs, None, block),
            Item::MarkedPlain { writer, number, runs, marks } => {
                self.store_plain(writer, number, &runs, Some(&marks), block);
            }
            Item::Marked(peer, mark, operation) => {
                self.with_mark(Some(mark), |refill| refill.execute(operation, peer, None, block));
            }
            Item::Copy(peer, step) => {
                // The origin may no longer have these. Those that it has get new numbers, and are copied again.
                if let CopyStep::Source(page) | CopyStep::SourceWithIds(page) = &*step
                    && self.state.streams.contains_key(&page.stream_id)
                {
                    let with_ids = matches!(*step, CopyStep::SourceWithIds(_));
                    let _was_refused_then_too = self.state.store_source_runs(page, with_ids, block);
                }

                let (CopyStep::Store { runs, .. } | CopyStep::Receive(CopyPage { runs, .. })) = *step else { return };
                let append = |CopiedRun { topic, messages, ttl_ms, delay_ms, deleted, bytes, .. }| {
                    (Append { topic, messages, ttl_ms, delay_ms, delete: deleted, ..Append::default() }, peer, bytes)
                };
                self.store_all(runs.into_iter().map(append), block);
            }
            Item::Tick(tick) => {
                if !block.entries.is_empty() {
                    self.store(tick.append.clone(), &tick.put(), tick.publisher, block);
                }
                self.state.pass_tick(&tick);
            }
            Item::Clock(reading) if block.at.batch > self.saved => self.state.note_clock(reading),
            Item::Closed(client) => self.clients.close(client, self.state.common.now),
            _ => {}
        }
    }

    fn is_new(&mut self, client: ClientId, mut sequence: Sequence) -> bool {
        // Its previous write may be in a missing batch.
        if !self.clients.known.contains_key(&client) {
            sequence.previous = 0;
        }

        let is_new = self.clients.intercept(&client, sequence, Series::OPEN_WRITES).is_none();
        if is_new {
            self.clients.record(client, sequence, &Response::Done, self.state.common.now);
        }
        is_new
    }

    fn execute(&mut self, operation: Operation, peer: PeerId, owner: Option<ScheduleOwner>, block: Block<'_>) {
        let is_of_all = |purge: &Purge| purge.from <= 1 && purge.limit == u64::MAX;
        match operation {
            Operation::Append(append) => self.store(append, &Put::default(), peer, block),
            Operation::Put(append, put) => self.store(append, &put, peer, block),
            Operation::Commit(transaction) => self.store_parts(&transaction, peer, block),
            Operation::Import(import) => self.store_imported(*import, peer, block),
            Operation::ImportState { stream, mut state, .. } => {
                let Some(&id) = self.state.names.get(&stream) else { return };
                if let ImportedState::Schedule { name, seq, .. } = &mut *state {
                    *seq = self.state.last_on(&stream, name).map_or(0, |(last, ..)| last);
                    let _was_refused_then_too = self.state.import_state(&stream, id, *state, peer, owner);
                }
            }
            Operation::Purge(purge) | Operation::Clear(purge) if !is_of_all(&purge) => {}
            Operation::Purge(_) | Operation::Clear(_) => drop(self.state.execute(operation, peer, block)),
            Operation::Schedule { stream, name, schedule: Some(new) } => {
                let row = Row { name, publisher: peer, schedule: *new, owner };
                let _was_refused_then_too = self.state.set_schedule(&stream, row);
            }
            Operation::Schedule { .. } => drop(self.state.execute(operation, peer, block)),
            Operation::PutSchedule(append, mut change) => {
                // Its conditions are about the old numbers.
                change.put = Put { rollup: change.put.rollup.take(), ..Put::default() };
                let _was_refused_then_too = self.state.put_schedule(append, *change, peer, owner, block);
            }
            // The snapshot lacks these changes of streams and consumers.
            _ if block.at.batch > self.saved => drop(self.state.execute(operation, peer, block)),
            // The messages so far were those of an earlier stream of this name.
            Operation::Remove(name) => {
                let Some(&id) = self.state.names.get(&name) else { return };
                let (stream, common) = self.state.edit(id);
                stream.roll_up(&Rollup::Stream(name), "", stream.last_seq + 1, common);
                stream.timetable.iter_mut().for_each(|timetable| timetable.clear(&mut *common.tables));
            }
            _ => {}
        }
    }

    fn store_imported(&mut self, import: Import, peer: PeerId, block: Block<'_>) {
        let Some((message, &id)) = import.message.zip(self.state.names.get(&import.stream)) else { return };
        let Label { topic, publisher, ttl_ms, delay_ms, deleted, .. } = message.label;

        // The import of another log writes a key only on the condition that nobody else has.
        let is_of_server = import.source == Import::SERVER;
        let if_revision = (!is_of_server).then_some(0);
        let append = Append { topic, messages: 1, any_id: false, if_revision, ttl_ms, delay_ms, delete: deleted };

        // Its topic has been through the stream's transform already.
        let fed = self.state.edit(id).0.fed.take();
        self.store_in(id, append, &Put::default(), if is_of_server { peer } else { publisher }, block);
        self.state.edit(id).0.fed = fed;
    }

    fn store_parts(&mut self, transaction: &Transaction, publisher: PeerId, block: Block<'_>) {
        // What could refuse one part is a condition of all.
        let has_condition = transaction.is_idempotent() || transaction.parts.iter().any(Part::has_condition);
        for (Part { append, put }, offset, entry) in transaction.with_entries(block.entries) {
            let append = Append { if_revision: has_condition.then_some(0), ..append.clone() };
            self.store(append, &put.clone().unwrap_or_default(), publisher, part(block, offset, entry.encoded_len()));
        }
    }

    fn store_plain(
        &mut self,
        writer: ClientId,
        number: u64,
        runs: &[PlainRun],
        marks: Option<&[u32]>,
        block: Block<'_>,
    ) {
        if !self.is_new(writer, Sequence { number, previous: 0, oldest: number }) {
            return;
        }

        let mut offset = 0;
        for (run, mark) in runs.iter().zip(marks::of_runs(marks)) {
            if offset + run.bytes as usize > block.entries.len() {
                return;
            }

            let entries = part(block, offset, run.bytes as usize);
            self.with_mark(mark, |refill| refill.store(run.append(), &Put::default(), run.publisher, entries));
            offset += run.bytes as usize;
        }
    }

    /// As [`State::with_mark`].
    fn with_mark(&mut self, mark: Option<u32>, store: impl FnOnce(&mut Self)) {
        let outer = std::mem::replace(&mut self.state.common.mark, mark);
        store(self);
        self.state.common.mark = outer;
    }

    fn store_all(&mut self, runs: impl Iterator<Item = (Append, PeerId, u32)>, block: Block<'_>) {
        let mut offset = 0;
        for (append, publisher, bytes) in runs {
            if offset + bytes as usize > block.entries.len() {
                return;
            }
            self.store(append, &Put::default(), publisher, part(block, offset, bytes as usize));
            offset += bytes as usize;
        }
    }

    fn store(&mut self, append: Append, put: &Put, publisher: PeerId, block: Block<'_>) {
        if let Ok(id) = self.state.storing(&append.topic).map(|stream| stream.id) {
            self.store_in(id, append, put, publisher, block);
        }
    }

    fn store_in(&mut self, id: u64, append: Append, put: &Put, publisher: PeerId, block: Block<'_>) {
        let Append { topic, messages, any_id, if_revision, ttl_ms, delay_ms, delete } = append;
        let (stream, common) = self.state.edit(id);
        let is_bucket = stream.config.kind == StreamKind::Bucket;
        if messages == 0 || (delete && !is_bucket) || stream.check_writable().is_err() {
            return;
        }

        // It was created after the snapshot.
        if stream.last_seq == 0 {
            stream.skip_ahead(self.clock_ms, common);
        }

        // No value is better than a wrong one. A missing batch may have replaced it, and a condition may have failed.
        let has_condition = if_revision.is_some() || put.if_last.is_some() || put.if_last_on.is_some();
        if is_bucket && (has_condition || block.at.batch < self.unbroken_from) {
            return stream.roll_up(&Rollup::Topic, &topic, stream.last_seq + 1, common);
        }

        // Finished jobs come back, and must not take the room of the open ones.
        let refuses = stream.config.full == WhenFull::Refuse;
        let limits = refuses.then(|| (stream.config.keep_count.take(), stream.config.keep_bytes.take()));

        let may_roll_up = stream.rules().is_some_and(|rules| rules.allow_rollup);
        let put = Put { rollup: put.rollup.clone().filter(|_| may_roll_up), ..Put::default() };
        let ttl_ms = if delete { stream.marker_ttl(ttl_ms) } else { ttl_ms };
        let label = Arc::new(Label { topic, publisher, ttl_ms, delay_ms, deleted: delete, source: None });
        let _was_refused_then_too =
            self.state.append_run(id, &label, (messages, Some(any_id)), None, Some(&put), block);

        if let Some((count, bytes)) = limits {
            let config = &mut self.state.edit(id).0.config;
            config.keep_count = count;
            config.keep_bytes = bytes;
        }
    }
}

impl Stream {
    /// Forgets all that was in the tables.
    fn start_anew(&mut self, clock_ms: u64, common: &Common) {
        self.index = Index::new(self.index.owner);
        self.expiries = Pairs::new(Section::Expiries, self.index.owner);
        self.keys = self.keys.map(|_| 0);
        self.sweep = None;
        self.timetable = None;
        self.ruled.iter_mut().for_each(|ruled| ruled.chores.clear());

        // A mirror gets everything from its hub again.
        if let Some(copy) = self.copy.as_mut().filter(|copy| copy.direction == CopyDirection::FromHub) {
            copy.position = None;
            self.last_seq = 0;
            self.epochs = Epochs::default();
        }
        self.trimmed = self.last_seq;
        self.skip_ahead(clock_ms, common);

        let next = self.last_seq + 1;
        self.consumers.edit_all(|consumer| {
            consumer.open = OpenMessages::new(consumer.open.owner);
            consumer.progress.next = next;
            consumer.progress.backlog = 0;
            consumer.uncounted = None;
            consumer.notes.clear();
            consumer.requeued = None;
            consumer.lines.iter_mut().for_each(|lines| lines.len = 0);
            if consumer.aside.is_some() {
                consumer.set_delayed_aside(next);
            }
            if let Some(tally) = &mut consumer.tally {
                tally.unacknowledged.clear();
                tally.picking = None;
            }
        });
    }
}
