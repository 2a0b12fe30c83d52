//! The frames of remote calls.
//!
//! ```text
//! Request  1 u8 | flags u8 | strategy u8 | priority u8 | call u64 | target u64 | caller [u8; 32] | deadline_ms u32 |
//!          window u32 | answers u16 | name_len u16 | key_len u16 | headers_len u16 | name | key | headers | body
//! Reply    2 u8 | status u8 | code u16 | call u64 | load u32 | retry_after_ms u32 | health u8 | answerer_len u8 |
//!          headers_len u16 | answerer | headers | body
//! Data     3 u8 | flags u8 | reserved u16 = 0 | call u64 | body
//! Credit   4 u8 | flags u8 | reserved u16 = 0 | call u64 | bytes u32
//! Cancel   5 u8 | reserved u8 = 0 | reserved u16 = 0 | call u64
//! ```
//!
//! Each hop of a call uses the same frames: caller to its node, node to node, and node to provider. On each link, the
//! sender of the request chooses the call's number. A request opens the call, and a reply or cancel closes it. Frames
//! that arrive for a closed call are ignored.
//!
//! Content that does not fit into one frame travels in data frames, limited by credit. They follow a request with
//! [`Flags::MORE`], or precede the reply. By default they form one body, together with the body of that request or
//! reply. With [`Flags::ITEMS_IN`] or [`Flags::ITEMS_OUT`] they form a stream, in which [`DataFlags::END_ITEM`] ends
//! each item.
//!
//! An [endless](Request::is_endless) stream has a deadline only until its provider answers [`DataFlags::ACCEPTED`]. The
//! caller sends no data before that.
//!
//! Nodes, and clients with [`crate::Features::REPORTS`], also exchange a sixth frame, the [`Notice`], and can
//! [send a large argument again](DataFlags::AGAIN). A seventh frame, [`Answering`], names the provider of a stream.

mod answerer;
mod gathered;
mod missing;
mod notice;

use bytes::{BufMut, BytesMut};

use crate::bits::flags;
use crate::cursor::Cursor;
use crate::{
    DecodeError, FrameHeader, FrameKind, HEADER_LEN, Headers, MAX_SERVICE, Mark, PeerId, ProviderHealth, Refusal, codec,
};

pub use answerer::{AnsweredBy, Answerer, Answering};
pub use gathered::GatheredItem;
pub use missing::MissingNodes;
pub use notice::Notice;

/// The field name for errors about flags.
const FLAGS: &str = "call flags";

/// Bytes of the fixed part of a request.
pub const REQUEST_LEN: usize = 68;

/// Bytes of the fixed part of a reply.
pub const REPLY_LEN: usize = 24;

/// Bytes of the fixed part of a data frame.
pub const DATA_LEN: usize = 12;

/// Longest key of a sticky call, in bytes.
pub const MAX_KEY: usize = 256;

/// Body bytes of one frame that every peer accepts. Receivers enforce only [`crate::FrameLimits::call`].
pub const MAX_CHUNK: usize = 64 << 10;

/// Maximum body bytes of a data frame between nodes with [`crate::Features::RELEASE_0_3_0`], and from or to a client with
/// [`crate::Features::LARGE_PARTS`]. A node splits such a frame for any other peer, and for a thin link.
pub const MAX_LARGE_CHUNK: usize = 512 << 10;

/// Bytes of data frames that a caller may send before the first credit.
pub const INITIAL_WINDOW: u32 = 64 << 10;

/// The value of [`Request::answers`] that asks for a stream without a deadline.
pub const ENDLESS: u16 = u16::MAX;

/// The [codes](Reply::code) of [`Status::NotSent`]. The code is 0 if none of them applies.
pub mod not_sent {
    /// The call had been in the queue of a provider.
    pub const WAS_QUEUED: u16 = 1;
    /// The provider or its node has returned a waiting call, so that another provider can start it. This is no failure.
    pub const RETURNED: u16 = 2;
    /// The provider has declined the call, for the reason in the body. This counts as a failure of the provider.
    pub const DECLINED: u16 = 3;
}

flags! {
    /// The flags of a request.
    pub struct Flags {
        /// Data frames of the caller follow.
        MORE = 0,
        /// The caller sends a stream of items; the request's own body is empty. With [`Flags::MORE`].
        ITEMS_IN = 1,
        /// The caller expects a stream of items.
        ITEMS_OUT = 2,
        /// Executing the call twice is harmless, so it may be retried when its outcome is unknown.
        IDEMPOTENT = 3,
        /// Also send the call to a second provider if the first is slow. Requires an idempotent call or procedure.
        HEDGE = 4,
        /// Not to be answered from a cache.
        FRESH = 5,
        /// Only the instance [`Request::target`] of the client [`Request::key`] may get the call. From a client to a
        /// node with [`crate::Features::LASTING_CALLS`].
        INSTANCE = 6,
        /// Between nodes, where the same bit has this meaning: the call takes up a [`Notice::Offer`].
        OFFERED = 6,
        /// The sender can send the whole call again. A client sets it if it will [repeat](DataFlags::AGAIN) the data
        /// frames of its argument. Only to a node, or to a provider that has
        /// sent [`Notice::Held`]. That provider may [return](not_sent::RETURNED) such a call.
        MOVABLE = 7,
    }
}

flags! {
    /// Properties of a data or credit frame.
    pub struct DataFlags {
        /// The sender of this frame has opened the call.
        CALLER = 0,
        /// An item ends here.
        END_ITEM = 1,
        /// The caller sends no more data frames. Only with [`DataFlags::CALLER`]: a provider ends with its reply.
        END = 2,
        /// The provider has started an [endless](Request::is_endless) stream. Its deadline no longer applies.
        ACCEPTED = 3,
        /// On an empty frame from the node: send the data frames of a [movable](Flags::MOVABLE) argument again, from
        /// the first one, with a credit of [`INITIAL_WINDOW`]. The client answers each such frame with an empty frame
        /// that has this flag and [`DataFlags::CALLER`]. The node ignores the data that arrives before that answer.
        AGAIN = 4,
        /// The lowest of the three bits of the [mark](DataFlags::mark).
        MARK_0 = 5,
        /// The second bit of the mark.
        MARK_1 = 6,
        /// The third bit of the mark.
        MARK_2 = 7,
    }
}

impl DataFlags {
    const MARK_SHIFT: u32 = Self::MARK_0.0.trailing_zeros();

    /// The mark of the item that ends here. Only peers with [`crate::Features::RELEASE_0_2_0`] may get one.
    ///
    /// [`Mark::Arrays`] is on each part of its item, and of its result.
    pub fn mark(self) -> Option<Mark> {
        Mark::numbered(self.0 >> Self::MARK_SHIFT)
    }

    /// These flags with another mark.
    #[must_use]
    pub fn marked(self, mark: Option<Mark>) -> Self {
        Self(self.0 & (Self::MARK_0.0 - 1) | mark.map_or(0, |mark| (mark as u8) << Self::MARK_SHIFT))
    }

    /// The flags for each piece but the last, if a frame with these flags is split.
    #[must_use]
    pub fn unfinished(self) -> Self {
        self.without(Self::END_ITEM).without(Self::END)
    }

    /// These flags as a peer with these features may get them.
    #[must_use]
    pub fn for_peer(self, features: crate::Features) -> Self {
        if features.contains(crate::Features::RELEASE_0_2_0) { self } else { self.marked(None) }
    }
}

impl From<DataFlags> for u8 {
    fn from(flags: DataFlags) -> Self {
        flags.0
    }
}

/// Every bit has a meaning.
impl From<u8> for DataFlags {
    fn from(byte: u8) -> Self {
        Self(byte)
    }
}

/// How the caller's node chooses among providers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[repr(u8)]
pub enum Strategy {
    /// The better of two random providers, by latency and load. Prefers those on the caller's node unless they are
    /// overloaded.
    #[default]
    Balanced = 0,
    /// The one that answers fastest.
    Fastest = 1,
    /// Each provider in turn.
    RoundRobin = 2,
    /// The same provider for the same key, for as long as it is available.
    Sticky = 3,
    /// Every provider. Each answer arrives as a [`GatheredItem`].
    All = 4,
}

impl Strategy {
    /// All of them, in the order of their numbers.
    pub const ALL: [Self; 5] = [Self::Balanced, Self::Fastest, Self::RoundRobin, Self::Sticky, Self::All];
}

impl TryFrom<u8> for Strategy {
    type Error = DecodeError;

    fn try_from(byte: u8) -> Result<Self, DecodeError> {
        Self::ALL.get(usize::from(byte)).copied().ok_or(const { DecodeError::invalid("call strategy", "is unknown") })
    }
}

/// A call that the provider's SDK answers itself, at once and without the handler. It must name its
/// [instance](Flags::INSTANCE), and only peers with [`crate::Features::RELEASE_0_2_0`] may get one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Inquiry {
    /// Asks for the instance's host, health and schema, as JSON.
    Describe = 1,
    /// Changes the instance's [weight](crate::rollout) to the decimal number in the body.
    SetWeight = 2,
}

impl Inquiry {
    /// Where it is in the byte of the strategy.
    const SHIFT: u32 = 5;
    const MASK: u8 = 0b11 << Self::SHIFT;

    const fn decode(routing: u8) -> Result<Option<Self>, DecodeError> {
        match (routing & Self::MASK) >> Self::SHIFT {
            0 => Ok(None),
            1 => Ok(Some(Self::Describe)),
            2 => Ok(Some(Self::SetWeight)),
            _ => Err(DecodeError::invalid("call inquiry", "is unknown")),
        }
    }
}

/// How a call ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Status {
    /// Executed; the body is the result.
    Ok = 0,
    /// Executed, and the procedure returned an error. The application defines the code and the body.
    Application = 1,
    /// Not executed: there is no provider.
    NoProvider = 2,
    /// Not executed: the node knows no provider, and is cut off from the other nodes that might.
    NoPeers = 3,
    /// Not executed: it reached no provider, and the body says why. The code is one of [`not_sent`].
    NotSent = 4,
    /// Possibly executed: the provider or the link to it was lost before the reply.
    Unknown = 5,
    /// Not executed: the providers are overloaded. Retry after [`Reply::retry_after_ms`].
    Overloaded = 6,
    /// The deadline passed. Code 0 means not executed, and code 1 possibly executed.
    TimedOut = 7,
    /// The caller has cancelled it. It may have been executed.
    Cancelled = 8,
    /// The procedure has panicked: executed in part.
    Panicked = 9,
    /// Not executed: refused. The body is a [`Refusal`]: [`Reply::refusal`].
    Refused = 10,
}

impl Status {
    /// All of them, in the order of their numbers.
    pub const ALL: [Self; 11] = [
        Self::Ok,
        Self::Application,
        Self::NoProvider,
        Self::NoPeers,
        Self::NotSent,
        Self::Unknown,
        Self::Overloaded,
        Self::TimedOut,
        Self::Cancelled,
        Self::Panicked,
        Self::Refused,
    ];

    /// The name used in metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Application => "application",
            Self::NoProvider => "no_provider",
            Self::NoPeers => "no_peers",
            Self::NotSent => "not_sent",
            Self::Unknown => "unknown",
            Self::Overloaded => "overloaded",
            Self::TimedOut => "timed_out",
            Self::Cancelled => "cancelled",
            Self::Panicked => "panicked",
            Self::Refused => "refused",
        }
    }
}

impl TryFrom<u8> for Status {
    type Error = DecodeError;

    fn try_from(byte: u8) -> Result<Self, DecodeError> {
        let status = Self::ALL.into_iter().find(|status| *status as u8 == byte);
        status.ok_or_else(|| DecodeError::invalid("call status", "is unknown"))
    }
}

/// Opens a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request<'a> {
    /// The call's number on this link, unique among the sender's open calls.
    pub call: u64,
    /// Properties.
    pub flags: Flags,
    /// How to choose a provider. Only the caller's node uses it.
    pub strategy: Strategy,
    /// The caller may not see the text of an unexpected failure, because the realm has an access list or the call has
    /// crossed an uplink. A node sends this only to peers with [`crate::Features::RELEASE_0_2_0`].
    pub hides_failures: bool,
    /// Set if the call is not for the handler.
    pub inquiry: Option<Inquiry>,
    /// Under overload, calls with a lower priority are dropped first.
    pub priority: u8,
    /// From a client: 0, but see [`Flags::INSTANCE`]. Between nodes: the receiving node's id of the instance. To a
    /// provider: its lease number.
    pub target: u64,
    /// The caller. A client sends its own id, or zeros with the same meaning.
    pub caller: PeerId,
    /// Time that is left, in milliseconds; 0 for the node's default.
    pub deadline_ms: u32,
    /// The initial credit for data frames towards the caller, in bytes.
    pub window: u32,
    /// With [`Strategy::All`]: stop after this many answers, or wait for all if 0. Otherwise see [`ENDLESS`].
    /// Between nodes, any other value but 0 is a hash of the call's sticky key.
    pub answers: u16,
    /// The procedure, not yet validated as a name.
    pub name: &'a str,
    /// From a client, with [`Strategy::Sticky`]: calls of the same key go to the same provider.
    ///
    /// From a node: the name of the caller's login, if it is known. No release passes a client's key on, so no client
    /// can choose that name.
    pub key: &'a [u8],
    /// Headers.
    pub headers: Headers<'a>,
    /// The argument, or the first part of it.
    pub body: &'a [u8],
}

/// Closes a call from the provider's side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reply<'a> {
    /// Number of the call on this link.
    pub call: u64,
    /// How it ended.
    pub status: Status,
    /// The application's error code, or a detail defined by the [`Status`].
    pub code: u16,
    /// The instance's running and queued calls, which the caller's node uses for load balancing.
    pub load: u32,
    /// With [`Status::Overloaded`]: when to try again, in milliseconds.
    pub retry_after_ms: u32,
    /// The health that the instance reports.
    pub health: ProviderHealth,
    /// Who has answered. Only the caller's node sets it, for a client with [`crate::Features::RELEASE_0_3_0`].
    pub answerer: Answerer<'a>,
    /// Headers.
    pub headers: Headers<'a>,
    /// The result, or its last part. After a failure, an error text unless the [`Status`] defines another content.
    pub body: &'a [u8],
}

/// The next part of a body or stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Data<'a> {
    /// Number of the call on this link.
    pub call: u64,
    /// Properties.
    pub flags: DataFlags,
    /// The bytes.
    pub body: &'a [u8],
}

/// Any frame of a call except a [`Notice`] and [`Answering`], which have decoders of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallFrame<'a> {
    /// Opens a call.
    Request(Request<'a>),
    /// Closes a call.
    Reply(Reply<'a>),
    /// The next part of a body or stream.
    Data(Data<'a>),
    /// Allows the receiver of this frame to send more data.
    Credit {
        /// Number of the call on this link.
        call: u64,
        /// The sender of this frame has opened the call.
        caller: bool,
        /// Additional body bytes allowed.
        bytes: u32,
    },
    /// The caller does not want the answer any more.
    Cancel {
        /// Number of the call on this link.
        call: u64,
    },
}

const REQUEST: u8 = 1;
const REPLY: u8 = 2;
const DATA: u8 = 3;
const CREDIT: u8 = 4;
const CANCEL: u8 = 5;

/// [`Request::hides_failures`] is in the byte of the strategy, because the byte of the flags is full.
const HIDES_FAILURES: u8 = 1 << 7;

/// Maximum bytes before the body of a call frame, excluding headers.
pub(crate) const MAX_HEAD: usize = REQUEST_LEN + MAX_SERVICE + MAX_KEY;

impl<'a> CallFrame<'a> {
    /// Decodes the body of a call frame. The body's size was limited by [`FrameHeader::decode`]; nothing is allocated.
    pub fn decode(body: &'a [u8]) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(body, "call frame");
        match cursor.u8()? {
            REQUEST => Request::decode(cursor).map(Self::Request),
            REPLY => Reply::decode(cursor).map(Self::Reply),
            DATA => Data::decode(cursor).map(Self::Data),
            CREDIT => {
                let flags = cursor.u8()?;
                reserved(flags & !DataFlags::CALLER.0 == 0 && cursor.u16()? == 0)?;
                let (call, bytes) = (cursor.u64()?, cursor.u32()?);
                ended(cursor)?;
                Ok(Self::Credit { call, caller: flags == DataFlags::CALLER.0, bytes })
            }
            CANCEL => {
                reserved(cursor.u8()? == 0 && cursor.u16()? == 0)?;
                let call = cursor.u64()?;
                ended(cursor)?;
                Ok(Self::Cancel { call })
            }
            _ => Err(DecodeError::invalid("call frame", "is of an unknown kind")),
        }
    }

    /// Number of the call on this link.
    pub const fn call(&self) -> u64 {
        match self {
            Self::Request(Request { call, .. })
            | Self::Reply(Reply { call, .. })
            | Self::Data(Data { call, .. })
            | Self::Credit { call, .. }
            | Self::Cancel { call } => *call,
        }
    }

    /// Appends the whole frame to `out`, body included.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Request(request) => request.encode(out),
            Self::Reply(reply) => reply.encode(out),
            Self::Data(data) => data.encode(out),
            Self::Credit { call, caller, bytes } => encode_credit(*call, *caller, *bytes, out),
            Self::Cancel { call } => encode_cancel(*call, out),
        }
    }
}

impl<'a> Request<'a> {
    fn decode(mut cursor: Cursor<'a>) -> Result<Self, DecodeError> {
        let flags = Flags::decode(cursor.u8()?, FLAGS)?;
        let routing = cursor.u8()?;
        let strategy = Strategy::try_from(routing & !(HIDES_FAILURES | Inquiry::MASK))?;
        let priority = cursor.u8()?;
        let call = cursor.u64()?;
        let target = cursor.u64()?;
        let caller = PeerId::from_public_key(cursor.array()?);
        let deadline_ms = cursor.u32()?;
        let window = cursor.u32()?;
        let answers = cursor.u16()?;
        let (name_len, key_len, headers_len) = (cursor.u16()?, cursor.u16()?, cursor.u16()?);
        bounded("procedure name", name_len, MAX_SERVICE)?;
        bounded("call key", key_len, MAX_KEY)?;
        let name = cursor.str(name_len.into(), "procedure name")?;
        let key = cursor.bytes(key_len.into(), "call key")?;
        let headers = Headers::decode_within(cursor.bytes(headers_len.into(), "headers")?, crate::MAX_SMALL_HEADERS)?;
        let body = cursor.rest();
        if flags.contains(Flags::ITEMS_IN) && (!flags.contains(Flags::MORE) || !body.is_empty()) {
            return Err(DecodeError::invalid(FLAGS, "ITEMS_IN requires MORE and an empty body"));
        }
        Ok(Self {
            call,
            flags,
            strategy,
            hides_failures: routing & HIDES_FAILURES != 0,
            inquiry: Inquiry::decode(routing)?,
            priority,
            target,
            caller,
            deadline_ms,
            window,
            answers,
            name,
            key,
            headers,
            body,
        })
    }

    /// Whether the caller asks for a stream without a deadline.
    pub fn is_endless(&self) -> bool {
        self.answers == ENDLESS
            && self.strategy != Strategy::All
            && (self.flags.contains(Flags::ITEMS_IN) || self.flags.contains(Flags::ITEMS_OUT))
    }

    /// Bytes of data frames that the caller may send before the first credit.
    pub fn initial_credit(&self) -> u32 {
        if self.is_endless() { self.window.min(INITIAL_WINDOW) } else { INITIAL_WINDOW }
    }

    /// Sets the parent span in the trace context of `frame`, which must be a copy of this request's frame body. Does
    /// nothing if the request has no trace context.
    pub fn set_parent(&self, frame: &mut Vec<u8>, span: [u8; 8]) {
        let headers_at = REQUEST_LEN + self.name.len() + self.key.len();
        let len = crate::trace::set_parent(&self.headers, frame, headers_at, span);
        if let Some(headers_len) = frame.get_mut(REQUEST_LEN - 2..REQUEST_LEN) {
            headers_len.copy_from_slice(&(len as u16).to_le_bytes());
        }
    }

    /// Appends everything except the body, which has `body` bytes. The caller sends the body separately to avoid a
    /// copy.
    pub fn encode_head(&self, body: usize, out: &mut BytesMut) {
        let headers = self.headers.as_bytes();
        debug_assert!(self.name.len() <= MAX_SERVICE && self.key.len() <= MAX_KEY, "checked before");
        let head = REQUEST_LEN + self.name.len() + self.key.len() + headers.len();
        out.reserve(HEADER_LEN + head);
        FrameHeader { kind: FrameKind::Call, len: head + body }.encode(out);
        put_fixed::<REQUEST_LEN>(out, |mut fixed| {
            fixed.put_u8(REQUEST);
            fixed.put_u8(self.flags.0);
            let inquiry = self.inquiry.map_or(0, |inquiry| (inquiry as u8) << Inquiry::SHIFT);
            fixed.put_u8(self.strategy as u8 | inquiry | if self.hides_failures { HIDES_FAILURES } else { 0 });
            fixed.put_u8(self.priority);
            fixed.put_u64_le(self.call);
            fixed.put_u64_le(self.target);
            fixed.put_slice(self.caller.public_key());
            fixed.put_u32_le(self.deadline_ms);
            fixed.put_u32_le(self.window);
            fixed.put_u16_le(self.answers);
            fixed.put_u16_le(self.name.len() as u16);
            fixed.put_u16_le(self.key.len() as u16);
            fixed.put_u16_le(headers.len() as u16);
        });
        out.extend_from_slice(self.name.as_bytes());
        out.extend_from_slice(self.key);
        out.extend_from_slice(headers);
    }

    /// Appends the whole frame to `out`, body included.
    pub fn encode(&self, out: &mut BytesMut) {
        self.encode_head(self.body.len(), out);
        out.put_slice(self.body);
    }
}

impl<'a> Reply<'a> {
    fn decode(mut cursor: Cursor<'a>) -> Result<Self, DecodeError> {
        let status = Status::try_from(cursor.u8()?)?;
        let code = cursor.u16()?;
        let call = cursor.u64()?;
        let load = cursor.u32()?;
        let retry_after_ms = cursor.u32()?;
        let health = ProviderHealth::try_from(cursor.u8()?)?;
        let (answerer_len, headers_len) = (cursor.u8()?, cursor.u16()?);
        let answerer = Answerer::take(&mut cursor, answerer_len)?;
        let headers = Headers::decode_within(cursor.bytes(headers_len.into(), "headers")?, crate::MAX_SMALL_HEADERS)?;
        Ok(Self { call, status, code, load, retry_after_ms, health, answerer, headers, body: cursor.rest() })
    }

    /// A reply with only a status and an error text.
    pub fn failure(call: u64, status: Status, text: &'a str) -> Self {
        Self {
            call,
            status,
            code: 0,
            load: 0,
            retry_after_ms: 0,
            health: ProviderHealth::Good,
            answerer: Answerer::default(),
            headers: Headers::default(),
            body: text.as_bytes(),
        }
    }

    /// Decodes the body of a reply with [`Status::Refused`].
    pub fn refusal(&self) -> Result<Refusal, DecodeError> {
        codec::decode(self.body)
    }

    /// Appends everything except the body, which has `body` bytes. The caller sends the body separately to avoid a
    /// copy.
    pub fn encode_head(&self, body: usize, out: &mut BytesMut) {
        let (answerer, headers) = (self.answerer.as_bytes(), self.headers.as_bytes());
        let head = REPLY_LEN + answerer.len() + headers.len();
        out.reserve(HEADER_LEN + head);
        FrameHeader { kind: FrameKind::Call, len: head + body }.encode(out);
        put_fixed::<REPLY_LEN>(out, |mut fixed| {
            fixed.put_u8(REPLY);
            fixed.put_u8(self.status as u8);
            fixed.put_u16_le(self.code);
            fixed.put_u64_le(self.call);
            fixed.put_u32_le(self.load);
            fixed.put_u32_le(self.retry_after_ms);
            fixed.put_u8(self.health as u8);
            fixed.put_u8(answerer.len() as u8);
            fixed.put_u16_le(headers.len() as u16);
        });
        out.extend_from_slice(answerer);
        out.extend_from_slice(headers);
    }

    /// Appends the whole frame to `out`, body included.
    pub fn encode(&self, out: &mut BytesMut) {
        self.encode_head(self.body.len(), out);
        out.put_slice(self.body);
    }
}

/// The body of a reply of [`Status::Refused`].
pub fn refused_body(refusal: &Refusal) -> Vec<u8> {
    codec::encode(refusal)
}

impl<'a> Data<'a> {
    fn decode(mut cursor: Cursor<'a>) -> Result<Self, DecodeError> {
        let flags = DataFlags::decode(cursor.u8()?, FLAGS)?;
        reserved(cursor.u16()? == 0)?;
        if flags.contains(DataFlags::END) && !flags.contains(DataFlags::CALLER) {
            return Err(DecodeError::invalid(FLAGS, "END requires CALLER"));
        }
        if flags.contains(DataFlags::ACCEPTED) && flags != DataFlags::ACCEPTED {
            return Err(DecodeError::invalid(FLAGS, "ACCEPTED stands alone"));
        }

        let call = cursor.u64()?;
        let body = cursor.rest();
        if flags.contains(DataFlags::AGAIN)
            && (flags.without(DataFlags::CALLER) != DataFlags::AGAIN || !body.is_empty())
        {
            return Err(DecodeError::invalid(FLAGS, "AGAIN requires an empty frame that ends nothing"));
        }
        Ok(Self { call, flags, body })
    }

    /// Appends frame header and data header to `out`, for a body of `body` bytes that the caller appends.
    pub fn encode_head(&self, body: usize, out: &mut BytesMut) {
        encode_short_head(DATA, self.flags.0, self.call, body, out);
    }

    /// Appends the whole frame to `out`, body included.
    pub fn encode(&self, out: &mut BytesMut) {
        self.encode_head(self.body.len(), out);
        out.put_slice(self.body);
    }
}

/// Appends the `LEN` bytes that `write` puts into a slice. There each field is one store, while `BytesMut` makes two
/// function calls for it.
#[inline]
fn put_fixed<const LEN: usize>(out: &mut BytesMut, write: impl FnOnce(&mut [u8])) {
    let mut fixed = [0; LEN];
    write(&mut fixed);
    out.extend_from_slice(&fixed);
}

/// Appends the start that data, credit and cancel frames share. `rest` is the number of bytes that follow it.
fn encode_short_head(kind: u8, flags: u8, call: u64, rest: usize, out: &mut BytesMut) {
    out.reserve(HEADER_LEN + DATA_LEN);
    FrameHeader { kind: FrameKind::Call, len: DATA_LEN + rest }.encode(out);
    out.put_slice(&[kind, flags, 0, 0]);
    out.put_u64_le(call);
}

/// Appends a whole credit frame to `out`. `caller`: the sender of the frame has opened the call.
pub fn encode_credit(call: u64, caller: bool, bytes: u32, out: &mut BytesMut) {
    encode_short_head(CREDIT, if caller { DataFlags::CALLER.0 } else { 0 }, call, 4, out);
    out.put_u32_le(bytes);
}

/// Appends a whole cancel frame to `out`.
pub fn encode_cancel(call: u64, out: &mut BytesMut) {
    encode_short_head(CANCEL, 0, call, 0, out);
}

const fn reserved(are_zero: bool) -> Result<(), DecodeError> {
    if are_zero { Ok(()) } else { Err(DecodeError::invalid("reserved bits of a call frame", "must be zero")) }
}

fn bounded(field: &'static str, len: u16, allowed: usize) -> Result<(), DecodeError> {
    let actual = usize::from(len);
    if actual > allowed { Err(DecodeError::TooLong { field, actual, allowed }) } else { Ok(()) }
}

fn ended(cursor: Cursor<'_>) -> Result<(), DecodeError> {
    match cursor.rest().len() {
        0 => Ok(()),
        rest => Err(DecodeError::Trailing(rest)),
    }
}
