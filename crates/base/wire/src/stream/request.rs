//! What a client asks of the streams.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::config::{ConsumerConfig, Start, StreamConfig, is_wide};
use super::copy::CopyDirection;
use super::feed::Feed;
use super::import::{Import, ImportedState};
use super::jobs::{JobState, OrderBy};
use super::replies::Replies;
use super::rules::{ConsumerDefinition, Put, StreamDefinition};
use super::schedule::{Schedule, SchedulePut};

/// The head of a frame from a client to its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Changes the state. A client's writes are executed in order, and each only once, even if it is sent again.
    Write(Sequence, Operation),
    /// Reads messages in order.
    Fetch(Fetch),
    /// Leases messages of a consumer to a worker. Waits up to 10 s for some.
    Pull(Pull),
    /// Reads the current value of a key.
    Get {
        /// The key's topic.
        topic: String,
        /// Any replica may answer, without asking the leader.
        stale: bool,
    },
    /// Lists streams.
    List(List),
    /// Lists the consumers of a stream, one page at a time.
    Consumers {
        /// The stream's name.
        stream: String,
        /// The last name of the previous page, or empty.
        after: String,
    },
    /// Creates the log if there is none, and adds replicas.
    Prepare {
        /// The stream that is about to be created or changed.
        stream: String,
        /// The least number of replicas; 0 for no change.
        replicas: u8,
        /// Before a node creates the log, it asks the members whether one exists. It does not wait for an answer from
        /// the members named here.
        without: Vec<String>,
    },
    /// A request of `sinew store`. The rest of the frame is the request as JSON.
    Store,
    /// Reads single messages.
    Select(Scope, Which),
    /// Lists the topics that have messages, one page at a time.
    Topics(Scope, TopicQuery),
    /// Lists streams with their rules.
    StreamDetails {
        /// Which streams.
        list: List,
        /// Whether to fill in [`super::StreamDetails::gaps`].
        gaps: bool,
    },
    /// Lists the consumers of a stream with their rules, one page at a time.
    ConsumerDetails {
        /// The stream's name.
        stream: String,
        /// Only the consumer of this name. If there is none, the list is empty.
        name: Option<String>,
        /// The last name of the previous page, or empty.
        after: String,
    },
    /// Reads messages in order, and counts those that follow.
    Scan(Scan),
    /// Lists the streams that are copied across the uplink, or describes the one that is named.
    Copies(List),
    /// Reads up to this many consecutive pages, each in a response with the request's id. Only the first one may wait.
    /// They end early with a page that is at the end, or with any other response.
    FetchPages(Fetch, u8),
    /// Lists the unfinished messages of a consumer, one page at a time.
    Jobs(JobQuery),
    /// Returns a dead letter to its consumer.
    Requeue {
        /// The id of the stream of dead letters.
        stream_id: u64,
        /// The letter's number there.
        seq: u64,
    },
    /// Describes the stream that is named, with its history.
    History(List),
    /// Asks how the copy of this stream is doing. The client's node answers, after the leader has confirmed the stream.
    CopyHealth(String),
    /// Several writes that store messages. It needs format 6 of the log.
    Series(Series),
    /// Asks which requests the stream of this name answers.
    Replies(String),
    /// Asks for the next part of a backup, which follows the head of the response.
    Backup {
        /// Counts from 0, which starts a backup. It belongs to the connection.
        part: u64,
    },
    /// Stores a dead letter again on its topic, for all consumers, and removes it. The client's node does both.
    Republish {
        /// The id of the stream of dead letters.
        stream_id: u64,
        /// The letter's number there.
        seq: u64,
    },
    /// Lists the schedules of a stream, one page at a time.
    Schedules {
        /// The stream's name.
        stream: String,
        /// Where the previous page has ended, or 0.
        after: u64,
        /// The most schedules to return.
        max: u32,
    },
    /// Like [`Request::Schedules`], with their owners.
    OwnedSchedules {
        /// The stream's name.
        stream: String,
        /// Where the previous page has ended, or 0.
        after: u64,
        /// The most schedules to return.
        max: u32,
    },
    /// Reads the last messages up to a number.
    Latest(Latest),
    /// Lists the keys of a bucket that have a value, like [`Request::Topics`] without counts. The pair says where the
    /// previous page has ended.
    Keys(Scope, Option<(String, u64)>),
}

/// This many of the highest character are longer than any name.
const NAME_PADDING: usize = 64;

impl Request {
    /// Asks for a page of [`Self::Consumers`] that starts with this one, if it exists. Every release can answer that.
    pub fn one_consumer(stream: &str, name: &str) -> Self {
        // No valid name sorts between this text and `name`.
        let mut after: String = name.chars().take(255).collect();
        let lower = after.pop().and_then(|last| ('\0'..last).next_back());
        after.extend(lower);
        after.extend([char::MAX; NAME_PADDING]);
        Self::Consumers { stream: stream.to_owned(), after }
    }

    /// Whether this `after` comes from [`Self::one_consumer`], so that one row is enough.
    pub fn is_for_one_consumer(after: &str) -> bool {
        after.chars().rev().take(NAME_PADDING).eq([char::MAX; NAME_PADDING])
    }

    /// Asks whether the node reaches the store's leader. It is an empty page of a listing, so a node answers it for
    /// every login. It waits only briefly for the leader.
    pub fn probe() -> Self {
        Self::List(List { after: char::MAX.to_string(), ..List::default() })
    }
}

/// Asks for a page of a consumer's unfinished messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobQuery {
    /// The consumer.
    pub consumer: ConsumerRef,
    /// Only the messages in this state.
    pub state: Option<JobState>,
    /// The first sequence number to return.
    pub from: u64,
    /// The most messages to return.
    pub max: u32,
}

/// Asks for the next messages of a reader that has to know how many are left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan {
    /// The messages.
    pub scope: Scope,
    /// The messages on these patterns are left out.
    pub except: Vec<String>,
    /// The first message to return.
    pub from: Start,
    /// The stream's last number when the reader started; `None` for now. The reader still gets the values that have
    /// been replaced since.
    pub started_at: Option<u64>,
    /// Of the messages up to `started_at`, returns only the last one of each topic.
    pub last_per_topic: bool,
    /// The most messages to return.
    pub max: u32,
    /// Where counting starts; `None` for `from`.
    pub count_from: Option<u64>,
    /// How long to wait for a message, at most 10 s. With a wait any replica may answer, without asking the leader.
    pub wait_ms: u32,
}

/// The messages of a stream that a request is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// The stream's name.
    pub stream: String,
    /// The stream's id.
    pub stream_id: u64,
    /// A filter, or the stream's topics if there is none. The client's node checks permissions against this list.
    pub topics: Vec<String>,
    /// Whether only the messages that match `topics` count.
    pub filtered: bool,
}

/// The messages that a [`Request::Select`] asks for. Unless the page is `at_end`, its `next` says where to continue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Which {
    /// Those with these numbers, which must ascend. Absent ones are left out. Continue with the numbers from `next` on.
    Numbers(Vec<u64>),
    /// The last one up to this number. Continue with `Last(next)`.
    Last(u64),
}

/// Asks for the last messages up to a number. Its page has some of them, the newest included, in ascending order.
///
/// Continue with the page's `next` as `through`, where 0 means that no earlier message exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latest {
    /// The messages.
    pub scope: Scope,
    /// The highest number to return.
    pub through: u64,
    /// The most messages to return.
    pub max: u32,
    /// Any replica may answer, without asking the leader.
    pub stale: bool,
}

/// Asks for a page of a stream's topics, in the order of their bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicQuery {
    /// Where the previous page has ended.
    pub after: Option<(String, u64)>,
    /// Later messages do not count.
    pub through: u64,
    /// Whether to count messages, which takes time in proportion to them. One topic's count may span several pages.
    pub counted: bool,
}

/// One step of removing messages, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purge {
    /// The messages that may be removed.
    pub scope: Scope,
    /// The first of their numbers. In a bucket, starting after a key's older value would make that the current one, so
    /// removing a value there removes the older ones too.
    pub from: u64,
    /// The last of their numbers.
    pub through: u64,
    /// The most messages to remove.
    pub limit: u64,
}

impl Purge {
    /// Whether its filter is a single topic.
    pub fn is_of_one_topic(&self) -> bool {
        self.scope.filtered
            && matches!(&self.scope.topics[..], [topic] if !topic.split('.').any(|token| matches!(token, "*" | ">")))
    }
}

/// The position of a write among those of its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequence {
    /// Increases with each write, from 1.
    pub number: u64,
    /// The unanswered write before this one, which must be executed first; 0 for none.
    pub previous: u64,
    /// The oldest unanswered write. The log forgets the responses to earlier ones.
    pub oldest: u64,
}

/// Writes with consecutive numbers, each of which follows the one before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Series {
    /// The position of the first.
    pub first: Sequence,
    /// Each with the size of its entries, which follow the head in this order.
    pub writes: Vec<(Operation, u32)>,
}

/// Changes of which all take effect or none. Their conditions are about the state before the first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Transaction {
    /// Each stores one entry of the frame, in this order.
    pub parts: Vec<Part>,
    /// Delivered messages that are done, each with its consumer. They must still be open.
    pub finishes: Vec<(ConsumerRef, u64)>,
}

/// One message, as in [`Operation::Append`] or [`Operation::Put`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The message.
    pub append: Append,
    /// Its further conditions and effects.
    pub put: Option<Put>,
}

/// A change of the state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Stores the entries of the frame.
    Append(Append),
    /// Creates a stream. Succeeds if it exists with the same settings.
    Create(StreamConfig),
    /// Replaces the settings of a stream.
    Update(StreamConfig),
    /// Removes a stream with its messages and consumers.
    Remove(String),
    /// Creates a consumer unless it exists, and applies the given settings.
    Consume {
        /// The consumer.
        consumer: ConsumerRef,
        /// Whether it receives only [`ConsumerRef::topics`], and not the whole stream.
        filtered: bool,
        /// Where a new consumer starts.
        start: Start,
        /// See [`ConsumerConfig::ack_wait`].
        ack_wait: Option<Duration>,
        /// See [`ConsumerConfig::max_deliveries`].
        max_deliveries: Option<u32>,
    },
    /// Removes a consumer.
    RemoveConsumer {
        /// The stream's name.
        stream: String,
        /// The consumer's name.
        name: String,
    },
    /// Reports the outcome of delivered messages.
    Ack {
        /// Their consumer.
        consumer: ConsumerRef,
        /// The worker that received them.
        worker: u64,
        /// The outcome.
        verdict: Verdict,
        /// Inclusive ranges of sequence numbers.
        ranges: Vec<(u64, u64)>,
    },
    /// Ends a worker, so that others get its unacknowledged messages.
    Release {
        /// Its consumer.
        consumer: ConsumerRef,
        /// The worker.
        worker: u64,
        /// Whether each unacknowledged message counts as a failed delivery. False if the application never saw them.
        failed: bool,
    },
    /// Removes messages. It needs format 3 of the log.
    Purge(Purge),
    /// Creates or changes a stream with rules. Like all that follow, it needs format 4 of the log.
    Define(Box<StreamDefinition>),
    /// Stores the one entry of the frame.
    Put(Append, Box<Put>),
    /// Creates or changes a consumer with rules.
    DefineConsumer(ConsumerRef, Box<ConsumerDefinition>),
    /// Purges one topic of a stream that allows rollups. Whoever may publish there may do this.
    Clear(Purge),
    /// Removes an ephemeral consumer.
    Dismiss(ConsumerRef),
    /// Takes back the deliveries of messages that the application never saw.
    Return {
        /// Their consumer.
        consumer: ConsumerRef,
        /// The worker that holds them.
        worker: u64,
        /// Their sequence numbers, in the order of delivery.
        seqs: Vec<u64>,
    },
    /// Starts or ends copying a stream across the realm's uplink. It needs format 5 of the log.
    SetCopy {
        /// The stream's name.
        stream: String,
        /// Which way; `None` to end it.
        direction: Option<CopyDirection>,
    },
    /// Stores a message of another log. It needs format 6 of the log.
    Import(Box<Import>),
    /// Like [`Operation::Ack`], with the cause of a failure. It needs format 6 of the log.
    Fail {
        /// The message's consumer.
        consumer: ConsumerRef,
        /// The worker that received it.
        worker: u64,
        /// Its sequence number.
        seq: u64,
        /// The outcome.
        verdict: Verdict,
        /// The cause, of which [`super::MAX_ERROR_BYTES`] are kept.
        error: String,
    },
    /// Sets which messages a consumer delivers one after the other. It needs format 6 of the log.
    Order(ConsumerRef, OrderBy),
    /// Like [`Operation::Define`], and replaces the stream's sources and transform. With sources it needs no topics of
    /// its own. It needs format 6 of the log.
    Declare(Box<StreamDefinition>, Box<Feed>),
    /// Like [`Operation::DefineConsumer`], but the consumer delivers nothing until this time, in milliseconds since 1970,
    /// or until it is defined again. It needs format 6 of the log.
    Pause(ConsumerRef, Box<ConsumerDefinition>, u64),
    /// Sets which requests a stream answers. It needs format 7 of the log.
    SetReplies {
        /// The stream's name.
        stream: String,
        /// The new value.
        replies: Replies,
    },
    /// Restarts the timeouts of deliveries, and tells which are lost. It needs format 7 of the log.
    Renew {
        /// Their consumer.
        consumer: ConsumerRef,
        /// The worker that received them.
        worker: u64,
        /// Their sequence numbers, each with its attempt, or with 0 for the worker's latest one.
        deliveries: Vec<(u64, u32)>,
    },
    /// Like [`Operation::Ack`] and [`Operation::Fail`], but a retry or progress does not touch a later delivery to the
    /// same worker. It needs format 7 of the log.
    Report {
        /// The consumer of the messages.
        consumer: ConsumerRef,
        /// The worker that received them.
        worker: u64,
        /// Their count of deliveries at that time.
        attempt: u32,
        /// The outcome.
        verdict: Verdict,
        /// Inclusive ranges of sequence numbers.
        ranges: Vec<(u64, u64)>,
        /// The cause of a failure, or empty.
        error: String,
    },
    /// Fails the deliveries of a worker whose connection has ended, unless its client has gone on with another one. It
    /// needs format 7 of the log.
    Disconnect {
        /// Its consumer.
        consumer: ConsumerRef,
        /// The worker.
        worker: u64,
        /// The instance of its client.
        instance: u64,
        /// The highest number of a write on that connection. A higher one shows that the client has gone on.
        last_write: u64,
    },
    /// Returns a stream's dead letter to its consumer. Only nodes propose it. It needs format 7 of the log.
    Requeue {
        /// The id of the stream of dead letters.
        stream_id: u64,
        /// The letter's number there.
        seq: u64,
    },
    /// Stores messages and finishes jobs, all or nothing. It needs format 7 of the log.
    Commit(Transaction),
    /// Sets a schedule of a queue, or removes one of any stream. It needs format 7 of the log.
    Schedule {
        /// The stream's name.
        stream: String,
        /// The schedule's name.
        name: String,
        /// `None` removes it, and is answered like a purge.
        schedule: Option<Box<Schedule>>,
    },
    /// Like [`Operation::Put`], for a message that starts or ends a schedule. It needs format 7 of the log.
    PutSchedule(Append, Box<SchedulePut>),
    /// Gives an imported stream what it had besides messages. It needs format 7 of the log.
    ImportState {
        /// The stream's name.
        stream: String,
        /// The stream's id.
        stream_id: u64,
        /// What it gets.
        state: Box<ImportedState>,
    },
    /// Like [`Operation::Return`], but does not touch a later delivery to the same worker. It needs format 7 of the log.
    Undo {
        /// The message's consumer.
        consumer: ConsumerRef,
        /// The worker that received it.
        worker: u64,
        /// Its sequence number.
        seq: u64,
        /// Its count of deliveries at that time.
        attempt: u32,
    },
}

impl Operation {
    /// Whether it adds or replaces a schedule.
    pub fn sets_schedule(&self) -> bool {
        match self {
            Self::Schedule { schedule, .. } => schedule.is_some(),
            Self::PutSchedule(_, change) => change.starts.is_some(),
            Self::ImportState { state, .. } => matches!(**state, ImportedState::Schedule { .. }),
            _ => false,
        }
    }

    /// The messages that it stores.
    pub const fn append(&self) -> Option<&Append> {
        match self {
            Self::Append(append) | Self::Put(append, _) | Self::PutSchedule(append, _) => Some(append),
            _ => None,
        }
    }

    /// Whether it needs format 4 of the log.
    pub fn needs_rules(&self) -> bool {
        match self {
            Self::Append(_) | Self::Remove(_) | Self::RemoveConsumer { .. } => false,
            Self::Create(config) | Self::Update(config) => is_wide(&config.name, &config.topics),
            Self::Consume { consumer, .. } | Self::Ack { consumer, .. } | Self::Release { consumer, .. } => {
                consumer.needs_rules()
            }
            Self::Purge(purge) => is_wide("", &purge.scope.topics),
            Self::Define(_)
            | Self::Put(..)
            | Self::Commit(_)
            | Self::Schedule { .. }
            | Self::PutSchedule(..)
            | Self::Clear(_)
            | Self::DefineConsumer(..)
            | Self::Dismiss(_)
            | Self::Return { .. }
            | Self::Renew { .. }
            | Self::Report { .. }
            | Self::Undo { .. }
            | Self::Disconnect { .. }
            | Self::Requeue { .. }
            | Self::Fail { .. }
            | Self::Order(..)
            | Self::SetCopy { .. }
            | Self::SetReplies { .. }
            | Self::Declare(..)
            | Self::Pause(..)
            | Self::ImportState { .. }
            | Self::Import(_) => true,
        }
    }
}

/// Describes a run of messages to store.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Append {
    /// Their topic, which selects the stream.
    pub topic: String,
    /// The number of entries.
    pub messages: u32,
    /// Whether the run contains a message with an id. A client's run must then consist of exactly one message.
    pub any_id: bool,
    /// Stores only if this is the topic's last sequence number. `Some(0)` stores only if the topic has no value.
    pub if_revision: Option<u64>,
    /// Removes the messages after this many milliseconds; 0 for never.
    pub ttl_ms: u64,
    /// Consumers get the messages only after this many milliseconds.
    pub delay_ms: u64,
    /// The message marks its key as deleted.
    pub delete: bool,
}

/// Names a consumer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerRef {
    /// The stream's name.
    pub stream: String,
    /// The stream's id, so that a late acknowledgement cannot reach a new stream of the same name.
    pub stream_id: u64,
    /// The consumer's name.
    pub name: String,
    /// The consumer's filter, or the stream's topics if it has no filter. The client's node checks permissions against
    /// this list. The leader then checks the list against the stored consumer.
    pub topics: Vec<String>,
}

impl ConsumerRef {
    /// Whether it needs format 4 of the log.
    pub fn needs_rules(&self) -> bool {
        is_wide(&self.name, &self.topics)
    }

    /// The default settings for this consumer.
    pub fn config(&self, filtered: bool) -> ConsumerConfig {
        ConsumerConfig {
            filter: if filtered { self.topics.clone() } else { Vec::new() },
            ..ConsumerConfig::new(&self.name)
        }
    }
}

/// What a worker reports about a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// It was processed.
    Done,
    /// Deliver it again after this many milliseconds, or after the usual backoff.
    Retry(Option<u64>),
    /// It is still being processed: restart its timeout.
    Progress,
    /// It can never be processed: make it a dead letter.
    Dead,
    /// Like `Retry`, but the store's disks were full, so the attempt does not count. Only the leader sets it.
    Postpone(Option<u64>),
}

/// Asks for the next messages of a consumer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pull {
    /// The consumer.
    pub consumer: ConsumerRef,
    /// A random number that identifies the worker.
    pub worker: u64,
    /// Increases with each pull of the worker. A repeated pull gets the same messages.
    pub number: u64,
    /// The most messages to return.
    pub max: u32,
}

/// Asks for the next page of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    /// The stream's name.
    pub stream: String,
    /// The stream's id.
    pub stream_id: u64,
    /// The reader's filter, or the stream's topics if it has no filter. The client's node checks permissions against
    /// this list.
    pub topics: Vec<String>,
    /// Whether to return only messages that match `topics`.
    pub filtered: bool,
    /// The first sequence number to return.
    pub from: u64,
    /// Skips messages stored before this time, in milliseconds since 1970. A reader that begins with `from` = 1 is told
    /// if a limit has dropped later ones.
    pub since_ms: u64,
    /// The stream's last sequence number when the reader started. Later messages are *live*.
    pub live_after: u64,
    /// Of the messages that are not live, returns only the current value of each key.
    pub current_only: bool,
    /// Waits up to 10 s if there is no message yet.
    pub wait: bool,
}

/// Asks for a page of the streams, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct List {
    /// Only the stream of this name.
    pub name: Option<String>,
    /// Only streams that store a topic that matches this pattern.
    pub pattern: Option<String>,
    /// The last name of the previous page, or empty.
    pub after: String,
    /// Any replica may answer, without asking the leader.
    pub stale: bool,
}
