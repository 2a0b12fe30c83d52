//! Finds schedules by their owners, and counts the paused ones.
//!
//! The log knows no access list. The leader pauses a schedule with a tick that stores nothing and moves the schedule to
//! [`PAUSED_MS`] for good, or to [`SUSPENDED_MS`] until the owner has its permission back.

use sinew_wire::stream::{PAGE_BYTES, PAUSED_MS, ScheduleOwner};

use crate::state::State;
use crate::tick::DueSchedule;

/// The date at which a schedule waits for a permission of its owner. Listings show [`PAUSED_MS`] instead. This is a stored
/// format.
pub const SUSPENDED_MS: u64 = PAUSED_MS - 1;

/// The paused schedules of a stream are counted up to this, because each is read from the tables.
const MAX_COUNTED: usize = 1_000;

impl State {
    /// Whether the log's format has owners of schedules.
    pub const fn has_owners(&self) -> bool {
        self.common.has_owners
    }

    /// Looks at up to `max` schedules after the number `after`. Returns those that are not paused although their owner
    /// `is_revoked`, and the number to continue after if more schedules follow.
    pub fn schedules_to_pause(
        &self,
        stream_id: u64,
        after: u64,
        max: usize,
        is_revoked: impl Fn(&ScheduleOwner) -> bool,
    ) -> (Vec<DueSchedule>, Option<u64>) {
        let Some(timetable) = self.timetable(stream_id) else { return (Vec::new(), None) };
        let (rows, has_more) = timetable.rows_after(after, max, PAGE_BYTES, self.tables());

        let mut found = Vec::new();
        let mut next = None;
        for row in rows {
            let Some(slot) = timetable.slot(&row.name, self.tables()) else { continue };
            next = has_more.then_some(slot.number);

            if slot.due != PAUSED_MS && row.owner.as_ref().is_some_and(&is_revoked) {
                found.extend(self.due_schedule(stream_id, slot.number));
            }
        }
        (found, next)
    }

    /// The number of a stream's paused schedules, or 1,000 if it has more.
    pub fn paused_count(&self, stream_id: u64) -> u64 {
        let Some(timetable) = self.timetable(stream_id) else { return 0 };
        timetable.ticks.take_from((SUSPENDED_MS, 0), PAUSED_MS, MAX_COUNTED, self.tables()).len() as u64
    }

    /// The login that has set a stream's schedule.
    pub fn schedule_owner(&self, stream_id: u64, name: &str) -> Option<ScheduleOwner> {
        self.find_schedule(stream_id, name)?.1.owner
    }
}
