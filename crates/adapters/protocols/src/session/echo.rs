//! Keeps a persistent client's own messages from its No Local subscriptions, whichever connection has published them.
//!
//! Routing leaves out only the messages of the session itself. But another copy of the session may be running on another
//! node, and would bring the client's messages back when the two copies merge.

use sinew_pubsub::Origin;
use sinew_wire::PeerId;

/// The upper 28 bits of an instance name the client. The others stay random, because each copy numbers its messages anew.
const MARK: u64 = u64::MAX << 36;

/// A new instance for a copy of the session that has this lasting id.
pub(super) fn marked_instance(lasting_id: PeerId) -> u64 {
    client_bits(lasting_id) | (rand::random::<u64>() & !MARK)
}

/// What streams record with the messages of the session that has this lasting id. It must never change, and is never 0.
pub(crate) fn stored_mark(lasting_id: PeerId) -> u32 {
    (client_bits(lasting_id) >> MARK.trailing_zeros()) as u32 + 1
}

fn client_bits(lasting_id: PeerId) -> u64 {
    let start = lasting_id.public_key().first_chunk().copied().unwrap_or_default();
    u64::from_be_bytes(start) & MARK
}

/// Whether `other` is the origin of another copy of the session whose marked origin is `own`.
#[inline]
pub(super) fn is_other_copy(own: &Origin, other: &Origin) -> bool {
    other.instance & MARK == own.instance & MARK && other.instance != own.instance && other.peer == own.peer
}
