//! Replies that the node creates itself, and the texts that several of them share.

use std::time::Duration;

use sinew_wire::call::{Reply, Status};

/// The retry delay suggested to callers when the node itself is overloaded.
pub(crate) const BUSY_MS: u32 = 100;

/// The code of an `Overloaded` reply from a provider that is too busy to meet the call's deadline. Another provider
/// of the pool may still have time.
pub(crate) const MERELY_BUSY: u16 = 1;

pub(crate) const CONGESTED: &str = "the link to the provider is congested";
pub(crate) const FULL_OF_STREAMS: &str = "endless streams occupy all slots of the provider";
pub(crate) const OUT_OF_MEMORY: &str = "the node is at its memory budget";
pub(crate) const TABLE_FULL: &str = "the node is at its limit of open calls";

pub(crate) fn overloaded(retry_after_ms: u32, text: &str) -> Reply<'_> {
    Reply { retry_after_ms, ..Reply::failure(0, Status::Overloaded, text) }
}

/// The reply of a provider that cannot meet a call's deadline.
pub(crate) fn too_late(retry_after_ms: u32) -> Reply<'static> {
    Reply { code: MERELY_BUSY, ..overloaded(retry_after_ms, "the provider is too busy to meet the deadline") }
}

/// Whether this is a [`Status::NotSent`] reply with this code of [`sinew_wire::call::not_sent`].
pub(crate) fn is_not_sent(reply: &Reply<'_>, code: u16) -> bool {
    reply.status == Status::NotSent && reply.code == code
}

/// The reply to a call that was executed, and whose answer has no form that its caller reads. The SDKs report an answer
/// that is too large as an application error too, because callers of every release read that as "executed".
pub(crate) fn not_acceptable(text: &str) -> Reply<'_> {
    Reply { code: 406, ..Reply::failure(0, Status::Application, text) }
}

/// Why arrays have not reached the `reader` of a call.
pub(crate) fn unconverted_text(reader: &str, error: impl std::fmt::Display) -> String {
    format!("the {reader} reads arrays only as JSON, but {error}")
}

/// A time as the frames carry it.
pub(crate) fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

/// `body` comes from [`sinew_wire::call::refused_body`].
pub(crate) fn refused(body: &[u8]) -> Reply<'_> {
    Reply { body, ..Reply::failure(0, Status::Refused, "") }
}
