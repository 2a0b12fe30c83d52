//! Maps the subjects that are not Sinew names to ones that are, and back.
//!
//! NATS allows `*` and `>` inside a token, and any name that starts with `$`. Each becomes its hex code between two
//! `~`. The escapes of MQTT, such as `/2a`, would not do: they occur by chance in subjects that hold paths.

use std::borrow::Cow;

use sinew_core::session::is_system_token;

const STAR: &str = "~2a~";
const GREATER: &str = "~3e~";
const DOLLAR: &str = "~24~";

/// The interfaces of nats-server. They stay reserved, so that clients get an error for the parts that Sinew lacks.
const INTERFACES: [&str; 4] = ["$JS", "$KV", "$O", "$SYS"];

/// The Sinew name of a subject. With `has_wildcards`, a token that is just `*` or `>` stays as it is.
#[inline]
pub(crate) fn to_sinew(subject: &[u8], has_wildcards: bool) -> Cow<'_, [u8]> {
    let keeps_start = subject.first() != Some(&b'$') || subject.starts_with(b"$JS.") || subject.starts_with(b"$O.");
    if keeps_start && memchr::memchr2(b'*', b'>', subject).is_none() {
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
        Some(rest) if rest.starts_with("KV.") => format!("$kv{}", &rest[2..]),
        Some(rest) if !is_system_token(first) && !INTERFACES.contains(&first) => format!("{DOLLAR}{rest}"),
        _ => name,
    }
}

/// Whether a name is beyond Sinew's limits, although nats-server would deliver it.
pub fn is_too_long(name: &[u8]) -> bool {
    name.len() > sinew_topic::MAX_NAME_BYTES || memchr::memchr_iter(b'.', name).count() >= sinew_topic::MAX_TOKENS
}

/// Spells the subject of a bucket's key as JetStream does.
pub fn as_jetstream_key(subject: Cow<'_, str>) -> Cow<'_, str> {
    subject.strip_prefix("$kv.").map(|key| format!("$KV.{key}").into()).unwrap_or(subject)
}

/// The subject of a Sinew name.
#[inline]
pub fn to_nats(name: &str) -> Cow<'_, str> {
    if memchr::memchr(b'~', name.as_bytes()).is_none() {
        return name.into();
    }
    let subject = name.replace(STAR, "*").replace(GREATER, ">");
    subject.strip_prefix(DOLLAR).map(|rest| format!("${rest}")).unwrap_or(subject).into()
}
