//! Messages on standard output.

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use futures::{FutureExt, Stream, StreamExt};
use humantime::Rfc3339Timestamp;
use serde::{Serialize, Serializer};
use serde_json::json;
use sinew_client::streams::StoredMessage;
use sinew_client::{Event, Headers, Message, PeerId, Policy, Run, RunEvent, SubscribeError};
use sinew_mqtt::names::to_mqtt;
use sinew_wire::arrays;

use super::csv;
use crate::cli::{Field, Format, Subscribe};
use crate::commands::payload::{MAX_JSON, Payload, headers};
use crate::exit::{Code, failure};
use crate::human;
use crate::output::Output;
use crate::stdout::{Stdout, is_appended, is_pipe, pipe_emptied};
use crate::template::{Part, timestamp};

/// Why a command fails after [`Printer::has_skipped`].
pub(super) const SKIPPED: &str = "the output is incomplete, because JSON cannot hold the arrays of some messages";

/// A reader that takes longer than this to empty the pipe is slow.
const SLOW_READ: Duration = Duration::from_millis(10);

/// The output format of a message.
#[derive(Debug)]
enum Style {
    Json,
    /// The payload and nothing else.
    Raw,
    Csv,
    Line(Format),
}

impl Style {
    fn of(subscribe: &Subscribe, output: Output) -> Self {
        match &subscribe.format {
            _ if subscribe.raw => Self::Raw,
            _ if subscribe.csv => Self::Csv,
            _ if output.is_json() => Self::Json,
            Some(format) => Self::Line(format.clone()),
            None => Self::Line(Format::plain(io::stdout().is_terminal())),
        }
    }
}

/// What a subscription yields: whole runs, or single messages.
pub(super) enum Item {
    Run(RunEvent),
    Single(Event),
}

/// The fields of a message, from either kind of [`Item`].
struct Fields<'a> {
    topic: &'a str,
    payload: &'a [u8],
    headers: Headers<'a>,
    publisher: PeerId,
    seq: u64,
    id: Option<&'a [u8]>,
    retained: bool,
    stored: Option<StoredFields<'a>>,
}

impl Fields<'_> {
    /// When it was stored, or else now.
    fn time(&self) -> String {
        self.stored.as_ref().map_or_else(timestamp, |stored| stored.time.to_string())
    }
}

/// The additional fields of a message from a stream.
#[derive(Debug, Serialize)]
struct StoredFields<'a> {
    #[serde(serialize_with = "serialize_time")]
    time: Rfc3339Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    deliveries: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source_topic: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source_seq: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    attempts: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stale: bool,
}

fn serialize_time<S: Serializer>(time: &Rfc3339Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(time)
}

pub(super) struct Printer {
    pub(super) out: Stdout,
    pub(super) output: Output,
    style: Style,
    mqtt_topics: bool,
    /// Messages still to come, when they are counted.
    left: Option<u64>,
    /// The value of `--count`.
    count: u64,
    /// Whether a message was left out, because JSON cannot hold its arrays.
    pub(super) has_skipped: bool,
    /// With the policy `latest` and a pipe, the most messages in one write.
    batch: Option<usize>,
    /// The messages since the last write.
    unwritten: usize,
}

impl Printer {
    pub(super) fn new(subscribe: &Subscribe, output: Output) -> Self {
        let mut out = Stdout::new();
        let style = Style::of(subscribe, output);
        if matches!(style, Style::Csv) && !is_appended() {
            if !out.is_terminal() {
                out.put(csv::BYTE_ORDER_MARK.as_bytes());
            }
            out.put(csv::HEADER.as_bytes());
        }

        let left = subscribe.count;
        Self {
            out,
            output,
            style,
            mqtt_topics: subscribe.mqtt_topics,
            left,
            count: left.unwrap_or(0),
            has_skipped: false,
            batch: (Policy::from(subscribe.policy) == Policy::Latest && is_pipe()).then_some(1),
            unwritten: 0,
        }
    }

    /// Prints all messages as JSON, whatever the flags say.
    pub(super) fn json(output: Output) -> Self {
        Self {
            out: Stdout::new(),
            output,
            style: Style::Json,
            mqtt_topics: false,
            left: None,
            count: 0,
            has_skipped: false,
            batch: None,
            unwritten: 0,
        }
    }

    /// Whether it is time to call [`Printer::finish`].
    pub(super) fn is_full(&self) -> bool {
        self.out.is_full()
    }

    /// Whether `--count` messages have arrived.
    pub(super) fn is_done(&self) -> bool {
        self.left == Some(0)
    }

    /// The received and expected counts, if messages are missing.
    pub(super) fn missing(&self) -> Option<(u64, u64)> {
        self.left.filter(|left| *left > 0).map(|left| (self.count - left, self.count))
    }

    /// Prints messages until `--count` is reached. Cancel safe: [`Printer::finish`] writes any buffered output.
    pub(super) async fn print(
        &mut self,
        mut events: impl Stream<Item = Result<Item, SubscribeError>> + Unpin,
    ) -> anyhow::Result<()> {
        while !self.is_done() {
            let event = match events.next().now_or_never() {
                Some(event) => event,
                // Flush before waiting for more.
                None => {
                    self.write().await?;
                    events.next().await
                }
            };
            match event {
                Some(Ok(event)) => self.event(&event)?,
                Some(Err(reason)) => {
                    self.out.write().await?;
                    return Err(reason.into());
                }
                None => return Err(failure(Code::CannotConnect, "the connection is lost")),
            }
            if self.out.is_full() || (!self.is_done() && self.batch.is_some_and(|batch| self.unwritten >= batch)) {
                self.write().await?;
            }
        }
        Ok(())
    }

    /// Nothing replaces a message in a pipe. So with the policy `latest`, further messages stay in their subscription
    /// until the pipe is empty, and a slow reader gets one at a time.
    async fn write(&mut self) -> io::Result<()> {
        self.out.write().await?;
        let written = std::mem::take(&mut self.unwritten);
        if self.batch.is_some() && written > 0 {
            let began = Instant::now();
            pipe_emptied().await?;
            self.batch = Some(if began.elapsed() < SLOW_READ { 2 * written } else { 1 });
        }
        Ok(())
    }

    /// Waits until everything is written.
    pub(super) async fn finish(&mut self) -> io::Result<()> {
        self.out.write().await
    }

    fn event(&mut self, event: &Item) -> io::Result<()> {
        match event {
            Item::Run(RunEvent::Run(run)) => self.run(run),
            Item::Single(Event::Message(message)) => self.single(message, None),
            Item::Run(RunEvent::Lagged(missed)) | Item::Single(Event::Lagged(missed)) => self.lagged(*missed),
            Item::Run(RunEvent::Resumed) | Item::Single(Event::Resumed) if matches!(self.style, Style::Json) => {
                self.out.json(&json!({ "event": "resumed" }))
            }
            Item::Run(RunEvent::Resumed) | Item::Single(Event::Resumed) => {
                self.output.say("resumed: messages published while disconnected are missing");
                Ok(())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn lagged(&mut self, missed: u64) -> io::Result<()> {
        if matches!(self.style, Style::Json) {
            return self.out.json(&json!({ "event": "lagged", "missed": missed }));
        }
        self.output.say_always(format_args!("lagged: missed {missed} messages"));
        Ok(())
    }

    pub(super) fn stored(&mut self, message: &StoredMessage, deliveries: Option<u32>, stale: bool) -> io::Result<()> {
        let time = humantime::format_rfc3339_millis(message.time());
        let (source_topic, source_seq) = message.source().unzip();
        self.single(
            message.as_stored(),
            Some(StoredFields {
                time,
                deliveries,
                source_topic,
                source_seq,
                attempts: message.attempts(),
                error: message.error(),
                deleted: message.is_deletion(),
                stale,
            }),
        )
    }

    fn run(&mut self, run: &Run) -> io::Result<()> {
        let (topic, publisher, retained) = (run.topic(), run.publisher(), run.is_retained());
        for message in run {
            let (payload, headers, seq, id) = (message.payload(), message.headers(), message.seq(), message.id());
            self.message(Fields { topic, payload, headers, publisher, seq, id, retained, stored: None })?;
        }
        Ok(())
    }

    fn single(&mut self, message: &Message, stored: Option<StoredFields<'_>>) -> io::Result<()> {
        self.message(Fields {
            topic: message.topic(),
            payload: message.payload(),
            headers: message.headers(),
            publisher: message.publisher(),
            seq: message.seq(),
            id: message.id(),
            retained: message.is_retained(),
            stored,
        })
    }

    fn message(&mut self, message: Fields<'_>) -> io::Result<()> {
        self.unwritten += 1;
        if self.is_done() || !arrays::is_marked(message.headers.as_bytes()) {
            return self.put(message);
        }

        match arrays::value_as_json(message.headers.as_bytes(), message.payload, MAX_JSON) {
            Ok((encoded, json)) => {
                self.put(Fields { headers: Headers::decode(&encoded).unwrap_or_default(), payload: &json, ..message })
            }
            Err(error) => {
                self.has_skipped = true;
                let (seq, topic) = (message.seq, human::clean(message.topic));
                self.output.say_always(format_args!("cannot show message {seq} on {topic}: {error}"));
                self.lagged(1)
            }
        }
    }

    fn put(&mut self, message: Fields<'_>) -> io::Result<()> {
        match &mut self.left {
            Some(0) => return Ok(()),
            Some(left) => *left -= 1,
            None => {}
        }

        let mut mqtt_topic = String::new();
        let topic = if self.mqtt_topics {
            to_mqtt(message.topic, &mut mqtt_topic);
            mqtt_topic.as_str()
        } else {
            message.topic
        };
        let message = &Fields { topic, ..message };

        match &self.style {
            Style::Csv => {
                self.out.put_untrusted(csv::row(&message.time(), topic, message.payload).as_bytes());
                self.out.put(b"\n");
            }
            Style::Json => print_json(&mut self.out, message)?,
            Style::Raw => self.out.put(message.payload),
            Style::Line(format) => print_line(&mut self.out, format, message),
        }
        Ok(())
    }
}

fn print_line(out: &mut Stdout, Format(parts): &Format, message: &Fields<'_>) {
    for part in parts {
        match part {
            Part::Text(text) => out.put(text.as_bytes()),
            Part::Field(Field::Topic) => out.put_untrusted(message.topic.as_bytes()),
            Part::Field(Field::Payload) => out.put_untrusted(message.payload),
            Part::Field(Field::Header(key)) => out.put_untrusted(message.headers.get(key).unwrap_or_default()),
            Part::Field(Field::Size) => out.put(message.payload.len().to_string().as_bytes()),
            Part::Field(Field::Seq) => out.put(message.seq.to_string().as_bytes()),
            Part::Field(Field::Publisher) => out.put(message.publisher.to_string().as_bytes()),
            Part::Field(Field::Time) => out.put(message.time().as_bytes()),
        }
    }
    out.put(b"\n");
}

#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    live: sinew_protocols::json::Message<'a>,
    #[serde(flatten)]
    stored: Option<&'a StoredFields<'a>>,
}

fn print_json(out: &mut Stdout, message: &Fields<'_>) -> io::Result<()> {
    let live = sinew_protocols::json::Message {
        topic: message.topic,
        payload: Payload::of(message.payload),
        headers: headers(message.headers),
        publisher: &message.publisher.to_string(),
        seq: message.seq,
        id: message.id.map(String::from_utf8_lossy),
        retained: message.retained,
    };
    out.json(&Line { live, stored: message.stored.as_ref() })
}
