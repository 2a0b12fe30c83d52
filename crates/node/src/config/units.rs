//! Sizes and durations the way people write them.

use std::time::Duration;

use super::values::quoted;

const BINARY: [(&str, u64); 4] = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];

/// Bytes from `4MiB`, `4 MiB`, `1.5GiB`, `64kB`, `512B` or `512`. Letter case does not matter.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let text = text.trim();
    parse_size::parse_size(text).map_err(|error| match error {
        parse_size::Error::PosOverflow => format!("{} is more than 64 bits can count", quoted(text)),
        _ => format!("{} is not a size: write it like 512B, 64KiB, 4MiB, 1GiB", quoted(text)),
    })
}

/// The shortest exact form that [`parse_size()`] reads back.
pub fn format_size(bytes: u64) -> String {
    let unit = BINARY.iter().find(|(_, factor)| bytes >= *factor && bytes.is_multiple_of(*factor));
    match unit {
        Some((name, factor)) => format!("{}{name}", bytes / factor),
        None => format!("{bytes}B"),
    }
}

/// A duration from `250ms`, `5s`, `2m`, `1h 30m`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    if !text.is_empty() && text.len() < 20 && text != "0" && text.bytes().all(|b| b.is_ascii_digit()) {
        return Err(format!("{text:?} needs a unit: write it like {text}s or {text}ms"));
    }
    humantime::parse_duration(text)
        .map_err(|_| format!("{} is not a duration: write it like 250ms, 5s, 2m, 1h 30m", quoted(text)))
}

/// A form that [`parse_duration`] reads back.
pub fn format_duration(duration: Duration) -> String {
    const DAY: u128 = 86_400_000_000_000;
    match (duration.as_nanos() / DAY, duration.as_nanos() % DAY) {
        // A month has 30.44 days, so 90 days would get hours, minutes and seconds.
        (days @ 2.., 0) => format!("{days}days"),
        _ => humantime::format_duration(duration).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, bytes) in [
            ("0", 0),
            ("512", 512),
            ("512B", 512),
            ("4 MiB", 4 << 20),
            ("4mib", 4 << 20),
            ("1.5GiB", 3 << 29),
            ("64kB", 64_000),
            ("65_536", 65_536),
            (" 1TiB ", 1 << 40),
            ("1.1234567890KiB", 1_150),
            ("4M", 4_000_000),
            ("4Mi", 4 << 20),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
        for text in ["", "MiB", "-1", "1.5.2MiB", "4 parsecs", "1.MiBB", "99999999TiB", "ä"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_need_a_unit() {
        assert_eq!(parse_duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("0"), Ok(Duration::ZERO));
        assert_eq!(parse_duration("60"), Err("\"60\" needs a unit: write it like 60s or 60ms".to_owned()));
        assert!(parse_duration("").is_err());
        assert!(parse_duration("soon").is_err());
    }

    #[test]
    fn whole_days_are_shown_as_days() {
        let shown = |text| format_duration(parse_duration(text).unwrap());
        assert_eq!(["90d", "1d", "3months", "49h"].map(shown), ["90days", "1day", "3months", "2days 1h"]);
    }

    proptest! {
        #[test]
        fn what_is_shown_reads_back(bytes: u64, ms in 0..u64::from(u32::MAX)) {
            prop_assert_eq!(parse_size(&format_size(bytes)), Ok(bytes));
            let duration = Duration::from_millis(ms);
            prop_assert_eq!(parse_duration(&format_duration(duration)), Ok(duration));
        }

        #[test]
        fn no_text_makes_the_parsers_panic(text: String) {
            let _ = parse_size(&text);
            let _ = parse_duration(&text);
        }
    }
}
