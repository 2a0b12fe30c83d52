//! Starts, changes and ends a consumer's order per key.

use sinew_wire::stream::{Acks, ConsumerRef, OrderBy, Rejection, StreamKind};

use crate::lines::Lines;
use crate::open::Phase;
use crate::state::State;

impl State {
    /// Which messages a consumer delivers one after the other.
    pub fn order_of(&self, stream: &str, consumer: &str) -> OrderBy {
        let consumer = self.named(stream).ok().and_then(|stream| stream.consumers.get(consumer));
        consumer.map(|consumer| consumer.order()).unwrap_or_default()
    }

    pub(crate) fn set_order(&mut self, named: &ConsumerRef, mut by: OrderBy) -> Result<(), Rejection> {
        let is_queue = || self.named(&named.stream).is_ok_and(|stream| stream.config.kind == StreamKind::Queue);
        let is_keyed = by.is_keyed() && self.common.has_order && is_queue();
        if !is_keyed && let OrderBy::Tokens(positions) = &mut by {
            positions.sort_unstable();
            positions.dedup();
            if positions.first().is_none_or(|first| *first == 0) {
                return Err(Rejection::Invalid("a key needs at least one token, and they count from 1".to_owned()));
            }
        }

        let name = &named.name;
        let consumer = self.consumer(named)?;
        if consumer.order() == by {
            return Ok(());
        }
        if consumer.tally.as_ref().is_some_and(|tally| tally.rules.acks != Acks::Each) {
            return Err(Rejection::Invalid(format!("{name} needs the ack policy explicit for an order per key")));
        }
        // Only the line of the jobs without a key is new then, and the other lines can stay.
        let is_widened = consumer.order().is_keyed() && by == OrderBy::Topic;
        if !is_widened && let Some(Lines { by, len: len @ 1.., .. }) = &consumer.lines {
            return Err(Rejection::Conflict(format!(
                "{name} is ordered by {by}, which can change only when its {len} begun or blocked messages are finished"
            )));
        }

        let (stream, common) = self.edit(named.stream_id);
        let tables = &mut *common.tables;
        let consumer = stream.consumers.get_mut(name).expect("was looked up above");
        match &mut consumer.lines {
            Some(lines) if is_widened => lines.by = by,
            lines => *lines = (by != OrderBy::None).then(|| Lines::new(by, consumer.open.owner)),
        }
        let Some(lines) = &mut consumer.lines else { return Ok(()) };

        // What was begun holds up its key from now on. The other messages join when a pull reaches them.
        for (seq, open) in consumer.open.between(0, u64::MAX, tables) {
            let was_reached = open.deliveries > 0 || (open.phase == Phase::Ready && seq < consumer.progress.next);
            if was_reached && let Some(run) = stream.index.get(seq, tables) {
                lines.join(seq, &run.label.topic, tables);
            }
        }
        Ok(())
    }
}
