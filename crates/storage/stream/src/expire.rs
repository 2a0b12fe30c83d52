//! What happens as time passes: messages expire, leases and delays end, and large jobs take their next step.

use crate::common::STEP;
use crate::state::State;

/// The steps that a stream gets however many others have work.
const MIN_STEPS: usize = 16;

impl State {
    /// Does what is due. The streams share `steps` equally, so that a large job in one does not delay the others.
    pub(crate) fn expire(&mut self, steps: usize) {
        let now = self.common.now;
        self.clients.expire(now);
        self.common.replaced.expire(now);
        self.ids.expire(now, self.common.steps(steps), &mut *self.common.tables);
        let due: Vec<_> = self.timers.range(..=(now, u64::MAX)).map(|(_, id)| *id).collect();
        let steps = self.common.steps((steps / due.len().max(1)).max(MIN_STEPS));
        for id in due {
            let (stream, common) = self.edit(id);
            stream.trim(steps, common);
            stream.expire(steps, common);

            stream.consumers.reschedule(&*common.tables);
            let share = (steps / stream.consumers.busy(now).max(1)).max(MIN_STEPS);
            let mut dead = Vec::new();
            let mut done = Vec::new();
            let mut idle = Vec::new();
            for name in stream.consumers.due(now, common.date()) {
                let consumer = stream.consumers.get_mut(&name).expect("was listed above");
                consumer.pick_last_messages(&stream.index, share, common);
                consumer.count_backlog(&stream.index, share, common);
                consumer.review_delays(&stream.index, share, common);
                let seqs = consumer.expire(share, common, &mut done);
                dead.extend((!seqs.is_empty()).then(|| (name.to_string(), seqs)));
                idle.extend(consumer.is_idle(now).then_some(name));
            }

            for (consumer, seqs) in dead {
                self.move_to_dead_letters(id, &consumer, &seqs);
            }
            self.delete_jobs(id, &done);

            // After an outage all fall idle at once, and each removal searches for the messages that nobody needs.
            let together = if self.common.has_fast_filters { usize::MAX } else { 1 };
            idle.chunks(together).for_each(|names| self.drop_consumers(id, names));
        }
    }

    /// Does more than the batch has added, so that retention keeps up with any rate of writes.
    pub(crate) fn catch_up(&mut self) {
        if self.common.is_unbounded {
            self.reschedule();
            self.expire(STEP + self.common.stored.1);
        }
        self.trash.empty(self.common.steps(4 * STEP), &mut *self.common.tables);
    }

    /// Updates the timers of the changed streams.
    pub(crate) fn reschedule(&mut self) {
        for &id in &self.changed {
            let Some(stream) = self.streams.get_mut(&id) else { continue };
            if let Some(due) = stream.due {
                self.timers.remove(&(due, id));
            }
            stream.due = stream.next_due(&self.common);
            self.timers.extend(stream.due.map(|due| (due, id)));
        }
    }
}
