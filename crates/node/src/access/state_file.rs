//! `access.state`: what a node knows beyond its list.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use sinew_access::{Certificate, Version};
use sinew_admission::{KnownNode, StoredAccess};

use super::disk::{self, invalid};

const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct StateFile {
    format: u32,
    signer: u32,
    version: u64,
    /// The list comes from a join file, and nobody has confirmed it. Release 0.1.7 neither writes nor reads this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    unconfirmed: bool,
    carried: Vec<String>,
    nodes: Vec<NodeRow>,
}

#[derive(Serialize, Deserialize)]
struct NodeRow {
    key: String,
    name: String,
    certificate: Option<Certificate>,
    addresses: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    unsaved_key: bool,
    /// Releases before 0.1.7 skip this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    forgotten: bool,
}

/// Reads everything but the list. A missing file is an empty state, which nobody has confirmed.
pub(super) fn read(path: &Path) -> io::Result<StoredAccess> {
    let Some(text) = disk::read(path)? else {
        return Ok(StoredAccess { unconfirmed: true, ..StoredAccess::default() });
    };
    let StateFile { format, signer, version, unconfirmed, carried, nodes } =
        serde_json::from_str(&text).map_err(|error| invalid(path, error))?;
    if format != FORMAT {
        return Err(invalid(path, format!("has format {format}, which needs a newer version of Sinew")));
    }
    let nodes = nodes.into_iter().map(|NodeRow { key, name, certificate, addresses, unsaved_key, forgotten }| {
        Ok(KnownNode {
            key: key.parse().map_err(|error| invalid(path, error))?,
            name,
            certificate,
            addresses,
            unsaved_key,
            is_forgotten: forgotten,
        })
    });
    let (version, nodes) = (Version { signer, list: version }, nodes.collect::<io::Result<_>>()?);
    Ok(StoredAccess { version, unconfirmed, carried, nodes, ..StoredAccess::default() })
}

pub(super) fn write(
    path: &Path,
    version: Version,
    unconfirmed: bool,
    carried: Vec<String>,
    nodes: &[KnownNode],
) -> io::Result<()> {
    let row = |KnownNode { key, name, certificate, addresses, unsaved_key, is_forgotten }| NodeRow {
        key: key.to_string(),
        name,
        certificate,
        addresses,
        unsaved_key,
        forgotten: is_forgotten,
    };
    let nodes = nodes.iter().cloned().map(row).collect();
    let file = StateFile { format: FORMAT, signer: version.signer, version: version.list, unconfirmed, carried, nodes };
    disk::replace(path, &(serde_json::to_string_pretty(&file)? + "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_unsaved_key_is_read() {
        let nodes =
            read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/access-unsaved-key.state")).unwrap().nodes;
        let marks: Vec<_> = nodes.iter().map(|node| (node.name.as_str(), node.unsaved_key)).collect();
        assert_eq!(marks, [("host2", false), ("script", true)]);
    }

    #[test]
    fn only_a_state_that_says_so_is_unconfirmed() {
        let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored");
        assert!(read(&stored.join("access-unconfirmed.state")).unwrap().unconfirmed);
        assert!(!read(&stored.join("access-forgotten.state")).unwrap().unconfirmed);
    }

    #[test]
    fn a_stored_forgotten_node_is_read() {
        let nodes =
            read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/access-forgotten.state")).unwrap().nodes;
        let marks: Vec<_> = nodes.iter().map(|node| (node.name.as_str(), node.is_forgotten)).collect();
        assert_eq!(marks, [("n1", true)]);
    }
}
