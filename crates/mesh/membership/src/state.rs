//! The keys and values of the published state, and their validation.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sinew_topic::{Pattern, validate_topic};
use sinew_wire::{check_group, codec};

/// Maximum queue groups in one [`Interest`].
pub const MAX_GROUPS: usize = 1_024;

/// The greatest [`weight`] of a state that members copy from each other: about 800 keys. Each change hashes all of it.
pub(crate) const MAX_COPIED: usize = 128 << 10;

/// A key of the published state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Key {
    /// A valid [`Pattern`] that the node's clients subscribe to.
    Interest(String),
    /// A service that the node's clients provide. The name has the syntax of a topic.
    Service(String),
}

impl Key {
    /// The pattern or the name.
    pub fn name(&self) -> &str {
        match self {
            Self::Interest(name) | Self::Service(name) => name,
        }
    }

    /// What is wrong with the name, if anything.
    pub(crate) fn problem(&self) -> Option<&'static str> {
        match self {
            Self::Interest(pattern) => Pattern::parse(pattern).err().map(|_| "not a valid pattern"),
            Self::Service(name) => validate_topic(name).err().map(|_| "not a valid name of a service"),
        }
    }
}

/// The value of a [`Key`]. Its variant must match the key's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    /// The value of a pattern.
    Interest(Interest),
    /// The value of a service.
    Service(ServiceSummary),
}

/// A node's subscriptions to one pattern.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interest {
    /// Subscriptions outside of queue groups.
    pub direct: u32,
    /// How many of `direct` can block publishers.
    pub blocking: u32,
    /// The distinct queue groups, each with its number of members at the node. At most [`MAX_GROUPS`].
    pub groups: Vec<(String, u32)>,
}

/// A node's instances of one service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSummary {
    /// Providers at the node.
    pub instances: u32,
}

impl Value {
    fn problem(&self, key: &Key) -> Option<&'static str> {
        match (key, self) {
            (Key::Interest(_), Self::Interest(interest)) => interest.problem(),
            (Key::Service(_), Self::Service(_)) => None,
            _ => Some("a value of another kind than its key"),
        }
    }
}

impl Interest {
    fn problem(&self) -> Option<&'static str> {
        if self.blocking > self.direct {
            return Some("more blocking subscriptions than subscriptions");
        }
        if self.groups.len() > MAX_GROUPS {
            return Some("too many queue groups");
        }
        if self.groups.iter().any(|(group, _)| check_group(group).is_err()) {
            return Some("not a valid name of a queue group");
        }
        let names: BTreeSet<&str> = self.groups.iter().map(|(group, _)| group.as_str()).collect();
        (names.len() < self.groups.len()).then_some("a queue group twice")
    }
}

/// The value of a key from `version` on. `None` means that the key was removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) version: u64,
    pub(crate) key: Key,
    pub(crate) value: Option<Value>,
}

impl Change {
    /// What is wrong with it, if anything.
    pub(crate) fn problem(&self) -> Option<&'static str> {
        self.key.problem().or_else(|| self.value.as_ref()?.problem(&self.key))
    }
}

/// The estimated memory of an entry in bytes, including table overhead.
pub(crate) fn weight(key: &Key, value: Option<&Value>) -> usize {
    const TABLES: usize = 128;
    let groups = match value {
        Some(Value::Interest(interest)) => interest.groups.iter().map(|(group, _)| group.len() + 32).sum(),
        _ => 0,
    };
    TABLES + key.name().len() + groups
}

/// Encodes a whole state, whose entries are sorted by key.
pub(crate) fn encode<'a>(entries: impl Iterator<Item = (&'a Key, &'a Value)>) -> Vec<u8> {
    codec::encode(&entries.collect::<Vec<_>>())
}

/// The SHA-256 of an encoded state, in hexadecimal.
pub(crate) fn digest(encoded: &[u8]) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, encoded);
    let digits = hash.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}
