//! Tells the leader which schedules are due, and applies its ticks.

use std::sync::Arc;

use sinew_wire::stream::{Append, BadSchedule, Label, Put, Rejection, Rollup, Schedule, ScheduleOwner, StreamKind};

use crate::append::Block;
use crate::item::Tick;
use crate::run::{Location, Piece, Span};
use crate::state::State;
use crate::timetable::{Row, Slot};

/// If a tick's successor is overdue by more than this, it was planned before an outage. Both would fire after it.
const MAX_OVERDUE_MS: u64 = 2_000;

/// A schedule that needs the leader.
#[derive(Debug)]
pub struct DueSchedule {
    /// It still lacks its `next`.
    pub tick: Tick,
    /// Its settings.
    pub schedule: Schedule,
    /// The login that has set it.
    pub owner: Option<ScheduleOwner>,
    /// The message to store again. A queue's schedule has none.
    pub original: Option<Piece>,
}

impl Tick {
    pub(crate) fn put(&self) -> Put {
        Put { rollup: self.rolls_up.then_some(Rollup::Topic), ..Put::default() }
    }
}

impl State {
    /// The sorted ids of the streams that have had a schedule. Those of an import wait for its end.
    pub fn scheduled_streams(&self) -> Vec<u64> {
        self.lookup.scheduled()
    }

    /// The date at a time of the log, or at its last batch if that is later.
    pub fn date_at(&self, time: u64) -> u64 {
        self.common.calendar.date(time.max(self.common.now))
    }

    /// The date of a stream's next tick.
    pub fn next_tick(&self, stream_id: u64) -> Option<u64> {
        self.timetable(stream_id)?.ticks.take(u64::MAX, 1, self.tables()).pop().map(|(due, _)| due)
    }

    /// Up to `max` schedules that are due at `date`, from the date and the number in `start` on.
    pub fn due_schedules(&self, stream_id: u64, date: u64, start: (u64, u64), max: usize) -> Vec<DueSchedule> {
        let due = self.timetable(stream_id).map(|timetable| timetable.ticks.take_from(start, date, max, self.tables()));
        due.into_iter().flatten().filter_map(|(_, number)| self.due_schedule(stream_id, number)).collect()
    }

    /// Up to `max` schedules that were planned by a clock far ahead of `date`.
    pub fn rewound_schedules(&self, stream_id: u64, date: u64, max: usize) -> Vec<DueSchedule> {
        let through = !date.saturating_add(1);
        let rewound = self.timetable(stream_id).map(|timetable| timetable.rewinds.take(through, max, self.tables()));
        rewound.into_iter().flatten().filter_map(|(_, number)| self.due_schedule(stream_id, number)).collect()
    }

    pub(crate) fn due_schedule(&self, stream_id: u64, number: u64) -> Option<DueSchedule> {
        let tables = self.tables();
        let stream = self.streams.get(&stream_id)?;
        let timetable = stream.timetable.as_ref()?;
        let Row { name, publisher, schedule, owner } = timetable.row(number, tables)?;

        let mut original = None;
        if stream.config.kind != StreamKind::Queue {
            let last = schedule.source.as_ref().and_then(|topic| stream.index.last_on(topic, stream.last_seq, tables));
            let sample = last.and_then(|seq| stream.index.get(seq, tables)).filter(|run| !run.label.deleted);
            let run = sample.or_else(|| stream.index.get(number, tables))?;
            original = Some(Piece::single(&run, run.last));
        }

        let tick = Tick {
            stream: stream.config.name.clone(),
            stream_id,
            due: timetable.slot(&name, tables)?.due,
            name,
            number,
            next: None,
            publisher,
            append: Append {
                topic: schedule.target.clone(),
                messages: 1,
                ttl_ms: schedule.ttl_ms,
                ..Append::default()
            },
            rolls_up: schedule.rolls_up,
        };
        Some(DueSchedule { tick, schedule, owner, original })
    }

    /// Whether the stream takes a tick's entry of this size. The leader asks first, to keep refusals out of the log.
    pub fn check_tick(&self, tick: &Tick, bytes: u32) -> Result<(), Rejection> {
        let stream = self.with_id_and_name(tick.stream_id, &tick.stream)?;
        self.check_own_topic(stream, &tick.append.topic, BadSchedule::Target)?;
        stream.check_writable()?;
        stream.check_rules(Some(&tick.put()), tick.append.ttl_ms, &[])?;

        let span = Span::whole(Location { len: bytes, ..Location::default() }, 1);
        if self.can_make_room(&tick.stream) { Ok(()) } else { self.check_room(stream, &tick.append.topic, span) }
    }

    pub(crate) fn tick(&mut self, tick: &Tick, block: Block<'_>) -> Result<(), Rejection> {
        let date = self.common.date();
        let fires = !block.entries.is_empty();
        let slot = self.timetable(tick.stream_id).and_then(|timetable| timetable.slot(&tick.name, self.tables()));
        if !slot.is_some_and(|slot| slot.number == tick.number && slot.due == tick.due)
            || (fires && tick.due > date)
            || tick.next.is_some_and(|next| next.saturating_add(MAX_OVERDUE_MS) < date)
        {
            return Err(Rejection::Unavailable("the tick is out of date".to_owned()));
        }

        if fires {
            self.check_tick(tick, block.at.len)?;
            let Append { topic, ttl_ms, .. } = tick.append.clone();
            let label = Label { topic, publisher: tick.publisher, ttl_ms, delay_ms: 0, deleted: false, source: None };
            self.append_run(tick.stream_id, &Arc::new(label), (1, None), None, Some(&tick.put()), block)?;
        }

        self.pass_tick(tick);
        Ok(())
    }

    /// Moves the schedule on, unless retention has just removed it.
    pub(crate) fn pass_tick(&mut self, tick: &Tick) {
        let Some(&id) = self.names.get(&tick.stream) else { return };
        let Some((slot, row)) = self.find_schedule(id, &tick.name) else { return };
        let Some(next) = tick.next else {
            self.end_schedule(id, &tick.name);
            return;
        };

        let (stream, common) = self.edit(id);
        let slot = Slot::new(slot.number, next, &row.schedule.timing, common.date());
        if let Some(timetable) = &mut stream.timetable {
            timetable.set_slot(&tick.name, Some(slot), &mut *common.tables);
        }
    }
}
