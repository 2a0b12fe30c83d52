//! What the ends of an uplink say to each other: a head in the format of postcard, followed by a body.
//!
//! Variants are encoded by their index. Add new ones at the end, and send them only to an end whose `features` ask for
//! them.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sinew_wire::TooOld;
use sinew_wire::stream::{CopiedRun, Held, Place, Position};

/// The feature of an end of release 0.2.0 or later. Such an end has all earlier features too.
pub const RELEASE_0_2_0: u64 = 1 << 6;

/// The feature of an end of release 0.3.0 or later.
pub const RELEASE_0_3_0: u64 = 1 << 7;

/// The features of this release. The bits 0 to 5 belong to earlier releases, and an end of 0.2.0 still tests bit 5.
pub const FEATURES: u64 = (1 << 5) | RELEASE_0_2_0 | RELEASE_0_3_0;

/// Checks the features of the other end. A hub and a leaf apply the same rule.
pub const fn check_features(features: u64) -> Result<(), TooOld> {
    if features & RELEASE_0_2_0 == 0 { Err(TooOld) } else { Ok(()) }
}

/// The content of a variant that only keeps the indices of the later ones. It can be neither sent nor decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unused {}

/// The other end has broken the protocol.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the other end has broken the protocol: {0}")]
pub struct Violation(pub String);

impl Violation {
    /// Describes one.
    pub fn new(problem: impl ToString) -> Self {
        Self(problem.to_string())
    }
}

/// Joins a head and a body.
pub fn encode(head: &impl Serialize, body: &[u8]) -> Bytes {
    let mut out = postcard::to_extend(head, Vec::with_capacity(64 + body.len())).expect("our types can be encoded");
    out.extend_from_slice(body);
    out.into()
}

/// Splits what [`encode`] has joined.
pub fn decode<T: DeserializeOwned>(bytes: &Bytes) -> Result<(T, Bytes), Violation> {
    let (head, body) = postcard::take_from_bytes(bytes).map_err(Violation::new)?;
    Ok((head, bytes.slice_ref(body)))
}

/// The leaf's first message on each connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Optional parts of the protocol. See [`FEATURES`].
    pub features: u64,
    /// A random number for the process that dials.
    pub process: u64,
    /// The session that the leaf would like to resume, and how many of its frames it has received.
    pub resume: Option<(u64, u64)>,
    /// The leaf's filters for what goes up.
    pub send: Vec<String>,
    /// Its filters for what comes down.
    pub receive: Vec<String>,
}

/// Why a leaf should go to another of the hub's nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// Its node is about to stop.
    Drain,
    /// Its node does not reach the store. Only one that does may take over.
    NoStore,
}

/// The body of a [`Hello`] that asks for a session beside the one that the leaf is about to end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    /// What the present node has said.
    pub cause: Cause,
    /// The leaf's wants and offers, unless they are too many. The whole hub knows them before the welcome.
    pub interest: Option<Vec<Message>>,
}

impl Succession {
    /// Whether each message reaches at least one of the two sessions.
    pub fn is_seamless(&self) -> bool {
        self.cause == Cause::Drain && self.interest.is_some()
    }
}

/// The hub's answer to [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Welcome {
    /// The link is open. The body starts with the hub's clock in milliseconds, in 8 little-endian bytes.
    Open {
        /// As in [`Hello`].
        features: u64,
        /// The session, which is a new one unless it is the one asked for.
        session: u64,
        /// How many of its frames the hub has received.
        received: u64,
        /// As in [`Message::Above`].
        above: Vec<u64>,
    },
    /// It is not, for this reason.
    Refused(String),
}

/// Who gets a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum To {
    /// The subscriptions outside of queue groups.
    Direct,
    /// One member of this group.
    Group(String),
    /// The inbox that a request has named.
    Reply,
    /// Like [`To::Direct`], for requests that nobody in the leaf could answer.
    OnlyHub,
}

/// Describes live messages. Their entries are the body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Their topic.
    pub topic: String,
    /// Who gets them.
    pub to: To,
    /// Stands for their publisher: see [`crate::origin`].
    pub source: crate::origin::Source,
    /// The first one's sequence number.
    pub first_seq: u64,
    /// What is left of their time to live; 0 for none.
    pub ttl_ms: u64,
    /// At level acked: the token for [`Message::Outcome`], and the milliseconds that are left for it.
    pub confirm: Option<(u64, u32)>,
}

/// A pattern, and a queue group if it is about one.
pub type WantName = (String, Option<String>);

/// A message of a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Live messages.
    Run(Run),
    /// What became of a run at level acked: the deliveries that were due, confirmed and dropped.
    Outcome(u64, [u64; 3]),
    /// The sender has dropped messages that were wanted; `None` if it does not know how many.
    Missed(WantName, Option<u64>),
    /// The sender wants these messages at this interval in milliseconds, or with `None` no longer.
    Wants(Vec<(WantName, Option<u32>)>),
    /// The sender's realm has this service, or no longer.
    Offer(String, bool),
    /// Asks for [`Message::Settled`] once the receiver's realm knows all earlier wants and offers.
    Settle(u64),
    /// Answers the [`Message::Settle`] of this number, and all earlier ones.
    Settled(u64),
    /// The body is that of a frame of a call.
    Call,
    /// For each of 64 buckets of topics, the sum of the hashes of the retained values that the sender has received.
    Digest(Vec<u64>),
    /// The body is the record of a retained value. The time that it has left may follow.
    Retained {
        /// No message with this value has crossed.
        is_news: bool,
    },
    /// All values of the buckets with these bits have been sent.
    RetainedEnd(u64),
    /// From the leaf: the patterns of the streams that are copied. Their topics don't cross as live messages.
    Copied(Vec<String>),
    /// From the leaf: a step of copying its stream of this name. It replaces an earlier one that is not answered.
    Ask(String, u64, Ask),
    /// Answers the [`Message::Ask`] of this number.
    Answer(u64, Result<Answer, String>),
    /// From the hub: the start of the uplink key of its realm, and of each realm above that.
    Above(Vec<u64>),
    /// Something that the other realm's operator should know. An empty text withdraws the last one.
    Problem(String),
    /// The sender has no more messages, and the session ends when the receiver has said the same.
    Finish,
    /// The sender has retained values of the receiver on these topics, which the comparison has not brought.
    Absent(Vec<String>),
    /// Answers [`Message::Absent`] with the topics whose values were deleted. The others were lost.
    Deleted(Vec<String>),
    /// Describes the retained values that the sender has lost. `None` once all are set or cleared again.
    Lost(Option<String>),
    /// Like [`Message::Wants`], for subscribers that answer no request.
    Watches(Vec<(WantName, Option<u32>)>),
    /// From the hub: the leaf should look for another node.
    Leave(Cause),
    /// Answers [`Message::Leave`]: the leaf keeps new messages and calls for its next session, so this one may finish.
    Left,
    /// When the time to live of the next [`Message::Run`] has begun, by the sender's [clock](crate::clocks).
    TtlFrom(u64),
}

/// What a leaf asks of its hub, in order to copy a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ask {
    /// A placeholder.
    Unused0(Unused),
    /// A placeholder.
    Unused1(Unused),
    /// List the revisions of a bucket or an object store on these topics, from this one on.
    Revisions(Vec<String>, u64),
    /// Tell what the hub has of the copy: everything, or what matters [since](Held::since) a position.
    Held(Option<Position>),
    /// Store a page of one epoch, whose entries are the body. Answered with [`Answer::Place`].
    Put {
        /// The place that the copy must have.
        expected: Option<Place>,
        /// The page.
        page: Page,
        /// Its epoch.
        epoch: u64,
        /// All messages that the hub has missed before its first run.
        missed: u64,
        /// See [`Page::dates`].
        dates: Vec<u64>,
    },
    /// A placeholder.
    Unused5(Unused),
    /// Read the page after the last message that both share, as soon as there is one or the stream no longer has
    /// [this many](Follow::messages) messages. Answered with [`Answer::Followed`] or [`Answer::Repeated`].
    Follow(Follow, FollowOptions),
}

/// The options of an [`Ask::Follow`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FollowOptions {
    /// The leaf does not know yet where history ends: what it had before a reset, or the hub has imported.
    pub asks_for_passed: bool,
    /// If the leaf gets all present topics of the stream, it also takes the former ones.
    pub takes_former_topics: bool,
}

/// Asks for the next page of a copy from the hub.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Follow {
    /// The topics of the leaf's stream.
    pub topics: Vec<String>,
    /// What the leaf has.
    pub held: Held,
    /// It has left out receipts. If they are needed, the answer is [`Answer::Unknown`].
    pub is_partial: bool,
    /// Its stream starts empty after a restart.
    pub starts_empty: bool,
    /// Answer even without a message.
    pub at_once: bool,
    /// See [`Page::messages`].
    pub messages: Option<u64>,
    /// All messages that the leaf has missed.
    pub missed: u64,
}

/// What a hub answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// A placeholder.
    Unused0(Unused),
    /// A placeholder.
    Unused1(Unused),
    /// Inclusive ranges of revisions, and the last revision that the answer is about.
    Revisions(Vec<(u64, u64)>, u64),
    /// What the hub has of a copy.
    Held(Held),
    /// The place of a copy.
    Place(Option<Place>),
    /// A page, whose entries are the body, with its epoch and its [`Page::seen`].
    Followed(Page, u64, Place),
    /// The leaf's place is not in the hub's history.
    Unknown,
    /// Like [`Answer::Followed`], for a leaf that has once had the messages up to the last of these numbers.
    Repeated(Page, u64, Place, u64),
}

/// Consecutive messages of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Page {
    /// Their runs.
    pub runs: Vec<CopiedRun>,
    /// When each run was stored, in milliseconds since 1970. Only [`Ask::Put`] sends them.
    #[serde(skip)]
    pub dates: Vec<u64>,
    /// The stream's end when they were read. Only [`Answer::Followed`] sends it.
    #[serde(skip)]
    pub seen: Place,
    /// The position after them.
    pub next: Position,
    /// The stream was recreated or restored since the position before them.
    pub is_restart: bool,
    /// Messages before them that retention has removed.
    pub missed: u64,
    /// The sequence numbers after them.
    pub behind: u64,
    /// Of a bucket: its history.
    pub keep_last: Option<u64>,
    /// Of a bucket or an object store whose last page this is: the number of its messages.
    pub messages: Option<u64>,
}
