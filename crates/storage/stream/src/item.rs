//! The items that a batch of the log consists of.
//!
//! ```text
//! len u32 | log u8 = 0 | ticket u64 | head_len u32 | head | entries
//! ```
//!
//! `log` is the number of the log, and always 0. It is reserved for realms with several logs.

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};
use sinew_wire::stream::{Append, Mark, Operation, Pull, ScheduleOwner, Sequence, Series};
use sinew_wire::{DecodeError, PeerId};

use crate::calendar::ClockReading;
use crate::copy_step::CopyStep;

/// Identifies a client across its reconnects. Clients that share a key differ in `instance`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClientId {
    /// The authenticated peer.
    pub peer: PeerId,
    /// See [`sinew_wire::Hello::instance`].
    pub instance: u64,
}

/// The head of an item. This is a stored format: add variants at the end, and never change one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Item {
    /// A client's write, executed once.
    Write {
        /// The client.
        client: ClientId,
        /// A random number that identifies the client's connection. A retry after a reconnect has another number.
        session: u64,
        /// Its position among the client's writes.
        sequence: Sequence,
        /// The change.
        operation: Operation,
    },
    /// A change that a node makes on behalf of the given client. For example, the node stores a message that the
    /// client has published at level fire or acked.
    Unnumbered(PeerId, Operation),
    /// Leases messages to a worker.
    Pull(Pull),
    /// The client has closed, so its responses need not be kept for long.
    Closed(ClientId),
    /// A change that the uplink with this id makes. It needs format 5 of the log.
    Copy(PeerId, Box<CopyStep>),
    /// Plain publishes of a node's clients, stored once. It needs format 6 of the log.
    Plain {
        /// The node's writer.
        writer: ClientId,
        /// Increases with each write. A writer has only one open.
        number: u64,
        /// Their entries follow the head, in this order.
        runs: Vec<PlainRun>,
    },
    /// A write that counts against the quotas of a login. It needs format 6 of the log.
    Charged {
        /// The client.
        client: ClientId,
        /// As in [`Self::Write`]. Without it, the item is like [`Self::Unnumbered`].
        sequence: Option<Sequence>,
        /// The change, which stores no message.
        operation: Operation,
        /// The login.
        account: Box<Account>,
    },
    /// What the leader knows of the wall clock. It needs format 6 of the log.
    Clock(ClockReading),
    /// Several of [`Self::Write`]. It needs format 6 of the log.
    Series {
        /// The client.
        client: ClientId,
        /// Its connection.
        session: u64,
        /// The writes.
        series: Series,
    },
    /// The leader moves a schedule on, and stores the item's entry if it has one. It needs format 7 of the log.
    Tick(Box<Tick>),
    /// The leader leases messages before their worker asks for them. It needs format 7 of the log.
    LeaseAhead(Box<Ahead>),
    /// The leader takes back those that the worker has not got. It needs format 7 of the log.
    Recall(Box<Ahead>),
    /// A write that sets a schedule, with the login that then owns it. It needs format 8 of the log.
    Owned(Box<Owned>),
    /// Like [`Self::Plain`], whose runs have no known mark. It needs format 8 of the log.
    MarkedPlain {
        /// The node's writer.
        writer: ClientId,
        /// As in [`Self::Plain`].
        number: u64,
        /// Their entries follow the head, in this order.
        runs: Vec<PlainRun>,
        /// Names the persistent MQTT session that has published each run. Missing ones are [`crate::NO_SESSION`].
        marks: Vec<u32>,
    },
    /// Like [`Self::Unnumbered`], with the mark of a persistent MQTT session. It needs format 8 of the log.
    Marked(PeerId, u32, Operation),
}

/// See [`Item::Owned`]. This is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owned {
    /// The client.
    pub client: ClientId,
    /// The session and the sequence of [`Item::Write`]. Without them, the item is like [`Item::Unnumbered`].
    pub numbered: Option<(u64, Sequence)>,
    /// The change.
    pub operation: Operation,
    /// The login.
    pub owner: ScheduleOwner,
}

/// The messages that are leased ahead for one worker. This is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ahead {
    /// It leases them. The worker's own pulls have other numbers.
    pub pull: Pull,
    /// Where the consumer's backlog began before that.
    pub from: u64,
    /// The consumer's last delivery that a worker has got.
    pub sent: Mark,
    /// The leased messages after that.
    pub left: u64,
}

/// It applies only while its schedule has this number and this date, and so at most once. This is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tick {
    /// The stream's name.
    pub stream: String,
    /// The stream's id.
    pub stream_id: u64,
    /// The schedule's name.
    pub name: String,
    /// Changes when the schedule is replaced.
    pub number: u64,
    /// The date of this tick.
    pub due: u64,
    /// The date of the next one. `None` removes the schedule.
    pub next: Option<u64>,
    /// Who has set the schedule.
    pub publisher: PeerId,
    /// Describes the message.
    pub append: Append,
    /// The message replaces the earlier ones on its topic.
    pub rolls_up: bool,
}

/// A login with its quotas. The log knows no access list, so each write brings them along.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// Its name.
    pub login: String,
    /// The most streams.
    pub streams: Option<u64>,
    /// The most consumers.
    pub consumers: Option<u64>,
    /// The most `keep_bytes` of all its streams together.
    pub stored: Option<u64>,
}

/// Consecutive messages of one publisher on one topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlainRun {
    /// The client that has published them.
    pub publisher: PeerId,
    /// Their topic, which selects the stream.
    pub topic: String,
    /// The number of entries.
    pub messages: u32,
    /// The size of the entries.
    pub bytes: u32,
    /// Whether a message has an id.
    pub any_id: bool,
}

impl PlainRun {
    /// The append that stores the run.
    pub fn append(&self) -> Append {
        Append { topic: self.topic.clone(), messages: self.messages, any_id: self.any_id, ..Append::default() }
    }
}

impl Item {
    /// The change that it carries, if it is a write.
    pub const fn operation(&self) -> Option<&Operation> {
        match self {
            Self::Write { operation, .. } | Self::Unnumbered(_, operation) | Self::Charged { operation, .. } => {
                Some(operation)
            }
            Self::Owned(owned) => Some(&owned.operation),
            Self::Marked(_, _, operation) => Some(operation),
            Self::Pull(_) | Self::Closed(_) | Self::Copy(..) | Self::Plain { .. } | Self::Clock(_) => None,
            Self::Series { .. } | Self::Tick(_) | Self::LeaseAhead(_) | Self::Recall(_) => None,
            Self::MarkedPlain { .. } => None,
        }
    }

    /// Like [`Self::operation`], to change it.
    pub fn operation_mut(&mut self) -> Option<&mut Operation> {
        match self {
            Self::Write { operation, .. } | Self::Charged { operation, .. } => Some(operation),
            Self::Unnumbered(_, operation) | Self::Marked(_, _, operation) => Some(operation),
            Self::Owned(owned) => Some(&mut owned.operation),
            _ => None,
        }
    }

    /// The item as [`Self::Owned`], if it sets a schedule and has no owner yet.
    #[must_use]
    pub fn with_owner(self, find: impl FnOnce() -> Option<ScheduleOwner>) -> Self {
        let (client, numbered, operation) = match self {
            Self::Write { client, session, sequence, operation } if operation.sets_schedule() => {
                (client, Some((session, sequence)), operation)
            }
            Self::Unnumbered(peer, operation) if operation.sets_schedule() => {
                (ClientId { peer, instance: 0 }, None, operation)
            }
            other => return other,
        };

        match find() {
            Some(owner) => Self::Owned(Box::new(Owned { client, numbered, operation, owner })),
            None => Self::of_write(client, numbered, operation),
        }
    }

    fn of_write(client: ClientId, numbered: Option<(u64, Sequence)>, operation: Operation) -> Self {
        match numbered {
            Some((session, sequence)) => Self::Write { client, session, sequence, operation },
            None => Self::Unnumbered(client.peer, operation),
        }
    }

    /// Whether the log would execute it again if it were repeated.
    pub fn is_unnumbered(&self) -> bool {
        match self {
            Self::Owned(owned) => owned.numbered.is_none(),
            other => matches!(other, Self::Unnumbered(..) | Self::Marked(..)),
        }
    }

    /// Appends the item to `out`. `ticket` is any number by which the caller will recognize the item's outcome.
    pub fn encode(&self, ticket: u64, entries: &[u8], out: &mut BytesMut) {
        put_record(out, |out| sinew_wire::stream::encode(ticket, self, entries, out));
    }
}

/// Why a batch or a snapshot cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FormatError {
    /// The snapshot was written by a later release.
    #[error("the state of the streams has format version {0}: use the release that wrote it")]
    Version(u8),
    /// A record is malformed, or of an unknown kind.
    #[error("a record of the streams is damaged, or was written by a later release: {0}")]
    Record(String),
}

impl FormatError {
    pub(crate) fn invalid() -> Self {
        Self::Record("it is malformed, or contradicts an earlier one".to_owned())
    }
}

impl From<DecodeError> for FormatError {
    fn from(error: DecodeError) -> Self {
        Self::Record(error.to_string())
    }
}

/// Appends what `write` produces, after its length.
pub(crate) fn put_record(out: &mut BytesMut, write: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    out.put_u32_le(0);
    write(out);
    let len = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&len.to_le_bytes());
}

/// Removes the first record from `bytes`.
pub(crate) fn take_record<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let split =
        bytes.split_first_chunk().and_then(|(len, rest)| rest.split_at_checked(u32::from_le_bytes(*len) as usize));
    let (record, rest) = split.ok_or(DecodeError::Truncated("record"))?;
    *bytes = rest;
    Ok(record)
}
