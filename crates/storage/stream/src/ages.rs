//! Applies the leader's readings of the clock, and tells how old messages are.

use std::sync::Arc;

use sinew_wire::stream::CopyDirection;

use crate::calendar::{Calendar, ClockReading};
use crate::common::Common;
use crate::consumer::{Consumer, millis};
use crate::index::Index;
use crate::open::{Open, Phase};
use crate::state::State;

impl State {
    /// Turns the times of a [`crate::Piece`] into dates.
    pub fn calendar(&self) -> Arc<Calendar> {
        Arc::clone(&self.common.calendar)
    }

    /// The age of a message when the log's time is `now`. Its `date` is used if it is gone.
    pub fn age(&self, stream_id: u64, seq: u64, date: u64, now: u64) -> u64 {
        let calendar = &self.common.calendar;
        let run = self.streams.get(&stream_id).and_then(|stream| stream.index.get(seq, self.tables()));
        let time = run.map_or_else(|| calendar.time(date), |run| run.time);
        now.saturating_sub(time).saturating_add(calendar.paused_since(time))
    }

    /// The time at which a stream's `keep` first removes a message that the hub lacks.
    pub fn first_uncopied_expiry(&self) -> Option<u64> {
        let expiries = self.streams.values().filter_map(|stream| {
            let keep = millis(stream.config.keep?);
            let copy = stream.copy.filter(|copy| copy.direction == CopyDirection::ToHub)?;
            let confirmed = copy.position.map_or(0, |position| position.seq);
            let run = stream.index.from(confirmed.saturating_add(1), self.tables()).next()?;
            Some(run.time.saturating_add(keep).saturating_sub(self.common.calendar.paused_since(run.time)))
        });
        expiries.min()
    }

    pub(crate) fn note_clock(&mut self, reading: ClockReading) {
        let now = self.common.now;
        let oldest = self.streams.values().map(|stream| stream.index.oldest().map_or(now, |run| run.time)).min();

        // A pause ends at a date, whose time may now be another.
        self.changed.extend(
            self.streams.values().filter(|stream| stream.consumers.first_pause_end().is_some()).map(|stream| stream.id),
        );

        if Arc::make_mut(&mut self.common.calendar).note(reading, now, oldest) {
            for stream in self.streams.values_mut() {
                stream.review = (stream.expiries.len > 0).then_some((0, 0));
                if self.common.has_codes {
                    stream.consumers.edit_all(|it| it.review = (it.open.delays.len > 0).then_some((0, 0)));
                }
                self.changed.insert(stream.id);
            }
        }
    }
}

impl Consumer {
    /// Goes on applying a pause of the log to the delays that messages were stored with.
    pub(crate) fn review_delays(&mut self, index: &Index, steps: usize, common: &mut Common) {
        let Some(next) = self.review else { return };
        let delays = self.open.delays.starting_at(next, steps, &*common.tables);
        self.review = delays.last().map(|(until, seq)| (*until, seq + 1));

        for (listed, seq) in delays {
            if let Some(open) = self.open.get(seq, &*common.tables).filter(|open| open.deliveries == 0)
                && let Some(run) = self.message(seq, index, &*common.tables).filter(|run| run.label.delay_ms > 0)
                && common.due_time_of(&run) < listed
            {
                let phase = Phase::Delayed { until: common.due_time_of(&run) };
                self.open.change(seq, open, Open { phase, ..open }, &mut *common.tables);
            }
        }
    }
}
