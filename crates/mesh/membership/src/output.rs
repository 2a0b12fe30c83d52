//! The messages, requests and events that a membership produces.

use std::sync::Arc;

use bytes::Bytes;
use sinew_wire::PeerId;

use crate::{Key, Record, Value};

/// Something to do, from [`crate::Membership::poll_output`].
#[derive(Debug, Clone, PartialEq)]
pub enum Output {
    /// Send this message. It may be lost.
    Send {
        /// The recipient.
        to: PeerId,
        /// At most [`crate::MAX_MESSAGE`] bytes.
        message: Bytes,
    },
    /// Send this request, and pass its response or failure to [`crate::Membership::handle_response`].
    Request {
        /// The id to pass back with the response.
        id: u64,
        /// The recipient.
        to: PeerId,
        /// At most [`crate::MAX_REQUEST`] bytes.
        body: Bytes,
    },
    /// Something happened.
    Event(Event),
}

/// A change in the realm. Apply the events of each peer in order.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// A node has joined. Its published state follows as [`Event::Changed`].
    Up(Arc<Record>),
    /// The record of a live member has changed.
    Updated(Arc<Record>),
    /// A member is down, and all its published state is void. No [`Event::Changed`] follows for the individual keys.
    ///
    /// A member that [failed](DownReason::Failed) may still be running: [`Event::Back`] or [`Event::Forgotten`]
    /// follows.
    Down {
        /// The member.
        peer: PeerId,
        /// Why it is down.
        reason: DownReason,
    },
    /// A failed member is reachable again and has not restarted. Its last published state is valid again, and any later
    /// changes follow.
    Back(Arc<Record>),
    /// A failed member will not return with its old state: it has restarted, has left, or was silent for too long.
    Forgotten {
        /// The member.
        peer: PeerId,
    },
    /// A live member has changed or removed a key.
    Changed {
        /// The member.
        peer: PeerId,
        /// The changed key.
        key: Key,
        /// The new value, or `None` if the key was removed.
        value: Option<Value>,
        /// The version of the member's state after this change.
        version: u64,
    },
    /// A node of the realm is running, but is no member, because it is [too old](sinew_wire::TooOld). Repeated every 10 s
    /// at most, while there are signs that it is running.
    TooOld {
        /// Its record.
        record: Arc<Record>,
        /// Whether this is the first event about this incarnation.
        is_new: bool,
    },
    /// The answer to [`crate::Membership::settle`].
    Settled {
        /// The caller's token.
        token: u64,
        /// Members that are up.
        nodes: u32,
        /// How many of them have not confirmed the state.
        missing: u32,
    },
}

/// Why a member went down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DownReason {
    /// It does not answer.
    Failed,
    /// It said goodbye.
    Left,
    /// It has restarted. [`Event::Up`] follows.
    Restarted,
    /// The [filter](crate::RecordFilter) no longer admits it, or it has restarted with a release that is too old.
    Expelled,
}
