//! Topic names, patterns, and the trie that matches one against the other.
//!
//! A **topic** is a name of 1 to 32 tokens, joined by `.`: `sensors.kitchen.temperature`. A subscription uses a
//! **pattern**: a topic in which tokens may be wildcards.
//!
//! | wildcard | stands for | example | matches | does not match |
//! |---|---|---|---|---|
//! | `*` | exactly one token | `sensors.*.temperature` | `sensors.kitchen.temperature` | `sensors.temperature` |
//! | `>`, last token only | one token or more | `sensors.>` | `sensors.kitchen`, `sensors.kitchen.temperature` | `sensors` |
//!
//! A token is one or more UTF-8 characters other than white space, control characters, `.`, `*` and `>`. Names are
//! compared byte for byte: case matters, and nothing is normalised.
//!
//! # Reserved names
//!
//! Names that start with `$` belong to the system. As in MQTT, a leading wildcard never matches them: `>` matches all
//! application topics and no system topics. A pattern for system topics must spell out its first token, as in `$kv.>`.
//! Clients may use a few such prefixes, including `$kv.`. The other system names are [only for nodes](is_internal).
//!
//! # Parts
//!
//! * [`Topic`] and [`Pattern`] are validated names, cheap to clone; [`NameError`] explains an invalid one.
//! * [`validate_topic`] checks a name where no `Topic` is needed, such as in a frame.
//! * [`PatternTrie`] finds all patterns that match a topic, among a million of them in a few microseconds.
//!
//! This crate uses no sockets and no clock. Its hash tables are randomly seeded, which affects no result.
//!
//! ```
//! use sinew_topic::{Pattern, PatternTrie};
//!
//! let mut trie = PatternTrie::new();
//! trie.insert(&Pattern::parse("sensors.*.temperature")?, 1);
//! trie.insert(&Pattern::parse("sensors.>")?, 2);
//! trie.insert(&Pattern::parse("doors.front")?, 3);
//!
//! let mut found = trie.matches("sensors.kitchen.temperature");
//! found.sort();
//! assert_eq!(found, [1, 2]);
//! # Ok::<(), sinew_topic::NameError>(())
//! ```

#![warn(missing_docs)]

mod check;
mod error;
mod list;
mod mqtt_syntax;
mod name;
mod pattern;
mod relation;
mod special;
#[cfg(test)]
mod testing;
mod transform;
mod trie;

pub use check::validate_topic;
pub use error::NameError;
pub use list::TopicList;
pub use mqtt_syntax::from_mqtt_syntax;
pub use name::{Topic, is_reserved};
pub use pattern::Pattern;
pub use relation::{covers, overlaps};
pub use special::{
    ADVISORY_PREFIX, DEMAND_PREFIX, EVENTS_PREFIX, LEAVES_PREFIX, OBJECT_PREFIX, fit_object_name, inbox, is_inbox,
    is_internal, is_read_only, is_system_token,
};
pub use transform::Transform;
pub use trie::PatternTrie;

/// Longest topic or pattern, in bytes.
pub const MAX_NAME_BYTES: usize = 512;

/// Maximum tokens in a topic or pattern.
pub const MAX_TOKENS: usize = 32;
