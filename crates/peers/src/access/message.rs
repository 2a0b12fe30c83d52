//! The messages of the access channel. Each request is JSON, and gets one answer: `{"Ok":...}` or `{"Err":...}`.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sinew_access::Certificate;
use sinew_access::report::AccessError;

/// The name of the channel. Unlike other channels, it is open to peers that are not members.
pub(crate) const CHANNEL: &str = "access";

/// Starts each overlay message about the list. Membership messages start with their version, 1.
pub(crate) const OVERLAY_PREFIX: &[u8] = b"access ";

/// Time for one request or answer, which may contain the whole list.
pub(crate) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// A node shows its certificate. Answer: [`JoinAnswer`].
    Join(Introduction),
    /// A `request` of [`Spread`](sinew_access::Spread). Answer: its `update`.
    Sync(String),
    /// A new `access.sig`. Answer: whether to send the list. If so, the next message is the plain text of the list,
    /// and its answer says whether that list is now the current one.
    Offer(String),
    /// The proof that the receiver's key or invite is revoked. Answer: `null`.
    Revoked(String),
    /// Answer: the receiver's report and, with `all`, those of the other nodes.
    Report { detail: Detail, all: bool },
    /// Answer: the list with this `access.sig`, or `null`. With `all`, other nodes are asked too.
    Stored { head: String, all: bool },
    /// Answer: the audit log.
    Log,
}

/// What a report contains besides the node's status.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Detail {
    None,
    Denied,
    History,
    /// The connections that this unsigned list would close.
    DryRun(String),
}

/// What two nodes need from each other to connect over the overlay.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Introduction {
    pub(crate) certificate: Certificate,
    /// The sender's overlay addresses.
    pub(crate) mesh: Vec<String>,
    /// The dialer's `request`, or the `update` that answers it.
    pub(crate) sync: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum JoinAnswer {
    Admitted(Box<Introduction>),
    /// The proof that the dialer's key or invite is revoked.
    Revoked(String),
}

pub(crate) fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("these messages have no maps").into()
}

pub(crate) fn failed(error: impl Display) -> AccessError {
    AccessError::Failed(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_stable() {
        assert_eq!(encode(&Request::Offer("h".into())), r#"{"Offer":"h"}"#);
        assert_eq!(
            encode(&Request::Report { detail: Detail::Denied, all: true }),
            r#"{"Report":{"detail":"Denied","all":true}}"#
        );
        assert_eq!(encode(&Err::<(), _>(AccessError::NoList)), r#"{"Err":"NoList"}"#);
    }
}
