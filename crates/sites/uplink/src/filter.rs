//! The lists of what may cross an uplink in one direction.

use std::fmt;
use std::str::FromStr;

use sinew_core::Interval;
use sinew_topic::{DEMAND_PREFIX, LEAVES_PREFIX, MAX_NAME_BYTES, Pattern, covers, is_internal, overlaps};

/// The most filters in one direction.
pub const MAX_FILTERS: usize = 256;

/// A pattern, optionally after `$every.INTERVAL.`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Filter {
    /// The topics and services that may cross.
    pub pattern: Pattern,
    /// The least time between two messages of a topic.
    pub floor: Interval,
}

impl FromStr for Filter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if text.len() > MAX_NAME_BYTES + 32 {
            return Err(format!("a pattern has {} bytes: at most {MAX_NAME_BYTES}", text.len()));
        }
        let (floor, pattern) = match text.strip_prefix("$every.").and_then(|rest| rest.split_once('.')) {
            Some((every, pattern)) => (every.parse().map_err(|error| format!("{text}: {error}"))?, pattern),
            None => (Interval::ZERO, text),
        };
        if pattern.split('/').any(|level| matches!(level, "#" | "+")) {
            return Err(format!(
                "{text} is an MQTT filter: write it with dots, * and >, as in sensors.*.temp or sensors.>"
            ));
        } else if is_internal(pattern) || pattern.starts_with(DEMAND_PREFIX) || pattern.starts_with(LEAVES_PREFIX) {
            return Err(format!("{text}: this name is reserved, and stays in its realm"));
        }
        Ok(Self { pattern: Pattern::parse(pattern).map_err(|error| format!("{text}: {error}"))?, floor })
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.floor.is_zero() {
            write!(f, "$every.{}.", self.floor)?;
        }
        self.pattern.fmt(f)
    }
}

/// The filters of one direction, without those that add nothing to another.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Filters(Vec<Filter>);

impl FromIterator<Filter> for Filters {
    fn from_iter<I: IntoIterator<Item = Filter>>(filters: I) -> Self {
        let includes =
            |outer: &Filter, inner: &Filter| outer.floor >= inner.floor && covers(&outer.pattern, &inner.pattern);
        let mut kept: Vec<Filter> = Vec::new();
        for filter in filters {
            if !kept.iter().any(|other| includes(other, &filter)) {
                kept.retain(|other| !includes(&filter, other));
                kept.push(filter);
            }
        }
        Self(kept)
    }
}

impl Filters {
    /// Parses the texts of a setting or a hello.
    pub fn parse(texts: &[String]) -> Result<Self, String> {
        if texts.len() > MAX_FILTERS {
            return Err(format!("{} patterns are too many: at most {MAX_FILTERS}", texts.len()));
        }
        texts.iter().map(|text| text.parse()).collect()
    }

    /// The filters.
    pub fn iter(&self) -> impl Iterator<Item = &Filter> {
        self.0.iter()
    }

    /// Whether a topic or a service may cross.
    pub fn allows(&self, name: &str) -> bool {
        self.iter().any(|filter| filter.pattern.matches(name))
    }

    /// The longest floor of the filters that cover a pattern. `None` if none does.
    pub fn floor(&self, pattern: &Pattern) -> Option<Interval> {
        self.iter().filter(|filter| covers(&filter.pattern, pattern)).map(|filter| filter.floor).max()
    }

    /// Only what also matches one of `allowed`. If that takes too many filters, they stay as they are.
    #[must_use]
    pub fn within<'a>(&self, allowed: impl Iterator<Item = &'a Pattern>) -> Self {
        let narrow = |pattern| {
            self.iter().filter_map(move |old| Some(Filter { pattern: common(&old.pattern, pattern)?, ..*old }))
        };
        let narrowed: Vec<_> = allowed.flat_map(narrow).take(MAX_FILTERS + 1).collect();
        if narrowed.len() > MAX_FILTERS { self.clone() } else { narrowed.into_iter().collect() }
    }
}

/// The pattern of the topics that both match, if there are any.
pub fn common(a: &Pattern, b: &Pattern) -> Option<Pattern> {
    if !overlaps(a, b) {
        return None;
    }
    let (mut left, mut right, mut tokens) = (a.tokens(), b.tokens(), Vec::new());
    while let Some(pair) = left.next().zip(right.next()) {
        match pair {
            (">", token) => tokens.extend([token].into_iter().chain(right.by_ref())),
            (token, ">") => tokens.extend([token].into_iter().chain(left.by_ref())),
            ("*", token) | (token, _) => tokens.push(token),
        }
    }
    Pattern::parse(&tokens.join(".")).ok()
}
