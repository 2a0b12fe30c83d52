//! The tokens of a pattern that stand for something of the client.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use crate::text::{Name, is_word};

pub(crate) const NAME: &str = "{name}";
pub(crate) const USER: &str = "{user}";
pub(crate) const CLIENT: &str = "{client}";

const SPIFFE: &str = "spiffe://";

/// How the token of a SPIFFE id starts. A login that starts so could take a workload's topics.
pub(crate) const ESCAPED_SPIFFE: &str = "spiffe:~2f~2f";

/// The values of each `{claim:NAME}`.
pub(crate) type Filling<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// What the placeholders stand for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Values<'a> {
    pub(crate) name: &'a str,
    pub(crate) user: &'a str,
    pub(crate) client: ClientId<'a>,
    pub(crate) claims: &'a Filling<'a>,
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

    Some(escape(text, |at, c| matches!(c, '*' | '>') || c.is_whitespace() || (c == '$' && at == 0 && is_first)))
}

/// Like [`token`], but a SPIFFE id has one too, with its slashes written as in the login of a provider's user.
pub(crate) fn login_token(login: &str, is_first: bool) -> Option<String> {
    match login.starts_with(SPIFFE) {
        true => token(&login.replace('~', "~7e").replace('/', "~2f"), is_first),
        false => token(login, is_first),
    }
}

/// What `{name}` stands for after the first token of a pattern. `None` if no token can hold the login.
pub fn name_token(login: &str) -> Option<String> {
    login_token(login, false)
}

/// A login in the characters that NATS libraries take in a key. It has the escapes of [`token`] and more of that kind,
/// so it is no other login's token.
pub(crate) fn key_token(login: &str) -> Option<String> {
    login_token(login, false)?;
    Some(escape(login, |_, c| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_' | '=')))
}

fn escape(text: &str, needs_escape: impl Fn(usize, char) -> bool) -> String {
    let mut token = String::new();
    for (at, c) in text.char_indices() {
        if c == '.' {
            token.push_str("//");
        } else if needs_escape(at, c) {
            c.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| _ = write!(token, "/{byte:02x}"));
        } else {
            token.push(c);
        }
    }
    token
}

/// `room` for `{claim:room}`.
pub(crate) fn claim_name(token: &str) -> Option<&str> {
    token.strip_prefix("{claim:")?.strip_suffix('}').filter(|name| is_word(name, Name::MAX_BYTES, "-_"))
}

pub(crate) fn is_placeholder(token: &str) -> bool {
    matches!(token, NAME | USER | CLIENT) || claim_name(token).is_some()
}

/// The token for a claim's value, which is the same in every protocol and in keys. Different values get different
/// tokens, and none is a wildcard or starts a reserved name or an inbox.
pub(crate) fn claim_token(value: &str) -> String {
    let mut token = String::new();
    for (at, byte) in value.bytes().enumerate() {
        if byte.is_ascii_alphanumeric() || byte == b'-' || (byte == b'_' && at > 0) {
            token.push(byte.into());
        } else {
            _ = write!(token, "={byte:02x}");
        }
    }
    token
}
