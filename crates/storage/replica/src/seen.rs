//! The replicas that this node saw last. Without them, a realm whose replicas are all shut down would seem to have no
//! log, and the next write would create a second one.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::channel::json;
use crate::host;
use crate::network::{LogId, Peer};
use crate::notice::Claim;

const NAME: &str = "replicas.json";
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct File {
    version: u32,
    realm: String,
    #[serde(flatten)]
    seen: Seen,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seen {
    /// Those of the realm's log on other nodes.
    pub(crate) replicas: Vec<(Peer, LogId)>,
    /// Whether this node had one too. It outlasts a deleted `store` directory.
    #[serde(default)]
    pub(crate) own: bool,
    /// The realm's log.
    pub(crate) winner: Option<Claim>,
    /// The log that an operator has last declared lost.
    pub(crate) lost: Option<u64>,
    /// This node's log, and the inviters among which it is no guest.
    pub(crate) accepted: Option<(u64, Vec<String>)>,
}

/// A missing or unreadable file counts as empty.
pub(crate) fn load(data_dir: &Path, realm: &str) -> Seen {
    let file = host::read_file(&data_dir.join(NAME)).ok().and_then(|bytes| serde_json::from_slice::<File>(&bytes).ok());
    file.filter(|file| file.version == VERSION && file.realm == realm).map(|file| file.seen).unwrap_or_default()
}

pub(crate) fn save(data_dir: &Path, realm: String, seen: Seen) -> io::Result<()> {
    let text = json(&File { version: VERSION, realm, seen });
    host::replace_file(&data_dir.join(NAME), &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read() {
        let node = format!(r#"{{"node":{:?},"name":"a","up":true}}"#, [7; 32]);
        let text = format!(r#"{{"version":1,"realm":"r","replicas":[[{node},{{"log":2,"generation":3}}]]}}"#);
        let (peer, id) = serde_json::from_str::<File>(&text).unwrap().seen.replicas.remove(0);
        assert_eq!((peer.node.public_key(), id), (&[7; 32], LogId { log: 2, generation: 3 }));
    }
}
