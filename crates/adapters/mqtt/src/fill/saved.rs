//! Saves and restores a session's position and its gap.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use bytes::{Buf, BufMut, BytesMut};
use sinew_core::Budget;

use super::gap::Gap;
use super::reading::{Lane, Reading};
use super::store::Cursor;
use super::tracker::Tracker;
use crate::saved::fields::{Malformed, get_flag, get_list, get_text, put_bytes, put_len};

/// Only the newest fingerprints are saved. If they do not reach back to the position, a fault repeats all since then.
const MAX_SAVED: usize = 16_384;

impl Tracker {
    /// `in_flight_ms` is the arrival of the oldest message in flight, for a session that does not save those.
    pub(crate) fn put(&self, in_flight_ms: Option<u64>, out: &mut BytesMut) {
        out.put_u64(self.position_ms);
        out.put_u8(self.is_fault_due.into());

        let newest = self.sent.messages.iter().skip(self.sent.messages.len().saturating_sub(MAX_SAVED));
        let safe = newest.filter(|(_, date)| in_flight_ms.is_none_or(|open| *date < open));
        put_sent(&safe.copied().collect::<Vec<_>>(), out);

        out.put_u8(self.gap.is_some().into());
        let Some(gap) = &self.gap else { return };
        out.put_u64(gap.from_ms.max(self.position_ms));
        out.put_u64(gap.until_ms);
        out.put_u64(gap.owed);
        out.put_u8(gap.is_fault.into());

        let Some(reading) = gap.reading.as_ref().filter(|reading| in_flight_ms.is_none() && !reading.lanes.is_empty())
        else {
            return put_len(0, out);
        };
        put_len(reading.lanes.len(), out);
        for (name, lane) in &reading.lanes {
            put_bytes(name.as_bytes(), out);
            out.put_u64(lane.cursor.stream_id);
            out.put_u64(lane.cursor.seq);
        }

        // Some of them must be repeated once an older message was filled.
        let count = if reading.rewound.is_empty() { MAX_SAVED } else { 0 };
        put_sent(&reading.delivered.iter().take(count).collect::<Vec<_>>(), out);
    }

    /// Reads again from the position, without what another copy of the session has delivered.
    pub(crate) fn merge(&mut self, other: &Self, in_flight_ms: u64, budget: &Arc<Budget>, now: Instant) {
        self.changes += 1;
        self.note_fault(now);
        if let Some(gap) = &mut self.gap {
            // The fingerprints from before the position are forgotten.
            gap.from_ms = self.position_ms;
            gap.hold_from_ms = 0;
            gap.reading = None;
        }

        // A message that counted twice could hide an equal one.
        let known: BTreeSet<_> = self.sent.messages.iter().map(|(print, _)| *print).collect();
        for (print, date) in
            other.sent.messages.iter().filter(|(print, date)| *date < in_flight_ms && !known.contains(print))
        {
            self.sent.push(*print, *date, budget);
        }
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
        }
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
