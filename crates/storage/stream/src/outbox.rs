//! An *outbox* is a stream that is copied to the hub, and refuses messages when it is full. Those that the hub has make
//! room for new ones.

use sinew_wire::stream::{CopyDirection, StreamKind, WhenFull};

use crate::common::{Common, STEP};
use crate::run::{Run, Span};
use crate::state::State;
use crate::stream::Stream;

impl State {
    /// Whether a new message could take the place of the stream's oldest one.
    pub fn can_make_room(&self, name: &str) -> bool {
        self.named(name).is_ok_and(|stream| stream.spare(1, &self.common).is_some())
    }
}

impl Stream {
    /// Removes spare messages until `span` fits, or none is left.
    pub(crate) fn make_room(&mut self, span: Span, common: &mut Common) {
        let most_messages = self.config.keep_count.unwrap_or(u64::MAX).checked_sub(span.messages.into());
        let most_bytes = self.config.keep_bytes.unwrap_or(u64::MAX).checked_sub(span.bytes());
        let Some((most_messages, most_bytes)) = most_messages.zip(most_bytes) else { return };

        // That is enough unless the limits were lowered. Then the next attempt goes on.
        for _ in 0..STEP as u64 + span.bytes() {
            let Some(oldest) = self.index.oldest() else { return };
            let average = oldest.span.bytes().div_ceil(oldest.messages()).max(1);
            let for_count = self.index.messages.saturating_sub(most_messages);
            let for_size = self.index.bytes.saturating_sub(most_bytes).div_ceil(average);

            let Some((run, messages)) = self.spare(for_count.max(for_size), common) else { return };
            self.trimmed = self.remove(&run, messages, common).last;
            self.dropped_time = run.time;
        }
    }

    /// The oldest run, and how many of its first `wanted` messages the hub has and no consumer needs.
    fn spare(&self, wanted: u64, common: &Common) -> Option<(Run, u64)> {
        // The rule came with format 6.
        let copy = self.copy.as_ref().filter(|copy| copy.direction == CopyDirection::ToHub && common.has_jobs)?;
        let confirmed = copy.position.as_ref().filter(|position| position.stream_id == self.id)?.seq;
        let run = self.index.oldest().filter(|_| self.is_outbox())?;

        let copied = (run.first()..=run.last.min(confirmed)).take(wanted.min(run.messages()) as usize);
        let messages = copied.take_while(|seq| !self.is_needed(run, *seq, &*common.tables)).count() as u64;
        (messages > 0).then(|| (run.clone(), messages))
    }

    fn is_outbox(&self) -> bool {
        // The oldest message may be a key's current value, or part of an object.
        let holds_state = self.config.keep_last.is_some() || self.config.name.starts_with("OBJ_");
        self.config.kind == StreamKind::Stream && self.config.full == WhenFull::Refuse && !holds_state
    }
}
