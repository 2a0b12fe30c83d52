//! JetStream writes times as in RFC 3339, and durations in nanoseconds. Sinew's streams count milliseconds.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The time of something that has not happened.
pub(crate) const NEVER: &str = "0001-01-01T00:00:00Z";

/// The last time that has a year of four digits.
const LAST_MS: u64 = 253_402_300_799_999;

pub(crate) const SECOND: i64 = 1_000_000_000;

/// The text of a time in milliseconds since 1970.
pub(crate) fn text(ms: u64) -> String {
    if ms == 0 {
        return NEVER.to_owned();
    }
    humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_millis(ms.min(LAST_MS))).to_string()
}

pub(crate) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as u64)
}

/// Milliseconds since 1970, rounded down. Earlier times are 0.
pub fn parse(text: &str) -> Option<u64> {
    let (local, offset_minutes) = match text.strip_suffix('Z') {
        Some(local) => (local, 0),
        None => {
            let (local, offset) = text.split_at_checked(text.len().checked_sub(6)?)?;
            let (hours, minutes) = offset.split_once(':').filter(|_| offset.starts_with(['+', '-']))?;
            let size = i64::from(hours.parse::<i8>().ok()?).abs() * 60 + i64::from(minutes.parse::<u8>().ok()?);
            (local, if offset.starts_with('-') { -size } else { size })
        }
    };
    if local.get(..4)?.parse::<u16>().ok()? < 1970 {
        return Some(0);
    }
    let time = humantime::parse_rfc3339(&format!("{local}Z")).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some((time.as_millis() as u64).saturating_add_signed(-offset_minutes * 60_000))
}

/// A time to live in milliseconds; 0 for no limit.
pub(crate) fn parse_ttl(text: &str) -> Option<u64> {
    let seconds = text.parse::<u64>().ok().map(Duration::from_secs);
    let ttl = seconds.or_else(|| humantime::parse_duration(text).ok())?;
    (ttl.is_zero() || ttl.as_secs() > 0).then(|| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX))
}

/// A negative duration is zero.
pub(crate) fn duration(nanos: i64) -> Duration {
    Duration::from_nanos(nanos.max(0) as u64)
}

/// Rounded up.
pub(crate) fn millis(nanos: i64) -> u64 {
    (nanos.max(0) as u64).div_ceil(1_000_000)
}

pub(crate) fn nanos(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

#[test]
fn times_may_have_an_offset_and_are_rounded_down() {
    assert_eq!(parse("1970-01-02T00:00:00.0019Z"), Some(86_400_001));
    assert_eq!(parse("1970-01-02T01:30:00+01:30"), Some(86_400_000));
    assert_eq!(parse("1970-01-01T23:30:00-00:30"), Some(86_400_000));
    assert_eq!((parse(NEVER), parse("yesterday"), parse(&text(1_234))), (Some(0), None, Some(1_234)));
}
