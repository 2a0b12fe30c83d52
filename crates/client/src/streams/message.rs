//! Messages that were read from a stream.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::{Bytes, BytesMut};
use sinew_topic::Topic;
use sinew_wire::encode_header;
use sinew_wire::entry::{self, EntryLimits};
use sinew_wire::stream::{ATTEMPTS_HEADER, Conditions, ERROR_HEADER, Page, Response, StoredRun, TICKS_HEADER, job_key};

use super::error::StreamError;
use crate::received::{Message, Run, RunData};

/// A message from a stream. It dereferences to a [`Message`], whose `seq` is its sequence number in the stream.
///
/// Its headers do not include those that start with `Nats-Expected-`. They were conditions of the original write, and
/// would make a write fail that passes the message on with its headers.
///
/// ```no_run
/// # use sinew_client::{Client, streams::StreamError};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// if let Some(order) = client.stream("orders").last().await? {
///     println!("{} on {}, stored at {:?}", order.seq(), order.topic(), order.time());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct StoredMessage {
    message: Message,
    /// The message with all its headers, if some of them are conditions.
    with_conditions: Option<Box<Message>>,
    pub(super) run: Arc<StoredRun>,
}

impl StoredMessage {
    fn new(stored: Message, run: Arc<StoredRun>) -> Self {
        if !stored.headers().iter().any(|(key, _)| Conditions::is_header(key)) {
            return Self { message: stored, with_conditions: None, run };
        }

        let mut headers = BytesMut::new();
        for (key, value) in stored.headers().iter().filter(|(key, _)| !Conditions::is_header(key)) {
            encode_header(key, value, &mut headers).expect("a part of a valid block of headers is valid");
        }
        Self { message: stored.clone().with_headers(&headers), with_conditions: Some(Box::new(stored)), run }
    }

    /// The message exactly as it is stored, with the `Nats-Expected-` headers. For exports and comparisons.
    pub fn as_stored(&self) -> &Message {
        self.with_conditions.as_deref().unwrap_or(&self.message)
    }

    /// When it was stored, by the log's clock.
    pub fn time(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(self.run.time_ms)).unwrap_or(SystemTime::UNIX_EPOCH)
    }

    /// The original topic and sequence number of a dead letter.
    pub fn source(&self) -> Option<(&str, u64)> {
        self.run.label.source.as_deref().map(|(topic, seq)| (topic.as_str(), *seq))
    }

    /// The key that a job was pushed with, also if it has become a dead letter.
    pub fn key(&self) -> Option<&str> {
        job_key(self.source().map_or_else(|| self.topic(), |(topic, _)| topic))
    }

    /// The number of ticks that the job of a schedule stands for. It is above 1 if the schedule has missed ticks, for
    /// example in an outage of the store. For a cron schedule it is at most 10,000, and for other messages it is 1.
    pub fn ticks(&self) -> u64 {
        self.header(TICKS_HEADER).and_then(|text| str::from_utf8(text).ok()?.parse().ok()).unwrap_or(1)
    }

    /// How often a dead letter was delivered. `None` for other messages, and for letters that were stored without it.
    pub fn attempts(&self) -> Option<u32> {
        self.cause(ATTEMPTS_HEADER)?.parse().ok()
    }

    /// Why the last delivery of a dead letter failed. `None` for other messages, and for letters that were stored without it.
    pub fn error(&self) -> Option<&str> {
        self.cause(ERROR_HEADER)
    }

    fn cause(&self, header: &str) -> Option<&str> {
        self.source()?;
        str::from_utf8(self.header(header)?).ok()
    }

    /// Whether it marks a key of a bucket as deleted or expired.
    pub fn is_deletion(&self) -> bool {
        self.run.label.deleted
    }
}

impl Deref for StoredMessage {
    type Target = Message;

    fn deref(&self) -> &Message {
        &self.message
    }
}

/// The unread messages of a response.
#[derive(Debug, Default)]
pub(super) struct Unread(VecDeque<(Run, Arc<StoredRun>)>);

impl Unread {
    /// Validates a response, and separates its messages from the rest of the page.
    pub(super) fn decode((response, mut entries): (Response, Bytes)) -> Result<(Self, Page), StreamError> {
        let Response::Page(mut page) = response else { return Err(StreamError::Protocol) };
        let runs = page.runs.drain(..).map(|head| Some((take_run(&head, &mut entries)?, Arc::new(head))));
        Ok((Self(runs.collect::<Option<_>>().ok_or(StreamError::Protocol)?), page))
    }

    pub(super) fn pop(&mut self) -> Option<StoredMessage> {
        while let Some((run, head)) = self.0.front_mut() {
            if let Some(message) = run.take_next() {
                return Some(StoredMessage::new(message, Arc::clone(head)));
            }
            self.0.pop_front();
        }
        None
    }

    /// The highest count of deliveries among the messages that wait behind the first.
    pub(super) fn most_deliveries_waiting(&self) -> u32 {
        let first_is_alone = self.0.front().is_some_and(|(run, _)| run.len() == 1);
        self.0.iter().skip(first_is_alone.into()).map(|(_, head)| head.deliveries).max().unwrap_or(0)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|(run, _)| run.len() == 0)
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|(run, _)| run.len()).sum()
    }
}

fn take_run(head: &StoredRun, entries: &mut Bytes) -> Option<Run> {
    // The frame's size was already checked against this client's limits.
    let limits = EntryLimits { payload: usize::MAX, headers: usize::MAX };
    let messages = entry::validate(entries.get(..head.bytes as usize)?, &limits).ok()?.messages as u32;
    head.first_seq.checked_add(messages.into())?;
    Some(Run::new(Arc::new(RunData {
        topics: None,
        topic: Topic::parse(&head.label.topic).ok()?,
        publisher: head.label.publisher,
        instance: 0,
        first_seq: head.first_seq,
        retained: false,
        messages,
        entries: entries.split_to(head.bytes as usize),
        ack: 0,
        link: 0,
        expiry: None,
    })))
}
