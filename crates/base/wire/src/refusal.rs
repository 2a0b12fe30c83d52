use serde::{Deserialize, Serialize, Serializer};

use crate::{DecodeError, Limit, MAX_TEXT};

/// The advice for an argument or a result that is too large.
#[doc(hidden)]
pub const USE_AN_OBJECT: &str = "store larger data as an object and pass its name";

/// Why a node refuses a request or ends a link. Travels in control frames.
///
/// Texts often quote the peer's input. They are truncated to [`MAX_TEXT`] bytes when sent, so that they fit a control
/// frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// A limit of the node was reached.
    #[error("{}", reached(*.limit, *.allowed))]
    Limit {
        /// Which limit.
        limit: Limit,
        /// Its value. Durations are in milliseconds.
        allowed: u64,
    },
    /// The peer broke the protocol; the text says how.
    #[error("protocol violation: {0}")]
    Protocol(#[serde(serialize_with = "short")] String),
    /// No version that both sides speak.
    #[error("no common protocol version: the node speaks {node}")]
    Version {
        /// The node's version.
        node: u16,
    },
    /// The node serves another realm.
    #[error("this node serves another realm than {0:?}")]
    Realm(#[serde(serialize_with = "short")] String),
    /// A topic or pattern is not valid; the text names the position and the rule.
    #[error("{0}")]
    InvalidName(#[serde(serialize_with = "short")] String),
    /// The name is reserved for the system.
    #[error("names that start with $ are reserved for the system")]
    Reserved,
    /// The request names a subscription that does not exist, or one that exists already.
    #[error("subscription {0}: {1}")]
    Subscription(u32, #[serde(serialize_with = "short")] String),
    /// Not permitted.
    #[error("denied: {0}")]
    Denied(#[serde(serialize_with = "short")] String),
    /// The node is draining; connect to another one or later.
    #[error("the node is shutting down")]
    Draining,
    /// The peer was silent for this many milliseconds.
    #[error("nothing received for {0} ms")]
    Idle(u64),
    /// The link was closed because its owner asked for it.
    #[error("closed by the application")]
    Closed,
    /// The request names a lease that does not exist or has ended, or one that exists already.
    #[error("lease {0}: {1}")]
    Lease(u32, #[serde(serialize_with = "short")] String),
    /// This node has a newer link to the peer, which takes the place of this one.
    #[error("replaced by another link")]
    Replaced,
    /// The node does not serve this kind of request.
    // A refusal by access control carries its own label.
    #[error("{}{}", if self.is_not_admitted() { "" } else { "not available: " }, .0)]
    Unavailable(#[serde(serialize_with = "short")] String),
}

/// The refusal to send for a frame that cannot be decoded.
impl From<DecodeError> for Refusal {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::TooLarge { limit, allowed, .. } => Self::Limit { limit, allowed },
            other => Self::Protocol(other.to_string()),
        }
    }
}

/// The lease limit needs its own text, because the requested time may be either too short or too long.
fn reached(limit: Limit, allowed: u64) -> String {
    let value = limit.with_unit(allowed);
    match limit {
        Limit::LeaseTtl => format!("limit {limit} passed: the nearest time to live that the node grants is {value}"),
        Limit::Watches => format!(
            "too many views or watches: the limit is {value}, and is fixed ({limit} is no setting); close some, or use \
             a wider prefix or pattern"
        ),
        Limit::CallDeadline => {
            format!("limit {limit} reached: at most {value}; a stream that must last longer can be endless")
        }
        Limit::CallBytes => format!("limit {limit} reached: at most {value}; {USE_AN_OBJECT}"),
        _ => format!("limit {limit} reached: at most {value}"),
    }
}

/// Writes at most [`MAX_TEXT`] bytes of a text.
fn short<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
    let mut end = text.len().min(MAX_TEXT);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    serializer.serialize_str(&text[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_limit_its_value_and_the_unit() {
        let text = |limit, allowed| Refusal::Limit { limit, allowed }.to_string();
        assert_eq!(text(Limit::Clients, 10_000), "limit max_clients reached: at most 10000");
        assert_eq!(text(Limit::MessageBytes, 1_024), "limit max_message_bytes reached: at most 1024 bytes");
        let deadline = "limit max_call_deadline reached: at most 300s; a stream that must last longer can be endless";
        assert_eq!(text(Limit::CallDeadline, 300_000), deadline);
        // The same text serves for the minimum and the maximum.
        let lease = "limit lease_ttl passed: the nearest time to live that the node grants is 10s";
        assert_eq!(text(Limit::LeaseTtl, 10_000), lease);
    }
}
