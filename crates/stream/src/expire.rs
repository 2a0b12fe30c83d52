//! What happens as time passes: messages expire, and leases and delays end.

use sinew_wire::stream::{Label, StreamKind};

use crate::append::MARKER_TTL_MS;
use crate::consumer::{Consumer, millis};
use crate::index::{Location, Span};
use crate::state::State;
use crate::stream::{Common, Stream};

/// Messages expire in steps of this length, so that they cause few batches in an otherwise idle log.
const STEP_MS: u64 = 100;

impl State {
    pub(crate) fn expire(&mut self) {
        let now = self.common.now;
        self.clients.expire(now);
        self.ids.expire(now);
        for (_, id) in self.timers.range(..=(now, u64::MAX)).copied().collect::<Vec<_>>() {
            let (stream, common) = self.edit(id);
            stream.expire(common);
            let expired = stream.consumers.iter_mut().map(|(name, consumer)| (name, consumer.expire(now)));
            let dead: Vec<_> =
                expired.filter(|(_, seqs)| !seqs.is_empty()).map(|(name, seqs)| (name.clone(), seqs)).collect();
            for (consumer, seqs) in dead {
                self.move_to_dead_letters(id, &consumer, &seqs);
            }
        }
    }

    /// Updates the timers of the changed streams.
    pub(crate) fn reschedule(&mut self) {
        for &id in &self.changed {
            let Some(stream) = self.streams.get_mut(&id) else { continue };
            if let Some(due) = stream.due {
                self.timers.remove(&(due, id));
            }
            stream.due = stream.next_due();
            self.timers.extend(stream.due.map(|due| (due, id)));
        }
    }
}

impl Stream {
    fn next_due(&self) -> Option<u64> {
        let messages = self.oldest_expiry().into_iter().chain(self.expiries.first().copied());
        let messages = messages.map(|(due, _)| due.div_ceil(STEP_MS).saturating_mul(STEP_MS));
        messages.chain(self.consumers.values().filter_map(Consumer::next_due)).min()
    }

    /// When the oldest run becomes too old, and its last sequence number.
    fn oldest_expiry(&self) -> Option<(u64, u64)> {
        let oldest = self.index.oldest()?;
        Some((oldest.time.saturating_add(millis(self.config.keep?)), oldest.last))
    }

    fn expire(&mut self, common: &mut Common) {
        while let Some((due, last)) = self.oldest_expiry()
            && due <= common.now
        {
            self.trimmed = last;
            self.expire_run(last, common);
        }
        while let Some(&(due, last)) = self.expiries.first()
            && due <= common.now
        {
            self.expire_run(last, common);
        }
    }

    fn expire_run(&mut self, last: u64, common: &mut Common) {
        let was_current = self.index.get(last).is_some_and(|run| self.is_current(run));
        let Some(run) = self.remove(last, u64::MAX, common) else { return };
        if self.config.kind != StreamKind::Bucket {
            return;
        }
        // Otherwise an older value would become the current one.
        while let Some(older) = self.keys.get(&run.label.topic).map(|key| key.runs[0]).filter(|older| *older < last) {
            self.remove(older, u64::MAX, common);
        }
        if was_current {
            let marker = common.intern(Label { deleted: true, ttl_ms: MARKER_TTL_MS, ..Label::clone(&run.label) });
            self.store(Span::whole(Location::default(), 1), &marker, common);
        }
    }
}
