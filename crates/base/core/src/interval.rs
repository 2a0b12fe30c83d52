use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// How often a subscriber wants a message of each topic: always, every 10 ms to 5 min, or not at all for now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Interval(u32);

/// An [`Interval`] is malformed or out of range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an interval must be 0, pause, or between 10ms and 5m with one of the units ms, s and m, such as 90s")]
#[non_exhaustive]
pub struct InvalidInterval;

const UNITS: [(&str, u32); 4] = [("m", 60_000), ("min", 60_000), ("s", 1_000), ("ms", 1)];

impl Interval {
    /// Every message.
    pub const ZERO: Self = Self(0);
    /// No messages. It compares as longer than every other interval.
    pub const PAUSED: Self = Self(u32::MAX);
    /// The longest interval that is not a pause.
    pub const LONGEST: Self = Self(300_000);
    /// The shortest interval between two updates of a topic's demand.
    pub const DEMAND: Self = Self(100);

    /// Checks the wire form: milliseconds, or `u32::MAX` for a pause.
    pub const fn from_millis(millis: u32) -> Result<Self, InvalidInterval> {
        match millis {
            0 | 10..=300_000 | u32::MAX => Ok(Self(millis)),
            _ => Err(InvalidInterval),
        }
    }

    /// The wire form.
    pub const fn millis(self) -> u32 {
        self.0
    }

    /// Whether every message is wanted.
    pub const fn is_zero(self) -> bool {
        self.0 == 0
    }

    /// Its length. [`Duration::MAX`] for a pause.
    pub const fn duration(self) -> Duration {
        match self {
            Self::PAUSED => Duration::MAX,
            Self(millis) => Duration::from_millis(millis as u64),
        }
    }
}

/// Rounds down to milliseconds. [`Duration::MAX`] is a pause.
impl TryFrom<Duration> for Interval {
    type Error = InvalidInterval;

    fn try_from(duration: Duration) -> Result<Self, InvalidInterval> {
        match u32::try_from(duration.as_millis()) {
            _ if duration == Duration::MAX => Ok(Self::PAUSED),
            _ if duration.is_zero() => Ok(Self::ZERO),
            Ok(millis) if (1..u32::MAX).contains(&millis) => Self::from_millis(millis),
            _ => Err(InvalidInterval),
        }
    }
}

impl FromStr for Interval {
    type Err = InvalidInterval;

    fn from_str(text: &str) -> Result<Self, InvalidInterval> {
        let text = match text.trim() {
            "0" => return Ok(Self::ZERO),
            "pause" => return Ok(Self::PAUSED),
            text => text,
        };
        let seconds = UNITS.iter().find_map(|(unit, millis)| {
            Some(text.strip_suffix(unit)?.trim_end().parse::<f64>().ok()? * f64::from(*millis) / 1e3)
        });
        seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()).ok_or(InvalidInterval)?.try_into()
    }
}

impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => f.write_str("0"),
            u32::MAX => f.write_str("pause"),
            millis if millis.is_multiple_of(1_000) => write!(f, "{}s", millis / 1_000),
            millis => write!(f, "{millis}ms"),
        }
    }
}
