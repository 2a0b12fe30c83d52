//! What a node answers to requests for streams.

use serde::{Deserialize, Serialize};

use super::config::{ConsumerConfig, StreamConfig};
use super::copy::{Copied, CopyState, HISTORY_PUBLISHER, Lineage, Position};
use super::details::{CatalogPage, ConsumerDetails, Counts, StreamDetails};
use super::error::Rejection;
use super::history::{Held, History};
use super::jobs::JobPage;
use super::replies::Replies;
use super::schedule::SchedulePage;
use crate::cause::Breach;
use crate::{PeerId, codec};

/// With this much for each of its writes, the response to a series can still be decoded.
const MAX_REASON_BYTES: usize = 2_000;

/// The head of a frame from a node to its client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The request was executed.
    Done,
    /// The log has rejected the request. A repeated write gets the same response.
    Rejected(Rejection),
    /// This copy of the request was not executed. An earlier copy of a write may have been.
    NotExecuted(Rejection),
    /// The leader was lost. The request may or may not be executed: send it again.
    Interrupted,
    /// Messages were stored.
    Appended(Appended),
    /// Stored messages. Their entries follow the head.
    Page(Page),
    /// Streams, and the name to continue after if there are more.
    Streams(Vec<StreamInfo>, Option<String>),
    /// A stream, some of its consumers, and the name to continue after if there are more.
    Consumers(Box<StreamInfo>, Vec<ConsumerInfo>, Option<String>),
    /// The names of the nodes with a replica.
    Replicas(Vec<String>),
    /// Topics, and where to continue if there may be more. The first row may continue the previous page's last one.
    Topics(Vec<TopicInfo>, Option<(String, u64)>),
    /// A step of a purge is done.
    Purged {
        /// The messages that it has removed.
        messages: u64,
        /// The number at which the next step starts, if one is needed.
        next: Option<u64>,
    },
    /// Streams, and the name to continue after if there are more.
    StreamDetails(Vec<StreamDetails>, Option<String>),
    /// A stream, some of its consumers, and the name to continue after if there are more.
    ConsumerDetails(Box<StreamDetails>, Vec<ConsumerDetails>, Option<String>),
    /// Like [`Response::Page`], with counts.
    Counted(Page, Counts),
    /// Only nodes ask for this.
    Catalog(CatalogPage),
    /// Streams that are copied, and the name to continue after if there are more.
    Copies(Vec<CopyInfo>, Option<String>),
    /// Only nodes ask for this.
    Copied(Box<Copied>),
    /// The messages of a node's write of plain publishes that were not stored, in order, and the cause of the first.
    Skipped(Vec<Skipped>, Rejection),
    /// Unfinished messages of a consumer.
    Jobs(JobPage),
    /// A stream and its history.
    History(Box<CopyInfo>, History),
    /// Only nodes ask for this.
    Held(Box<Held>),
    /// How the copy of a stream is doing; `None` if the stream is not copied.
    CopyHealth(Option<CopyHealth>),
    /// The response to each write of a series. Any other response to a series is about all of it.
    Series(Vec<Written>),
    /// A stream, and which requests it answers.
    Replies(Box<StreamConfig>, Replies),
    /// Some leases were renewed. If none was, the response is [`Rejection::Lost`].
    Renewed {
        /// The least time that one of them has left, in milliseconds.
        left_ms: u64,
        /// The sequence numbers of the others.
        lost: Vec<u64>,
    },
    /// A transaction has taken effect.
    Committed(Committed),
    /// Schedules of a stream.
    Schedules(Box<SchedulePage>),
    /// Schedules of a stream, with their owners.
    OwnedSchedules(#[serde(with = "super::with_owners")] Box<SchedulePage>),
}

/// The response to one write of a series.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Written {
    /// See [`Response::Appended`].
    Appended(Appended),
    /// See [`Response::Rejected`].
    Rejected(Rejection),
    /// See [`Response::NotExecuted`].
    NotExecuted(Rejection),
}

impl From<Response> for Written {
    fn from(response: Response) -> Self {
        match response {
            Response::Appended(appended) => Self::Appended(appended),
            Response::Rejected(reason) if codec::encoded_len(&reason) <= MAX_REASON_BYTES => Self::Rejected(reason),
            Response::Rejected(_) => Self::Rejected(Rejection::Invalid("the write is invalid".to_owned())),
            Response::NotExecuted(reason) => Self::NotExecuted(reason),
            _ => Self::NotExecuted(Rejection::Conflict("another write has had this number".to_owned())),
        }
    }
}

impl From<Written> for Response {
    fn from(written: Written) -> Self {
        match written {
            Written::Appended(appended) => Self::Appended(appended),
            Written::Rejected(reason) => Self::Rejected(reason),
            Written::NotExecuted(reason) => Self::NotExecuted(reason),
        }
    }
}

/// What the holder of a leaf's uplink knows about one copy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CopyHealth {
    /// Whether it goes up.
    pub is_to_hub: bool,
    /// The sequence numbers that are known to wait.
    pub backlog: u64,
    /// Why it does not advance, which includes an uplink that is down.
    pub problem: Option<String>,
    /// Whether copied messages would make room for a new one. Only a node with a replica can tell.
    pub makes_room: bool,
}

/// The stored messages of one topic.
///
/// ```no_run
/// # use sinew_wire::stream::TopicInfo;
/// # fn example(topics: Vec<TopicInfo>) {
/// if let Some(busiest) = topics.iter().max_by_key(|row| row.messages) {
///     println!("{} has {} messages", busiest.topic, busiest.messages);
/// }
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TopicInfo {
    /// The topic.
    pub topic: String,
    /// Their number, including the markers of deleted keys; 0 if they were not counted.
    pub messages: u64,
    /// The sequence number of the last one.
    pub last_seq: u64,
}

impl TopicInfo {
    /// Describes a topic.
    pub const fn new(topic: String, messages: u64, last_seq: u64) -> Self {
        Self { topic, messages, last_seq }
    }
}

impl Response {
    /// The response to a request that may succeed later.
    pub fn unavailable(reason: impl Into<String>) -> Self {
        Self::NotExecuted(Rejection::Unavailable(reason.into()))
    }

    /// What the response to a series of this length says about each of its writes.
    pub fn for_each_of(self, writes: usize) -> impl Iterator<Item = Self> {
        let (each, all) = match self {
            Self::Series(each) if each.len() == writes => (each, Self::Interrupted),
            Self::Rejected(_) | Self::NotExecuted(_) => (Vec::new(), self),
            _ => (Vec::new(), Self::Interrupted),
        };
        each.into_iter().map(Self::from).chain(std::iter::repeat(all)).take(writes)
    }
}

/// The result of storing a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Appended {
    /// The sequence number of the first message.
    pub first_seq: u64,
    /// How many messages were stored. The stream was full for the rest.
    pub messages: u32,
    /// The message's id was known. `first_seq` is that of the original.
    pub duplicate: bool,
    /// The session that sent the stored copy. Only it passes the run to live subscribers.
    pub session: u64,
    /// The number of voting replicas.
    pub voters: u8,
}

/// The result of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Committed {
    /// The sequence number of each of its messages.
    pub seqs: Vec<u64>,
    /// See [`Appended::session`].
    pub session: u64,
    /// The number of voting replicas.
    pub voters: u8,
}

impl Committed {
    /// The result of each of its messages.
    pub fn each(&self) -> impl Iterator<Item = Appended> {
        let one = Appended { messages: 1, session: self.session, voters: self.voters, ..Appended::default() };
        self.seqs.iter().map(move |&first_seq| Appended { first_seq, ..one })
    }
}

/// What the messages of a stored run have in common.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Label {
    /// Their topic.
    pub topic: String,
    /// Their publisher.
    pub publisher: PeerId,
    /// They expire this many milliseconds after they were stored; 0 for never.
    pub ttl_ms: u64,
    /// Consumers get them this many milliseconds after they were stored.
    pub delay_ms: u64,
    /// The key was deleted or has expired.
    pub deleted: bool,
    /// The original topic and sequence number of a dead letter.
    pub source: Option<Box<(String, u64)>>,
}

impl Label {
    /// Whether the messages are only for readers and consumers, and must reach no live subscriber or session.
    pub fn is_history(&self) -> bool {
        self.publisher == HISTORY_PUBLISHER
    }
}

/// Describes consecutive messages in a [`Page`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRun {
    /// Topic, publisher and options.
    pub label: Label,
    /// The sequence number of the first message.
    pub first_seq: u64,
    /// When they were stored, in milliseconds since 1970.
    pub time_ms: u64,
    /// How often a consumer has delivered them, including this time; 0 for readers.
    pub deliveries: u32,
    /// The size of their entries.
    pub bytes: u32,
}

/// Stored messages, and a reader's position after them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Page {
    /// The runs, in the order of their entries.
    pub runs: Vec<StoredRun>,
    /// Messages before the first run that were removed before the reader got them.
    pub missed: u64,
    /// The sequence number to continue from.
    pub next: u64,
    /// The replica has no later message. For workers: it has the last attempt at a message that may have crashed a worker.
    pub at_end: bool,
    /// For workers: the consumer's acknowledgement timeout, in milliseconds. For readers: see [`Page::set_removed`].
    pub ack_wait_ms: u64,
}

/// A stream's settings and size.
///
/// ```no_run
/// # use sinew_wire::stream::StreamInfo;
/// # fn example(info: StreamInfo) {
/// if let Some(limit) = info.config.keep_bytes {
///     println!("{} uses {} of {limit} bytes", info.config.name, info.bytes);
/// }
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StreamInfo {
    /// Its settings.
    pub config: StreamConfig,
    /// Distinguishes it from earlier streams of the same name.
    pub id: u64,
    /// Stored messages, including the markers of deleted keys.
    pub messages: u64,
    /// Their size.
    pub bytes: u64,
    /// The oldest stored message, or `last_seq + 1` if there is none.
    pub first_seq: u64,
    /// The last sequence number assigned; 0 in a new stream.
    pub last_seq: u64,
    /// The number of consumers.
    pub consumers: u32,
    /// No leader has confirmed this description, so it may be out of date.
    #[serde(skip)]
    pub is_stale: bool,
}

impl StreamInfo {
    /// Describes an empty stream.
    pub const fn new(config: StreamConfig) -> Self {
        Self { config, id: 0, messages: 0, bytes: 0, first_seq: 1, last_seq: 0, consumers: 0, is_stale: false }
    }
}

/// A stream as the source or the target of a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyInfo {
    /// Its settings and size.
    pub stream: StreamInfo,
    /// Its history.
    pub lineage: Lineage,
    /// `None` unless it is copied across this realm's uplink.
    pub copy: Option<CopyState>,
}

impl CopyInfo {
    /// The position after its message `seq`.
    pub const fn at(&self, seq: u64) -> Position {
        Position { born: self.lineage.born, stream_id: self.stream.id, seq }
    }
}

/// A consumer's settings and progress.
///
/// ```no_run
/// # use sinew_wire::stream::ConsumerInfo;
/// # fn example(consumers: Vec<ConsumerInfo>) {
/// for consumer in consumers.iter().filter(|consumer| consumer.pending > 1_000) {
///     println!("{} is {} messages behind", consumer.config.name, consumer.pending);
/// }
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ConsumerInfo {
    /// Its settings.
    pub config: ConsumerConfig,
    /// All messages that are not acknowledged yet: its lag.
    pub pending: u64,
    /// The pending messages that workers hold.
    pub in_progress: u64,
    /// The pending messages that wait for a redelivery or the end of their delay.
    pub retrying: u64,
    /// Messages that became dead letters.
    pub dead: u64,
    /// Messages that retention removed before they were acknowledged.
    pub missed: u64,
}

impl ConsumerInfo {
    /// Describes a consumer without messages.
    pub const fn new(config: ConsumerConfig) -> Self {
        Self { config, pending: 0, in_progress: 0, retrying: 0, dead: 0, missed: 0 }
    }
}

/// Consecutive messages of a write that were not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    /// The position of the first among all messages of the write.
    pub first: u32,
    /// How many they are.
    pub messages: u32,
    /// Why they were not stored.
    pub reason: SkipReason,
}

/// What a [`Rejection`] means for the publisher of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SkipReason {
    /// No stream stores its topic, so nothing is lost.
    NoStream,
    /// The stream may take it later.
    Full,
    /// The stream will never take it.
    Refused,
}

impl From<&Rejection> for SkipReason {
    fn from(rejection: &Rejection) -> Self {
        match rejection {
            Rejection::NoLog | Rejection::NoStreamFor(_) => Self::NoStream,
            Rejection::Full(_) | Rejection::DiskFull | Rejection::Limit { .. } => Self::Full,
            Rejection::Unavailable(_) | Rejection::Store(_) => Self::Full,
            other if *other == Breach::Importing.into() => Self::Full,
            _ => Self::Refused,
        }
    }
}
