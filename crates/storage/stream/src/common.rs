//! What all streams share.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::calendar::Calendar;
use crate::epochs::Term;
use crate::replaced::Replaced;
use crate::run::{NO_SESSION, Run};
use crate::tables::Tables;

/// The format of the log from which the disk is the only limit of runs, keys and ids, and large jobs are done in steps.
pub const UNBOUNDED_FORMAT: u8 = 3;

/// The format of the log from which streams and consumers can have rules.
pub const RULES_FORMAT: u8 = 4;

/// The format of the log from which streams can be copied across an uplink.
pub const COPIES_FORMAT: u8 = 5;

/// The format of the log from which a stream can have a consumer for each device, and consumers skip other topics.
pub const FILTERS_FORMAT: u8 = 7;

/// The format of the log from which it knows that a stream was created again.
pub const INCARNATIONS_FORMAT: u8 = 6;

/// The format of the log from which consumers keep an order per key and the causes of failures, and lease a last
/// attempt alone. They also remember what they have given up, and can take back what needs no acknowledgement.
pub const JOBS_FORMAT: u8 = 6;

/// The format of the log from which a lease names one delivery, a purge cancels jobs, and a dead letter can return to
/// its consumer alone.
pub const LEASES_FORMAT: u8 = 7;

/// The format of the log from which one write of a node can hold the messages of many publishers.
pub const PLAIN_WRITES_FORMAT: u8 = 6;

/// The format of the log from which its time is apart from the wall clock. See [`Calendar`].
pub const CALENDAR_FORMAT: u8 = 6;

/// The format of the log from which it can be chosen which requests a stream answers.
pub const REPLIES_FORMAT: u8 = 7;

/// The format of the log from which a schedule records the login that has set it.
pub const OWNERS_FORMAT: u8 = 8;

/// The format of the log from which an outage does not age message ids, and a full disk costs a job no attempt.
pub const OUTAGES_FORMAT: u8 = 8;

/// The format of the log from which a run records the MQTT session that has published it.
pub const MARKS_FORMAT: u8 = 8;

/// The format of the log from which a new stream answers every request, dead letters stay, a purge deletes keys, and
/// a full disk has a code. Deadlines follow a confirmed pause, and a stream that is created after a recovery skips ahead.
pub const CODES_FORMAT: u8 = 9;

/// The format of the log from which a new queue orders the jobs that have a key, and a plain publish is refused if its
/// id is that of a message on another topic.
pub const ORDER_FORMAT: u8 = 10;

/// The runs that a job such as expiry or a purge removes at once. It takes some milliseconds.
pub(crate) const STEP: usize = 2_048;

/// The runs that one request or step looks at. Bounds the time for which a selective filter delays the next batch.
pub(crate) const MAX_SCAN: usize = 16_384;

/// Maximum number of removed runs that [`Common::recent`] keeps for readers that follow a stream as it grows. Beyond
/// that the oldest is forgotten, and reported as missed.
const MAX_RECENT: usize = 65_536;

#[derive(Debug)]
pub(crate) struct Common {
    pub(crate) tables: Box<dyn Tables>,
    pub(crate) term: Term,
    /// Whether the log has switched to [`UNBOUNDED_FORMAT`]. Until then each item must have the effect that it has in
    /// release 0.1.1.
    pub(crate) is_unbounded: bool,
    /// Whether the log has switched to [`RULES_FORMAT`].
    pub(crate) has_rules: bool,
    /// Whether the log has switched to [`COPIES_FORMAT`].
    pub(crate) has_copies: bool,
    /// Whether the log has switched to [`FILTERS_FORMAT`].
    pub(crate) has_fast_filters: bool,
    /// Whether the log has switched to [`JOBS_FORMAT`].
    pub(crate) has_jobs: bool,
    /// Whether the log has switched to [`LEASES_FORMAT`].
    pub(crate) has_leases: bool,
    /// Whether the log has switched to [`INCARNATIONS_FORMAT`].
    pub(crate) has_incarnations: bool,
    /// Whether the log has switched to [`PLAIN_WRITES_FORMAT`].
    pub(crate) has_plain_writes: bool,
    /// Whether the log has switched to [`REPLIES_FORMAT`].
    pub(crate) has_replies: bool,
    /// Whether the log has switched to [`OWNERS_FORMAT`].
    pub(crate) has_owners: bool,
    /// Whether the log has switched to [`OUTAGES_FORMAT`].
    pub(crate) excuses_outages: bool,
    /// Whether the log has switched to [`MARKS_FORMAT`].
    pub(crate) has_marks: bool,
    /// Whether the log has switched to [`CODES_FORMAT`].
    pub(crate) has_codes: bool,
    /// Whether the log has switched to [`ORDER_FORMAT`].
    pub(crate) has_order: bool,
    /// The [mark](crate::marks) of the messages that are being stored.
    pub(crate) mark: Option<u32>,
    /// The time of the last batch, in milliseconds. Clients see only its date in `calendar`.
    pub(crate) now: u64,
    pub(crate) calendar: Arc<Calendar>,
    pub(crate) replaced: Replaced,
    pub(crate) runs: u64,
    /// The keys of the streams with `keep_last`.
    pub(crate) keys: u64,
    /// Messages and runs stored by the current batch.
    pub(crate) stored: (u64, usize),
    /// Runs that were removed because a key got a new value or a job was finished, by stream id and last sequence
    /// number. Readers that follow the stream still get them. Otherwise, if a key were written twice in quick
    /// succession, a watcher would miss the first value. They affect only reads, and are not in snapshots.
    /// Each comes with its stream's last number at the time of its removal.
    pub(crate) recent: BTreeMap<(u64, u64), (Run, u64)>,
    recent_order: VecDeque<(u64, u64)>,
}

impl Common {
    /// Whether mirrors and sources remember ids, and a bucket's mirror can become a bucket.
    pub(crate) const fn has_takeovers(&self) -> bool {
        // Both came with format 7.
        self.has_replies
    }

    pub(crate) fn new(tables: Box<dyn Tables>) -> Self {
        let (recent, recent_order) = Default::default();
        Self {
            tables,
            term: Term::default(),
            is_unbounded: false,
            has_rules: false,
            has_copies: false,
            has_fast_filters: false,
            has_jobs: false,
            has_leases: false,
            has_incarnations: false,
            has_plain_writes: false,
            has_replies: false,
            has_owners: false,
            excuses_outages: false,
            has_marks: false,
            has_codes: false,
            has_order: false,
            mark: Some(NO_SESSION),
            now: 0,
            calendar: Arc::default(),
            replaced: Replaced::default(),
            runs: 0,
            keys: 0,
            stored: (0, 0),
            recent,
            recent_order,
        }
    }

    pub(crate) fn date(&self) -> u64 {
        self.calendar.date(self.now)
    }

    /// When a run's time to live ends, if it has one.
    pub(crate) fn expiry_of(&self, run: &Run) -> Option<u64> {
        (run.label.ttl_ms > 0).then(|| self.deadline(run.time, run.label.ttl_ms))
    }

    /// The time from which a run may be delivered.
    pub(crate) fn due_time_of(&self, run: &Run) -> u64 {
        if run.label.delay_ms > 0 { self.deadline(run.time, run.label.delay_ms) } else { run.time }
    }

    /// When `ms` have passed for a message that was stored at `time`. Never 0.
    fn deadline(&self, time: u64, ms: u64) -> u64 {
        let paused = if self.has_codes { self.calendar.paused_since(time) } else { 0 };
        time.saturating_add(ms).saturating_sub(paused).max(1)
    }

    /// How much of a job may be done now. Before the switch, that is all of it.
    pub(crate) const fn steps(&self, steps: usize) -> usize {
        if self.is_unbounded { steps } else { usize::MAX }
    }

    pub(crate) fn remember(&mut self, stream: u64, run: Run, last_seq: u64) {
        if self.recent_order.len() >= MAX_RECENT
            && let Some(oldest) = self.recent_order.pop_front()
        {
            self.recent.remove(&oldest);
        }
        self.recent_order.push_back((stream, run.last));
        self.recent.insert((stream, run.last), (run, last_seq));
    }
}
