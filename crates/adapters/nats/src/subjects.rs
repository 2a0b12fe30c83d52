//! Maps the subjects that are not Sinew names to ones that are, and back.
//!
//! NATS allows `*` and `>` inside a token, and any name that starts with `$`. Each becomes its hex code between two
//! `~`. The escapes of MQTT, such as `/2a`, would not do: they occur by chance in subjects that hold paths.
//! White space and control characters, other than those that part the words of a line, become `~u3000~` and the like.

use std::borrow::Cow;

use ring::digest::{SHA256, digest};
use sinew_topic::{MAX_NAME_BYTES, fit_object_name, is_system_token};

const STAR: &str = "~2a~";
const GREATER: &str = "~3e~";
const DOLLAR: &str = "~24~";

/// The interfaces of nats-server. They stay reserved, so that clients get an error for the parts that Sinew lacks.
const INTERFACES: [&str; 4] = ["$JS", "$KV", "$O", "$SYS"];

/// The Sinew name of a subject. With `has_wildcards`, a token that is just `*` or `>` stays as it is.
#[inline]
pub(crate) fn to_sinew(subject: &[u8], has_wildcards: bool) -> Cow<'_, [u8]> {
    let keeps_start = subject.first() != Some(&b'$') || subject.starts_with(b"$JS.") || subject.starts_with(b"$O.");
    if keeps_start && subject.len() <= MAX_NAME_BYTES && !has_special(subject) {
        return subject.into();
    }
    std::str::from_utf8(subject).map_or_else(|_| subject.into(), |text| escape(text, has_wildcards).into_bytes().into())
}

#[inline]
fn has_special(subject: &[u8]) -> bool {
    // Without an early exit, the compiler checks many bytes at once.
    let may_have = subject.iter().fold(false, |found, byte| found | matches!(byte, ..b' ' | b'*' | b'>' | 0x7f..));
    may_have
        && String::from_utf8_lossy(subject).contains(|letter| matches!(letter, '*' | '>') || is_unprintable(letter))
}

/// Whether no character needs an escape. That is true of nearly all subjects, and much quicker to see than to escape them.
fn is_plain(subject: &str, has_wildcards: bool) -> bool {
    subject.as_bytes().split(|byte| *byte == b'.').all(|token| match token {
        b"*" | b">" => has_wildcards,
        _ => token.iter().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'*' | b'>')),
    })
}

/// The white space of ASCII must never come out of an escape: a publisher could write protocol lines with it.
fn is_unprintable(letter: char) -> bool {
    (letter.is_whitespace() || letter.is_control()) && !matches!(letter, ' ' | '\t'..='\r')
}

fn code_of(letter: char) -> String {
    format!("~u{:04x}~", u32::from(letter))
}

/// The character whose code `text` starts with.
fn unprintable_at(text: &str) -> Option<char> {
    let letter = char::from_u32(u32::from_str_radix(text.strip_prefix("~u")?.get(..4)?, 16).ok()?)?;
    (is_unprintable(letter) && text.starts_with(&code_of(letter))).then_some(letter)
}

/// The Sinew name or pattern of a subject that is given as text.
pub fn escape(subject: &str, has_wildcards: bool) -> String {
    if is_plain(subject, has_wildcards) {
        if let Some(key) = subject.strip_prefix("$KV.") {
            return ["$kv.", key].concat();
        } else if !subject.starts_with('$') {
            return subject.to_owned();
        }
    }

    let tokens = subject.split('.').map(|token| match token {
        "*" | ">" if has_wildcards => token.to_owned(),
        _ => token.replace('*', STAR).replace('>', GREATER),
    });
    let mut name = tokens.collect::<Vec<_>>().join(".");
    while let Some(letter) = name.chars().find(|letter| is_unprintable(*letter)) {
        name = name.replace(letter, &code_of(letter));
    }

    let first = subject.split('.').next().unwrap_or_default();
    match name.strip_prefix('$') {
        Some(rest) if rest.starts_with("KV.") => format!("$kv{}", &rest[2..]),
        Some(rest) if !is_system_token(first) && !INTERFACES.contains(&first) => format!("{DOLLAR}{rest}"),
        _ => fit_object_name(name, |object| digest(&SHA256, object)),
    }
}

/// Whether a name is beyond Sinew's limits, although nats-server would deliver it.
pub fn is_too_long(name: &[u8]) -> bool {
    name.len() > MAX_NAME_BYTES || memchr::memchr_iter(b'.', name).count() >= sinew_topic::MAX_TOKENS
}

/// Spells the subject of a bucket's key as JetStream does.
pub fn as_jetstream_key(subject: Cow<'_, str>) -> Cow<'_, str> {
    subject.strip_prefix("$kv.").map(|key| ["$KV.", key].concat().into()).unwrap_or(subject)
}

/// The subject of a Sinew name.
#[inline]
pub fn to_nats(name: &str) -> Cow<'_, str> {
    if memchr::memchr(b'~', name.as_bytes()).is_none() {
        return name.into();
    }

    let mut subject = String::with_capacity(name.len());
    let mut rest = name;
    while let Some(first) = rest.chars().next() {
        let (letter, len) = match unprintable_at(rest) {
            Some(letter) => (letter, "~u0000~".len()),
            None if rest.starts_with(STAR) => ('*', STAR.len()),
            None if rest.starts_with(GREATER) => ('>', GREATER.len()),
            None => (first, first.len_utf8()),
        };
        subject.push(letter);
        rest = &rest[len..];
    }
    subject.strip_prefix(DOLLAR).map(|rest| format!("${rest}")).unwrap_or(subject).into()
}
