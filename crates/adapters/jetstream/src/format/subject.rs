//! The subjects under `$JS.`, on which clients send requests and acknowledgements.

use serde::Deserialize;
use sinew_wire::stream::Verdict;

use super::time;

/// What a subject under `$JS.API.` asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Endpoint<'a> {
    Account,
    Streams { names_only: bool },
    CreateStream(&'a str),
    UpdateStream(&'a str),
    StreamInfo(&'a str),
    DeleteStream(&'a str),
    Purge(&'a str),
    GetMessage(&'a str),
    DeleteMessage(&'a str),
    DirectGet { stream: &'a str, last_on: Option<&'a str> },
    Consumers { stream: &'a str, names_only: bool },
    CreateConsumer(NewConsumer<'a>),
    ConsumerInfo(&'a str, &'a str),
    DeleteConsumer(&'a str, &'a str),
    PauseConsumer(&'a str, &'a str),
    Pull(&'a str, &'a str),
    Unsupported,
}

/// What the subject says about a consumer to create.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NewConsumer<'a> {
    pub(crate) stream: &'a str,
    pub(crate) name: Option<&'a str>,
    pub(crate) filter: Option<&'a str>,
    pub(crate) must_be_durable: bool,
}

impl<'a> Endpoint<'a> {
    /// `path` follows `$JS.API.`.
    pub(crate) fn parse(path: &'a str) -> Self {
        let tokens: Vec<_> = path.splitn(5, '.').collect();
        let create = |stream, name, filter, must_be_durable| {
            Self::CreateConsumer(NewConsumer { stream, name, filter, must_be_durable })
        };
        match tokens[..] {
            ["INFO"] => Self::Account,
            ["STREAM", kind @ ("NAMES" | "LIST")] => Self::Streams { names_only: kind == "NAMES" },
            ["STREAM", "CREATE", stream] => Self::CreateStream(stream),
            ["STREAM", "UPDATE", stream] => Self::UpdateStream(stream),
            ["STREAM", "INFO", stream] => Self::StreamInfo(stream),
            ["STREAM", "DELETE", stream] => Self::DeleteStream(stream),
            ["STREAM", "PURGE", stream] => Self::Purge(stream),
            ["STREAM", "MSG", "GET", stream] => Self::GetMessage(stream),
            ["STREAM", "MSG", "DELETE", stream] => Self::DeleteMessage(stream),
            ["DIRECT", "GET", stream, ..] => Self::DirectGet { stream, last_on: path.splitn(4, '.').nth(3) },
            ["CONSUMER", kind @ ("NAMES" | "LIST"), stream] => Self::Consumers { stream, names_only: kind == "NAMES" },
            ["CONSUMER", "CREATE", stream, ..] => create(stream, tokens.get(3).copied(), tokens.get(4).copied(), false),
            ["CONSUMER", "DURABLE", "CREATE", stream, name] => create(stream, Some(name), None, true),
            ["CONSUMER", "INFO", stream, name] => Self::ConsumerInfo(stream, name),
            ["CONSUMER", "DELETE", stream, name] => Self::DeleteConsumer(stream, name),
            ["CONSUMER", "PAUSE", stream, name] => Self::PauseConsumer(stream, name),
            ["CONSUMER", "MSG", "NEXT", stream, name] => Self::Pull(stream, name),
            _ => Self::Unsupported,
        }
    }

    /// The last word of the response's `type`.
    pub(crate) const fn response_type(self) -> &'static str {
        match self {
            Self::Account => "account_info",
            Self::Streams { names_only: true } => "stream_names",
            Self::Streams { .. } => "stream_list",
            Self::CreateStream(_) => "stream_create",
            Self::UpdateStream(_) => "stream_update",
            Self::StreamInfo(_) => "stream_info",
            Self::DeleteStream(_) => "stream_delete",
            Self::Purge(_) => "stream_purge",
            Self::GetMessage(_) | Self::DirectGet { .. } => "stream_msg_get",
            Self::DeleteMessage(_) => "stream_msg_delete",
            Self::Consumers { names_only: true, .. } => "consumer_names",
            Self::Consumers { .. } => "consumer_list",
            Self::CreateConsumer(_) => "consumer_create",
            Self::ConsumerInfo(..) => "consumer_info",
            Self::DeleteConsumer(..) => "consumer_delete",
            Self::PauseConsumer(..) => "consumer_pause",
            Self::Pull(..) | Self::Unsupported => "system",
        }
    }
}

/// A consumer, as NATS clients name it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ConsumerName {
    pub(crate) stream: String,
    pub(crate) consumer: String,
}

impl ConsumerName {
    pub(crate) fn new(stream: &str, consumer: &str) -> Self {
        Self { stream: stream.to_owned(), consumer: consumer.to_owned() }
    }

    /// The first four of the nine tokens of an acknowledgement's subject. There is a form with eleven, which could name the
    /// worker. But it ends the reading task of older nats-py, at an ordered message or a heartbeat.
    pub(crate) fn ack_prefix(&self) -> String {
        format!("$JS.ACK.{}.{}", self.stream, self.consumer)
    }

    /// `path` follows `$JS.ACK.`. Also returns the message's number and its attempt.
    pub(crate) fn parse_ack(path: &str) -> Option<(Self, (u64, u32))> {
        // For short tokens, a closure is faster than a `char`.
        #[expect(clippy::manual_pattern_char_comparison)]
        let mut tokens = path.split(|character| character == '.');
        let name = Self::new(tokens.next()?, tokens.next()?);
        let attempt = tokens.next()?.parse().unwrap_or(0);
        let seq = tokens.next()?.parse().ok()?;
        (tokens.count() == 3).then_some((name, (seq, attempt)))
    }
}

/// The numbers are the message's deliveries, its number, that of this delivery, its time, and the pending messages.
pub(crate) fn ack_subject(prefix: &str, numbers: [u64; 5]) -> String {
    let mut subject = String::with_capacity(prefix.len() + 64);
    subject.push_str(prefix);
    numbers.into_iter().for_each(|number| subject.extend([".", itoa::Buffer::new().format(number)]));
    subject
}

/// The verdict in an acknowledgement's payload, and the pull request that may follow it.
pub(crate) fn parse_ack(payload: &[u8]) -> Option<(Verdict, Option<&[u8]>)> {
    #[derive(Deserialize)]
    struct Nak {
        delay: f64,
    }
    Some(match payload {
        b"" | b"+ACK" | b"+OK" => (Verdict::Done, None),
        b"+WPI" => (Verdict::Progress, None),
        [b'+', b'N', b'X', b'T', request @ ..] => (Verdict::Done, Some(request)),
        [b'+', b'T', b'E', b'R', b'M', ..] => (Verdict::Dead, None),
        [b'-', b'N', b'A', b'K', rest @ ..] => {
            let as_text = || humantime::parse_duration(std::str::from_utf8(rest).ok()?.trim()).ok().map(time::nanos);
            let delay = serde_json::from_slice(rest).ok().map(|Nak { delay }| delay as i64).or_else(as_text);
            (Verdict::Retry(Some(time::millis(delay.unwrap_or(0)))), None)
        }
        _ => return None,
    })
}

/// The reason that follows `+TERM`.
pub(crate) fn parse_reason(payload: &[u8]) -> Option<String> {
    let reason = String::from_utf8_lossy(payload.strip_prefix(b"+TERM ")?);
    Some(sinew_wire::stream::bounded_error(&reason).to_owned())
}

#[test]
fn an_acknowledgement_names_its_message_and_its_verdict() {
    let name = ConsumerName::new("S", "c-1");
    let subject = ack_subject(&name.ack_prefix(), [2, 77, 5, 1_700_000_000_000_000_000, 9]);
    assert_eq!(subject, "$JS.ACK.S.c-1.2.77.5.1700000000000000000.9");
    assert_eq!(ConsumerName::parse_ack(&subject["$JS.ACK.".len()..]), Some((name, (77, 2))));
    for nak in [&b"-NAK {\"delay\": 1500000000}"[..], b"-NAK 1s500ms"] {
        assert_eq!(parse_ack(nak), Some((Verdict::Retry(Some(1_500)), None)));
    }
}
