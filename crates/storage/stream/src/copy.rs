//! Copies of streams between a leaf realm and its hub.
//!
//! The receiving log stores a page together with the position after it, and only if the position before it is the
//! expected one. So a page may be sent any number of times. From format 6 on it also keeps receipts, by which a source
//! with another history finds the last message that both share.

use std::collections::BTreeSet;
use std::sync::Arc;

use sinew_wire::entry::Entries;
use sinew_wire::stream::{
    Breach, Copied, CopiedRun, CopyDirection, CopyInfo, CopyState, DEAD_LETTERS, HISTORY_PUBLISHER, Label, List, Place,
    Position, Rejection, Response, StreamConfig, StreamKind,
};
use sinew_wire::{PeerId, codec};

use crate::append::Block;
use crate::common::STEP;
use crate::copy_step::{CopyPage, CopyStep, CopyTarget, starts_empty};
use crate::key::{Fields, Reader, Section};
use crate::read::{page_of, size_of_texts};
use crate::receipts::Receipts;
use crate::ruled::Ruled;
use crate::run::Location;
use crate::state::State;
use crate::stream::Stream;

/// The most streams of a realm that are copied across its uplink.
const MAX_COPIES: usize = 256;

fn key_of(source: &str) -> Fields {
    Fields::section(Section::Positions).text(source)
}

fn info_of(stream: &Stream) -> CopyInfo {
    CopyInfo { stream: stream.info(), lineage: stream.lineage.clone().unwrap_or_default(), copy: stream.copy }
}

/// What a run of a page has become.
struct Taken {
    /// The first number that it has got, and how many of its messages were stored as news.
    stored: (u64, u32),
    /// How many of its messages are done with. That includes those that were stored before.
    passed: u32,
}

impl State {
    /// One page of the streams that are copied. A stream that is asked for by name or pattern is listed in any case.
    pub fn copies(&self, list: &List) -> Result<Response, Rejection> {
        if list.name.is_some() && !self.has_copies() {
            return Err(Breach::Format.into());
        }
        let is_asked_for = list.name.is_some() || list.pattern.is_some();
        let streams = self.listed(list)?.filter(|stream| is_asked_for || stream.copy.is_some());
        let rows = streams.map(info_of);
        let (rows, more) = page_of(rows, |row| (&row.stream.config.name, size_of_texts(&row.stream.config.topics)));
        Ok(Response::Copies(rows, more))
    }

    /// A stream as the source of a copy.
    pub fn history(&self, name: &str) -> Result<Response, Rejection> {
        if !self.has_copies() {
            return Err(Breach::Format.into());
        }

        let stream = self.named(name)?;
        Ok(Response::History(Box::new(info_of(stream)), stream.epochs.history.clone()))
    }

    /// The most epochs that one stream remembers.
    pub fn most_epochs(&self) -> usize {
        self.streams.values().map(|stream| stream.epochs.history.epochs.len()).max().unwrap_or(0)
    }

    pub(crate) fn set_copy(&mut self, name: &str, direction: Option<CopyDirection>) -> Result<(), Rejection> {
        let stream = self.named(name)?;
        let refuse = |problem: &str| Err(Rejection::Conflict(format!("{name} cannot be copied: {problem}")));
        let copies = self.streams.values().filter(|other| other.copy.is_some() && other.id != stream.id).count();
        let position = match direction {
            _ if direction == stream.direction() => return Ok(()),
            None => None,
            Some(_) if name == DEAD_LETTERS => return refuse("dead letters stay in their realm"),
            Some(_) if stream.fed.is_some() => return refuse("it was declared with sources or a transform"),
            Some(_) if copies >= MAX_COPIES => return refuse(&format!("the limit of {MAX_COPIES} copies is reached")),
            Some(CopyDirection::ToHub) => {
                let born = stream.lineage.as_ref().map_or(0, |lineage| lineage.born);
                Some(Position { born, stream_id: stream.id, seq: stream.info().first_seq - 1 })
            }
            Some(_) if stream.config.kind == StreamKind::Queue => return refuse("every leaf would get every job"),
            Some(_) if !stream.is_unused(&self.common) => {
                return refuse("only a new stream can be filled from the hub");
            }
            Some(_) => None,
        };

        let (stream, common) = self.edit(stream.id);
        if direction == Some(CopyDirection::FromHub) {
            stream.undo_skip(common);
        }
        if let Some(position) = position.filter(|_| common.term.is_known()) {
            // Asking again must not hide what was lost since the first time.
            let start = stream.epochs.history.offered.map_or(position.seq, |(start, _)| start);
            stream.epochs.history.offered = Some((start, stream.last_seq));
        }
        stream.copy = direction.map(|direction| CopyState { direction, position, missed: 0 });
        let id = stream.id;
        self.disturb_consumers(id);
        self.topics_changed = true;
        Ok(())
    }

    pub(crate) fn copy(&mut self, step: CopyStep, peer: PeerId, block: Block<'_>) -> Result<Response, Rejection> {
        match step {
            _ if !self.has_copies() => Err(Breach::Format.into()),
            _ if step.needs_histories() && !self.has_plain_writes() => Err(Breach::Format.into()),
            CopyStep::Store { target, expected, next, runs } => {
                let position = self.position(&target)?;
                let copied = match position == expected {
                    true => self.store_page(&target, (position, next.into()), runs, None, peer, block)?,
                    false => Copied { position, stored: Vec::new() },
                };
                Ok(Response::Copied(Box::new(copied)))
            }
            CopyStep::Confirm { stream, position, missed } => self.confirm(&stream, position, missed),
            CopyStep::Prune { stream, within, kept } => self.prune(&stream, within, &kept),
            CopyStep::Held(target) => {
                let mut receipts = self.receipts(&target)?;
                self.note_removed(&mut receipts);
                Ok(Response::Held(Box::new(receipts.0)))
            }
            CopyStep::Receive(page) => self.receive(page, peer, block).map(Box::new).map(Response::Copied),
            CopyStep::Settle { stream, expected, position, missed } => {
                self.settle_copy(&stream, expected, position, missed)
            }
            CopyStep::Source(page) => self.store_source_page(page, false, block),
            CopyStep::SourceWithIds(page) => self.store_source_page(page, true, block),
            CopyStep::EndEpoch(stream) => {
                self.edit(self.named(&stream)?.id).0.epochs.end();
                Ok(Response::Purged { messages: 0, next: None })
            }
            CopyStep::Pass { stream, stream_id, leaf, seq } => self.note_passed(&stream, stream_id, &leaf, seq),
            CopyStep::Fork { stream, random } => {
                let (id, copy) = self.copied(&stream, CopyDirection::ToHub)?;
                let (stream, common) = self.edit(id);
                stream.epochs.fork(common.term, copy.position.map_or(0, |position| position.seq), random);
                Ok(Response::Purged { messages: 0, next: None })
            }
        }
    }

    /// The receipts are stored under the first key, and found under any.
    fn receipt_keys(&self, target: &CopyTarget) -> Result<Vec<Fields>, Rejection> {
        Ok(match target {
            CopyTarget::Mirror { stream, .. } => vec![Fields::of(Section::Receipts, self.named(stream)?.index.owner)],
            CopyTarget::Topics { source } => {
                source.iter().map(|it| Fields::of(Section::Receipts, 0).text(it)).collect()
            }
        })
    }

    fn receipts(&self, target: &CopyTarget) -> Result<Receipts, Rejection> {
        let stored = self.receipt_keys(target)?.iter().find_map(|key| self.common.tables.get(key));
        Ok(Receipts::load(stored, self.position(target)?))
    }

    fn note_removed(&self, receipts: &mut Receipts) {
        let targets = receipts.0.receipts.iter().map(|receipt| receipt.target);
        let mut removed: BTreeSet<u64> = targets.filter(|id| *id != 0 && !self.streams.contains_key(id)).collect();
        if !removed.is_empty() {
            // A restore changes the ids.
            self.streams.values().for_each(|stream| _ = removed.remove(&stream.index.owner));
        }
        receipts.0.receipts.iter_mut().for_each(|receipt| receipt.is_removed |= removed.contains(&receipt.target));
    }

    fn receive(&mut self, page: CopyPage, peer: PeerId, block: Block<'_>) -> Result<Copied, Rejection> {
        let CopyPage { target, expected, next, runs, missed, seen } = page;
        let mut receipts = self.receipts(&target)?;
        if receipts.0.place != expected {
            return Err(Rejection::Conflict("the copy has moved since it was last asked".to_owned()));
        }

        if let CopyTarget::Mirror { stream, is_restart: true, .. } = &target
            && starts_empty(&self.named(stream)?.config)
        {
            self.empty_mirror(stream)?;
            receipts = Receipts::default();
        }

        let position = expected.map(|place| place.position);
        let copied = self.store_page(&target, (position, next), runs, Some(&mut receipts), peer, block)?;
        if let Some(position) = copied.position
            && let Some(key) = self.receipt_keys(&target)?.first()
        {
            seen.into_iter().filter(|seen| seen.epoch != 0).for_each(|seen| receipts.reach(seen));
            receipts.reach(Place { position, ..next });
            receipts.0.missed = missed;
            self.common.tables.replace(key, &codec::encode(&receipts.0));
        }
        Ok(copied)
    }

    /// Creates a copy from the hub again, so that it can have the hub's numbers.
    fn empty_mirror(&mut self, name: &str) -> Result<(), Rejection> {
        let old = self.named(name)?;
        if old.last_seq == 0 {
            return Ok(());
        }

        let config = old.config.clone();
        let login = old.login.clone();
        let copy = old.copy.map(|copy| CopyState { position: None, ..copy });
        let ruled =
            old.ruled.as_ref().map(|it| Ruled { rules: it.rules.clone(), created: it.created, ..Ruled::default() });
        self.remove(name)?;
        self.create(config)?;

        let id = self.named(name)?.id;
        let (new, common) = self.edit(id);
        new.undo_skip(common);
        new.login = login;
        new.copy = copy;
        new.ruled = ruled.map(Box::new);
        self.reindex(id);
        Ok(())
    }

    fn copied(&self, name: &str, direction: CopyDirection) -> Result<(u64, CopyState), Rejection> {
        let stream = self.named(name)?;
        let copy = stream.copy.filter(|copy| copy.direction == direction);
        Ok((stream.id, copy.ok_or_else(|| Rejection::Conflict(format!("{name} is no longer copied")))?))
    }

    fn position(&self, target: &CopyTarget) -> Result<Option<Position>, Rejection> {
        match target {
            CopyTarget::Mirror { stream, .. } => Ok(self.copied(stream, CopyDirection::FromHub)?.1.position),
            CopyTarget::Topics { source } => {
                let found = source.iter().find_map(|name| self.common.tables.get(&key_of(name)));
                Ok(found.map(|value| Reader(&value).numbers()).map(|[born, stream_id, seq]| Position {
                    born,
                    stream_id,
                    seq,
                }))
            }
        }
    }

    /// Stores as much as fits. Fails only if that is nothing.
    fn store_page(
        &mut self,
        target: &CopyTarget,
        (position, next): (Option<Position>, Place),
        runs: Vec<CopiedRun>,
        mut receipts: Option<&mut Receipts>,
        peer: PeerId,
        mut block: Block<'_>,
    ) -> Result<Copied, Rejection> {
        let mirror = self.prepare_mirror(target)?;
        // A leaf that stores nothing needs no permission, so it must not add a position either.
        let reaches_next = mirror.is_some() || !runs.is_empty() || (receipts.is_some() && position.is_some());
        let (mut copied, mut is_whole) = (Copied { position, stored: Vec::new() }, true);
        for run in runs {
            let (entries, rest) = block.entries.split_at(block.entries.len().min(run.bytes as usize));
            let at = Location { len: entries.len() as u32, ..block.at };
            block = Block { entries: rest, at: Location { offset: at.offset + at.len, ..at } };
            let (first_seq, messages) = (run.first_seq, run.messages);
            let own = Block { entries, at };
            let taken = match receipts.as_deref_mut().filter(|_| mirror.is_none() && next.epoch != 0) {
                Some(receipts) => self.store_once(run, next, receipts, peer, own),
                None => self.store_run(run, mirror, peer, own),
            };
            let taken = match taken {
                Err(rejection) if copied.stored.is_empty() => return Err(rejection),
                taken => taken.ok(),
            };

            if let Some(Taken { stored, passed }) = taken {
                let seq = first_seq.saturating_add(u64::from(passed) - 1);
                copied.position = Some(Position { seq, ..next.position });
                copied.stored.push(stored);
            }
            is_whole = taken.is_some_and(|taken| taken.passed == messages);
            if !is_whole {
                break;
            }
        }
        if is_whole && reaches_next {
            copied.position = Some(next.position);
        }
        self.set_position(target, mirror, copied.position);
        Ok(copied)
    }

    /// Stores the start of a run in the hub, or passes it if its stream has had it. So a refill repeats nothing.
    fn store_once(
        &mut self,
        run: CopiedRun,
        next: Place,
        receipts: &mut Receipts,
        peer: PeerId,
        mut block: Block<'_>,
    ) -> Result<Taken, Rejection> {
        let stream = self.storing(&run.topic)?;
        let target = stream.index.owner;
        let has_values = stream.config.keep_last.is_some();
        if !receipts.0.receipts.iter().any(|receipt| receipt.target == target) {
            self.note_removed(receipts);
        }

        let first = run.first_seq;
        let (is_known, through) = receipts.has(target, next.epoch, first);
        let messages = (through - first).saturating_add(1).min(run.messages.into()) as u32;
        if is_known && messages > 0 {
            return Ok(Taken { stored: (0, 0), passed: messages });
        }

        if messages < run.messages
            && let Some((len, _)) = Entries::new(block.entries).nth(messages as usize)
        {
            block = Block { entries: &block.entries[..len], at: Location { len: len as u32, ..block.at } };
        }
        let Taken { stored, passed } = self.store_run(CopiedRun { messages, ..run }, None, peer, block)?;

        let position = Position { seq: first + u64::from(passed) - 1, ..next.position };
        receipts.add(target, first, Place { position, ..next });
        if has_values {
            receipts.void_after(target, next.epoch, first);
        }
        Ok(Taken { stored, passed })
    }

    /// Returns the id of the stream, if the target is a mirror.
    fn prepare_mirror(&mut self, target: &CopyTarget) -> Result<Option<u64>, Rejection> {
        let CopyTarget::Mirror { stream: name, keep_last, is_restart, .. } = target else { return Ok(None) };
        let stream = self.named(name)?;
        if stream.config.kind == StreamKind::Bucket {
            let mut config: StreamConfig = stream.config.clone();
            config.keep_last = keep_last.or(config.keep_last);
            if *is_restart && stream.last_seq > 0 {
                let copy = stream.copy;
                self.remove(name)?;
                self.create(config)?;
                let (new, common) = self.edit(self.named(name)?.id);
                new.undo_skip(common);
                new.copy = copy;
            } else if config != stream.config {
                self.update(config)?;
            }
        }
        Ok(Some(self.named(name)?.id))
    }

    /// The stream for a run, and whether the topic is one of its own. If not, it is a former topic of the hub's stream.
    fn stream_for(&self, topic: &str, mirror: Option<u64>) -> Result<(&Stream, bool), Rejection> {
        let Some(id) = mirror else {
            let stream = self.storing(topic)?;
            stream.check_writable()?;
            return Ok((stream, true));
        };

        let stream = &self.streams[&id];
        let is_own = self.storing(topic).is_ok_and(|storing| storing.id == id);
        let takes_any = self.has_whole_copies() && stream.config.kind == StreamKind::Stream;
        if is_own || takes_any { Ok((stream, is_own)) } else { Err(Rejection::NoStreamFor(topic.to_owned())) }
    }

    fn store_run(
        &mut self,
        run: CopiedRun,
        mirror: Option<u64>,
        publisher: PeerId,
        block: Block<'_>,
    ) -> Result<Taken, Rejection> {
        let CopiedRun { topic, first_seq, messages, mut ttl_ms, delay_ms, deleted, .. } = run;
        let (stream, is_own) = self.stream_for(&topic, mirror)?;
        let id = stream.id;

        let kind = stream.config.kind;
        let takes_markers = kind == StreamKind::Bucket || (kind == StreamKind::Stream && self.has_whole_copies());
        if messages == 0 || first_seq > u64::MAX / 4 || (deleted && !takes_markers) {
            return Err(Rejection::Invalid(format!("{} cannot hold this run of {topic}", stream.config.name)));
        }
        stream.check_rules(None, ttl_ms, &[])?;
        stream.check_sizes(block.entries, self.has_plain_writes())?;
        if mirror.is_some() {
            let (stream, common) = self.edit(id);
            stream.skip_to(first_seq, 0, common);
        } else if deleted {
            ttl_ms = stream.marker_ttl(ttl_ms);
        }

        // A hub must not publish in a leaf on topics that the leaf has not listed.
        let publisher = if is_own { publisher } else { HISTORY_PUBLISHER };
        let label = Arc::new(Label { topic, publisher, ttl_ms, delay_ms, deleted, source: None });
        // The source has already removed duplicates. Ids that were far apart there may be close together here.
        let stored = self.append_run(id, &label, (messages, None), None, None, block)?;

        // The marker of an expiry was not published in its own realm either.
        let is_news = !label.is_history() && (!deleted || kind == StreamKind::Bucket);
        Ok(Taken { stored: (stored.first_seq, if is_news { stored.messages } else { 0 }), passed: stored.messages })
    }

    fn set_position(&mut self, target: &CopyTarget, mirror: Option<u64>, position: Option<Position>) {
        match (target, mirror, position) {
            (CopyTarget::Mirror { missed, .. }, Some(id), _) => {
                if let Some(copy) = &mut self.edit(id).0.copy {
                    (copy.position, copy.missed) = (position, copy.missed.saturating_add(*missed));
                }
            }
            (CopyTarget::Topics { source }, _, Some(Position { born, stream_id, seq })) => {
                let value = Fields::default().numbers([born, stream_id, seq]);
                source.iter().take(1).for_each(|name| self.common.tables.replace(&key_of(name), &value));
            }
            _ => {}
        }
    }

    fn settle_copy(
        &mut self,
        name: &str,
        expected: Option<Position>,
        position: Position,
        missed: u64,
    ) -> Result<Response, Rejection> {
        let (id, copy) = self.copied(name, CopyDirection::ToHub)?;
        let (stream, _) = self.edit(id);
        let is_expected = copy.position == expected || copy.position == Some(position);
        if !is_expected || position.stream_id != id || position.seq > stream.last_seq {
            return Err(Rejection::Conflict(format!("the copy of {name} was just set anew")));
        }

        stream.copy = Some(CopyState { position: Some(position), missed, ..copy });
        if stream.sends_jobs_away() {
            // A hub that is set back then counts these jobs as missed.
            stream.trimmed = stream.trimmed.max(position.seq);
        }
        self.confirm(name, position, 0)
    }

    fn confirm(&mut self, name: &str, position: Position, missed: u64) -> Result<Response, Rejection> {
        let (id, copy) = self.copied(name, CopyDirection::ToHub)?;
        if position.stream_id != id {
            return Err(Rejection::NoSuchStream(name.to_owned()));
        }
        let (stream, common) = self.edit(id);
        if copy.position.is_none_or(|known| known.stream_id != id || known.seq < position.seq) {
            stream.copy =
                Some(CopyState { position: Some(position), missed: copy.missed.saturating_add(missed), ..copy });
        }
        if stream.config.kind != StreamKind::Queue {
            return Ok(Response::Purged { messages: 0, next: None });
        }
        let before = stream.consumers.values().next().map_or(0, |workers| workers.progress.missed);
        let (mut messages, mut steps) = (0, 0..STEP);
        while let Some(oldest) = stream.index.oldest().filter(|run| run.last <= position.seq).cloned()
            && steps.next().is_some()
        {
            messages += stream.remove(&oldest, u64::MAX, common).messages();
        }
        stream.consumers.edit_all(|workers| workers.progress.missed = before);
        let next = stream.index.oldest().map(|run| run.last).filter(|last| *last <= position.seq);
        Ok(Response::Purged { messages, next })
    }

    fn prune(&mut self, name: &str, (from, through): (u64, u64), kept: &[(u64, u64)]) -> Result<Response, Rejection> {
        let (stream, common) = self.edit(self.copied(name, CopyDirection::FromHub)?.0);
        let runs: Vec<_> =
            stream.index.from(from, &*common.tables).take_while(|run| run.last <= through).take(STEP).collect();
        let is_kept =
            |seq: u64| kept.get(kept.partition_point(|range| range.1 < seq)).is_some_and(|range| range.0 <= seq);
        let gone = runs.iter().filter(|run| !is_kept(run.last));
        let messages = gone.map(|run| stream.remove(run, u64::MAX, common).messages()).sum();
        Ok(Response::Purged { messages, next: runs.last().filter(|_| runs.len() == STEP).map(|run| run.last + 1) })
    }
}
