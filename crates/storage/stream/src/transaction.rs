//! Commits a transaction. The state cannot roll back, so all is checked first, and then stored in steps that cannot fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sinew_wire::PeerId;
use sinew_wire::stream::{
    Breach, Committed, ConsumerRef, Label, Part, Put, Rejection, StreamKind, Transaction, Verdict, WhenFull,
};

use crate::append::{Block, renamed};
use crate::leases::ANY_WORKER;
use crate::plain;
use crate::run::{Location, Span};
use crate::state::State;
use crate::stream::Stream;

/// A message, after its stream's transform.
struct Planned<'a> {
    stream_id: u64,
    label: Arc<Label>,
    if_revision: Option<u64>,
    put: Option<Put>,
    span: Span,
    id: &'a [u8],
}

/// What the parts so far would do to one stream.
#[derive(Default)]
struct Impact<'a> {
    topics: BTreeSet<String>,
    ids: BTreeSet<&'a [u8]>,
    /// Counted only if the stream refuses messages when it is full.
    added: Size,
    /// Replaced values and finished jobs. Without this credit, the workers of a full queue could never empty it.
    freed: Size,
}

#[derive(Default)]
struct Size {
    messages: u64,
    bytes: u64,
}

impl Size {
    const fn grow(&mut self, messages: u64, bytes: u64) {
        self.messages += messages;
        self.bytes += bytes;
    }
}

impl Impact<'_> {
    fn touches_condition_of(&self, message: &Planned<'_>) -> bool {
        let put = message.put.as_ref();
        (message.if_revision.is_some() && self.topics.contains(&message.label.topic))
            || put.and_then(|put| put.if_last_on.as_ref()).is_some_and(|(topic, _)| self.topics.contains(topic))
            || (put.is_some_and(|put| put.if_last.is_some()) && !self.topics.is_empty())
    }

    fn fits(&self, Stream { index, config, .. }: &Stream) -> bool {
        let messages = (index.messages - index.markers + self.added.messages).saturating_sub(self.freed.messages);
        let bytes = (index.bytes + self.added.bytes).saturating_sub(self.freed.bytes);
        config.keep_count.is_none_or(|max| messages <= max) && config.keep_bytes.is_none_or(|max| bytes <= max)
    }
}

impl State {
    /// Whether the log's format has transactions. If not, the leader must propose none.
    pub const fn has_transactions(&self) -> bool {
        // Both came with format 7.
        self.has_replies()
    }

    pub(crate) fn commit(
        &mut self,
        transaction: &Transaction,
        publisher: PeerId,
        block: Block<'_>,
    ) -> Result<Committed, Rejection> {
        if !self.has_transactions() {
            return Err(Breach::Format.into());
        }
        if !transaction.describes(block.entries) {
            return Err(Rejection::Invalid("the transaction does not match its entries".to_owned()));
        }

        // A worker tries again after a failed condition, so it must first learn that its job is gone.
        let mut impacts = self.check_finishes(&transaction.finishes)?;
        let mut messages = Vec::with_capacity(transaction.parts.len());
        for (part, offset, entry) in transaction.with_entries(block.entries) {
            let message = self.plan_part(part, publisher, plain::part(block, offset, entry.encoded_len()), entry.id)?;
            self.check_part(&message, impacts.entry(message.stream_id).or_default())?;
            messages.push(message);
        }
        for (stream_id, impact) in impacts.iter().filter(|(_, impact)| impact.added.messages > 0) {
            self.find_room(*stream_id, impact)?;
        }

        for (consumer, seq) in &transaction.finishes {
            let _consumer_was_checked = self.ack(consumer, ANY_WORKER, Verdict::Done, vec![(*seq, *seq)], "");
        }
        let seqs = messages.iter().map(|it| self.store_span(it.stream_id, it.span, &it.label, it.put.as_ref(), it.id));
        Ok(Committed { seqs: seqs.collect(), ..Committed::default() })
    }

    /// Of several workers that have had a job, the first to commit wins, whoever holds it now.
    fn check_finishes<'a>(&self, finishes: &[(ConsumerRef, u64)]) -> Result<BTreeMap<u64, Impact<'a>>, Rejection> {
        let mut impacts = BTreeMap::<u64, Impact<'a>>::new();
        let mut counted = BTreeSet::new();
        for &(ref named, seq) in finishes {
            let consumer = self.consumer(named)?;
            let is_delivered = consumer.open.get(seq, self.tables()).is_some_and(|open| open.deliveries > 0);
            if !is_delivered || consumer.notes.get(&seq).is_some_and(|note| note.is_cancelled) {
                return Err(Rejection::Lost);
            }

            let stream = &self.streams[&named.stream_id];
            if stream.config.kind == StreamKind::Queue
                && counted.insert((stream.id, seq))
                && let Some(job) = stream.index.get(seq, self.tables())
            {
                impacts.entry(stream.id).or_default().freed.grow(1, job.part(seq, seq).span.bytes());
            }
        }
        Ok(impacts)
    }

    fn plan_part<'a>(
        &self,
        Part { append, put }: &Part,
        publisher: PeerId,
        block: Block<'_>,
        id: &'a [u8],
    ) -> Result<Planned<'a>, Rejection> {
        let (stream_id, label) = self.admit_append(append.clone(), put.as_ref(), publisher, block.entries)?;
        let (label, put) = match &self.streams[&stream_id].fed {
            Some(fed) => renamed(fed, &label, put.as_ref())?,
            None => (label, put.clone()),
        };
        Ok(Planned { stream_id, label, if_revision: append.if_revision, put, span: Span::whole(block.at, 1), id })
    }

    fn check_part<'a>(&mut self, message: &Planned<'a>, impact: &mut Impact<'a>) -> Result<(), Rejection> {
        let stream = &self.streams[&message.stream_id];
        let topic = &message.label.topic;
        if !message.id.is_empty() {
            let stored = self.ids.get(stream.index.owner, message.id, self.common.now, &mut *self.common.tables);
            if stored.is_some() || !impact.ids.insert(message.id) {
                return Err(Rejection::Duplicate(topic.clone()));
            }
        }

        let tables = self.tables();
        if impact.touches_condition_of(message) {
            return Err(Breach::LateCondition.into());
        }
        stream.check_revision(topic, message.if_revision, tables)?;
        message.put.iter().try_for_each(|put| stream.check_conditions(put, tables))?;

        let is_first = impact.topics.insert(topic.clone());
        if stream.config.full != WhenFull::Refuse {
            return self.check_room(stream, topic, message.span);
        }
        if stream.lacks_interest(topic) {
            return Ok(());
        }

        if is_first && let Some((messages, bytes)) = stream.replaced_on(topic, tables) {
            impact.freed.grow(messages, bytes);
        }
        // Deleting a value must work at the limits, because that is how to get below them.
        let deletes_value = is_first && message.label.deleted && stream.current(topic, tables).is_some();
        impact.added.grow(u64::from(!deletes_value), message.span.bytes());
        Ok(())
    }

    /// This is the last check, because an outbox gives up messages for it. The hub has those.
    fn find_room(&mut self, stream_id: u64, impact: &Impact<'_>) -> Result<(), Rejection> {
        let (stream, common) = self.edit(stream_id);
        if !impact.fits(stream) && stream.copy.is_some() {
            let all = Location { len: impact.added.bytes as u32, ..Location::default() };
            stream.make_room(Span::whole(all, impact.added.messages as u32), common);
        }
        if impact.fits(stream) { Ok(()) } else { Err(Rejection::Full(stream.config.name.clone())) }
    }
}
