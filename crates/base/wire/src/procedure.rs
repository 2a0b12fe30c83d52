use serde::{Deserialize, Serialize};

use crate::label::check_service;
use crate::service::check_metadata;
use crate::{DecodeError, MAX_VARY};

/// Announces a procedure that the client serves: a service that can be called. Answered, renewed and withdrawn as
/// [`crate::Announce`] is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Serve {
    /// The lease's number, unique within the client.
    pub lease: u32,
    /// The procedure: a topic name, at most [`crate::MAX_SERVICE`] bytes.
    pub name: String,
    /// Time to live without a [`crate::Control::Renew`], in milliseconds; 0 for the node's default.
    pub ttl_ms: u64,
    /// Information for callers, as in [`crate::Announce::metadata`].
    pub metadata: Vec<(String, String)>,
    /// How the procedure may be called.
    pub procedure: Procedure,
}

impl Serve {
    /// Checks the same limits as [`crate::Announce::validate`], and those of the procedure.
    pub fn validate(&self) -> Result<(), DecodeError> {
        check_service(&self.name)?;
        check_metadata(&self.metadata)?;
        self.procedure.validate()
    }
}

/// The properties of a procedure that nodes need for routing its calls.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Procedure {
    /// Maximum concurrent calls, or 0 for the node's default. Further calls queue on the provider's node.
    pub concurrency: u32,
    /// Executing a call twice is harmless, so it may be retried when its outcome is unknown.
    pub idempotent: bool,
    /// Allows the callers' nodes to cache results.
    pub cache: Option<CachePolicy>,
}

impl Procedure {
    /// Whether its texts and lists are within their bounds.
    pub fn validate(&self) -> Result<(), DecodeError> {
        self.cache.as_ref().map_or(Ok(()), CachePolicy::validate)
    }
}

/// How the results of a procedure may be cached. A result belongs to the login that has called, unless it is
/// [shared](Self::shared).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CachePolicy {
    /// Time to live of a result, in milliseconds.
    pub ttl_ms: u32,
    /// Time to live of an application error, in milliseconds; 0 to cache no errors.
    pub negative_ttl_ms: u32,
    /// Largest result to cache, in bytes.
    pub max_bytes: u32,
    /// Headers that are part of the cache key, in addition to the argument and its mark. At most [`MAX_VARY`].
    pub vary: Vec<String>,
}

impl CachePolicy {
    /// The entry of [`Self::vary`] that marks shared results. No call has such a header.
    const SHARED: &str = "$shared";

    /// Declares that a result is the same for all callers, so that one login may get a result that was computed for
    /// another. This takes one entry of [`Self::vary`].
    #[must_use]
    pub fn shared(mut self) -> Self {
        self.vary.push(Self::SHARED.to_owned());
        self
    }

    /// Whether results are [shared](Self::shared) between logins.
    pub fn is_shared(&self) -> bool {
        self.vary.iter().any(|header| header == Self::SHARED)
    }

    fn validate(&self) -> Result<(), DecodeError> {
        DecodeError::check_count("cache headers", self.vary.len(), MAX_VARY)?;
        match self.vary.iter().find(|header| header.is_empty() || header.len() > usize::from(u8::MAX)) {
            Some(_) => Err(DecodeError::invalid("cache header", "is empty or longer than 255 bytes")),
            None => Ok(()),
        }
    }
}

/// The health that an instance reports about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[repr(u8)]
pub enum ProviderHealth {
    /// Call it.
    #[default]
    Good = 0,
    /// Call it only if there is no better one.
    Degraded = 1,
    /// Don't call it.
    Down = 2,
}

impl TryFrom<u8> for ProviderHealth {
    type Error = DecodeError;

    fn try_from(byte: u8) -> Result<Self, DecodeError> {
        match byte {
            0 => Ok(Self::Good),
            1 => Ok(Self::Degraded),
            2 => Ok(Self::Down),
            _ => Err(DecodeError::invalid("provider health", "is unknown")),
        }
    }
}
