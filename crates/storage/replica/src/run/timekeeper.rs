//! The leader's part in the [`Calendar`]: it chooses the time at which its term starts, and notices steps of the clocks.

use bytes::{Bytes, BytesMut};
use sinew_connection::clock;
use sinew_stream::{Calendar, ClockReading, FIRST_DATE, Item, PLAUSIBLE_PAUSE_MS, SHORT_PAUSE_MS, Witness};
use tracing::{info, warn};

use crate::consensus::core::Core;
use crate::host;
use crate::shared::Shared;

/// A smaller difference between the clocks and the log's date is left alone.
const STEP_MS: u64 = 2_000;

/// An idle log gets a batch this often, so that the next start does not take idle time for a jump.
const IDLE_BATCH_MS: u64 = 3_600_000;

/// A witness agrees with a date that is this close to its own.
const WITNESS_MS: u64 = 3_600_000;

const SYNC_POLL_MS: u64 = 2_000;

#[derive(Debug, Default)]
pub(super) struct Timekeeper {
    /// The term in which this replica has made the two readings.
    term: u64,
    current: ClockReading,
    written: ClockReading,
    is_urgent: bool,
    /// The time of the last batch, and the wall clock minus the monotonic one when it was applied.
    last_batch: Option<(u64, i64)>,
    /// When the log last had a working leader, by the monotonic clock.
    last_led: Option<u64>,
    next_sync_poll: u64,
}

const fn difference(a: u64, b: u64) -> i64 {
    a.wrapping_sub(b) as i64
}

impl Timekeeper {
    /// The time from which a new leader goes on. `calendar` includes all earlier terms.
    ///
    /// From the time `first_loss` on, retention removes messages that the hub lacks.
    pub(super) fn start(&mut self, core: &Core, calendar: &Calendar, first_loss: Option<u64>, shared: &Shared) -> u64 {
        self.begin_term(core, calendar);
        let last = core.applied().time;
        let date = core.agreed_date(calendar.date(last));
        self.current.witness = self.witness(core, date, shared);

        let pause = self.without_steps(core, calendar.pause_until(last, date));
        // Such messages must get their chance to cross, and the hub can confirm the date.
        let is_costly = first_loss.is_some_and(|time| time <= last.saturating_add(pause + SHORT_PAUSE_MS));
        let plausible = if is_costly { SHORT_PAUSE_MS } else { PLAUSIBLE_PAUSE_MS };

        let time = if last == 0 {
            // Imported messages need times before the log's first.
            if date < FIRST_DATE { FIRST_DATE + date } else { date }
        } else if pause <= plausible || (self.written.witness.is_some() && self.current.witness.is_some()) {
            last + pause
        } else {
            warn!(
                hours = pause / 3_600_000,
                "the clock is far ahead of the log; that ages no message until it is confirmed"
            );
            self.current.pause_ms = pause;
            last + 1
        };

        // A reader that starts at a date would miss a message that is dated before its publish.
        if !(date..=date.saturating_add(STEP_MS)).contains(&calendar.date(time)) {
            self.current.offset = difference(date, time);
            self.is_urgent = true;
        }
        time
    }

    fn begin_term(&mut self, core: &Core, calendar: &Calendar) {
        self.term = core.term();
        self.written = calendar.reading();
        self.current = self.written;
        self.is_urgent = false;
    }

    /// A replica that was running during a pause knows better than the wall clocks how long it was.
    fn without_steps(&self, core: &Core, pause: u64) -> u64 {
        let lead = difference(core.report.clock, core.now);
        let stepped = self.last_batch.map_or(0, |(_, earlier)| lead.saturating_sub(earlier).max(0).unsigned_abs());
        let pause = if stepped > STEP_MS { pause.saturating_sub(stepped) } else { pause };

        match self.last_led.map(|at| core.now - at) {
            Some(leaderless) if pause > leaderless + 2 * IDLE_BATCH_MS => leaderless,
            _ => pause,
        }
    }

    /// Call it several times a second on every replica.
    pub(super) fn watch(&mut self, core: &Core, calendar: &Calendar, shared: &Shared) {
        if self.last_batch.is_none_or(|(time, _)| time != core.applied().time) {
            self.last_batch = Some((core.applied().time, difference(core.report.clock, core.now)));
        }
        if core.is_leading() || core.leader().is_some_and(|leader| leader != shared.config.node) {
            self.last_led = Some(core.now);
        }

        let is_confirmed = std::mem::take(&mut shared.time.lock().is_confirmed);
        if !core.is_leading() || !core.has_calendar() {
            return;
        } else if self.term != core.term() {
            // The log was upgraded within this term.
            self.begin_term(core, calendar);
        }

        let expected = core.log_time().saturating_add_signed(self.current.offset);
        let date = core.agreed_date(expected);
        if date.abs_diff(expected) > STEP_MS {
            let step = difference(date, expected);
            info!(seconds = step / 1_000, "the clock was set; messages keep their ages");
            self.current = ClockReading {
                offset: difference(date, core.log_time()),
                pause_ms: self.current.pause_ms.saturating_add_signed(step.min(0)),
                witness: None,
            };
            self.is_urgent = true;
        }

        if is_confirmed {
            self.current.witness = Some(Witness::Operator);
            self.is_urgent = true;
        } else if self.current.witness.is_none() {
            self.current.witness = self.witness(core, date, shared);
        }
        self.is_urgent |= calendar.unconfirmed_ms() > 0 && self.current != self.written;
    }

    fn witness(&mut self, core: &Core, date: u64, shared: &Shared) -> Option<Witness> {
        let mut synced = None;
        if core.now >= self.next_sync_poll {
            self.next_sync_poll = core.now + SYNC_POLL_MS;
            synced = host::last_time_sync();
        }
        let hub = shared.time.lock().hub.map(|(date, at)| date.saturating_add(clock::since(at).as_millis() as u64));

        // The date itself comes from one of these clocks.
        let agreeing = core.clocks().chain(hub).chain(synced).filter(|clock| clock.abs_diff(date) <= WITNESS_MS);
        (date >= FIRST_DATE && agreeing.count() >= 2).then_some(Witness::Clock)
    }

    /// Whether the leader should add a batch, even an empty one.
    pub(super) fn is_due(&self, core: &Core) -> bool {
        self.term == core.term() && (self.is_urgent || core.log_time() >= core.applied().time + IDLE_BATCH_MS)
    }

    /// Puts a new reading before the items of the leader's next batch.
    pub(super) fn add_reading(&mut self, core: &Core, batch: Bytes) -> Bytes {
        self.is_urgent = false;
        if self.term != core.term() || self.current == self.written {
            return batch;
        }

        let mut items = BytesMut::new();
        // The first ticket of a term tells it from the same term on a clone.
        Item::Clock(self.current).encode(host::random(), &[], &mut items);
        items.extend_from_slice(&batch);

        self.current.pause_ms = 0;
        self.written = self.current;
        items.freeze()
    }
}
