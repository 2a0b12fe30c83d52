//! Sets, removes and lists schedules.
//!
//! A stream's schedule is the last message on its topic, and goes with it. In a queue every message is a job, so there
//! a schedule has a name and its own payload.

use sinew_wire::PeerId;
use sinew_wire::stream::{
    Append, Appended, BadSchedule, Breach, PAGE_BYTES, PAUSED_MS, Rejection, Response, Schedule, ScheduleInfo,
    ScheduleOwner, SchedulePage, SchedulePut, StreamKind, StreamRules, check_name,
};

use crate::append::Block;
use crate::owned::SUSPENDED_MS;
use crate::state::State;
use crate::stream::Stream;
use crate::timetable::{Row, Slot, Timetable};

/// The size of a queue's schedules together. Those of a stream are bounded by its messages.
const MAX_QUEUE_BYTES: u64 = 64 << 20;

impl State {
    /// Whether the log's format has schedules. If not, the leader must propose nothing that needs them.
    pub const fn has_schedules(&self) -> bool {
        // Both came with format 7.
        self.has_replies()
    }

    /// The rules of the stream that stores a topic.
    pub fn rules_for(&self, topic: &str) -> Result<Option<&StreamRules>, Rejection> {
        self.storing(topic).map(Stream::rules)
    }

    /// The number of a stream's schedules.
    pub fn schedule_count(&self, stream_id: u64) -> u64 {
        self.timetable(stream_id).map_or(0, |timetable| timetable.ticks.len)
    }

    /// One page of a stream's schedules. The log knows no access list, so `review` adds what the list says about each, and
    /// replaces the date [`SUSPENDED_MS`].
    pub fn schedules(
        &self,
        stream: &str,
        after: u64,
        max: u32,
        review: impl Fn(&mut ScheduleInfo, &Schedule, Option<&ScheduleOwner>),
    ) -> Result<SchedulePage, Rejection> {
        let stream = self.named(stream)?;
        let mut page = SchedulePage { config: stream.config.clone(), schedules: Vec::new(), next: None };
        let Some(timetable) = &stream.timetable else { return Ok(page) };

        let is_queue = stream.config.kind == StreamKind::Queue;
        let (rows, has_more) = timetable.rows_after(after, max.max(1) as usize, PAGE_BYTES / 2, self.tables());
        let mut payload_bytes = 0;
        for row in rows {
            let Some(slot) = timetable.slot(&row.name, self.tables()) else { continue };
            let mut info = ScheduleInfo::new(row.name, row.schedule.clone(), slot.due, is_queue);
            info.owner = row.owner.as_ref().and_then(ScheduleOwner::login).map(str::to_owned);
            info.owner_known = true;
            review(&mut info, &row.schedule, row.owner.as_ref());

            // Arrays have grown to JSON.
            payload_bytes += info.payload.as_ref().map_or(0, Vec::len);
            let is_full = payload_bytes > PAGE_BYTES;

            page.schedules.push(info);
            page.next = (has_more || is_full).then_some(slot.number);
            if is_full {
                break;
            }
        }
        Ok(page)
    }

    /// Whether a stream has a schedule of this name.
    pub fn is_scheduled(&self, stream_id: u64, name: &str) -> bool {
        self.timetable(stream_id).is_some_and(|timetable| timetable.slot(name, self.tables()).is_some())
    }

    /// The schedule that follows this number, as an import brings it: its number, its name, and when it is due next.
    pub fn schedule_after(&self, stream_id: u64, after: u64) -> Option<(u64, String, Schedule)> {
        let timetable = self.timetable(stream_id)?;
        let row = timetable.rows_after(after, 1, usize::MAX, self.tables()).0.pop()?;
        let slot = timetable.slot(&row.name, self.tables())?;

        // The importing login becomes the owner, and its permissions must not resume the schedule.
        let first_ms = if slot.due == SUSPENDED_MS { PAUSED_MS } else { slot.due };
        Some((slot.number, row.name, Schedule { first_ms, ..row.schedule }))
    }

    /// Changes nothing if the schedule exists, or its message was replaced or removed.
    pub(crate) fn import_schedule(&mut self, stream_id: u64, seq: u64, row: Row) -> Result<(), Rejection> {
        let stream = &self.streams[&stream_id];
        if self.find_schedule(stream_id, &row.name).is_some() {
            return Ok(());
        }
        if seq == 0 || stream.config.kind == StreamKind::Queue {
            let queue = stream.config.name.clone();
            return self.set_schedule(&queue, row);
        }

        self.check_schedule(stream, &row.schedule)?;
        let last = stream.index.last_on(&row.name, stream.last_seq, self.tables());
        if last == Some(seq) && stream.index.get(seq, self.tables()).is_some_and(|run| run.messages() == 1) {
            self.add_schedule(stream_id, &row, seq, None);
        }
        Ok(())
    }

    pub(crate) fn timetable(&self, stream_id: u64) -> Option<&Timetable> {
        self.streams.get(&stream_id)?.timetable.as_deref()
    }

    pub(crate) fn find_schedule(&self, stream_id: u64, name: &str) -> Option<(Slot, Row)> {
        let timetable = self.timetable(stream_id)?;
        let slot = timetable.slot(name, self.tables())?;
        Some((slot, timetable.row(slot.number, self.tables())?))
    }

    pub(crate) fn set_schedule(&mut self, queue: &str, row: Row) -> Result<(), Rejection> {
        let stream = self.named(queue)?;
        let id = stream.id;
        if stream.config.kind != StreamKind::Queue {
            return Err(BadSchedule::Disabled.because(format_args!("{queue} is not a queue")));
        }
        check_name(&row.name)?;
        self.check_schedule(stream, &row.schedule)?;

        let old = self.find_schedule(id, &row.name);
        let size = |row: &Row| row.encode().len() as u64;
        let freed = old.as_ref().map_or(0, |(_, old)| size(old));
        if self.timetable(id).map_or(0, |timetable| timetable.bytes) + size(&row) > MAX_QUEUE_BYTES + freed {
            return Err(Rejection::Conflict(format!("the schedules of {queue} are at their limit of 64 MiB")));
        }

        // Programs set their schedules at each start, which must neither put a tick off nor skip it.
        let number = self.timetable(id).map_or(0, |timetable| timetable.last_number) + 1;
        let resumes = |slot: &Slot| self.has_owners() && slot.due == PAUSED_MS;
        let kept = old.filter(|(slot, old)| old.schedule.timing == row.schedule.timing && !resumes(slot));
        self.add_schedule(id, &row, number, kept.map(|(slot, _)| slot));
        Ok(())
    }

    pub(crate) fn put_schedule(
        &mut self,
        append: Append,
        change: SchedulePut,
        publisher: PeerId,
        owner: Option<ScheduleOwner>,
        block: Block<'_>,
    ) -> Result<Appended, Rejection> {
        let SchedulePut { put, starts, ends } = change;
        let stream = self.storing(&append.topic)?;
        let id = stream.id;
        if !stream.rules().is_some_and(|rules| rules.allow_rollup || rules.sealed) || append.messages != 1 {
            return Err(BadSchedule::Disabled.because("each is one message in a stream that allows rollups"));
        }
        starts.iter().try_for_each(|schedule| self.check_schedule(stream, schedule))?;

        let stored_as =
            |topic: &str| stream.fed.as_ref().map_or_else(|| Ok(topic.to_owned()), |fed| fed.routes.rename(topic));
        let name = stored_as(&append.topic)?;
        let ends = ends.as_deref().map(stored_as).transpose()?;
        if let Some(topic) = &ends
            && self.find_schedule(id, topic).is_none()
            && stream.index.next_on(topic, 0, self.tables()).is_some()
        {
            return Err(BadSchedule::Ended.because(format_args!("{topic} has other messages")));
        }

        let appended = self.append(append, Some(&put), publisher, block)?;
        if appended.duplicate {
            return Ok(appended);
        }
        if let Some(topic) = ends {
            self.end_schedule(id, &topic);
        }

        // Retention may have removed the message at once.
        let is_kept = self.streams[&id].index.get(appended.first_seq, self.tables()).is_some();
        if let Some(schedule) = starts.filter(|_| is_kept) {
            self.add_schedule(id, &Row { name, publisher, schedule, owner }, appended.first_seq, None);
        }
        Ok(appended)
    }

    pub(crate) fn unschedule(&mut self, stream: &str, name: &str) -> Result<Response, Rejection> {
        let stream = self.named(stream)?;
        stream.check_removal(false)?;
        Ok(Response::Purged { messages: self.end_schedule(stream.id, name).into(), next: None })
    }

    /// Removes a schedule with its message. Returns whether it existed.
    pub(crate) fn end_schedule(&mut self, stream_id: u64, name: &str) -> bool {
        let (stream, common) = self.edit(stream_id);
        let number = stream.timetable.as_mut().and_then(|timetable| timetable.remove(name, &mut *common.tables));
        if let Some(seq) = number.filter(|_| stream.config.kind != StreamKind::Queue) {
            stream.retire(seq, 1, common);
        }
        number.is_some()
    }

    fn add_schedule(&mut self, stream_id: u64, row: &Row, number: u64, kept: Option<Slot>) {
        // That makes the leader start a task for the stream.
        let is_first = self.timetable(stream_id).is_none();
        self.topics_changed |= is_first;

        let (stream, common) = self.edit(stream_id);
        let first = Slot::new(number, row.schedule.first_ms, &row.schedule.timing, common.date());
        let timetable = stream.timetable.get_or_insert_with(|| Box::new(Timetable::new(stream.index.owner)));
        timetable.insert(row, kept.unwrap_or(first).renumbered(number), &mut *common.tables);
        if is_first {
            self.reindex(stream_id);
        }
    }

    fn check_schedule(&self, stream: &Stream, schedule: &Schedule) -> Result<(), Rejection> {
        schedule.check()?;
        stream.check_writable()?;
        self.check_own_topic(stream, &schedule.target, BadSchedule::Target)?;
        schedule.source.iter().try_for_each(|source| self.check_own_topic(stream, source, BadSchedule::Source))?;

        match stream.rules() {
            Some(rules) if schedule.ttl_ms > 0 && !rules.allow_ttl => Err(Breach::Ttl.into()),
            None if schedule.rolls_up => Err(Breach::Rollup.into()),
            _ => Ok(()),
        }
    }

    pub(crate) fn check_own_topic(
        &self,
        stream: &Stream,
        topic: &str,
        otherwise: BadSchedule,
    ) -> Result<(), Rejection> {
        match self.storing(topic) {
            Ok(found) if found.id == stream.id => Ok(()),
            _ => Err(otherwise.because(format_args!("{} does not store {topic}", stream.config.name))),
        }
    }
}
