use std::time::Duration;

use sinew_wire::{MAX_METADATA, MAX_METADATA_BYTES, MAX_NAME, Procedure};

use crate::leases::AnnounceError;

/// Limits of a [`Registry`](crate::leases::Registry).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Maximum leases on the node. Default 100,000.
    pub services: usize,
    /// Maximum leases of one session. Default 64. All sessions of an identity together may hold 128 times as many.
    pub per_publisher: usize,
    /// Maximum bytes of keys and values per lease. Defaults to and is capped at [`MAX_METADATA_BYTES`], because other
    /// nodes reject more.
    pub metadata_bytes: usize,
    /// Maximum bytes of all metadata, including the header names in cache policies. Default 64 MiB.
    pub metadata_total: usize,
    /// Shortest time to live. Default 10 s.
    pub min_ttl: Duration,
    /// Longest time to live. Default 1 h.
    pub max_ttl: Duration,
    /// Time to live if the client requests none. Default 60 s.
    pub default_ttl: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            services: 100_000,
            per_publisher: 64,
            metadata_bytes: MAX_METADATA_BYTES,
            metadata_total: 64 << 20,
            min_ttl: Duration::from_secs(10),
            max_ttl: Duration::from_secs(60 * 60),
            default_ttl: Duration::from_secs(60),
        }
    }
}

impl Limits {
    /// The time to live that is granted.
    pub(crate) fn ttl(&self, asked: Duration) -> Result<Duration, AnnounceError> {
        let (min, max) = (self.min_ttl, self.max_ttl);
        match asked {
            Duration::ZERO => Ok(self.default_ttl),
            _ if asked < min || asked > max => Err(AnnounceError::Ttl { asked, min, max }),
            _ => Ok(asked),
        }
    }

    /// Validates one lease's metadata and returns its size in bytes.
    pub(crate) fn metadata(&self, metadata: &[(String, String)]) -> Result<usize, AnnounceError> {
        let (actual, allowed) = (bytes_of(metadata), self.metadata_bytes.min(MAX_METADATA_BYTES));
        if actual > allowed {
            return Err(AnnounceError::MetadataBytes { actual, allowed });
        }
        if metadata.len() > MAX_METADATA {
            return Err(AnnounceError::MetadataPairs { actual: metadata.len(), allowed: MAX_METADATA });
        }
        for (key, value) in metadata {
            if key.len() > MAX_NAME {
                return Err(AnnounceError::MetadataKey { actual: key.len(), allowed: MAX_NAME });
            }
            if key.is_empty() {
                return Err(AnnounceError::Metadata("has an empty key"));
            }
            if key.chars().chain(value.chars()).any(char::is_control) {
                return Err(AnnounceError::Metadata("has a control character"));
            }
        }
        Ok(actual)
    }
}

/// Total bytes of keys and values.
pub(crate) fn bytes_of(metadata: &[(String, String)]) -> usize {
    metadata.iter().map(|(key, value)| key.len().saturating_add(value.len())).fold(0, usize::saturating_add)
}

/// Total bytes of the header names in a procedure's cache policy.
pub(crate) fn vary_bytes(procedure: Option<&Procedure>) -> usize {
    let vary = procedure.and_then(|procedure| procedure.cache.as_ref()).map_or(&[][..], |cache| &cache.vary);
    vary.iter().map(String::len).fold(0, usize::saturating_add)
}

/// Checks the name of a service: a topic that is not reserved.
///
/// # Errors
/// [`AnnounceError::Name`] or [`AnnounceError::Reserved`].
pub fn check_name(name: &str) -> Result<(), AnnounceError> {
    sinew_topic::validate_topic(name)?;
    if sinew_topic::is_reserved(name) { Err(AnnounceError::Reserved) } else { Ok(()) }
}
