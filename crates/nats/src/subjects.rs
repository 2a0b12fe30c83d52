//! Maps the subjects that are not Sinew names to ones that are, and back.
//!
//! NATS allows `*` and `>` inside a token, and any name that starts with `$`. Each becomes its hex code between two
//! `~`. The escapes of MQTT, such as `/2a`, would not do: they occur by chance in subjects that hold paths.

use std::borrow::Cow;

use sinew_core::session::is_system_token;

const STAR: &str = "~2a~";
const GREATER: &str = "~3e~";
const DOLLAR: &str = "~24~";

/// The interfaces of nats-server that Sinew lacks. They stay reserved, so that their clients get an error.
const UNSUPPORTED: [&str; 4] = ["$JS", "$KV", "$O", "$SYS"];

/// The Sinew name of a subject. With `has_wildcards`, a token that is just `*` or `>` stays as it is.
#[inline]
pub(crate) fn to_sinew(subject: &[u8], has_wildcards: bool) -> Cow<'_, [u8]> {
    if subject.first() != Some(&b'$') && memchr::memchr2(b'*', b'>', subject).is_none() {
        return subject.into();
    }
    std::str::from_utf8(subject).map_or_else(|_| subject.into(), |text| escape(text, has_wildcards).into_bytes().into())
}

/// The Sinew name or pattern of a subject that is given as text.
pub fn escape(subject: &str, has_wildcards: bool) -> String {
    let tokens = subject.split('.').map(|token| match token {
        "*" | ">" if has_wildcards => token.to_owned(),
        _ => token.replace('*', STAR).replace('>', GREATER),
    });
    let name = tokens.collect::<Vec<_>>().join(".");
    let first = subject.split('.').next().unwrap_or_default();
    match name.strip_prefix('$') {
        Some(rest) if !is_system_token(first) && !UNSUPPORTED.contains(&first) => format!("{DOLLAR}{rest}"),
        _ => name,
    }
}

/// Whether a name is beyond Sinew's limits, although nats-server would deliver it.
pub(crate) fn is_too_long(name: &[u8]) -> bool {
    name.len() > sinew_topic::MAX_NAME_BYTES || memchr::memchr_iter(b'.', name).count() >= sinew_topic::MAX_TOKENS
}

/// The subject of a Sinew name.
#[inline]
pub(crate) fn to_nats(name: &str) -> Cow<'_, str> {
    if memchr::memchr(b'~', name.as_bytes()).is_none() {
        return name.into();
    }
    let subject = name.replace(STAR, "*").replace(GREATER, ">");
    subject.strip_prefix(DOLLAR).map(|rest| format!("${rest}")).unwrap_or(subject).into()
}
