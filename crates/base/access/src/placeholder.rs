//! The tokens of a pattern that stand for something of the client.

use std::fmt::Write;

pub(crate) const NAME: &str = "{name}";
pub(crate) const USER: &str = "{user}";
pub(crate) const CLIENT: &str = "{client}";

/// What the placeholders stand for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Values<'a> {
    pub(crate) name: &'a str,
    pub(crate) user: &'a str,
    pub(crate) client: ClientId<'a>,
}

/// The MQTT client identifier.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ClientId<'a> {
    /// That of a connection. Other protocols have none.
    Of(Option<&'a str>),
    /// The question is about a login, which can connect with any identifier.
    Any,
}

/// The token that a login or client identifier has as a level of an MQTT topic. Different texts get different tokens,
/// and none is a wildcard or starts a reserved name. `None` if no level can hold the text.
pub(crate) fn token(text: &str, is_first: bool) -> Option<String> {
    if text.is_empty() || text.contains(|c: char| c.is_control() || matches!(c, '/' | '+' | '#')) {
        return None;
    }
    let mut token = String::new();
    for (at, c) in text.char_indices() {
        if c == '.' {
            token.push_str("//");
        } else if matches!(c, '*' | '>') || c.is_whitespace() || (c == '$' && at == 0 && is_first) {
            c.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| _ = write!(token, "/{byte:02x}"));
        } else {
            token.push(c);
        }
    }
    Some(token)
}
