//! Stores the messages of another log's stream, without replacing any that others have written.

use std::sync::Arc;

use sinew_wire::stream::{Appended, Import, ImportRole, Imported, Label, Rejection, StreamKind};

use crate::append::Block;
use crate::key::{Fields, Reader, Section};
use crate::run::Span;
use crate::state::State;
use crate::stream::Stream;

impl State {
    pub(crate) fn import(&mut self, import: Import, block: Block<'_>) -> Result<Appended, Rejection> {
        let Import { stream: name, stream_id, source: (log, source_id), after, seq, message } = import;
        let stream = self.named(&name)?;
        if stream.id != stream_id {
            return Err(Rejection::NoSuchStream(name));
        }
        stream.check_writable()?;

        // Up to the number `own`, the stream has only messages of this source.
        let key = Fields::section(Section::Positions).text("$import").numbers([stream.index.owner, log, source_id]);
        let [position, own] = self.common.tables.get(&key).map_or([0; 2], |value| Reader(&value).numbers());
        if position != after {
            return Err(Rejection::WrongRevision { expected: after, current: position });
        }
        if seq < after + u64::from(message.is_some()) || seq > u64::MAX / 4 {
            return Err(Rejection::Invalid(format!("an import cannot go from message {after} to {seq}")));
        }

        let is_alone = stream.last_seq == own;
        let message = message.filter(|message| is_alone || self.has_place_for(stream, message, own));
        if let Some(Imported { label, .. }) = &message {
            self.check_label(stream, label)?;
            if !is_alone {
                stream.check_rules(None, label.ttl_ms, block.entries)?;
                check_drops_nothing(stream, block)?;
            }
        }

        let (stream, common) = self.edit(stream_id);
        let stored = message.map(|Imported { label, time_ms, .. }| {
            let time = stream.skip_to(if is_alone { seq } else { 0 }, time_ms, common);
            let label = Arc::new(aged(label, common.calendar.date(time).saturating_sub(time_ms)));
            stream.store_at(time, Span::whole(block.at, 1), &label, common)
        });
        if is_alone {
            stream.last_seq = seq;
        }

        common.tables.replace(&key, &Fields::default().numbers([seq, if is_alone { seq } else { own }]));
        Ok(Appended { first_seq: stored.unwrap_or(0), messages: 1, duplicate: stored.is_none(), ..Appended::default() })
    }

    fn has_place_for(&self, stream: &Stream, message: &Imported, own: u64) -> bool {
        match message.role {
            ImportRole::Message => true,
            ImportRole::History => false,
            ImportRole::Value => stream
                .index
                .last_on(&message.label.topic, stream.last_seq, &*self.common.tables)
                .map_or(!message.label.deleted, |last| last <= own),
        }
    }

    fn check_label(&self, stream: &Stream, label: &Label) -> Result<(), Rejection> {
        let has_markers = stream.config.kind == StreamKind::Bucket || stream.rules().is_some();
        if stream.patterns.iter().any(|pattern| pattern.matches(&label.topic)) && (has_markers || !label.deleted) {
            return Ok(());
        }
        Err(Rejection::Conflict(format!("{} does not store {} here", stream.config.name, label.topic)))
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
