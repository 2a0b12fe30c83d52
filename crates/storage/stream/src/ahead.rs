//! Leases messages before their worker asks for them, and undoes that for those that it has not got.
//!
//! The leader keeps no copy of them. It reads each from the state when the worker asks, and so cannot hand out what a
//! purge, a pause or any other change has taken away.

use sinew_wire::stream::{Acks, ConsumerRef, Counts, Mark, Page, Pull, Rejection};

use crate::common::Common;
use crate::consumer::{Consumer, millis};
use crate::index::Index;
use crate::item::Ahead;
use crate::read::Selection;
use crate::run::{Piece, Run};
use crate::state::State;

/// For how long a message that is leased ahead may be handed out. Its lease is longer by this much.
pub const AHEAD_MS: u64 = 100;

/// With a shorter timeout, a worker might notice the longer lease.
const MIN_TIMEOUT_MS: u64 = 100 * AHEAD_MS;

impl State {
    /// What to propose in order to lease up to `pull.max` messages ahead. `None` if the consumer does not allow it.
    pub fn plan_ahead(&self, pull: &Pull) -> Option<Ahead> {
        let consumer = self.consumer_for_ahead(&pull.consumer)?;
        let tally = consumer.tally.as_ref()?;
        let sent = tally.delivered;

        // A recall takes back all that is open after `sent`.
        let later = consumer.open.between(sent.seq.saturating_add(1), u64::MAX, self.tables());
        if consumer.progress.next <= sent.seq || !later.is_empty() {
            return None;
        }

        // After a crash they wait for their timeout, and must leave room for the others.
        let max = consumer.progress.backlog.min(tally.room() / 2).min(pull.max.into()) as u32;
        Some(Ahead { pull: Pull { max, ..pull.clone() }, from: consumer.progress.next, sent, left: 0 })
    }

    /// Moves `ahead` past up to `max` messages, and returns them as a pull would. `None` if a pull might get others.
    pub fn hand_out(&self, ahead: &mut Ahead, max: u32) -> Option<Selection> {
        let consumer = self.consumer_for_ahead(&ahead.pull.consumer)?;
        let stream = self.streams.get(&ahead.pull.consumer.stream_id)?;
        let unsent = consumer.open.leased.range(ahead.sent.seq.saturating_add(1)..).map(|(seq, _)| *seq);
        if !consumer.ends_with(ahead) || unsent.clone().count() as u64 != ahead.left {
            return None;
        }

        let piece = |seq| Some(Piece { run: stream.index.get(seq, self.tables())?.part(seq, seq), deliveries: 1 });
        let pieces = unsent.take(max as usize).map(piece).collect::<Option<Vec<_>>>()?;
        let first_delivery = ahead.sent.delivery + 1;
        ahead.sent = Mark { delivery: ahead.sent.delivery + pieces.len() as u64, seq: pieces.last()?.run.last };
        ahead.left -= pieces.len() as u64;

        let page = Page { ack_wait_ms: millis(consumer.config.ack_wait), ..Page::default() };
        let counts = Counts {
            first_delivery,
            messages: consumer.undelivered() + ahead.left,
            last_seq: stream.last_seq,
            has_more: ahead.left > 0,
            ..Counts::default()
        };
        Some(Selection { pieces, page, counts })
    }

    /// Leases nothing if the consumer has changed since the plan.
    pub(crate) fn lease_ahead(&mut self, planned: &Ahead) -> Result<Selection, Rejection> {
        let is_same = |plan: &Ahead| plan.sent == planned.sent && plan.from == planned.from;
        let Some(Ahead { pull, .. }) = self.plan_ahead(&planned.pull).filter(is_same) else {
            return Ok(Selection::default());
        };
        let selection = self.pull(&pull)?;

        let (consumer, common) = self.consumer_mut(&pull.consumer)?;
        let longer = consumer.lease(1, pull.worker, pull.number, common.now.saturating_add(AHEAD_MS));
        for seq in consumer.unsent(planned) {
            let open = consumer.open.leased[&seq];
            consumer.open.change(seq, open, longer, &mut *common.tables);
        }
        Ok(selection)
    }

    /// Leaves the consumer as if it had delivered nothing after `ahead.sent`.
    pub(crate) fn recall(&mut self, ahead: &Ahead) -> Result<(), Rejection> {
        let named = &ahead.pull.consumer;
        self.with_id(named.stream_id, &named.stream)?;
        let (stream, common) = self.edit(named.stream_id);
        let Some(consumer) = stream.consumers.get_mut(&named.name) else { return Ok(()) };

        if consumer.lines.is_some() || !consumer.ends_with(ahead) {
            // What has happened since rests on the consumer's position.
            let unsent = consumer.unsent(ahead);
            return self.take_back(named, ahead.pull.worker, &unsent);
        }

        let first = ahead.from.max(ahead.sent.seq.saturating_add(1));
        for (seq, open) in consumer.open.between(first, u64::MAX, &*common.tables) {
            consumer.close(seq, open, &mut *common.tables);
        }
        consumer.tally.iter_mut().for_each(|tally| tally.delivered = ahead.sent);

        if consumer.uncounted.is_some() || !consumer.has_topics(named, &stream.config.topics) {
            consumer.apply_filter(&stream.index, stream.last_seq, common);
        } else {
            consumer.go_back_to(first, &stream.index, common);
        }
        Ok(())
    }

    fn consumer_for_ahead(&self, named: &ConsumerRef) -> Option<&Consumer> {
        let stream = self.with_id(named.stream_id, &named.stream).ok()?;
        let consumer = stream.consumers.get(&named.name)?;
        let is_allowed = self.has_leases()
            && consumer.has_topics(named, &stream.config.topics)
            && consumer.can_spare_an_attempt()
            && consumer.delivers_its_backlog();
        is_allowed.then_some(consumer)
    }
}

impl Consumer {
    /// After a crash, a message that was leased ahead counts as delivered, and comes again behind later ones.
    fn can_spare_an_attempt(&self) -> bool {
        self.config.max_deliveries == u32::MAX
            && self.timeout(1) >= MIN_TIMEOUT_MS
            && self.lines.is_none()
            && self.tally.as_ref().is_some_and(|tally| tally.rules.acks == Acks::Each && tally.rules.push.is_none())
    }

    /// Whether a pull would get the start of the backlog, and nothing else.
    fn delivers_its_backlog(&self) -> bool {
        self.open.ready.len == 0
            && self.aside.is_none()
            && self.uncounted.is_none()
            && self.picking().is_none()
            && self.tally.as_ref().is_some_and(|tally| tally.paused_until.is_none() && tally.room() > 0)
    }

    fn has_topics(&self, named: &ConsumerRef, of_stream: &[String]) -> bool {
        let topics = if self.config.filter.is_empty() { of_stream } else { self.config.filter.as_slice() };
        named.topics == topics
    }

    /// Whether it has delivered nothing since.
    fn ends_with(&self, ahead: &Ahead) -> bool {
        let last = ahead.sent.delivery.saturating_add(ahead.left);
        self.tally.as_ref().is_some_and(|tally| tally.delivered.delivery == last)
    }

    fn unsent(&self, ahead: &Ahead) -> Vec<u64> {
        let held = self.open.held_by(ahead.pull.worker);
        held.filter(|&(seq, number)| seq > ahead.sent.seq && number == ahead.pull.number).map(|(seq, _)| seq).collect()
    }

    /// Starts the backlog at `first`. No message from there on may be open.
    fn go_back_to(&mut self, first: u64, index: &Index, common: &Common) {
        let next = self.progress.next;
        let passed = |run: Run| run.messages_from(first).saturating_sub(run.messages_from(next));
        let runs = self.candidates(index, first, common).take_while(|run| run.first() < next);
        let messages: u64 = runs.filter(|run| self.wants(run)).map(passed).sum();

        self.progress.backlog += messages;
        self.progress.next = next.min(first);
    }
}
