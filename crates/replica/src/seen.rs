//! The replicas that this node saw last. Without them, a realm whose replicas are all shut down would seem to have no
//! log, and the next write would create a second one.

use std::io::Write;
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use sinew_store::atomic_file;

use crate::channel::json;
use crate::network::{LogId, Peer};

const NAME: &str = "replicas.json";
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Seen {
    version: u32,
    realm: String,
    replicas: Vec<(Peer, LogId)>,
}

/// A missing or unreadable file counts as empty.
pub(crate) fn load(data_dir: &Path, realm: &str) -> Vec<(Peer, LogId)> {
    let seen = fs::read(data_dir.join(NAME)).ok().and_then(|bytes| serde_json::from_slice::<Seen>(&bytes).ok());
    seen.filter(|seen| seen.version == VERSION && seen.realm == realm).map(|seen| seen.replicas).unwrap_or_default()
}

pub(crate) fn save(data_dir: &Path, realm: String, replicas: Vec<(Peer, LogId)>) -> io::Result<()> {
    let text = json(&Seen { version: VERSION, realm, replicas });
    atomic_file::replace(&data_dir.join(NAME), |file| file.write_all(&text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read() {
        let node = format!(r#"{{"node":{:?},"name":"a","up":true}}"#, [7; 32]);
        let text = format!(r#"{{"version":1,"realm":"r","replicas":[[{node},{{"log":2,"generation":3}}]]}}"#);
        let (peer, id) = serde_json::from_str::<Seen>(&text).unwrap().replicas.remove(0);
        assert_eq!((peer.node.public_key(), id), (&[7; 32], LogId { log: 2, generation: 3 }));
    }
}
