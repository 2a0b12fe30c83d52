//! Parsers for single configuration values.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use sinew_link::Address;
use tracing::level_filters::LevelFilter;

/// Maximum characters of a value that an error message quotes.
const QUOTED: usize = 60;

/// Maximum length of an address or URL, in bytes.
pub(super) const MAX_ADDRESS: usize = 256;

/// Commas separate topics, so several entries in one value have semicolons between them.
pub(super) fn split_entries(values: &[String]) -> Vec<String> {
    let entries = values.iter().flat_map(|value| value.split(';')).map(str::trim);
    entries.filter(|entry| !entry.is_empty()).map(str::to_owned).collect()
}

/// Quotes a value for an error message, truncating a long one.
pub(super) fn quoted(text: &str) -> String {
    match text.char_indices().nth(QUOTED) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

pub(super) fn parse_addresses(values: &[String]) -> Result<Vec<Address>, String> {
    let parse = |text: &str| match short_address(text)?.strip_prefix("unix://") {
        Some(path) if path.starts_with('~') => parse_path(path).map(Address::Unix),
        _ => text.parse::<Address>().map_err(|error| format!("{text:?}: {error}")),
    };
    split(values).map(parse).collect()
}

/// Checks the length before parsing, because the parsers repeat their input in errors.
pub(super) fn short_address(text: &str) -> Result<&str, String> {
    if text.len() <= MAX_ADDRESS { Ok(text) } else { Err(format!("{} is too long for an address", quoted(text))) }
}

/// The items of a list: several values, or several in one value with commas between them.
pub(super) fn split(values: &[String]) -> impl Iterator<Item = &str> {
    values.iter().flat_map(|value| value.split(',')).map(str::trim).filter(|item| !item.is_empty())
}

pub(super) fn parse_admin(text: &str) -> Result<Option<SocketAddr>, String> {
    if text == "off" {
        return Ok(None);
    }
    if let Some(port) = text.strip_prefix("localhost:").and_then(|port| port.parse().ok()) {
        return Ok(Some(SocketAddr::from((Ipv4Addr::LOCALHOST, port))));
    }
    text.parse().map(Some).map_err(|_| {
        format!("{} is not HOST:PORT with an IP address, such as 127.0.0.1:4600, nor \"off\"", quoted(text))
    })
}

/// Looks up a keyword, ignoring case.
pub(super) fn parse_word<T: Copy>(text: &str, words: &[(&str, T)]) -> Result<T, String> {
    let found = words.iter().find(|(word, _)| word.eq_ignore_ascii_case(text)).map(|(_, value)| *value);
    let known: Vec<_> = words.iter().map(|(word, _)| quoted(word)).collect();
    found.ok_or_else(|| format!("{} is neither {}", quoted(text), known.join(" nor ")))
}

pub(super) fn parse_switch(text: &str) -> Result<bool, String> {
    match &*text.to_ascii_lowercase() {
        "true" | "1" | "yes" | "on" => Ok(true),
        "false" | "0" | "no" | "off" => Ok(false),
        _ => Err(format!("{} is neither true nor false", quoted(text))),
    }
}

pub(super) fn parse_count(text: &str) -> Result<usize, String> {
    text.replace('_', "").parse().map_err(|_| format!("{} is not a whole number of 0 or more", quoted(text)))
}

/// Parses a path and expands a leading `~`, since no shell does that in a configuration file.
pub(super) fn parse_path(text: &str) -> Result<PathBuf, String> {
    // Either would be taken for a relative path, and the node would start with a new identity.
    if text.is_empty() {
        return Err("is empty: name a path, or leave the setting out".to_owned());
    }
    if ['"', '\''].iter().any(|&quote| text.starts_with(quote) && text.ends_with(quote)) {
        return Err(format!("{text}: the quotes have become part of the path; remove them"));
    }
    let Some(rest) = text.strip_prefix('~') else {
        if text.starts_with('$') {
            return Err(format!("{}: write the whole path: variables are not replaced here, only ~/ is", quoted(text)));
        }
        return Ok(PathBuf::from(text));
    };
    let below = match rest.strip_prefix('/') {
        Some(below) => below,
        None if rest.is_empty() => "",
        None => return Err(format!("{}: write the whole path: only ~/ stands for a home directory", quoted(text))),
    };
    let home = std::env::home_dir().filter(|home| home.is_absolute());
    let home =
        home.ok_or_else(|| format!("{}: there is no home directory here: write the whole path", quoted(text)))?;
    Ok(home.join(below.trim_start_matches('/')))
}

/// Parses log directives such as `info,libp2p=debug`. Rejects a misspelled level, which the log filter would take for a
/// module name, silencing all other modules.
pub(super) fn parse_log_level(text: &str) -> Result<String, String> {
    // Directives for spans have commas and equal signs of their own.
    if text.contains('[') {
        return Ok(text.to_owned());
    }
    let no_level =
        |word: &str| format!("{} is not a log level: use off, error, warn, info, debug or trace", quoted(word));
    let mut directives = Vec::new();
    let (mut for_all, mut unknown) = (false, None);
    for directive in text.split(',').map(str::trim).filter(|directive| !directive.is_empty()) {
        let is_module = |name: &str| name.chars().all(|c| c.is_alphanumeric() || "_:-.".contains(c));
        if let Some((module, word)) = directive.rsplit_once('=').filter(|(module, _)| is_module(module)) {
            directives.push(format!("{module}={}", level(word).ok_or_else(|| no_level(word))?));
        } else if let Some(level) = level(directive) {
            for_all = true;
            directives.push(level.to_string());
        } else {
            // A bare module name enables all levels for that module.
            if !is_module(directive) || !(directive.contains("::") || directive.contains('_')) {
                unknown = unknown.or(Some(directive));
            }
            directives.push(directive.to_owned());
        }
    }
    match unknown {
        Some(word) if !for_all => Err(no_level(word)),
        _ => Ok(directives.join(",")),
    }
}

fn level(word: &str) -> Option<LevelFilter> {
    let word = word.trim();
    // As syslog, Python and others call it.
    if word.eq_ignore_ascii_case("warning") { Some(LevelFilter::WARN) } else { word.parse().ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_level_is_global_or_per_module() {
        for (text, levels) in [
            ("info", "info"),
            ("warning", "warn"),
            ("INFO", "info"),
            ("Warning, libp2p=WARNING", "warn,libp2p=warn"),
            ("off", "off"),
            ("warn,sinew_gateway=debug", "warn,sinew_gateway=debug"),
            ("info,libp2p", "info,libp2p"),
            ("sinew_gateway", "sinew_gateway"),
            ("info,[span{field=1,x=2}]=debug", "info,[span{field=1,x=2}]=debug"),
            ("", ""),
        ] {
            assert_eq!(parse_log_level(text).as_deref(), Ok(levels), "{text}");
        }
        for text in ["verbose", "warm,libp2p=debug", "info.", "libp2p=loud", "ｉｎｆｏ", "info;libp2p=debug"] {
            assert!(
                parse_log_level(text).expect_err(text).contains("is not a log level: use off, error, warn"),
                "{text}"
            );
        }
    }

    #[test]
    fn a_path_may_begin_at_home() {
        let home = std::env::home_dir().expect("tests run at home");
        assert_eq!(parse_path("~/sinew"), Ok(home.join("sinew")));
        assert_eq!(parse_path("~"), Ok(home.join("")));
        assert_eq!(parse_path("/var/lib/~x"), Ok(PathBuf::from("/var/lib/~x")));
        assert_eq!(parse_path("data"), Ok(PathBuf::from("data")));
        for text in ["~nobody/sinew", "$HOME/sinew", "${HOME}/sinew"] {
            assert!(parse_path(text).expect_err(text).contains("write the whole path"), "{text}");
        }
    }

    #[test]
    fn long_values_are_cut() {
        assert_eq!(quoted("a\"b"), r#""a\"b""#);
        assert_eq!(quoted(&"ä".repeat(1 << 20)), format!("\"{}\"...", "ä".repeat(QUOTED)));
    }
}
