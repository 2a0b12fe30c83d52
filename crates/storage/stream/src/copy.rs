//! Copies of streams between a leaf realm and its hub.
//!
//! The receiving log stores a page together with the position after it, and only if the position before it is the
//! expected one. So a page may be sent any number of times.

use std::sync::Arc;

use sinew_wire::PeerId;
use sinew_wire::stream::{
    Breach, Copied, CopiedRun, CopyDirection, CopyInfo, CopyState, DEAD_LETTERS, Label, List, Position, Rejection,
    Response, StreamConfig, StreamKind,
};

use crate::append::Block;
use crate::common::STEP;
use crate::copy_step::{CopyStep, CopyTarget};
use crate::key::{Fields, Reader, Section};
use crate::read::{page_of, size_of_texts};
use crate::run::Location;
use crate::state::State;

/// The most streams of a realm that are copied across its uplink.
const MAX_COPIES: usize = 256;

fn key_of(source: &str) -> Fields {
    Fields::section(Section::Positions).text(source)
}

impl State {
    /// One page of the streams that are copied. A stream that is asked for by name or pattern is listed in any case.
    pub fn copies(&self, list: &List) -> Result<Response, Rejection> {
        if list.name.is_some() && !self.has_copies() {
            return Err(Breach::Format.into());
        }
        let is_asked_for = list.name.is_some() || list.pattern.is_some();
        let streams = self.listed(list)?.filter(|stream| is_asked_for || stream.copy.is_some());
        let rows = streams.map(|stream| CopyInfo {
            stream: stream.info(),
            lineage: stream.lineage.clone().unwrap_or_default(),
            copy: stream.copy,
        });
        let (rows, more) = page_of(rows, |row| (&row.stream.config.name, size_of_texts(&row.stream.config.topics)));
        Ok(Response::Copies(rows, more))
    }

    pub(crate) fn set_copy(&mut self, name: &str, direction: Option<CopyDirection>) -> Result<(), Rejection> {
        let stream = self.named(name)?;
        let refuse = |problem: &str| Err(Rejection::Conflict(format!("{name} cannot be copied: {problem}")));
        let copies = self.streams.values().filter(|other| other.copy.is_some() && other.id != stream.id).count();
        let position = match direction {
            _ if direction == stream.direction() => return Ok(()),
            None => None,
            Some(_) if name == DEAD_LETTERS => return refuse("dead letters stay in their realm"),
            Some(_) if copies >= MAX_COPIES => return refuse(&format!("the limit of {MAX_COPIES} copies is reached")),
            Some(CopyDirection::ToHub) => {
                let born = stream.lineage.as_ref().map_or(0, |lineage| lineage.born);
                Some(Position { born, stream_id: stream.id, seq: stream.info().first_seq - 1 })
            }
            Some(_) if stream.config.kind == StreamKind::Queue => return refuse("every leaf would get every job"),
            Some(_) if stream.last_seq > 0 => return refuse("only a new stream can be filled from the hub"),
            Some(_) => None,
        };
        self.edit(stream.id).0.copy = direction.map(|direction| CopyState { direction, position, missed: 0 });
        self.topics_changed = true;
        Ok(())
    }

    pub(crate) fn copy(&mut self, step: CopyStep, peer: PeerId, block: Block<'_>) -> Result<Response, Rejection> {
        match step {
            _ if !self.has_copies() => Err(Breach::Format.into()),
            CopyStep::Store { target, expected, next, runs } => {
                let position = self.position(&target)?;
                let copied = match position == expected {
                    true => self.store_page(&target, (position, next), runs, peer, block)?,
                    false => Copied { position, stored: Vec::new() },
                };
                Ok(Response::Copied(Box::new(copied)))
            }
            CopyStep::Confirm { stream, position, missed } => self.confirm(&stream, position, missed),
            CopyStep::Prune { stream, within, kept } => self.prune(&stream, within, &kept),
        }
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
        (position, next): (Option<Position>, Position),
        runs: Vec<CopiedRun>,
        peer: PeerId,
        mut block: Block<'_>,
    ) -> Result<Copied, Rejection> {
        let mirror = self.prepare_mirror(target)?;
        // A leaf that stores nothing needs no permission, so it must not add a position either.
        let reaches_next = mirror.is_some() || !runs.is_empty();
        let (mut copied, mut is_whole) = (Copied { position, stored: Vec::new() }, true);
        for run in runs {
            let (entries, rest) = block.entries.split_at(block.entries.len().min(run.bytes as usize));
            let at = Location { len: entries.len() as u32, ..block.at };
            block = Block { entries: rest, at: Location { offset: at.offset + at.len, ..at } };
            let (first_seq, messages) = (run.first_seq, run.messages);
            let stored = match self.store_run(run, mirror, peer, Block { entries, at }) {
                Err(rejection) if copied.stored.is_empty() => return Err(rejection),
                stored => stored.ok(),
            };
            if let Some((_, count)) = stored {
                copied.position = Some(Position { seq: first_seq.saturating_add(u64::from(count) - 1), ..next });
            }
            copied.stored.extend(stored);
            is_whole = stored.is_some_and(|(_, count)| count == messages);
            if !is_whole {
                break;
            }
        }
        if is_whole && reaches_next {
            copied.position = Some(next);
        }
        self.set_position(target, mirror, copied.position);
        Ok(copied)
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
                self.edit(self.named(name)?.id).0.copy = copy;
            } else if config != stream.config {
                self.update(config)?;
            }
        }
        Ok(Some(self.named(name)?.id))
    }

    /// Returns the first number that the run has got, and how many of its messages were stored.
    fn store_run(
        &mut self,
        run: CopiedRun,
        mirror: Option<u64>,
        publisher: PeerId,
        block: Block<'_>,
    ) -> Result<(u64, u32), Rejection> {
        let CopiedRun { topic, first_seq, messages, mut ttl_ms, delay_ms, deleted, .. } = run;
        let stream = self.storing(&topic)?;
        let id = stream.id;
        match mirror {
            Some(mirror) if mirror != id => return Err(Rejection::NoStreamFor(topic)),
            Some(_) => {}
            None => stream.check_writable()?,
        }
        if messages == 0 || first_seq > u64::MAX / 4 || (deleted && stream.config.kind != StreamKind::Bucket) {
            return Err(Rejection::Invalid(format!("{} cannot hold this run of {topic}", stream.config.name)));
        }
        stream.check_rules(None, ttl_ms, block.entries)?;
        if mirror.is_some() {
            let (stream, common) = self.edit(id);
            stream.skip_to(first_seq, 0, common);
        } else if deleted {
            ttl_ms = stream.marker_ttl(ttl_ms);
        }
        let label = Arc::new(Label { topic, publisher, ttl_ms, delay_ms, deleted, source: None });
        // The source has already removed duplicates. Ids that were far apart there may be close together here.
        let stored = self.append_run(id, &label, (messages, None), None, None, block)?;
        Ok((stored.first_seq, stored.messages))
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
        let before: Vec<u64> = stream.consumers.values().map(|consumer| consumer.progress.missed).collect();
        let (mut messages, mut steps) = (0, 0..STEP);
        while let Some(oldest) = stream.index.oldest().filter(|run| run.last <= position.seq).cloned()
            && steps.next().is_some()
        {
            messages += stream.remove(&oldest, u64::MAX, common).messages();
        }
        stream.consumers.values_mut().zip(before).for_each(|(consumer, missed)| consumer.progress.missed = missed);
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
