//! Control frames between nodes.

use bytes::BytesMut;
use serde::{Deserialize, Serialize};

use crate::label::{check_group, check_topic};
use crate::{DecodeError, Features, FrameKind, PeerId, codec, forward, frame};

/// A control frame that only nodes exchange, after the [`crate::Hello`].
///
/// Nodes also use `Hello`, `Goodbye`, `Ping` and `Pong` of [`crate::Control`]. Variants are encoded by their index, so
/// add new ones at the end. Golden tests pin the bytes.
///
/// Frames that must not be lost are *counted*: forward frames, pieces, `ForwardResult`, `Hold`, `Release`, `Missed`,
/// `MissedBy`, `Every`, `Behind`, `Overlooked` and `HoldPatterns`.
/// Each node counts those that it receives from a peer's epoch (`received`), across all links, from a
/// starting value of its choice. On a new link the two exchange their counts, and each resends exactly the frames that
/// the other lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MeshControl {
    /// Accepts the link of another node. In a node's [`crate::Hello`], `instance` is its epoch.
    Accepted {
        /// Epoch of the accepting node.
        instance: u64,
        /// Counted frames received from the dialling node's epoch.
        received: u64,
        /// Entry bytes that the peer may send before it needs a [`MeshControl::ForwardAck`].
        window: u64,
        /// The features of the accepting node. A node may leave out those that the hello lacks.
        features: Features,
    },
    /// The dialling node's answer to `Accepted`. After it, both sides may send forward frames.
    Resume {
        /// Counted frames received from the accepting node's epoch.
        received: u64,
        /// Entry bytes that the peer may send before it needs a [`MeshControl::ForwardAck`].
        window: u64,
    },
    /// Acknowledges counted frames. This reopens the peer's window and lets it drop the copies kept for resending.
    ForwardAck {
        /// The count so far.
        received: u64,
    },
    /// The outcome of a forwarded run that requested a result. The counts are deliveries, as in
    /// [`crate::PublishResult`].
    ForwardResult {
        /// From [`forward::ForwardHeader::ack`].
        token: u64,
        /// Deliveries that were due on the receiving node.
        matched: u64,
        /// Deliveries confirmed (level acked), or queued for their subscriber (report).
        delivered: u64,
        /// Deliveries known not to have happened.
        dropped: u64,
        /// Deliveries with an unknown outcome.
        unknown: u64,
    },
    /// Blocks a publisher until [`MeshControl::Release`], because its runs are waiting for a subscriber and would soon
    /// delay other publishers. Runs already in flight are still accepted. A node repeats the
    /// hold while it works off those runs, so that the publisher's node keeps waiting.
    Hold {
        /// The publisher.
        publisher: PeerId,
        /// Its instance.
        instance: u64,
    },
    /// Unblocks a publisher.
    Release {
        /// The publisher.
        publisher: PeerId,
        /// Its instance.
        instance: u64,
    },
    /// The sender dropped messages for the receiver, which must report them to its subscribers.
    Missed {
        /// Their topic. Empty if there were too many topics to count separately.
        topic: String,
        /// How many, for each of the subscriptions and groups below.
        messages: u64,
        /// They were for the subscriptions outside of queue groups.
        direct: bool,
        /// They were for these queue groups: at most [`forward::MAX_GROUPS`] names.
        groups: Vec<String>,
    },
    /// Like [`MeshControl::Missed`], but counted per pattern, so that it works for any number of topics.
    MissedBy {
        /// The subscribed pattern.
        pattern: String,
        /// The queue group that missed them, or `None` for the subscriptions outside groups.
        group: Option<String>,
        /// The number of dropped messages.
        messages: u64,
        /// The version of the receiver's interest that the sender had. Newer subscriptions have missed nothing.
        known: u64,
    },
    /// Asks a node to forward at most one message per topic and interval. An interval holds
    /// until it is replaced, even while its pattern has no subscriptions.
    Every {
        /// Patterns and their intervals in milliseconds: 0 for every message, `u32::MAX` for a pause.
        patterns: Vec<(String, u32)>,
    },
    /// Tells a node that a subscriber here is behind one of its publishers, so that it can
    /// slow that publisher down. It holds for a second.
    Behind {
        /// The publishing client.
        publisher: PeerId,
        /// Its [instance](crate::Hello::instance).
        instance: u64,
        /// How full the subscriber's queue is.
        percent: u8,
    },
    /// Tells a node that the sender has published on a pattern before it knew of all
    /// subscriptions to it. Those that existed at the time have a gap of unknown size.
    Overlooked {
        /// The subscribed pattern.
        pattern: String,
        /// The queue group, or `None` for the subscriptions outside groups.
        group: Option<String>,
        /// How long ago the last such message was published, in microseconds. The clocks need not agree.
        age_us: u64,
        /// The subscriptions in this version of the receiver's interest were not overlooked.
        known: u64,
    },
    /// Follows `Accepted` and `Resume`. Call frames are counted like
    /// forward frames, but in bytes and apart from them.
    ResumeCalls {
        /// Identifies the sender's state of the calls with the receiver. It changes when the sender gives them up.
        session: u64,
        /// The receiver's `session` on the last link, if the sender still has the calls of that link.
        peer_session: Option<u64>,
        /// Bytes of call frames received from `peer_session`, with their headers.
        received: u64,
    },
    /// Acknowledges call frames, so that the peer can drop the copies kept for resending.
    CallAck {
        /// The bytes so far.
        received: u64,
    },
    /// Asks a node when it has read the link up to here.
    Marker,
    /// Answers the oldest unanswered [`MeshControl::Marker`] of this link.
    MarkerRead {
        /// Microseconds since a moment of the sender's choice, which is the same for the whole link.
        at_us: u64,
    },
    /// Asks a node for its instances of a service. It is repeated on the next link if
    /// this one ends first.
    Question {
        /// Chosen by the sender.
        id: u64,
        /// The same bytes as in a request over the overlay, at most [`MeshControl::MAX_BODY`].
        body: Vec<u8>,
    },
    /// Answers a [`MeshControl::Question`] of this link.
    Answer {
        /// From the question.
        id: u64,
        /// At most [`MeshControl::MAX_BODY`] bytes. Empty if the question is refused.
        body: Vec<u8>,
    },
    /// A [`MeshControl::Hold`] that only these patterns have caused.
    /// A node that can [pause](crate::Control::Paused) its client on them goes on forwarding that client's runs.
    HoldPatterns {
        /// The publisher.
        publisher: PeerId,
        /// Its instance.
        instance: u64,
        /// At most [`crate::Control::MAX_PAUSED`]. They replace those of the earlier hold.
        patterns: Vec<String>,
    },
    /// To a node with [`crate::Features::RELEASE_0_3_0`]: the subscribers of a pattern in a
    /// [hold](MeshControl::HoldPatterns) have made progress, so more runs may pass. The credit ends with the hold.
    HoldCredit {
        /// The publisher.
        publisher: PeerId,
        /// Its instance.
        instance: u64,
        /// One of the patterns of the hold.
        pattern: String,
        /// Entry bytes, which add to the earlier ones. One run may overdraw them.
        bytes: u64,
    },
}

impl MeshControl {
    /// The largest body of a question or an answer that fits into a frame, in bytes.
    pub const MAX_BODY: usize = crate::MAX_CONTROL - 32;

    /// Decodes the body of a mesh frame. The body's size was limited by [`crate::FrameHeader::decode`].
    ///
    /// Also runs [`MeshControl::validate`].
    pub fn decode(body: &[u8]) -> Result<Self, DecodeError> {
        let control: Self = codec::decode_control(body)?;
        control.validate()?;
        Ok(control)
    }

    /// Checks lengths and control characters, but not the syntax of topics.
    pub fn validate(&self) -> Result<(), DecodeError> {
        let (topic, groups) = match self {
            Self::Missed { topic, groups, .. } => (topic, groups),
            Self::MissedBy { pattern, group, .. } | Self::Overlooked { pattern, group, .. } => {
                check_topic(pattern)?;
                return group.as_deref().map_or(Ok(()), check_group);
            }
            Self::Every { patterns } => return patterns.iter().try_for_each(|(pattern, _)| check_topic(pattern)),
            Self::HoldCredit { pattern, .. } => return check_topic(pattern),
            Self::HoldPatterns { patterns, .. } => return crate::control::check_paused(patterns),
            _ => return Ok(()),
        };
        if !topic.is_empty() {
            check_topic(topic)?;
        }
        DecodeError::check_count("queue groups", groups.len(), forward::MAX_GROUPS)?;
        groups.iter().try_for_each(|group| check_group(group))
    }
}

/// Appends a whole mesh frame to `out`. The sender has checked [`MeshControl::validate`].
pub fn encode_mesh(control: &MeshControl, out: &mut BytesMut) {
    frame::encode_body(FrameKind::Mesh, control, out);
}
