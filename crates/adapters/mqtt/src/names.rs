//! Maps MQTT topics and filters to Sinew names, and back.
//!
//! A level becomes a token. A level cannot contain `/`, so that is the escape character in tokens: `/` alone is an
//! empty level, `//` is a dot, and `/` with two hex digits is one byte of white space, `*` or `>`. A leading `$`
//! is escaped too, unless Sinew gives the name a meaning: the others are reserved.

use std::fmt::Write;
use std::time::Duration;

use sinew_core::Interval;
use sinew_topic::is_system_token;
use sinew_wire::Refusal;

use crate::packet::write::is_disallowed;

/// A leading `$` in a Sinew name.
pub const DOLLAR: &str = "/24";

/// The Sinew name of `$SYS/`, where a broker publishes its statistics.
pub const STATISTICS: &str = "/24SYS.";

/// Bridges publish their state here. Clients may publish nothing else under `$SYS`.
const BRIDGE_STATE: &str = "$SYS/broker/connection/";

/// Replaces the contents of `name` with the Sinew name of an MQTT topic.
///
/// Control characters are not escaped, so the result is invalid and the session refuses it: some subscribers would
/// close their connection on such a topic.
pub fn to_sinew(topic: &str, name: &mut String) {
    name.clear();
    for level in topic.split('/') {
        push_token(level, name);
        name.push('.');
    }
    name.pop();
    if !topic.starts_with("$SYS/") || topic.starts_with(BRIDGE_STATE) {
        escape_dollar(name);
    }
}

/// The names that [`to_mqtt`] may have turned into this topic.
pub(crate) fn sources(topic: &str) -> Vec<String> {
    let mut name = String::new();
    to_sinew(topic, &mut name);

    let mut names = Vec::new();
    if topic.contains('%') {
        names.push(name.replace("%2F", "/").replace("%2B", "+").replace("%23", "#"));
    }
    if let Some(rest) = name.strip_prefix(DOLLAR) {
        names.push(format!("${rest}"));
    } else if let Some(rest) = name.strip_prefix("$SYS.") {
        names.push(format!("{STATISTICS}{rest}"));
    }

    names.push(name);
    names
}

fn escape_dollar(name: &mut String) {
    if name.starts_with('$') && !name.split('.').next().is_some_and(is_system_token) {
        name.replace_range(..1, DOLLAR);
    }
}

fn push_token(level: &str, name: &mut String) {
    if level.is_empty() {
        name.push('/');
    }
    for character in level.chars() {
        match character {
            '.' => name.push_str("//"),
            _ if needs_escape(character) => {
                for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                    let _ = write!(name, "/{byte:02x}");
                }
            }
            _ => name.push(character),
        }
    }
}

fn needs_escape(character: char) -> bool {
    matches!(character, '*' | '>') || (character.is_whitespace() && !character.is_control())
}

/// Replaces the contents of `topic` with the MQTT topic of a valid Sinew name. Returns `false` if a character had to be
/// percent-encoded, in which case the topic does not map back to the name.
pub fn to_mqtt(name: &str, topic: &mut String) -> bool {
    topic.clear();
    let mut is_exact = true;
    let unescaped = name.strip_prefix(DOLLAR).map(|rest| format!("${rest}"));
    let name = unescaped.as_deref().filter(|name| !name.split('.').next().is_some_and(is_system_token)).unwrap_or(name);
    for token in name.split('.') {
        is_exact &= token == "/" || push_level(token, topic);
        topic.push('/');
    }
    topic.pop();
    if topic.is_empty() {
        // The name `/` would be one empty level, which MQTT forbids.
        return push_level(name, topic);
    }
    is_exact
}

fn push_level(mut token: &str, topic: &mut String) -> bool {
    let mut is_exact = true;
    while let Some(character) = token.chars().next() {
        if character == '/'
            && let Some((escaped, rest)) = unescape(token)
        {
            topic.push(escaped);
            token = rest;
            continue;
        }
        let (bytes, rest) = token.split_at(character.len_utf8());
        if matches!(character, '/' | '+' | '#') || is_disallowed(character) {
            is_exact = false;
            for byte in bytes.bytes() {
                let _ = write!(topic, "%{byte:02X}");
            }
        } else {
            topic.push(character);
        }
        token = rest;
    }
    is_exact
}

/// Reads the escape at the start of `rest`, if it is one that [`to_sinew`] writes.
fn unescape(mut rest: &str) -> Option<(char, &str)> {
    if let Some(rest) = rest.strip_prefix("//") {
        return Some(('.', rest));
    }
    let mut bytes = [0; 4];
    for index in 0..bytes.len() {
        let digits;
        (digits, rest) = rest.strip_prefix('/')?.split_at_checked(2)?;
        let is_lower_hex = digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        bytes[index] = u8::from_str_radix(digits, 16).ok().filter(|_| is_lower_hex)?;
        if let Ok(text) = std::str::from_utf8(&bytes[..=index]) {
            return text.chars().next().filter(|&character| needs_escape(character)).map(|character| (character, rest));
        }
    }
    None
}

/// A topic filter in Sinew's terms.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Filter<'a> {
    /// The pattern.
    pub pattern: String,
    /// The share name, from the prefix `$share/GROUP/`.
    pub group: Option<&'a str>,
    /// The interval from the prefix `$every/INTERVAL/`, or zero.
    pub every: Duration,
}

impl<'a> Filter<'a> {
    /// Parses a filter.
    ///
    /// # Errors
    ///
    /// The filter is empty, has a misplaced wildcard, or has an incomplete prefix.
    pub fn parse(text: &'a str) -> Result<Self, Refusal> {
        let invalid = |why: &str| Refusal::InvalidName(format!("topic filter {text:.80?}: {why}"));
        let (mut filter, mut rest) = (Self::default(), text);
        if let Some(shared) = rest.strip_prefix("$share/") {
            let parts = shared.split_once('/').filter(|(group, _)| is_topic(group));
            let (group, after) = parts.ok_or_else(|| invalid("expected $share/GROUP/FILTER"))?;
            (filter.group, rest) = (Some(group), after);
        }
        if let Some(thinned) = rest.strip_prefix("$every/") {
            let (every, after) = thinned.split_once('/').ok_or_else(|| invalid("expected $every/INTERVAL/FILTER"))?;
            let every = every.parse::<Interval>().map_err(|error| invalid(&error.to_string()))?;
            (filter.every, rest) = (every.duration(), after);
        }
        if rest.is_empty() {
            return Err(invalid("it is empty"));
        }
        let mut levels = rest.split('/').peekable();
        while let Some(level) = levels.next() {
            match level {
                "+" => filter.pattern.push('*'),
                "#" if levels.peek().is_none() => filter.pattern.push('>'),
                _ if level.contains(['+', '#']) => {
                    return Err(invalid("+ must be a whole level, and # the whole last level"));
                }
                _ => push_token(level, &mut filter.pattern),
            }
            filter.pattern.push('.');
        }
        filter.pattern.pop();
        escape_dollar(&mut filter.pattern);
        Ok(filter)
    }

    /// The second pattern that a filter with `#` needs: `a/#` matches `a`, but `a.>` does not.
    pub fn parent(&self) -> Option<&str> {
        self.pattern.strip_suffix(".>")
    }

    /// Whether it asks for the statistics under `$SYS`.
    pub(crate) fn is_statistics(&self) -> bool {
        self.pattern.starts_with(STATISTICS)
    }
}

/// Whether MQTT allows this as the topic of a message.
pub(crate) fn is_topic(text: &str) -> bool {
    !text.is_empty() && !text.bytes().any(|byte| matches!(byte, b'+' | b'#'))
}
