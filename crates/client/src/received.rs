//! Received messages, and the runs that they arrive in.

use std::fmt;
use std::iter::FusedIterator;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;
use sinew_connection::clock::Stamp;
use sinew_topic::{Topic, TopicList};
use sinew_wire::entry::{Entries, Entry, prefix_len};
use sinew_wire::{Headers, PeerId, encode_header};

use crate::error::messages::PublishError;

/// An entry in a subscription's queue.
#[derive(Debug)]
pub(crate) enum InboxItem {
    Run(Arc<RunData>),
    Lagged(u64),
    Resumed,
}

/// A received run, validated and copied once.
#[derive(Debug)]
pub(crate) struct RunData {
    pub(crate) topic: Topic,
    /// In a mixed run, the topic of each message. `topic` is then that of the first.
    pub(crate) topics: Option<Box<TopicList>>,
    pub(crate) publisher: PeerId,
    pub(crate) instance: u64,
    pub(crate) first_seq: u64,
    pub(crate) retained: bool,
    pub(crate) messages: u32,
    /// The encoded messages, already validated.
    pub(crate) entries: Bytes,
    /// The token for acknowledging the run, or 0.
    pub(crate) ack: u64,
    /// Number of the link it came over.
    pub(crate) link: u64,
    /// When its time to live ends.
    pub(crate) expiry: Option<Stamp>,
}

impl RunData {
    #[inline]
    pub(crate) fn is_expired(&self) -> bool {
        self.expiry.is_some_and(|at| at <= Stamp::now())
    }

    #[inline]
    fn topic_of(&self, seq: u64) -> &str {
        self.topics.as_ref().map_or(self.topic.as_str(), |list| list.name((seq - self.first_seq) as usize))
    }
}

/// A message that a subscription received.
///
/// The payload is a slice of a receive buffer shared with neighbouring messages, and keeps that buffer (up to 256 KiB)
/// alive. Copy small payloads that you store for long: `payload().to_vec()`.
#[derive(Clone)]
pub struct Message {
    data: Arc<RunData>,
    payload: Bytes,
    seq: u64,
    /// Where the record's id begins; the headers follow it, and then the payload.
    id_at: u32,
    id_len: u8,
    headers_len: u16,
}

impl Message {
    /// Creates a message without a node, for testing code that takes one. Its sequence number is 1, and its publisher
    /// is a placeholder.
    ///
    /// ```
    /// let message = sinew_client::Message::new("sensors.kitchen", "21.5")?.with_header("unit", "celsius")?;
    /// assert_eq!(message.json::<f64>()?, 21.5);
    /// # Ok::<(), sinew_client::Error>(())
    /// ```
    ///
    /// # Errors
    /// The topic is invalid.
    pub fn new(topic: impl AsRef<str>, payload: impl Into<Bytes>) -> Result<Self, PublishError> {
        let data = RunData {
            topic: Topic::parse(topic.as_ref())?,
            topics: None,
            publisher: PeerId::from_public_key([0; 32]),
            instance: 0,
            first_seq: 1,
            retained: false,
            messages: 1,
            entries: Bytes::new(),
            ack: 0,
            link: 0,
            expiry: None,
        };
        Ok(Self { data: Arc::new(data), payload: payload.into(), seq: 1, id_at: 0, id_len: 0, headers_len: 0 })
    }

    /// Adds a header to this copy of the message, for tests.
    ///
    /// # Errors
    /// The header exceeds the limits of [`Draft::header`](crate::Draft::header).
    pub fn with_header(self, key: impl AsRef<str>, value: impl AsRef<[u8]>) -> Result<Self, PublishError> {
        let mut headers = BytesMut::from(self.headers().as_bytes());
        encode_header(key.as_ref(), value.as_ref(), &mut headers).map_err(PublishError::Header)?;
        Ok(self.with_headers(&headers))
    }

    /// Replaces all headers by this valid encoded block.
    pub(crate) fn with_headers(self, headers: &[u8]) -> Self {
        // A message reads only its id and its headers from `entries`.
        let entries = [self.id().unwrap_or_default(), headers].concat().into();
        let data = Arc::new(RunData {
            topic: self.data.topic.clone(),
            topics: self.data.topics.clone(),
            entries,
            ..*self.data
        });
        Self { data, id_at: 0, headers_len: headers.len() as u16, ..self }
    }

    /// The topic it was published to.
    pub fn topic(&self) -> &str {
        self.data.topic_of(self.seq)
    }

    /// The payload.
    pub const fn payload(&self) -> &Bytes {
        &self.payload
    }

    /// Parses the payload as JSON.
    ///
    /// # Errors
    /// The payload is not valid JSON for a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        crate::json::read(&self.payload)
    }

    /// Converts the message to its payload.
    pub fn into_payload(self) -> Bytes {
        self.payload
    }

    /// Its headers, in the order in which they were written.
    pub fn headers(&self) -> Headers<'_> {
        let at = self.id_at as usize + usize::from(self.id_len);
        headers(&self.data.entries[at..at + usize::from(self.headers_len)])
    }

    /// The first header with this key.
    pub fn header(&self, key: &str) -> Option<&[u8]> {
        self.headers().get(key)
    }

    /// The id by which the mesh suppresses duplicates, if its publisher gave one.
    pub fn id(&self) -> Option<&[u8]> {
        let at = self.id_at as usize;
        non_empty(&self.data.entries[at..at + usize::from(self.id_len)])
    }

    /// The publisher's identity, as authenticated by its node. The message itself is not signed.
    pub fn publisher(&self) -> PeerId {
        self.data.publisher
    }

    /// A random number that distinguishes clients with the same identity. It changes when the publisher restarts.
    pub fn instance(&self) -> u64 {
        self.data.instance
    }

    /// The sequence number. Each publisher instance has one counter for all topics, and messages of one topic arrive in
    /// order.
    pub const fn seq(&self) -> u64 {
        self.seq
    }

    /// Whether it was published before this subscription began, and kept as the last value of its topic.
    pub fn is_retained(&self) -> bool {
        self.data.retained
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        debug(f, "Message", self.topic(), self.seq, &self.payload)
    }
}

/// A message borrowed from a [`Run`].
#[derive(Clone, Copy)]
pub struct MessageRef<'a> {
    data: &'a RunData,
    entry: Entry<'a>,
    seq: u64,
}

impl<'a> MessageRef<'a> {
    /// The topic it was published to.
    pub fn topic(&self) -> &'a str {
        self.data.topic_of(self.seq)
    }

    /// The payload.
    pub const fn payload(&self) -> &'a [u8] {
        self.entry.payload
    }

    /// Its headers, in the order in which they were written.
    pub fn headers(&self) -> Headers<'a> {
        headers(self.entry.headers)
    }

    /// The id by which the mesh suppresses duplicates, if its publisher gave one.
    pub const fn id(&self) -> Option<&'a [u8]> {
        non_empty(self.entry.id)
    }

    /// See [`Message::seq`].
    pub const fn seq(&self) -> u64 {
        self.seq
    }
}

impl fmt::Debug for MessageRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        debug(f, "MessageRef", self.topic(), self.seq, self.entry.payload)
    }
}

fn debug(f: &mut fmt::Formatter<'_>, name: &str, topic: &str, seq: u64, payload: &[u8]) -> fmt::Result {
    f.debug_struct(name)
        .field("topic", &topic)
        .field("seq", &seq)
        .field("payload_bytes", &payload.len())
        .finish_non_exhaustive()
}

fn headers(encoded: &[u8]) -> Headers<'_> {
    // The headers were validated when the run arrived.
    Headers::decode(encoded).unwrap_or_default()
}

const fn non_empty(id: &[u8]) -> Option<&[u8]> {
    if id.is_empty() { None } else { Some(id) }
}

/// Messages of one publisher to one topic, with consecutive numbers, that arrived together.
///
/// Iterate over it by reference to look at the messages without touching a reference count ([`MessageRef`]), or by
/// value to keep them ([`Message`]).
#[derive(Clone)]
pub struct Run {
    pub(crate) data: Arc<RunData>,
    /// The offset of the first remaining message.
    pub(crate) offset: usize,
    /// The offset and the index that follow its last message.
    end: usize,
    until: u32,
    left: u32,
}

impl Run {
    pub(crate) fn new(data: Arc<RunData>) -> Self {
        let left = data.messages;
        Self { offset: 0, end: data.entries.len(), until: left, left, data }
    }

    /// Takes the messages before the first change of topic, if there is one. Applications get no mixed runs.
    #[inline]
    pub(crate) fn split_topic(&mut self) -> Option<Self> {
        let first = self.until - self.left;
        let messages = self.data.topics.as_ref()?.repeats(first as usize..self.until as usize) as u32;
        if messages == self.left {
            return None;
        }

        let end = self.offset + prefix_len(&self.data.entries[self.offset..], messages as usize);
        let front =
            Self { data: Arc::clone(&self.data), offset: self.offset, end, until: first + messages, left: messages };
        self.offset = end;
        self.left -= messages;
        Some(front)
    }

    /// The topic of all its messages.
    pub fn topic(&self) -> &str {
        self.data.topic_of(self.data.first_seq + u64::from(self.until.saturating_sub(1)))
    }

    /// How many messages are left in it.
    pub const fn len(&self) -> usize {
        self.left as usize
    }

    /// Whether none is left.
    pub const fn is_empty(&self) -> bool {
        self.left == 0
    }

    /// The [`Message::seq`] of the first remaining message.
    pub fn first_seq(&self) -> u64 {
        self.data.first_seq + u64::from(self.until - self.left)
    }

    /// See [`Message::publisher`].
    pub fn publisher(&self) -> PeerId {
        self.data.publisher
    }

    /// See [`Message::instance`].
    pub fn instance(&self) -> u64 {
        self.data.instance
    }

    /// Whether they are retained values: [`Message::is_retained`].
    pub fn is_retained(&self) -> bool {
        self.data.retained
    }

    /// Iterates over the messages by reference.
    pub fn iter(&self) -> RunIter<'_> {
        let entries = Entries::new(&self.data.entries[self.offset..self.end]);
        RunIter { data: &self.data, entries, seq: self.first_seq() }
    }

    /// The next message.
    #[inline]
    pub(crate) fn take_next(&mut self) -> Option<Message> {
        let rest = self.data.entries.get(self.offset..self.end)?;
        let (_, entry) = Entries::new(rest).next()?;
        let end = self.offset + entry.encoded_len();
        let start = end - entry.payload.len();
        let message = Message {
            payload: self.data.entries.slice(start..end),
            seq: self.first_seq(),
            id_at: (self.offset + sinew_wire::entry::FIXED_LEN) as u32,
            id_len: entry.id.len() as u8,
            headers_len: entry.headers.len() as u16,
            data: Arc::clone(&self.data),
        };
        self.offset = end;
        self.left = self.left.saturating_sub(1);
        Some(message)
    }
}

impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Run")
            .field("topic", &self.topic())
            .field("first_seq", &self.first_seq())
            .field("messages", &self.left)
            .finish_non_exhaustive()
    }
}

impl<'a> IntoIterator for &'a Run {
    type Item = MessageRef<'a>;
    type IntoIter = RunIter<'a>;

    fn into_iter(self) -> RunIter<'a> {
        self.iter()
    }
}

impl IntoIterator for Run {
    type Item = Message;
    type IntoIter = RunIntoIter;

    fn into_iter(self) -> RunIntoIter {
        RunIntoIter(self)
    }
}

/// A borrowing iterator over the messages of a [`Run`].
#[derive(Debug, Clone)]
pub struct RunIter<'a> {
    data: &'a RunData,
    entries: Entries<'a>,
    seq: u64,
}

impl<'a> Iterator for RunIter<'a> {
    type Item = MessageRef<'a>;

    #[inline]
    fn next(&mut self) -> Option<MessageRef<'a>> {
        let (_, entry) = self.entries.next()?;
        let seq = self.seq;
        self.seq += 1;
        Some(MessageRef { data: self.data, entry, seq })
    }
}

impl FusedIterator for RunIter<'_> {}

/// Iterator over the messages of a [`Run`].
#[derive(Debug, Clone)]
pub struct RunIntoIter(Run);

impl Iterator for RunIntoIter {
    type Item = Message;

    fn next(&mut self) -> Option<Message> {
        self.0.take_next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.0.len(), Some(self.0.len()))
    }
}

impl ExactSizeIterator for RunIntoIter {}
impl FusedIterator for RunIntoIter {}
