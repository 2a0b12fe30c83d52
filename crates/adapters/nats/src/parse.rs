//! Splits a client's bytes into operations, without copying or allocating.

use memchr::memchr;
use sinew_wire::SecretLogin;

use crate::error::{MAX_LINE, Violation};

/// `HPUB subject reply headers total` has the most words.
const MAX_WORDS: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation<'a> {
    /// Its JSON.
    Connect(&'a [u8]),
    Publish(PublishLine<'a>),
    Subscribe(SubscribeLine<'a>),
    Unsubscribe {
        sid: &'a [u8],
        max: u64,
    },
    Ping,
    /// `PONG` or an empty line: only a sign of life.
    Nothing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SubscribeLine<'a> {
    pub(crate) subject: &'a [u8],
    pub(crate) group: Option<&'a [u8]>,
    /// The client's name for the subscription.
    pub(crate) sid: &'a [u8],
}

/// The line of a `PUB` or `HPUB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PublishLine<'a> {
    pub(crate) subject: &'a [u8],
    pub(crate) reply: Option<&'a [u8]>,
    /// At most `total`.
    pub(crate) headers: usize,
    pub(crate) total: usize,
}

/// What follows a [`PublishLine`].
#[derive(Debug)]
pub(crate) struct Body<'a> {
    pub(crate) headers: &'a [u8],
    pub(crate) payload: &'a [u8],
    /// The input after the message.
    pub(crate) rest: &'a [u8],
}

impl PublishLine<'_> {
    /// Takes the message off the input that follows the line. Returns `None` if it is incomplete.
    #[inline]
    pub(crate) fn body<'a>(&self, input: &'a [u8]) -> Result<Option<Body<'a>>, Violation> {
        let Some((message, after)) = input.split_at_checked(self.total) else { return Ok(None) };
        let (headers, payload) = message.split_at(self.headers);
        match after {
            [b'\r', b'\n', rest @ ..] | [b'\n', rest @ ..] => Ok(Some(Body { headers, payload, rest })),
            [] | [b'\r'] => Ok(None),
            _ => Err(Violation::UnknownOperation),
        }
    }
}

/// The first line, including its line ending. Returns `None` if it is incomplete.
#[inline]
pub(crate) fn line(input: &[u8]) -> Result<Option<&[u8]>, Violation> {
    let longest = MAX_LINE + 2;
    match memchr(b'\n', &input[..input.len().min(longest)]) {
        Some(end) => Ok(Some(&input[..=end])),
        None if input.len() >= longest => long_line(input),
        None => Ok(None),
    }
}

/// Only `CONNECT` may be longer, by the size of a token.
#[cold]
fn long_line(input: &[u8]) -> Result<Option<&[u8]>, Violation> {
    if !input.first_chunk::<7>().is_some_and(|name| name.eq_ignore_ascii_case(b"CONNECT")) {
        return Err(Violation::LongLine);
    }

    let longest = MAX_LINE + SecretLogin::MAX_BYTES;
    match memchr(b'\n', &input[..input.len().min(longest)]) {
        None if input.len() >= longest => Err(Violation::LongLine),
        end => Ok(end.map(|end| &input[..=end])),
    }
}

pub(crate) fn operation(line: &[u8]) -> Result<Operation<'_>, Violation> {
    if let Some((name, json)) = line.split_first_chunk::<7>()
        && name.eq_ignore_ascii_case(b"CONNECT")
    {
        return Ok(Operation::Connect(json));
    }
    let (mut words, mut count) = ([&line[..0]; MAX_WORDS], 0);
    for word in line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()) {
        *words.get_mut(count).ok_or(Violation::UnknownOperation)? = word;
        count += 1;
    }
    let Some((name, arguments)) = words[..count].split_first() else { return Ok(Operation::Nothing) };
    let is = |expected: &[u8]| name.eq_ignore_ascii_case(expected);
    match *arguments {
        [subject, total] if is(b"PUB") => publish(subject, None, b"0", total),
        [subject, reply, total] if is(b"PUB") => publish(subject, Some(reply), b"0", total),
        [subject, headers, total] if is(b"HPUB") => publish(subject, None, headers, total),
        [subject, reply, headers, total] if is(b"HPUB") => publish(subject, Some(reply), headers, total),
        [subject, sid] if is(b"SUB") => Ok(Operation::Subscribe(SubscribeLine { subject, group: None, sid })),
        [subject, group, sid] if is(b"SUB") => {
            Ok(Operation::Subscribe(SubscribeLine { subject, group: Some(group), sid }))
        }
        [sid] if is(b"UNSUB") => Ok(Operation::Unsubscribe { sid, max: 0 }),
        [sid, max] if is(b"UNSUB") => Ok(Operation::Unsubscribe { sid, max: number(max).unwrap_or(0) as u64 }),
        _ if is(b"PING") => Ok(Operation::Ping),
        _ if is(b"PONG") => Ok(Operation::Nothing),
        _ => Err(Violation::UnknownOperation),
    }
}

#[inline]
fn publish<'a>(
    subject: &'a [u8],
    reply: Option<&'a [u8]>,
    headers: &[u8],
    total: &[u8],
) -> Result<Operation<'a>, Violation> {
    match (number(headers), number(total)) {
        (Some(headers), Some(total)) if headers <= total => {
            Ok(Operation::Publish(PublishLine { subject, reply, headers, total }))
        }
        _ => Err(Violation::UnknownOperation),
    }
}

/// Saturates, so that a huge size is reported as too large.
#[inline]
fn number(digits: &[u8]) -> Option<usize> {
    digits.iter().try_fold(0_usize, |sum, digit| {
        digit.is_ascii_digit().then(|| sum.saturating_mul(10).saturating_add(usize::from(digit - b'0')))
    })
}
