//! How large the pages of a copy are. A page that a contact's end cuts short is sent again, so each should take only
//! a few seconds, whatever the link.

use std::time::{Duration, Instant};

use sinew_wire::entry::Entries;
use sinew_wire::stream::{PAGE_BYTES, Page};

const SMALLEST: usize = 1 << 10;
const FIRST: usize = 4 << 10;

/// The most by which one page changes the size.
const FACTOR: usize = 8;

/// A page should take this long, or else this many round trips, since the link is idle for one after each page.
const PAGE_TIME: Duration = Duration::from_secs(2);
const ROUND_TRIPS: u32 = 4;

/// About what a run's description adds to its topic.
const RUN_BYTES: usize = 16;

/// Learns from the time that each page takes.
#[derive(Debug, Clone, Copy)]
pub struct PageSize {
    bytes: usize,
    /// The size of the page that is under way, and when it was sent.
    open: Option<(usize, Instant)>,
}

impl Default for PageSize {
    fn default() -> Self {
        Self { bytes: FIRST, open: None }
    }
}

impl PageSize {
    /// Notes that a page is sent.
    pub const fn sent(&mut self, bytes: usize, now: Instant) {
        self.open = Some((bytes, now));
    }

    /// Notes that the last page is stored. Returns the limit for the next one, unless the link is too fast to need one.
    pub fn next(&mut self, round_trip: Option<Duration>, now: Instant) -> Option<usize> {
        if let Some((sent, at)) = self.open.take().filter(|(sent, _)| *sent > 0) {
            let aim = PAGE_TIME.max(round_trip.unwrap_or_default() * ROUND_TRIPS);
            let took = (now - at).max(Duration::from_millis(1));
            let fitting = (sent as f64 * aim.div_duration_f64(took)) as usize;

            // A short page that was in time says nothing against a longer one.
            let least = if took > aim { self.bytes / FACTOR } else { self.bytes };
            self.bytes = fitting.clamp(least, self.bytes * FACTOR).clamp(SMALLEST, PAGE_BYTES);
        }
        (self.bytes < PAGE_BYTES).then_some(self.bytes)
    }
}

/// Ends a page within `limit` bytes, or after its first message. Returns the size of the entries that are left.
pub fn shorten(page: &mut Page, entries: &[u8], limit: usize) -> usize {
    let mut start = 0;
    let mut heads = 0;
    for (at, run) in page.runs.iter_mut().enumerate() {
        heads += run.label.topic.len() + RUN_BYTES;
        let own = entries.get(start..start + run.bytes as usize).unwrap_or_default();
        let excess = Entries::new(own)
            .enumerate()
            .find(|(_, (offset, entry))| start + offset > 0 && heads + start + offset + entry.encoded_len() > limit);

        if let Some((kept, (offset, _))) = excess {
            run.bytes = offset as u32;
            page.next = run.first_seq + kept as u64;
            page.at_end = false;
            page.runs.truncate(at + usize::from(kept > 0));
            return start + offset;
        }
        start += own.len();
    }
    start
}
