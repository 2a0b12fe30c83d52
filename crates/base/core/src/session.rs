//! The interface between a node and the codecs of other protocols, such as NATS and MQTT.
//!
//! ```text
//! socket ─► Codec::read ─► Session ─► route ─► the client's queue ─► Item ─► Codec::write ─► socket
//! ```
//!
//! A [`Codec`] knows the bytes of one protocol and does no I/O. A [`Session`] applies the node's limits and the client's
//! permissions, and is the same for every protocol. All names here are in Sinew's form.

use std::num::NonZeroU64;
use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_wire::{PublishResult, Refusal};

/// The header that holds the reply address of a request.
pub const REPLY_TO: &str = "reply-to";
/// The header that matches a reply to its request. Its value may be any bytes.
pub const CORRELATION_ID: &str = "Correlation-Id";
/// The header that holds the media type of the payload.
pub const CONTENT_TYPE: &str = "Content-Type";
/// The header that tells a subscriber how many messages were dropped before this one.
pub const MISSED: &str = "Sinew-Missed";

/// The header that reports a gap of unknown size. Its value is `unknown`.
pub const GAP: &str = "Sinew-Gap";

/// The header of a retained value that may be out of date. Its value is `true`.
pub const STALE: &str = "Sinew-Stale";

/// The count of a gap of unknown size. A saturating sum with other counts stays unknown.
pub const UNCOUNTED: u64 = u64::MAX;
/// The header that holds the status line of a NATS message, such as `503`.
pub const STATUS: &str = ":status";
/// The header that holds the QoS of an MQTT message, if it is above 0.
pub const MQTT_QOS: &str = "mqtt-qos";
/// The header of a stored message that holds the end of its time to live, in milliseconds since 1970.
pub const MQTT_EXPIRES: &str = "mqtt-expires";
/// The headers that hold fields of an MQTT packet. NATS and HTTP clients do not see them.
pub const MQTT_FIELDS: [&str; 4] = [MQTT_QOS, "mqtt-format", "mqtt-retain", MQTT_EXPIRES];

/// One message from a client.
#[derive(Debug, Clone, Copy, Default)]
pub struct Publish<'a> {
    /// The topic, not yet validated.
    pub topic: &'a [u8],
    /// The reply address, which makes the message a request. The session stores it as [`REPLY_TO`].
    pub reply: Option<&'a str>,
    /// The other headers, from [`sinew_wire::encode_header`].
    pub headers: &'a [u8],
    /// The payload.
    pub payload: &'a [u8],
    /// How to publish it.
    pub options: PublishOptions,
}

/// Consecutive messages with the same topic and options form one run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PublishOptions {
    /// Send an [`Item::Published`] once all matching queues of the realm have the message.
    pub report: bool,
    /// Keep the message as the topic's retained value.
    pub retain: bool,
    /// Time to live in milliseconds; 0 for none.
    pub ttl_ms: u64,
}

/// A client's request to subscribe.
#[derive(Debug, Clone, Copy, Default)]
pub struct Subscribe<'a> {
    /// The codec's number for the subscription. Never reuse one: queued items may still refer to it.
    pub number: u32,
    /// The pattern, not yet validated.
    pub pattern: &'a str,
    /// The queue group.
    pub group: Option<&'a str>,
    /// Begin with the retained values.
    pub last: bool,
    /// Leave out the messages that this session publishes.
    pub no_local: bool,
    /// Deliver at most one message per topic in this interval; zero for all messages.
    pub every: Duration,
}

/// What a codec can do on behalf of its client. The operations take effect in the order of the calls.
///
/// A refusal is already counted and logged, and the session remains usable.
pub trait Session {
    /// Publishes a message. Returns its sequence number, which grows by one with each accepted message.
    fn publish(&mut self, message: Publish<'_>, now: Instant) -> Result<u64, Refusal>;

    /// Starts a subscription.
    fn subscribe(&mut self, subscribe: Subscribe<'_>, now: Instant) -> Result<(), Refusal>;

    /// Whether the client's permissions allow a subscription to this pattern. Nothing is counted or logged.
    fn may_subscribe(&self, _pattern: &str) -> bool {
        true
    }

    /// Whether the client may still receive a message that the codec has kept for it. `names` are those that its topic
    /// may have had: one must be allowed, and none denied. A refusal is recorded.
    fn may_receive(&self, _names: &[String]) -> bool {
        true
    }

    /// Whether the client may receive the messages that a stream has stored of a topic. Nothing is counted or logged.
    fn may_read(&self, _stream: &str, _topic: &str) -> bool {
        true
    }

    /// Notes that the codec will end a subscription after its first message.
    fn expect_one(&mut self, _number: u32) {}

    /// Ends a subscription. Its queued messages are still delivered. An unknown number is ignored.
    fn unsubscribe(&mut self, number: u32, now: Instant);

    /// Queues an [`Item::Barrier`] behind all that is queued, once the earlier publishes are routed.
    fn barrier(&mut self, token: u64, now: Instant);

    /// Confirms the messages that came with this [`Messages::confirm`] token.
    fn confirm(&mut self, token: u64);

    /// Declines the last `messages` of the item being written, because their subscription has ended. In a queue group
    /// they go to another member. Do not also confirm the item.
    fn decline(&mut self, messages: usize) {
        self.count_dropped(messages as u64);
    }

    /// Keeps a message of the item being written out of its publisher's report of deliveries, because the offline codec
    /// has not queued it.
    fn not_queued(&mut self, _why: NotQueued) {}

    /// Keeps the message with this index in the item being written, which is for a queue group, until the client has
    /// acknowledged it. Returns a ticket for [`Self::release_share`] or [`Self::hand_over`].
    fn keep_share(&mut self, _index: usize) -> Option<NonZeroU64> {
        None
    }

    /// Forgets a kept message, which the client has acknowledged.
    fn release_share(&mut self, _ticket: NonZeroU64) {}

    /// Gives a kept message to another member of its group. Unless the session `is_ending`, that must be a connected
    /// member. Returns whether the message has left this session.
    fn hand_over(&mut self, _ticket: NonZeroU64, _is_ending: bool) -> bool {
        false
    }

    /// Counts messages that the codec could not pass on to its client.
    fn count_dropped(&mut self, messages: u64);

    /// Appends the payload of a message to `output`. A large one may only be noted, and sent from where it is.
    fn write_payload(&mut self, payload: &[u8], output: &mut BytesMut) {
        output.extend_from_slice(payload);
    }
}

/// Why an offline session has not queued a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotQueued {
    /// It queues no such messages, so it is not one of their subscribers.
    Unwanted,
    /// It has no room.
    Full,
}

/// Consecutive messages on one topic, for a client.
#[derive(Debug, Clone, Copy, Default)]
pub struct Messages<'a> {
    /// A valid topic.
    pub topic: &'a str,
    /// The numbers of the subscriptions that match.
    pub subscriptions: &'a [u32],
    /// Validated entries, for [`sinew_wire::entry::Entries`].
    pub entries: &'a [u8],
    /// The number of entries.
    pub count: usize,
    /// Names the first entry on every node, and the others count up from it. It is 0 if they have no such name.
    pub origin: u64,
    /// They are retained values, sent because the subscription is new.
    pub retained: bool,
    /// They were stored before they were published.
    pub durable: bool,
    /// An offline session queues them even at level fire.
    pub reaches_offline: bool,
    /// When this node got them.
    pub received: Option<Instant>,
    /// When their time to live ends.
    pub expires: Option<Instant>,
    /// The token for [`Session::confirm`], if their publisher waits for a confirmation.
    pub confirm: Option<u64>,
}

/// A message in the form of NATS, for a subscription that need not match its subject.
#[derive(Debug, Clone, Copy)]
pub struct Direct<'a> {
    /// The subscription's number.
    pub subscription: u32,
    /// Its subject.
    pub subject: &'a str,
    /// Its reply subject.
    pub reply: Option<&'a str>,
    /// A whole block of headers, or nothing.
    pub headers: &'a [u8],
    /// Its payload.
    pub payload: &'a [u8],
}

/// Something to send to a client.
#[derive(Debug, Clone, Copy)]
pub enum Item<'a> {
    /// Messages.
    Messages(Messages<'a>),
    /// A message of JetStream. Only NATS clients get these.
    Direct(Direct<'a>),
    /// Messages of a subscription were dropped at this point.
    Gap {
        /// The subscription's number.
        subscription: u32,
        /// How many, or [`UNCOUNTED`].
        missed: u64,
    },
    /// The token of a [`Session::barrier`].
    Barrier(u64),
    /// The result of messages with [`PublishOptions::report`]. Results go ahead of the messages queued for this client,
    /// and may arrive out of publish order.
    Published(&'a PublishResult),
    /// The node has ended a subscription, because the client's permissions changed.
    Ended {
        /// The subscription's number.
        subscription: u32,
        /// Why.
        reason: &'a Refusal,
    },
}

/// Translates between the bytes of one connection and its [`Session`].
///
/// Every method appends to `output`, which is written before anything that is still queued. An error closes the
/// connection after `output` is written. [`Refusal::Closed`] stands for a client's orderly goodbye.
pub trait Codec {
    /// Whether the client gets one copy of a message for each matching subscription. If so, every [`Messages`] names a
    /// single subscription, which keeps the output bounded.
    const COPY_PER_SUBSCRIPTION: bool = false;

    /// Whether the connection is closed when its queue overflows, because the client's library reports no other loss.
    const CLOSES_ON_OVERFLOW: bool = false;

    /// Handles the complete operations at the start of `input`, and returns their length. The rest is passed again
    /// with more input, so the codec must refuse an oversized operation as soon as its size is known.
    fn read(
        &mut self,
        input: &[u8],
        session: &mut impl Session,
        output: &mut BytesMut,
        now: Instant,
    ) -> Result<usize, Refusal>;

    /// Whether the last read has left complete operations for later, because they are expensive. If so, let other
    /// tasks run, and then pass the rest of the input again without waiting for more.
    fn is_paused(&self) -> bool {
        false
    }

    /// Whether the output must wait until the other nodes know the client's subscriptions. Ask after each read.
    fn awaits_realm(&self) -> bool {
        false
    }

    /// Ends that wait. Without `is_known`, a node may still not know them.
    fn realm_answered(&mut self, _is_known: bool) {}

    /// What must end before the output so far is written, if anything. It is cancel safe.
    fn before_output(&mut self) -> Option<Pin<Box<dyn Future<Output = ()> + Send + '_>>> {
        None
    }

    /// Encodes an item.
    fn write(&mut self, item: Item<'_>, session: &mut impl Session, output: &mut BytesMut, now: Instant);

    /// Writes some of the messages that the codec holds itself. Returns whether more wait only for room in `output`.
    fn write_held(&mut self, _session: &mut impl Session, _output: &mut BytesMut, _now: Instant) -> bool {
        false
    }

    /// The most messages that the next item may hold. At 0, messages stay in the queue.
    fn room(&self) -> usize {
        usize::MAX
    }

    /// When to call [`Codec::tick`].
    fn deadline(&self) -> Option<Instant>;

    /// Sends keep-alives and applies timeouts. May be called early.
    fn tick(&mut self, output: &mut BytesMut, now: Instant) -> Result<(), Refusal>;

    /// Notes that the node is not reading the client's input, so that the time until `now` is no silence of the client.
    fn excuse_silence(&mut self, _now: Instant) {}

    /// Schedules a notice that the node has begun to drain, if the protocol has one. May be called repeatedly.
    fn announce_drain(&mut self) {}

    /// Encodes the goodbye when the node closes the connection, for example to drain. Not called after an error of
    /// the codec itself.
    fn close(&mut self, reason: &Refusal, output: &mut BytesMut);
}
