//! Parsers for flag values.

use std::str::FromStr;

use sinew_link::AddressError;
use sinew_node::{Address, DEFAULT_PORT};
use sinew_topic::{NameError, Pattern, validate_topic};

/// A topic, or the name of a procedure or service: the rules are the same.
pub(super) fn parse_topic(text: &str) -> Result<String, NameError> {
    validate_topic(text).map(|()| text.to_owned())
}

/// A topic that may have placeholders. The command checks it again, once it knows whether to expand them.
pub(super) fn parse_topic_template(text: &str) -> Result<String, NameError> {
    validate_topic(&crate::template::compact(text)).map(|()| text.to_owned())
}

pub(super) fn parse_pattern(text: &str) -> Result<String, String> {
    Pattern::parse(text).map(|pattern| pattern.to_string()).map_err(|error| match text.strip_suffix('.') {
        // The shell leaves `sensors.` of an unquoted `sensors.>`.
        Some(before) if Pattern::parse(before).is_ok() => {
            format!("{error}; quote the pattern, or the shell treats > as a redirection and creates a file: '{text}>'")
        }
        _ => error.to_string(),
    })
}

/// `--server`. For a bare host, or an address of other clients, the error suggests the right one.
pub(super) fn parse_server(text: &str) -> Result<Box<[Address]>, String> {
    sinew_client::defaults::parse_server(text).map(Vec::into_boxed_slice).map_err(|error| {
        match meant_server(text.trim(), &error) {
            Some(meant) => format!("{error}; did you mean {meant}?"),
            None => error.to_string(),
        }
    })
}

fn meant_server(text: &str, error: &AddressError) -> Option<Address> {
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    let meant = match error {
        AddressError::UnknownScheme(scheme) if scheme == "https" => format!("wss://{rest}"),
        AddressError::NoScheme(_) if text.starts_with('/') => format!("unix://{text}"),
        AddressError::NoScheme(_) | AddressError::UnknownScheme(_) => format!("quic://{}", rest.trim_end_matches('/')),
        _ => return None,
    };

    // A port that was typed belongs to the other protocol.
    match meant.parse().ok()? {
        Address::Quic { host, .. } => Some(Address::Quic { host, port: DEFAULT_PORT }),
        other => Some(other),
    }
}

pub(super) fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("is not KEY=VALUE".to_owned()),
    }
}

/// `--header`: `=` takes precedence over `:`, so that a key may contain colons.
pub(super) fn parse_header(text: &str) -> Result<(String, String), String> {
    parse_pair(text).or_else(|_| parse_short_header(text))
}

/// `-H`: splits at the first `:` or `=`. Spaces around it are dropped, as in HTTP.
pub(super) fn parse_short_header(text: &str) -> Result<(String, String), String> {
    match text.split_once([':', '=']) {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.trim_start().to_owned())),
        _ => parse_pair(text).map_err(|_| "is not KEY=VALUE or KEY:VALUE".to_owned()),
    }
}

/// Ignores a space after a comma, and the carriage return of an environment file that was saved on Windows.
pub(super) fn trimmed<T: FromStr>(text: &str) -> Result<T, T::Err> {
    text.trim().parse()
}

/// A number as people write it: `20000`, `20_000`, `20k`, `1.5M`.
fn parse_number(text: &str) -> Option<f64> {
    let (number, factor) = match text.as_bytes().last() {
        Some(b'k' | b'K') => (&text[..text.len() - 1], 1e3),
        Some(b'M') => (&text[..text.len() - 1], 1e6),
        _ => (text, 1.0),
    };
    number.replace('_', "").parse::<f64>().ok().map(|n| n * factor)
}

/// A count of at least 1: `500`, `20k`, `1.5M`.
pub(super) fn parse_count(text: &str) -> Result<u64, String> {
    let short = || {
        let number = parse_number(text).filter(|n| (1.0..1e15).contains(n))?;
        ((number - number.round()).abs() < 1e-6).then(|| number.round() as u64)
    };
    let count = text.parse().ok().or_else(short).filter(|count| *count > 0);
    count.ok_or_else(|| "is not a count of at least 1: write it like 500, 20k or 1.5M".to_owned())
}

/// Messages per second: as [`parse_number`], with or without `/s`.
pub(super) fn parse_rate(text: &str) -> Result<f64, String> {
    let rate = parse_number(text.strip_suffix("/s").unwrap_or(text));
    rate.filter(|rate| *rate > 0.0 && rate.is_finite() && *rate <= 1e9)
        .ok_or_else(|| "is not a rate: write messages per second like 500, 20k or 1.5M".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_read_as_people_write_them() {
        let counts = [("1", 1), ("1k", 1_000), ("1.001k", 1_001), ("1.5M", 1_500_000), ("20_000", 20_000)];
        for (text, count) in counts.into_iter().chain([("18446744073709551615", u64::MAX)]) {
            assert_eq!(parse_count(text), Ok(count));
        }
        for text in ["", "0", "-1", "0.5", "1.0005k", "k", "inf", "1e300"] {
            assert!(parse_count(text).is_err(), "{text}");
        }
    }

    #[test]
    fn rates_are_read_as_people_write_them() {
        for (text, rate) in
            [("500", 500.0), ("20k", 20_000.0), ("1.5M/s", 1_500_000.0), ("0.5", 0.5), ("20_000/s", 20_000.0)]
        {
            assert_eq!(parse_rate(text), Ok(rate));
        }
        for text in ["", "0", "-1", "inf", "NaN", "k", "1e300"] {
            assert!(parse_rate(text).is_err(), "{text}");
        }
    }
}
