//! Where a reader of a stream starts, as people write it.

use std::time::SystemTime;

use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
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
    // A zone's name alone would be taken for UTC.
    let pieces = Pieces::parse(text).ok().filter(|pieces| pieces.time_zone_annotation().is_none())?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    pieces.to_numeric_offset().unwrap_or(Offset::UTC).to_timestamp(local).ok()?.try_into().ok()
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
        for text in ["", "-1", "yesterday", "1970-13-01", "1970-01-02 00:00+1", "1970-01-02 00:00[Asia/Tokyo]"] {
            assert!(parse_start(text).is_err(), "{text}");
        }
    }
}
