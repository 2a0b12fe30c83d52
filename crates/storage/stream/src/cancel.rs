//! From format 7 of the log on, a purge cancels jobs: their ids are free again, and their workers have lost them.

use std::ops::RangeInclusive;
use std::time::Duration;

use sinew_wire::stream::{DEAD_LETTERS, StreamKind};

use crate::common::Common;
use crate::consumer::{Consumer, millis};
use crate::filter::Filter;
use crate::lines::Lines;
use crate::run::Run;
use crate::state::State;
use crate::stream::Stream;
use crate::tables::Tables;

/// After more changes of `dedup` than this, the id of a job from before them stays until it expires.
const MAX_FORMER_DEDUPS: usize = 16;

impl State {
    /// Call it with the runs that a purge has removed.
    pub(crate) fn cancel_jobs(&mut self, stream_id: u64, removed: &[Run]) {
        let Some(stream) = self.streams.get_mut(&stream_id) else { return };
        // A worker on the dead letters purges the one that it holds, by requeuing it.
        if !self.common.has_leases || stream.config.name == DEAD_LETTERS {
            return;
        }

        let tables = &mut *self.common.tables;
        for run in removed {
            stream.consumers.edit_matching(&run.label.topic, |consumer| {
                let running = consumer.notes.range(run.first()..=run.last).filter(|(_, note)| note.is_removed);
                let running: Vec<_> = running.map(|(seq, _)| *seq).collect();
                running.into_iter().for_each(|seq| consumer.cancel(seq, tables));
            });

            // Other streams remember the ids of purged messages, as JetStream does.
            if stream.config.kind == StreamKind::Queue {
                for dedup in stream.former_dedups.iter().copied().chain([millis(stream.config.dedup)]) {
                    let expiry = self.ids.expiry(run.time, dedup);
                    self.ids.free([expiry, stream.index.owner, run.last], tables);
                }
            }
        }
    }
}

impl Stream {
    /// Cancels the requeued messages that a purge covers, whether the stream still has them or not. Returns one of them.
    pub(crate) fn cancel_requeued(
        &mut self,
        numbers: RangeInclusive<u64>,
        filter: &Filter,
        tables: &mut dyn Tables,
    ) -> Option<Run> {
        let with_requeued = self.consumers.unusual().filter(|consumer| consumer.requeued.is_some());
        let names: Vec<_> = with_requeued.map(|consumer| consumer.config.name.clone()).collect();

        let mut last = None;
        for name in names {
            let consumer = self.consumers.get_mut(&name).expect("was listed above");
            let Some(index) = consumer.requeued.as_deref() else { continue };
            let within = index.from(*numbers.start(), tables).take_while(|run| numbers.contains(&run.last));
            let covered: Vec<_> = within.filter(|run| filter.matches(&run.label.topic)).collect();

            for run in covered {
                consumer.forget_requeued(run.last, tables);
                consumer.cancel(run.last, tables);
                last = Some(run);
            }
        }
        last
    }

    pub(crate) fn note_former_dedup(&mut self, dedup: Duration, common: &Common) {
        if common.has_leases && self.config.kind == StreamKind::Queue && self.config.dedup != dedup {
            self.former_dedups.insert(0, millis(dedup));
            self.former_dedups.truncate(MAX_FORMER_DEDUPS);
        }
    }
}

impl Consumer {
    fn cancel(&mut self, seq: u64, tables: &mut dyn Tables) {
        let Some(open) = self.open.get(seq, tables) else { return };
        let holds_up_key = |lines: &Lines| !lines.by.is_keyed() || lines.place_of(seq, tables).is_some();
        if open.is_leased() && self.lines.as_ref().is_some_and(holds_up_key) {
            let note = self.notes.entry(seq).or_default();
            note.is_removed = true;
            note.is_cancelled = true;
        } else {
            self.close(seq, open, tables);
            self.progress.missed += 1;
        }
    }
}
