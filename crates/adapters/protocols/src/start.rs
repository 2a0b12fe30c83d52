//! Where a reader of a stream starts, as people write it.

use std::time::{Duration, SystemTime};

use sinew_wire::stream::Start;

/// Reads `first`, `new`, a sequence number, an age such as `10m`, or a time. The error says so.
pub fn parse_start(text: &str) -> Result<Start, &'static str> {
    let time = match (text.trim(), text.trim().parse()) {
        ("first", _) => return Ok(Start::First),
        ("new", _) => return Ok(Start::New),
        (_, Ok(seq)) => return Ok(Start::Seq(seq)),
        (text, _) => parse_time(text).or_else(|| SystemTime::now().checked_sub(humantime::parse_duration(text).ok()?)),
    };
    let time =
        time.ok_or("write first, new, a sequence number, an age like 10m, or a time like '2026-03-01 08:00' (UTC)")?;
    Ok(Start::TimeMs(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as u64))
}

/// RFC 3339. The offset, the seconds and the whole time of day are optional.
fn parse_time(text: &str) -> Option<SystemTime> {
    const DATE_LEN: usize = "2026-03-01".len();
    let (local, offset) = text.split_at(text.rfind(['+', '-', 'Z']).filter(|at| *at > DATE_LEN).unwrap_or(text.len()));
    let complete = |rest: &str| humantime::parse_rfc3339_weak(&format!("{local}{rest}")).ok();
    let time = ["", ":00", " 00:00:00"].into_iter().find_map(complete)?;
    if matches!(offset, "" | "Z") {
        return Some(time);
    }
    let (hours, minutes) = offset[1..].split_once(':')?;
    let shift =
        Duration::from_secs(60 * (60 * u64::from(hours.parse::<u8>().ok()?) + u64::from(minutes.parse::<u8>().ok()?)));
    if offset.starts_with('+') { time.checked_sub(shift) } else { time.checked_add(shift) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_time_may_be_abbreviated_or_have_an_offset() {
        for text in [
            "1970-01-02",
            "1970-01-02 00:00",
            "1970-01-02T00:00:00.000Z",
            "1970-01-02T01:30:00+01:30",
            "1970-01-01 19:00-05:00",
        ] {
            assert_eq!(parse_start(text), Ok(Start::TimeMs(86_400_000)), "{text}");
        }
        for text in ["", "-1", "yesterday", "1970-13-01", "1970-01-02 00:00+1"] {
            assert!(parse_start(text).is_err(), "{text}");
        }
    }
}
