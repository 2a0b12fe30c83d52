//! Live views: a client's copy of the announced instances under a prefix, or of the retained values that match a pattern.
//!
//! After [`crate::Control::OpenView`], the node sends every entry, then a [`ViewEvent::State`], and then each change.
//! The entries and the changes come through one queue, and rapid changes of one entry are merged.

use serde::{Deserialize, Serialize};

use crate::label::{check_prefix, check_service, check_topic, check_value};
use crate::service::check_metadata;
use crate::{DecodeError, PeerId};

/// The most bytes of a value in one event, so that a large value does not hold up a thin link.
pub const MAX_PART: usize = 4 << 10;

/// The longest login that an instance shows, in bytes.
pub const MAX_LOGIN: usize = 512;

/// What a view shows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ViewSource {
    /// The instances whose names start with a prefix.
    Presence {
        /// Compared byte by byte; empty for all.
        prefix: String,
        /// Whether to show only the most recently announced instance of each name, and no leave before its last one.
        by_name: bool,
    },
    /// The retained values whose topics match this pattern.
    Retained(String),
}

/// An announced instance. The instances that one client has of one name count as one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Presence {
    /// The announced name.
    pub name: String,
    /// The announcing client. Clients that use the same login or identity share it.
    pub provider: PeerId,
    /// The client's random number, which it keeps across reconnects.
    pub instance: u64,
    /// As announced or last updated.
    pub metadata: Vec<(String, String)>,
    /// The client's login as its node has verified it. `None` unless the client has a login and has asked to show it.
    pub login: Option<String>,
}

impl Presence {
    /// An instance without metadata or a login.
    pub const fn new(name: String, provider: PeerId, instance: u64) -> Self {
        Self { name, provider, instance, metadata: Vec::new(), login: None }
    }

    /// The value of a metadata key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.metadata.iter().find(|(other, _)| other == key).map(|(_, value)| value.as_str())
    }
}

/// The start of a retained value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewValue {
    /// The topic.
    pub topic: String,
    /// When it was set, in microseconds since 1970. It is 0 for a value that only this node has.
    pub time: u64,
    /// The time until it expires, in milliseconds; 0 for never. No event reports the expiry.
    pub ttl_ms: u64,
    /// The publishing client.
    pub publisher: PeerId,
    /// Its [instance](crate::Hello::instance).
    pub instance: u64,
    /// The message's sequence number.
    pub seq: u64,
    /// The length of the message's [entry](crate::entry), which follows in [`ViewEvent::Part`]s.
    pub len: u32,
}

/// One step in a view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ViewEvent {
    /// An instance is present, or has changed.
    Instance(Presence),
    /// An instance has gone.
    Left {
        /// As in [`Presence::name`].
        name: String,
        /// As in [`Presence::provider`].
        provider: PeerId,
        /// As in [`Presence::instance`].
        instance: u64,
        /// Its connection or its node has ended, so the client keeps the instance for a few seconds.
        may_return: bool,
    },
    /// A topic has this value.
    Value(ViewValue),
    /// The next bytes of the last [`ViewEvent::Value`].
    Part(Vec<u8>),
    /// A topic has no value.
    Deleted {
        /// The topic.
        topic: String,
        /// As in [`ViewValue::time`].
        time: u64,
    },
    /// Ends the first list, and is sent again whenever it changes.
    State {
        /// Whether the node knows of nothing that the view may lack.
        is_complete: bool,
    },
    /// To a client with [`crate::Features::RELEASE_0_1_7`]: describes the next [`ViewEvent::Instance`]. A client that has
    /// seen a later version of that lease at another node keeps the state that it has.
    Version {
        /// The announcing client's number for the lease.
        lease: u32,
        /// As in [`crate::Control::LeaseVersion`].
        version: u64,
    },
}

impl ViewSource {
    pub(crate) fn validate(&self) -> Result<(), DecodeError> {
        match self {
            Self::Presence { prefix, .. } => check_prefix(prefix),
            // The node answers an invalid pattern with a refusal.
            Self::Retained(_) => Ok(()),
        }
    }
}

impl ViewEvent {
    pub(crate) fn validate(&self) -> Result<(), DecodeError> {
        match self {
            Self::Instance(Presence { name, metadata, login, .. }) => {
                check_service(name)?;
                check_metadata(metadata)?;
                login.as_deref().map_or(Ok(()), check_login)
            }
            Self::Left { name, .. } => check_service(name),
            Self::Value(ViewValue { topic, .. }) | Self::Deleted { topic, .. } => check_topic(topic),
            Self::Part(_) | Self::State { .. } | Self::Version { .. } => Ok(()),
        }
    }
}

/// Checks the length of a login, and rejects control characters.
pub fn check_login(login: &str) -> Result<(), DecodeError> {
    match login.len() {
        ..=MAX_LOGIN => check_value(login),
        actual => Err(DecodeError::TooLong { field: "login", actual, allowed: MAX_LOGIN }),
    }
}
