//! A node's name travels as one more entry among the client addresses of its record. Nodes of the first release skip
//! an entry that is not a URL, but would reject a record with a new field.

use sinew_membership::{MAX_ADDRESSES, NodeInfo};

const PREFIX: &str = "name=";

/// Appends the name, unless it is empty. A full list loses its last address.
pub(crate) fn append(mut addresses: Vec<String>, name: &str) -> Vec<String> {
    if !name.is_empty() {
        addresses.truncate(MAX_ADDRESSES - 1);
        addresses.push(format!("{PREFIX}{name}"));
    }
    addresses
}

/// The name in a record. The membership has checked its length, and that it has no control characters.
pub(crate) fn of(info: &NodeInfo) -> Option<&str> {
    info.data.iter().find_map(|entry| entry.strip_prefix(PREFIX))
}

/// Separates the name from the rest of a record, for listings.
pub(crate) fn split(info: &NodeInfo) -> (Option<String>, NodeInfo) {
    let mut rest = info.clone();
    rest.data.retain(|entry| !entry.starts_with(PREFIX));
    (of(info).map(str::to_owned), rest)
}

#[cfg(test)]
mod tests {
    use sinew_link::Address;
    use sinew_wire::PeerId;

    use super::*;

    #[test]
    fn a_name_fits_into_any_record_and_is_never_an_address() {
        let peer = PeerId::from_public_key([1; 32]);
        for (count, name, kept) in [(0, "a", 0), (2, "", 2), (MAX_ADDRESSES, "quic://b:1", MAX_ADDRESSES - 1)] {
            let data = append(vec!["quic://10.0.0.1:4400".to_owned(); count], name);
            assert_eq!(data.iter().filter(|entry| entry.parse::<Address>().is_ok()).count(), kept);
            let (found, rest) =
                split(&NodeInfo { peer, epoch: 1, data, mesh: Vec::new(), region: String::new(), features: 0 });
            assert_eq!((found.as_deref(), rest.data.len()), (Some(name).filter(|name| !name.is_empty()), kept));
        }
    }
}
