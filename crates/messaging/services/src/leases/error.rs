use std::time::Duration;

use sinew_topic::NameError;

use crate::leases::LeaseId;

/// Why an announcement is refused. A refusal leaves the registry unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AnnounceError {
    /// The name is invalid. Service names follow the rules for topics.
    #[error("not the name of a service: {0}")]
    Name(#[from] NameError),
    /// The name starts with `$`.
    #[error("names that start with $ are reserved for the system")]
    Reserved,
    /// The time to live is outside the allowed range.
    #[error("a lease of {asked:?} was asked for, from {min:?} to {max:?} are allowed")]
    Ttl {
        /// The requested time.
        asked: Duration,
        /// The minimum.
        min: Duration,
        /// The maximum.
        max: Duration,
    },
    /// The lease's metadata is too large.
    #[error("metadata of {actual} bytes, the limit is {allowed}")]
    MetadataBytes {
        /// Total bytes of keys and values.
        actual: usize,
        /// The limit.
        allowed: usize,
    },
    /// The node is at its limit for the metadata of all leases.
    #[error("the metadata of all services are at their limit of {allowed} bytes")]
    MetadataTotal {
        /// The limit, in bytes.
        allowed: usize,
    },
    /// The metadata has too many pairs.
    #[error("{actual} pairs of metadata, the limit is {allowed}")]
    MetadataPairs {
        /// The number of pairs.
        actual: usize,
        /// The limit.
        allowed: usize,
    },
    /// A key of the metadata is too long.
    #[error("a key of the metadata is {actual} bytes long, the limit is {allowed}")]
    MetadataKey {
        /// Its length in bytes.
        actual: usize,
        /// The limit, in bytes.
        allowed: usize,
    },
    /// A key is empty, or a key or value contains a control character, which a listing would print to a terminal.
    #[error("metadata {0}")]
    Metadata(&'static str),
    /// The session, or its identity, is at its limit of leases.
    #[error("{allowed} services of this publisher are announced, which is the limit")]
    PerPublisher {
        /// The limit.
        allowed: usize,
    },
    /// The node is at its limit of leases.
    #[error("{allowed} services are announced at this node, which is the limit")]
    Services {
        /// The limit.
        allowed: usize,
    },
    /// The session already uses this lease number for another name.
    #[error("lease {0} is held for another name")]
    LeaseInUse(u32),
}

/// The lease never existed, has expired, was withdrawn, or has moved to another session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("session {} holds no lease {}", .0.session, .0.lease)]
pub struct NoSuchLease(pub LeaseId);
