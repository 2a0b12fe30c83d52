//! Names, dates and lines, as all formats write them.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use crate::error::{Error, ensure, invalid};

/// Leaves half of a topic's length for the rest of a pattern.
const MAX_LOGIN_BYTES: usize = 256;

/// The name of a line or certificate: 1 to 32 ASCII letters, digits, `-` or `_`. Always one literal topic token.
///
/// The user of an [`Issuer`](crate::Issuer) has its login as its name, which need not parse.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name(String);

impl Name {
    /// Maximum length in bytes.
    pub const MAX_BYTES: usize = 32;

    /// The name of a user that has no line.
    pub(crate) fn of_login(login: &str) -> Option<Self> {
        let is_printable = !login.contains(|c: char| c.is_control() || is_hidden(c));
        (is_printable && (1..=MAX_LOGIN_BYTES).contains(&login.len())).then(|| Self(login.to_owned()))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The names of the invites that could certify this name: `a` and `a-b` for `a-b-c`.
    pub(crate) fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.0.match_indices('-').filter_map(|(at, _)| self.0.get(..at))
    }
}

impl FromStr for Name {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        ensure!(
            is_word(text, Self::MAX_BYTES, "-_"),
            "{:?} is not a name: use 1 to 32 ASCII letters, digits, '-' or '_'",
            printable(text, 64)
        );
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// Wall-clock time in whole seconds, written as `2026-12-18T17:40:11Z`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Timestamp(u64);

impl Timestamp {
    /// From seconds since 1970. Saturates at the end of the year 9999.
    pub fn from_unix(seconds: u64) -> Self {
        Self(seconds.min(253_402_300_799))
    }

    /// Seconds since 1970.
    pub fn unix(self) -> u64 {
        self.0
    }
}

impl FromStr for Timestamp {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let time = text.is_ascii().then(|| humantime::parse_rfc3339(text).ok()?.duration_since(UNIX_EPOCH).ok());
        let time = time.flatten().ok_or_else(|| invalid!("write the date in UTC, like 2026-12-18T17:40:00Z"))?;
        Ok(Self::from_unix(time.as_secs()))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(self.0)).fmt(f)
    }
}

/// Whether `text` consists of 1 to `max` ASCII letters, digits and characters of `extra`.
pub(crate) fn is_word(text: &str, max: usize, extra: &str) -> bool {
    (1..=max).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || extra.contains(c))
}

/// Whether `c` can make an editor or terminal show something other than what the parser reads.
pub(crate) fn is_hidden(c: char) -> bool {
    (c.is_control() && c != '\t') || matches!(c, '\u{feff}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The first `max` bytes of `text`, without hidden characters.
pub(crate) fn printable(text: &str, max: usize) -> String {
    let start = text.char_indices().take_while(|(at, c)| at + c.len_utf8() <= max);
    start.map(|(_, c)| c).filter(|c| !is_hidden(*c)).collect()
}

/// The lines of a file, without a byte order mark and without LF or CRLF.
pub(crate) fn lines(text: &str) -> std::str::Lines<'_> {
    text.trim_start_matches('\u{feff}').lines()
}

/// The trimmed lines of a file, without the blank ones.
pub(crate) fn filled_lines(text: &str) -> impl Iterator<Item = &str> {
    lines(text).map(str::trim).filter(|line| !line.is_empty())
}

/// The items, if there are exactly `N`.
pub(crate) fn exactly<'a, const N: usize>(items: impl Iterator<Item = &'a str>) -> Option<[&'a str; N]> {
    items.take(N + 1).collect::<Vec<_>>().try_into().ok()
}
