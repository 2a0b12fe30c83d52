//! The log's time, and what the replicas' wall clocks say.

use sinew_stream::CALENDAR_FORMAT;

use super::core::{Core, LogClock};

/// A follower's clock is late by its report's way here. The leader's own counts if it is at most this far ahead.
const CLOCKS_AGREE_MS: u64 = 1_000;

/// No report is on its way for longer than this.
const LONGEST_WAY_MS: u64 = 60_000;

impl Core {
    /// Whether it has won an election and applied all earlier terms, and only lacks a time to start from.
    pub(crate) fn lacks_time(&self) -> bool {
        self.is_leader() && !self.is_leading() && self.node.raft.apply_to_current_term()
    }

    pub(crate) fn has_calendar(&self) -> bool {
        self.has_timekeeper && self.members().format >= CALENDAR_FORMAT
    }

    /// Without a calendar, the log's time is also its date.
    pub(super) fn start_log_clock(&mut self) {
        if self.lacks_time() && !self.has_calendar() {
            self.lead_from(self.agreed_date(self.applied().time));
        }
    }

    /// From here on, the log's time follows the monotonic clock.
    pub(crate) fn lead_from(&mut self, time: u64) {
        let time = time.max(self.applied().time).max(1);
        self.log_clock = LogClock { term: self.term(), time, started: self.now };
    }

    pub(crate) fn log_time(&self) -> u64 {
        let LogClock { time, started, .. } = self.log_clock;
        if self.is_leading() { time.saturating_add(self.now - started) } else { self.applied().time }
    }

    /// Moves `date` as far as a majority of the voters' clocks demands. So a minority cannot move it.
    pub(crate) fn agreed_date(&self, date: u64) -> u64 {
        let voters = &self.members().voters;
        let mut clocks: Vec<u64> = voters.iter().filter_map(|id| self.report_of(*id)).map(|it| it.clock).collect();
        clocks.sort_unstable();

        let majority = voters.len() / 2 + 1;
        let Some(spare) = clocks.len().checked_sub(majority) else { return date };
        let agreed = date.max(clocks[spare]).min(clocks[majority - 1]);

        let own = self.report.clock;
        if own.abs_diff(agreed) <= CLOCKS_AGREE_MS {
            own.max(agreed)
        } else if agreed < date && date - agreed <= LONGEST_WAY_MS {
            own.clamp(agreed, date)
        } else {
            agreed
        }
    }

    /// The clocks of all replicas that are up, including this one.
    pub(crate) fn clocks(&self) -> impl Iterator<Item = u64> {
        self.members().replicas.iter().filter_map(|replica| self.report_of(replica.id)).map(|report| report.clock)
    }
}
