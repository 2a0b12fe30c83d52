//! Saves and restores a session's position and its gap.

use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use sinew_core::Budget;

use super::fingerprints::SKEW_MS;
use super::gap::Gap;
use super::reading::{Lane, Reading};
use super::store::Cursor;
use super::tracker::Tracker;
use crate::saved::fields::{Malformed, get_flag, get_list, get_text, put_bytes, put_len};

/// Only the newest fingerprints are saved. If they do not reach back to the position, a fault repeats all since then.
const MAX_SAVED: usize = 16_384;

impl Tracker {
    /// `in_flight_ms` is the arrival of the oldest message in flight, for a session that does not save those.
    /// `has_outage` saves a pending fault, for an outage that the next node would not know of.
    pub(crate) fn put(&self, in_flight_ms: Option<u64>, has_outage: bool, out: &mut BytesMut) {
        // If the end of the gap is only a guess of this node's clock, the next node has to date the fault anew.
        let is_undated = self.guessed_from_ms().is_some() && self.gap.as_ref().is_some_and(|gap| gap.is_fault);
        out.put_u64(self.position_ms);
        out.put_u8((self.is_fault_due || has_outage || is_undated).into());

        let unmet =
            self.gap.iter().filter(|gap| gap.is_fault).flat_map(|gap| &gap.reading).flat_map(|it| it.unordered());
        let newest = self.sent.messages.iter().copied().skip(self.sent.messages.len().saturating_sub(MAX_SAVED));
        let safe = newest.chain(unmet).take(MAX_SAVED).filter(|(_, date)| in_flight_ms.is_none_or(|open| *date < open));
        put_sent(&safe.collect::<Vec<_>>(), out);

        out.put_u8(self.gap.is_some().into());
        let Some(gap) = &self.gap else { return };
        out.put_u64(gap.from_ms.max(self.position_ms));
        out.put_u64(gap.until_ms);
        out.put_u64(gap.owed);
        out.put_u8(gap.is_fault.into());

        // After a fault the order of the fingerprints matters, so the replay starts over to compare it.
        let can_go_on = |reading: &Reading| !gap.is_fault && reading.has_begun && !reading.lanes.is_empty();
        let Some(reading) = gap.reading.as_ref().filter(|reading| in_flight_ms.is_none() && can_go_on(reading)) else {
            return put_len(0, out);
        };
        put_len(reading.lanes.len(), out);
        for (name, lane) in &reading.lanes {
            put_bytes(name.as_bytes(), out);
            out.put_u64(lane.cursor.stream_id);
            out.put_u64(lane.cursor.seq);
        }

        put_sent(&reading.delivered.iter().take(MAX_SAVED).collect::<Vec<_>>(), out);
    }

    /// Goes back to the earlier position of two copies that have both served the client. Nobody knows in which order it
    /// has got their messages from after the later position, so all of those are replayed.
    pub(crate) fn move_back(&mut self, other: &Self, in_flight_ms: u64, budget: &Arc<Budget>) {
        let later_ms = self.position_ms.max(other.position_ms).saturating_sub(SKEW_MS);
        if other.position_ms < self.position_ms {
            self.position_ms = other.position_ms;
            self.sent.messages.clear();
            let acknowledged = other.sent.messages.iter().filter(|(_, date)| *date < in_flight_ms);
            acknowledged.for_each(|(print, date)| self.sent.push(*print, *date, budget));
        }
        self.sent.messages.retain(|(_, date)| *date < later_ms);

        let gap = self.gap.get_or_insert_default();
        gap.from_ms = self.position_ms;
        gap.hold_from_ms = 0;
        gap.reading = None;
    }

    pub(crate) fn restore(&mut self, input: &mut &[u8], budget: &Arc<Budget>) -> Result<(), Malformed> {
        self.position_ms = input.try_get_u64()?;
        self.saved_position_ms = self.position_ms;
        self.is_fault_due = get_flag(input)?;
        for (print, date) in get_sent(input)? {
            self.sent.push(print, date, budget);
        }
        if !get_flag(input)? {
            return Ok(());
        }

        let gap = self.gap.insert(Box::new(Gap {
            from_ms: input.try_get_u64()?,
            until_ms: input.try_get_u64()?,
            owed: input.try_get_u64()?,
            is_fault: get_flag(input)?,
            ..Gap::default()
        }));

        for _ in 0..input.try_get_u32()? {
            let name = get_text(input)?.to_owned();
            let cursor = Cursor { stream_id: input.try_get_u64()?, seq: input.try_get_u64()? };
            let reading: &mut Reading = gap.reading.get_or_insert_default();
            reading.lanes.insert(name, Lane { cursor, ..Lane::default() });
        }
        if let Some(reading) = &mut gap.reading {
            get_sent(input)?.into_iter().for_each(|(print, date)| reading.delivered.insert(print, date));
            reading.has_begun = true;
        }

        // Release 0.1.4 has also saved a replay before its first page.
        gap.reading.take_if(|reading| reading.lanes.values().all(|lane| lane.cursor.stream_id == 0));
        Ok(())
    }
}

fn put_sent(messages: &[(u64, u64)], out: &mut BytesMut) {
    put_len(messages.len(), out);
    for (print, date) in messages {
        out.put_u64(*print);
        out.put_u64(*date);
    }
}

fn get_sent(input: &mut &[u8]) -> Result<Vec<(u64, u64)>, Malformed> {
    get_list(input, |input| Ok((input.try_get_u64()?, input.try_get_u64()?)))
}
