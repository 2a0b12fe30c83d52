//! Short texts in a node's record, such as its name. Each travels as `key=value` among the client addresses. Nodes
//! skip an entry that is not a URL, but would reject a record with a new field.

use std::collections::BTreeMap;

use crate::record::{MAX_ADDRESSES, NodeInfo};

const NAME: &str = "name";

/// Marks a node that others may find by chance, on its host or by multicast DNS, until it has met its realm.
pub const JOINING: &str = "joining";

/// A node's own tags, by key.
pub type Tags = BTreeMap<&'static str, String>;

/// The tags that a node starts with: its name, unless that is empty.
pub fn initial(name: &str) -> Tags {
    (!name.is_empty()).then(|| (NAME, name.to_owned())).into_iter().collect()
}

/// Appends the tags. A full list loses its last addresses.
pub fn append(mut addresses: Vec<String>, tags: &Tags) -> Vec<String> {
    addresses.truncate(MAX_ADDRESSES.saturating_sub(tags.len()));
    addresses.extend(tags.iter().map(|(key, value)| format!("{key}={value}")));
    addresses
}

/// The value of a tag. The membership has checked its length, and that it has no control characters.
pub fn get<'a>(info: &'a NodeInfo, key: &str) -> Option<&'a str> {
    info.data.iter().find_map(|entry| entry.strip_prefix(key)?.strip_prefix('='))
}

/// The name that the node gives itself.
pub fn name(info: &NodeInfo) -> Option<&str> {
    get(info, NAME)
}

/// The name, and the record without its tags, for listings.
pub fn split(info: &NodeInfo) -> (Option<String>, NodeInfo) {
    let mut rest = info.clone();
    rest.data.retain(|entry| !entry.contains('='));
    (name(info).map(str::to_owned), rest)
}
