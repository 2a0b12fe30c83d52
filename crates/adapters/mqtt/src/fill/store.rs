//! What a session and its node tell each other about the store.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use sinew_core::Reservation;
use sinew_topic::{Pattern, PatternTrie};
use sinew_wire::PeerId;

use super::fingerprints::hash;
use crate::saved::fields::Clock;

/// The id under which a persistent session without a login publishes. Streams record it, so it must never change.
///
/// Its second half is fixed, so that no client identifier gives the id of a login or a key.
pub fn publisher_id(client_id: &str) -> PeerId {
    let mut id = *b"................mqtt-session-v1.";
    for (seed, part) in (1..).zip(id[..16].chunks_mut(8)) {
        part.copy_from_slice(&hash(seed, client_id.as_bytes()).to_be_bytes());
    }
    PeerId::from_public_key(id)
}

/// The streams that sessions are filled from.
#[derive(Debug, Default)]
pub struct Sources {
    pub(super) streams: Vec<(String, Vec<Pattern>)>,
    by_topic: PatternTrie<usize>,
}

impl Sources {
    /// Takes the name and the topics of each stream.
    pub fn new(streams: Vec<(String, Vec<Pattern>)>) -> Self {
        let mut by_topic = PatternTrie::new();
        for (index, (_, topics)) in streams.iter().enumerate() {
            topics.iter().for_each(|pattern| _ = by_topic.insert(pattern, index));
        }
        Self { streams, by_topic }
    }

    /// The name of the stream that stores a topic. Replies are never filled: the owner of an inbox decides who gets them.
    pub fn stream_of(&self, topic: &str) -> Option<&str> {
        let mut found = None;
        self.by_topic.for_each_match(topic, |index| found = self.streams.get(index));
        found.filter(|_| !sinew_topic::is_inbox(topic)).map(|(name, _)| name.as_str())
    }

    /// Whether no topic is stored.
    pub fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }
}

/// What a node knows about the store.
#[derive(Debug, Clone)]
pub struct View {
    /// `None` until the node knows the streams.
    pub sources: Option<Arc<Sources>>,
    /// The store's date.
    pub clock: Clock,
    /// No leader has told the date, so it is that of the node's own clock.
    pub is_guess: bool,
    /// What was stored before this date has reached the node, or the node knows of a fault.
    pub settled_ms: u64,
    /// When the node has last lost or found the leader.
    pub outage_ms: u64,
}

/// The next message to read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The id of the stream; 0 before the first read.
    pub stream_id: u64,
    /// The sequence number.
    pub seq: u64,
}

/// A session's request for the next page of a stream.
#[derive(Debug, Clone)]
pub struct Read {
    /// The stream's name.
    pub stream: String,
    /// The session's patterns that overlap the stream's topics.
    pub patterns: Arc<[Pattern]>,
    /// The date to start from, if the cursor is not one of this stream.
    pub from_ms: u64,
    /// Where to go on.
    pub cursor: Cursor,
    /// The gaps of shared subscriptions, to be claimed first.
    pub shares: Vec<Share>,
    /// Stand for the session's shared subscriptions. If there are any, [mark](super::Acknowledgements::mark) the page.
    pub groups: Vec<u64>,
}

/// The gap of a shared subscription.
#[derive(Debug, Clone)]
pub struct Share {
    /// The whole filter, with the share name.
    pub filter: Box<str>,
    /// Its pattern.
    pub pattern: Pattern,
    /// The dates that the session asks for, or that it has got.
    pub dates: Vec<Range<u64>>,
}

/// The answer to a [`Read`].
#[derive(Debug, Default)]
pub struct Page {
    /// In the order of the stream.
    pub messages: VecDeque<Found>,
    /// Where to go on after them.
    pub next: Cursor,
    /// Whether they include the last that was stored when the session asked.
    pub at_end: bool,
    /// Whether the stream has removed nothing since [`Read::from_ms`].
    pub is_whole: bool,
    /// Whether it lacks a message because JSON cannot hold its arrays.
    pub has_unreadable: bool,
    /// The parts of [`Read::shares`] that no other session fills.
    pub shares: Vec<Share>,
    /// Pays for the messages.
    pub memory: Option<Reservation>,
}

/// A stored message.
#[derive(Debug, Clone, Default)]
pub struct Found {
    /// Its sequence number.
    pub seq: u64,
    /// When it was stored.
    pub stored_ms: u64,
    /// Its topic, in Sinew's form.
    pub topic: String,
    /// Its encoded headers.
    pub headers: Bytes,
    /// Its payload.
    pub payload: Bytes,
    /// When its time to live ends.
    pub expires: Option<Instant>,
    /// It marks its key as deleted or expired.
    pub is_marker: bool,
    /// The session has published it, or the stream cannot tell that it has not.
    pub may_be_own: bool,
    /// The [`Read::groups`] in which a member has acknowledged it.
    pub acknowledged_for: Vec<u64>,
}
