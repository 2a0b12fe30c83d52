//! The quotas of a login, and the refusal beyond one.

use std::fmt;

/// What the access list can limit for each login.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Quota {
    /// Connections to one node.
    Connections,
    /// MQTT sessions on one node that outlive their connection.
    Sessions,
    /// Retained values on one node.
    Retained,
    /// Bytes a second that it sends to one node.
    Rate,
    /// Streams, buckets and queues in the realm.
    Streams,
    /// Consumers in the realm.
    Consumers,
    /// The sum of its streams' limits on bytes.
    Stored,
}

impl Quota {
    /// Every quota.
    pub const ALL: &[Self] =
        &[Self::Connections, Self::Sessions, Self::Retained, Self::Rate, Self::Streams, Self::Consumers, Self::Stored];

    /// Its name in the access list, in errors and in metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Connections => "connections",
            Self::Sessions => "sessions",
            Self::Retained => "retained",
            Self::Rate => "rate",
            Self::Streams => "streams",
            Self::Consumers => "consumers",
            Self::Stored => "stored",
        }
    }

    /// The quota with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|quota| quota.as_str() == name)
    }

    /// Fails if a login would hold more than it is `allowed`.
    #[doc(hidden)]
    pub fn admit(self, allowed: Option<u64>, total: impl FnOnce() -> u64) -> Result<(), OverQuota> {
        match allowed {
            Some(allowed) if total() > allowed => Err(OverQuota { quota: self, allowed }),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// A login has reached a quota. [`crate::Refusal::quota`] and [`crate::stream::Rejection::quota`] find it in an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub struct OverQuota {
    /// Which quota.
    pub quota: Quota,
    /// Its value.
    pub allowed: u64,
}
