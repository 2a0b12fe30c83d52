//! Short texts in a node's record, such as its name. Each travels as `key=value` among the client addresses. Nodes
//! skip an entry that is not a URL, but would reject a record with a new field.

use std::collections::BTreeMap;

use sinew_membership::{MAX_ADDRESSES, NodeInfo};
use sinew_wire::PeerId;

const NAME: &str = "name";

/// Marks a node that others may find by chance, on its host or by multicast DNS, until it has met its realm.
pub(crate) const JOINING: &str = "joining";

/// A node's own tags, by key.
pub(crate) type Tags = BTreeMap<&'static str, String>;

/// Another node and the value of one of its tags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tagged {
    /// The node.
    pub peer: PeerId,
    /// Its name.
    pub name: Option<String>,
    /// The value of the tag.
    pub value: String,
    /// False if the node has failed.
    pub up: bool,
}

/// The tags that a node starts with: its name, unless that is empty.
pub(crate) fn initial(name: &str) -> Tags {
    (!name.is_empty()).then(|| (NAME, name.to_owned())).into_iter().collect()
}

/// Appends the tags. A full list loses its last addresses.
pub(crate) fn append(mut addresses: Vec<String>, tags: &Tags) -> Vec<String> {
    addresses.truncate(MAX_ADDRESSES.saturating_sub(tags.len()));
    addresses.extend(tags.iter().map(|(key, value)| format!("{key}={value}")));
    addresses
}

/// The value of a tag. The membership has checked its length, and that it has no control characters.
pub(crate) fn get<'a>(info: &'a NodeInfo, key: &str) -> Option<&'a str> {
    info.data.iter().find_map(|entry| entry.strip_prefix(key)?.strip_prefix('='))
}

pub(crate) fn name(info: &NodeInfo) -> Option<&str> {
    get(info, NAME)
}

/// The name, and the record without its tags, for listings.
pub(crate) fn split(info: &NodeInfo) -> (Option<String>, NodeInfo) {
    let mut rest = info.clone();
    rest.data.retain(|entry| !entry.contains('='));
    (name(info).map(str::to_owned), rest)
}

#[cfg(test)]
mod tests {
    use sinew_link::Address;

    use super::*;

    #[test]
    fn a_name_fits_into_any_record_and_is_never_an_address() {
        let peer = PeerId::from_public_key([1; 32]);
        for (count, name, kept) in [(0, "a", 0), (2, "", 2), (MAX_ADDRESSES, "quic://b:1", MAX_ADDRESSES - 1)] {
            let data = append(vec!["quic://10.0.0.1:4400".to_owned(); count], &initial(name));
            assert_eq!(data.iter().filter(|entry| entry.parse::<Address>().is_ok()).count(), kept);
            let (found, rest) =
                split(&NodeInfo { peer, epoch: 1, data, mesh: Vec::new(), region: String::new(), features: 0 });
            assert_eq!((found.as_deref(), rest.data.len()), (Some(name).filter(|name| !name.is_empty()), kept));
        }
    }
}
