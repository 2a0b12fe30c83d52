//! Stores the messages of a backup, another log or a JetStream server in the stream that the import names, without
//! replacing any that others have written.

use std::sync::Arc;

use sinew_wire::PeerId;
use sinew_wire::entry::Entries;
use sinew_wire::stream::{
    Appended, DEAD_LETTERS, Feed, Import, ImportRole, Imported, ImportedState, Label, Put, Rejection, ScheduleOwner,
    Start, StreamKind,
};

use crate::append::Block;
use crate::consumer::millis;
use crate::declare::check_holdable;
use crate::key::{Fields, Reader, Section};
use crate::run::Span;
use crate::state::State;
use crate::stream::Stream;
use crate::timetable::Row;

impl State {
    /// Whether the log's format imports former topics, ids, schedules and the positions of sources.
    pub const fn has_whole_imports(&self) -> bool {
        // Both came with format 7.
        self.has_replies()
    }

    pub(crate) fn import(&mut self, import: Import, peer: PeerId, block: Block<'_>) -> Result<Appended, Rejection> {
        let is_of_server = import.source == Import::SERVER && self.has_whole_imports();
        let Import { stream: name, stream_id, source: (log, source_id), after, seq, mut message } = import;
        let stream = self.named(&name)?;
        if stream.id != stream_id {
            return Err(Rejection::NoSuchStream(name));
        }
        stream.check_writable()?;
        if self.common.has_codes {
            let (stream, common) = self.edit(stream_id);
            stream.undo_skip(common);
        }
        let stream = &self.streams[&stream_id];

        // Up to the number `own`, the stream has only messages of this source.
        let key = Fields::section(Section::Positions).text("$import").numbers([stream.index.owner, log, source_id]);
        let [position, own] = if is_of_server {
            check_importing(stream)?;
            message.iter_mut().for_each(|message| message.label.publisher = peer);
            [stream.last_seq; 2]
        } else {
            self.common.tables.get(&key).map_or([0; 2], |value| Reader(&value).numbers())
        };
        if position != after {
            return Err(Rejection::WrongRevision { expected: after, current: position });
        }
        if seq < after + u64::from(message.is_some()) || seq > u64::MAX / 4 {
            return Err(Rejection::Invalid(format!("an import cannot go from message {after} to {seq}")));
        }

        let is_alone = stream.last_seq == own;
        let stored = match message {
            Some(message) if is_alone => {
                self.check_label(stream, &message.label)?;
                Some(self.store_imported(stream_id, seq, message, block))
            }
            Some(message) => self.merge(stream_id, message, own, &key, block)?,
            None => None,
        };

        let (stream, common) = self.edit(stream_id);
        if is_alone {
            stream.last_seq = seq;
        }
        if !is_of_server {
            common.tables.replace(&key, &Fields::default().numbers([seq, if is_alone { seq } else { own }]));
        }
        Ok(Appended { first_seq: stored.unwrap_or(0), messages: 1, duplicate: stored.is_none(), ..Appended::default() })
    }

    /// The number up to which a stream has only the messages of a backup or another log.
    pub(crate) fn imported_through(&self, stream: &Stream) -> u64 {
        let imports = Fields::section(Section::Positions).text("$import").number(stream.index.owner);
        let mut through = 0;
        self.tables().scan(&imports, &imports.end(), &mut |_, value| {
            // The row of a topic has no second number.
            let [_, own] = Reader(value).numbers();
            through = own;
            own == 0
        });
        through
    }

    /// Stores a message beside those of others, if its role allows that. Returns its number.
    fn merge(
        &mut self,
        stream_id: u64,
        message: Imported,
        own: u64,
        position_key: &Fields,
        block: Block<'_>,
    ) -> Result<Option<u64>, Rejection> {
        let stream = &self.streams[&stream_id];
        let Imported { ref label, role, .. } = message;

        // Until its last value comes, a topic has a row with the number of the last earlier one. A bucket gets none of
        // these, because its readers would take them for current.
        let takes_history = self.has_whole_imports() && stream.config.kind == StreamKind::Stream;
        let key = position_key.clone().text(&label.topic);
        let earlier = self.common.tables.get(&key).map(|value| Reader(&value).number());
        let last = stream.index.last_on(&label.topic, stream.last_seq, self.tables());
        let is_free = last.map_or(!label.deleted, |last| last <= own || Some(last) == earlier);
        let has_place = match role {
            ImportRole::Message => true,
            ImportRole::History => is_free && takes_history,
            ImportRole::Value => is_free,
        };

        let mut stored = None;
        if has_place {
            self.check_label(stream, label)?;
            stream.check_rules(None, label.ttl_ms, block.entries)?;
            check_drops_nothing(stream, block)?;
            if takes_history && role == ImportRole::Message && stream.replaced_on(&label.topic, self.tables()).is_some()
            {
                return Err(Rejection::Conflict(format!("{} is at its limit of messages per topic", label.topic)));
            }
            stored = Some(self.store_imported(stream_id, 0, message, block));
        }

        match (role, stored) {
            (ImportRole::History, Some(seq)) => self.common.tables.replace(&key, &Fields::default().number(seq)),
            _ if earlier.is_some() => self.common.tables.remove(&key),
            _ => {}
        }
        Ok(stored)
    }

    /// With 0 for `seq`, the message gets the next number.
    fn store_imported(&mut self, stream_id: u64, seq: u64, message: Imported, block: Block<'_>) -> u64 {
        let Imported { label, time_ms, .. } = message;
        let (stream, common) = self.edit(stream_id);
        let time = stream.skip_to(seq, time_ms, common);
        let label = Arc::new(aged(label, common.calendar.date(time).saturating_sub(time_ms)));

        // The source has already removed duplicates, so an id only counts against later publishes.
        let owner = stream.index.owner;
        let is_recent = time_ms.saturating_add(millis(stream.config.dedup)) > common.date();
        let id = Entries::new(block.entries).next().map(|(_, entry)| entry.id).unwrap_or_default();
        let is_remembered = self.has_whole_imports()
            && is_recent
            && !id.is_empty()
            && self.ids.get(owner, id, self.common.now, &mut *self.common.tables).is_none();

        let put = Put { original: Some((seq, time_ms)), ..Put::default() };
        self.store_span(stream_id, Span::whole(block.at, 1), &label, Some(&put), if is_remembered { id } else { &[] })
    }

    fn check_label(&self, stream: &Stream, label: &Label) -> Result<(), Rejection> {
        // A stream keeps the messages of its former topics. But a running copy gets those of others from its origins.
        let takes_others = self.has_whole_imports()
            && stream.config.kind == StreamKind::Stream
            && stream.config.name != DEAD_LETTERS
            && (stream.sources().is_empty() || check_importing(stream).is_ok());
        let is_held = stream.patterns.iter().any(|pattern| pattern.matches(&label.topic))
            || (takes_others && check_holdable(&label.topic).is_ok());

        let has_markers = stream.config.kind == StreamKind::Bucket || stream.rules().is_some();
        if is_held && (has_markers || !label.deleted) {
            return Ok(());
        }
        Err(Rejection::Conflict(format!("{} does not store {} here", stream.config.name, label.topic)))
    }

    pub(crate) fn import_state(
        &mut self,
        name: &str,
        stream_id: u64,
        state: ImportedState,
        publisher: PeerId,
        owner: Option<ScheduleOwner>,
    ) -> Result<(), Rejection> {
        self.with_id(stream_id, name)?;
        match state {
            ImportedState::Sources(positions) => self.import_positions(stream_id, &positions),
            ImportedState::Schedule { name, seq, schedule } => {
                self.import_schedule(stream_id, seq, Row { name, publisher, schedule: *schedule, owner })
            }
        }
    }

    fn import_positions(&mut self, stream_id: u64, positions: &[u64]) -> Result<(), Rejection> {
        let stream = &self.streams[&stream_id];
        check_importing(stream)?;
        if positions.len() != stream.sources().len() {
            return Err(Rejection::Conflict(format!("{} has other sources", stream.config.name)));
        }

        let mut found = Vec::new();
        for (source, &seq) in stream.sources().iter().zip(positions) {
            let origin = if seq == 0 { 0 } else { self.origin(&source.origin)?.index.owner };
            let before_start = if let Start::Seq(first) = source.start { first.saturating_sub(1) } else { 0 };
            found.push((origin, seq.max(before_start).min(u64::MAX / 4)));
        }

        let bookmarks = self.edit(stream_id).0.fed.iter_mut().flat_map(|fed| &mut fed.bookmarks);
        for (bookmark, (origin, seq)) in bookmarks.zip(found) {
            bookmark.origin = origin;
            bookmark.seq = seq;
        }
        Ok(())
    }

    /// The feed of a stream, its subjects, and the last number that each source has passed in its present origin.
    pub fn feed_of(&self, stream_id: u64) -> Option<(Feed, Vec<String>, Vec<u64>)> {
        let fed = self.streams.get(&stream_id)?.fed.as_ref()?;
        let positions = fed.feed.sources.iter().zip(&fed.bookmarks).map(|(source, bookmark)| {
            let is_present = self.origin(&source.origin).is_ok_and(|origin| origin.index.owner == bookmark.origin);
            if is_present { bookmark.seq } else { 0 }
        });
        Some((fed.feed.clone(), fed.subjects.clone(), positions.collect()))
    }

    /// The number of messages on a topic, in a stream that has `keep_last`.
    pub fn kept_on(&self, stream: &str, topic: &str) -> Option<u64> {
        self.named(stream).ok()?.key(topic, self.tables()).map(|key| key.messages)
    }

    /// The number of stored messages that a consumer has finished after its first unfinished one.
    pub fn finished_out_of_order(&self, stream: &str, consumer: &str) -> Option<u64> {
        let first = self.first_unfinished(stream, consumer)?;
        let stream = self.named(stream).ok()?;
        let consumer = stream.consumers.get(consumer)?;

        let next = stream.consumers.progress(consumer).next;
        let runs = stream.index.from(first, self.tables()).take_while(|run| run.first() < next);
        let seen =
            runs.filter(|run| consumer.wants(run)).flat_map(|run| run.first().max(first)..next.min(run.last + 1));
        Some(seen.filter(|seq| consumer.open.get(*seq, self.tables()).is_none()).count() as u64)
    }

    /// The number, the date and the time to live of the last message on a topic of a stream.
    pub fn last_on(&self, stream: &str, topic: &str) -> Option<(u64, u64, u64)> {
        let stream = self.named(stream).ok()?;
        let last = stream.index.last_on(topic, stream.last_seq, self.tables())?;
        stream
            .index
            .get(last, self.tables())
            .map(|run| (run.last, self.common.calendar.date(run.time), run.label.ttl_ms))
    }

    /// The number before which a consumer has finished all messages.
    pub fn first_unfinished(&self, stream: &str, consumer: &str) -> Option<u64> {
        let consumers = &self.named(stream).ok()?.consumers;
        let consumer = consumers.get(consumer)?;
        let unseen = consumer.picking().map_or_else(|| consumers.progress(consumer).next, |(from, _)| from);
        Some(consumer.open.between(0, unseen, self.tables()).first().map_or(unseen, |(seq, _)| *seq))
    }
}

fn check_importing(stream: &Stream) -> Result<(), Rejection> {
    let is_importing = stream.rules().is_some_and(|rules| rules.importing);
    if is_importing { Ok(()) } else { Err(Rejection::Invalid(format!("{} is not being imported", stream.config.name))) }
}

/// Even a stream that drops its oldest messages does not drop them for an import.
fn check_drops_nothing(stream: &Stream, block: Block<'_>) -> Result<(), Rejection> {
    let fits = stream.config.keep_count.is_none_or(|max| stream.index.messages < max)
        && stream.config.keep_bytes.is_none_or(|max| stream.index.bytes + u64::from(block.at.len) <= max);
    if fits { Ok(()) } else { Err(Rejection::Full(stream.config.name.clone())) }
}

/// A message that gets a later time still expires, and is due, when the original is.
fn aged(label: Label, later_ms: u64) -> Label {
    let ttl_ms = label.ttl_ms.saturating_sub(later_ms).max(label.ttl_ms.min(1));
    Label { ttl_ms, delay_ms: label.delay_ms.saturating_sub(later_ms), ..label }
}
