//! The names in requests and replies that nodes and the SDK share.

use sinew_wire::PeerId;

/// A message on `_R.NODE.address` is delivered on `address`, and reaches that node even if it has announced no interest.
pub const ROUTE_PREFIX: &str = "_R.";

/// The start of the SDK's inboxes. For its clients, other names under `_INBOX.` are ordinary topics.
pub const SDK_INBOX: &str = "_INBOX.$";

/// The header with the text of a service's error.
pub const SERVICE_ERROR: &str = "Nats-Service-Error";

/// The header with the code of a service's error.
pub const SERVICE_ERROR_CODE: &str = "Nats-Service-Error-Code";

/// The short form of a node's id in a reply address.
pub const fn node_tag(node: PeerId) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = *node.public_key();
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

/// The prefix `_R.NODE.` that routes a reply to this node.
pub fn route_to(node: PeerId) -> String {
    format!("{ROUTE_PREFIX}{:016x}.", node_tag(node))
}
