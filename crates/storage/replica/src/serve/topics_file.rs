//! The streams' topics in the data directory. Without them, a node that starts while the log has no leader would
//! acknowledge messages that nobody stores.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use sinew_pubsub::Acknowledge;
use sinew_store::atomic_file;

use crate::channel::json;

const NAME: &str = "stored-topics.json";
const VERSION: u32 = 1;

/// Each pattern, and whether its stream has opted out of acknowledging.
pub(super) type Patterns = BTreeMap<String, bool>;

pub(super) const fn acknowledge(no_ack: bool) -> Acknowledge {
    if no_ack { Acknowledge::AtOnce } else { Acknowledge::WhenStored }
}

#[derive(Serialize, Deserialize)]
struct File {
    version: u32,
    realm: String,
    no_ack_by_pattern: Patterns,
}

/// If the file is damaged, all topics count as stored until a leader has said which are.
pub(super) fn load(data_dir: &Path, realm: &str) -> Patterns {
    let path = data_dir.join(NAME);
    match fs::read(&path).and_then(|bytes| parse(&bytes, realm)) {
        Ok(patterns) => patterns,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Patterns::new(),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read the stored topics; all acknowledgements wait for the store");
            Patterns::from([(">".to_owned(), false)])
        }
    }
}

fn parse(bytes: &[u8], realm: &str) -> io::Result<Patterns> {
    match serde_json::from_slice(bytes)? {
        File { version: VERSION, realm: own, no_ack_by_pattern } if own == realm => Ok(no_ack_by_pattern),
        File { version: VERSION, .. } => Ok(Patterns::new()),
        File { version, .. } => Err(io::Error::other(format!("it has version {version}"))),
    }
}

pub(super) fn save(data_dir: &Path, realm: String, patterns: Patterns) -> io::Result<()> {
    let text = json(&File { version: VERSION, realm, no_ack_by_pattern: patterns });
    atomic_file::replace(&data_dir.join(NAME), |file| file.write_all(&text))
}

#[test]
fn version_1_is_read() {
    let text = br#"{"version":1,"realm":"r","no_ack_by_pattern":{"logs.>":true,"meters.>":false}}"#;
    let expected = Patterns::from([("logs.>".to_owned(), true), ("meters.>".to_owned(), false)]);
    assert_eq!(parse(text, "r").unwrap(), expected);
    assert!(parse(text, "another").unwrap().is_empty());
}
