//! Schedules, by which the store adds messages itself. Format 7 of the log has added them.

use serde::{Deserialize, Serialize};

use super::config::StreamConfig;
use super::error::Rejection;
use super::rules::Put;
use crate::cause::BadSchedule;
use crate::{Headers, arrays, codec};

/// The header of a job that names its schedule.
pub const SCHEDULE_HEADER: &str = "Sinew-Schedule";

/// The header of a job that says when its schedule was due, as in RFC 3339.
pub const TICK_HEADER: &str = "Sinew-Tick";

/// The header of a job that stands for several ticks, because its schedule could not fire in time. It holds their number.
pub const TICKS_HEADER: &str = "Sinew-Ticks";

/// The most bytes of payload and headers in a [`Schedule`], which is kept in the index.
pub const MAX_SCHEDULE_BYTES: usize = 48 << 10;

/// The date at which a paused schedule is due. It is in the last second of the year 9999, so that the clients of every
/// release can show it. This is a stored format.
pub const PAUSED_MS: u64 = 253_402_300_799_001;

/// The most bytes of its other fields together.
const MAX_SETTINGS_BYTES: usize = 4 << 10;

/// When a schedule is due.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timing {
    /// Each time that this many milliseconds have passed.
    Every(u64),
    /// Once, at this date in milliseconds since 1970.
    At(u64),
    /// Whenever the local time matches.
    Cron {
        /// Five fields, six with seconds first, or a word such as `@daily`.
        pattern: String,
        /// A name of the IANA database.
        zone: String,
    },
}

/// What is stored at each tick, and when.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// When it is due.
    pub timing: Timing,
    /// The date of its first tick. The leader fills it in, so that no replica needs time zones to apply the log.
    pub first_ms: u64,
    /// The topic of its messages.
    pub target: String,
    /// Encoded headers that each message gets.
    pub headers: Vec<u8>,
    /// The payload of a queue's jobs. In a stream, a stored message gives it.
    pub payload: Vec<u8>,
    /// That is the last message on this topic if there is one, and otherwise the schedule's own.
    pub source: Option<String>,
    /// The time to live of each message; 0 for none.
    pub ttl_ms: u64,
    /// Each message replaces the earlier ones on its topic.
    pub rolls_up: bool,
}

impl Schedule {
    /// A schedule of empty messages.
    pub const fn new(timing: Timing, target: String) -> Self {
        Self {
            timing,
            first_ms: 0,
            target,
            headers: Vec::new(),
            payload: Vec::new(),
            source: None,
            ttl_ms: 0,
            rolls_up: false,
        }
    }

    /// Replaces the arrays of its payload with JSON lists.
    pub fn convert_arrays(&mut self) -> Result<(), arrays::ArrayError> {
        if arrays::is_marked(&self.headers) {
            let limit = MAX_SCHEDULE_BYTES.saturating_sub(self.headers.len());
            let (headers, json) = arrays::value_as_json(&self.headers, &self.payload, limit)?;
            (self.headers, self.payload) = (headers.into(), json);
        }
        Ok(())
    }

    /// Fails if it is too large, or its headers are malformed.
    pub fn check(&self) -> Result<(), Rejection> {
        let content = self.headers.len() + self.payload.len();
        if content > MAX_SCHEDULE_BYTES {
            return Err(Rejection::Invalid(format!(
                "a schedule can have {MAX_SCHEDULE_BYTES} bytes of payload and headers, not {content}"
            )));
        }
        if codec::encoded_len(self) - content > MAX_SETTINGS_BYTES {
            return Err(BadSchedule::Timing.because("it is too long"));
        }

        Headers::decode(&self.headers).map(drop).map_err(|error| Rejection::Invalid(error.to_string()))
    }
}

/// What a message does to the schedules of its stream, which are named by their topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchedulePut {
    /// Its conditions and other effects.
    pub put: Put,
    /// It lasts while the message is the last on its topic.
    pub starts: Option<Schedule>,
    /// The schedule that is removed, with its message.
    pub ends: Option<String>,
}

/// A schedule of a queue or a stream.
///
/// ```no_run
/// # use std::time::Duration;
/// # use sinew_wire::stream::ScheduleInfo;
/// # fn example(schedule: ScheduleInfo) {
/// let due = std::time::UNIX_EPOCH + Duration::from_millis(schedule.next_ms);
/// println!("{} is due at {due:?}", schedule.name);
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScheduleInfo {
    /// Its name. In a stream, that is the topic of its message.
    pub name: String,
    /// The topic of what it stores.
    pub topic: String,
    /// Its interval in milliseconds, if it has one.
    pub every_ms: Option<u64>,
    /// Its pattern, if it has one. With neither, it is due once.
    pub cron: Option<String>,
    /// The time zone of the pattern.
    pub time_zone: Option<String>,
    /// When it is due next, in milliseconds since 1970. For a [paused](Self::is_paused) schedule that is the end of the
    /// year 9999.
    pub next_ms: u64,
    /// The payload of its jobs. It has lists in place of arrays. `None` in a stream, for a client that may not read the
    /// queue, and if JSON cannot hold it.
    pub payload: Option<Vec<u8>>,
    /// The login that has set it. `None` if it was set without a login or before format 8 of the log, and also unless
    /// [`Self::owner_known`] is true.
    #[serde(skip)]
    pub owner: Option<String>,
    /// False in the response to the request `Schedules`, which has no owners. The SDKs ask with `OwnedSchedules`.
    #[serde(skip)]
    pub owner_known: bool,
    /// The key or name in the line `revoked.KEY` that has revoked its owner.
    #[doc(hidden)]
    #[serde(skip)]
    pub revocation: Option<String>,
    /// What the access list does not allow its owner at present.
    #[doc(hidden)]
    #[serde(skip)]
    pub denial: Option<String>,
}

impl ScheduleInfo {
    /// Describes a schedule.
    pub fn new(name: String, mut schedule: Schedule, next_ms: u64, is_of_queue: bool) -> Self {
        // A listing has no marks.
        let has_payload = is_of_queue && schedule.convert_arrays().is_ok();
        let (every_ms, cron, time_zone) = match schedule.timing {
            Timing::Every(ms) => (Some(ms), None, None),
            Timing::At(_) => (None, None, None),
            Timing::Cron { pattern, zone } => (None, Some(pattern), Some(zone)),
        };
        let payload = has_payload.then_some(schedule.payload);
        Self {
            name,
            topic: schedule.target,
            every_ms,
            cron,
            time_zone,
            next_ms,
            payload,
            owner: None,
            owner_known: false,
            revocation: None,
            denial: None,
        }
    }

    /// Whether it adds nothing, because the login that has set it was revoked or lacks a permission. It resumes when the
    /// permission is back, or when another login sets it.
    pub const fn is_paused(&self) -> bool {
        self.next_ms == PAUSED_MS
    }

    /// Why it is paused, in words for a person. `None` unless it is paused.
    pub fn pause_reason(&self) -> Option<&str> {
        let otherwise = if self.revocation.is_some() { "its owner was revoked" } else { "it has to be set again" };
        self.is_paused().then(|| self.denial.as_deref().unwrap_or(otherwise))
    }
}

/// Some schedules of one stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchedulePage {
    /// The stream.
    pub config: StreamConfig,
    /// In the order of their last change. There may be none although more follow.
    pub schedules: Vec<ScheduleInfo>,
    /// The number to continue after, if there are more.
    pub next: Option<u64>,
}
