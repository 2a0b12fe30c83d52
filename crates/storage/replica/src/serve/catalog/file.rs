//! The catalog in the data directory or in the user's state directory, for a node that starts while the log has no leader.

use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sinew_wire::stream::CatalogRow;

use super::contents::{Contents, Knowledge, Patterns, by_stream};
use crate::channel::json;
use crate::host;
use crate::shared::LogConfig;

const NAME: &str = "stored-topics.json";
const VERSION: u32 = 1;

/// A file of release 0.1.3 has only the first three fields.
#[derive(Serialize, Deserialize)]
struct File {
    version: u32,
    realm: String,
    no_ack_by_pattern: Patterns,
    knowledge: Option<Knowledge>,
    #[serde(default)]
    rows: Vec<CatalogRow>,
}

pub(super) fn path(config: &LogConfig) -> Option<PathBuf> {
    config.data_dir.as_ref().map(|data_dir| data_dir.join(NAME)).or_else(|| config.user_catalog.clone())
}

/// `None` if there is no file.
pub(super) fn load(path: &Path, realm: &str) -> Option<Contents> {
    match host::read_file(path).and_then(|bytes| parse(&bytes, realm)) {
        Ok(contents) => Some(contents),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read the stored topics, so they count as unknown");
            Some(Contents::default())
        }
    }
}

fn parse(bytes: &[u8], realm: &str) -> io::Result<Contents> {
    let file: File = serde_json::from_slice(bytes)?;
    if file.version != VERSION {
        return Err(io::Error::other(format!("it has version {}", file.version)));
    } else if file.realm != realm {
        return Ok(Contents::default());
    }

    // As in 0.1.3, its patterns hold for as long as there is a sign of their log.
    let knowledge = file.knowledge.unwrap_or(Knowledge::Own);
    Ok(Contents { knowledge, rows: Arc::new(by_stream(&file.rows)), patterns: file.no_ack_by_pattern })
}

pub(super) fn encode(contents: &Contents, realm: &str) -> Vec<u8> {
    json(&File {
        version: VERSION,
        realm: realm.to_owned(),
        no_ack_by_pattern: contents.patterns.clone(),
        knowledge: Some(contents.knowledge),
        rows: contents.lasting_rows().cloned().collect(),
    })
}

/// Several programs may write the user's file at once.
pub(super) fn save(path: &Path, is_users: bool, encoded: &[u8]) -> io::Result<()> {
    let Some(directory) = path.parent().filter(|_| is_users) else { return host::replace_file(path, encoded) };

    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let mut draft = tempfile::NamedTempFile::new_in(directory)?;
    io::Write::write_all(&mut draft, encoded)?;
    draft.as_file().sync_all()?;
    draft.persist(path)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rows_of_0_1_4_are_read() {
        let contents = parse(include_bytes!("../../../tests/stored/stored-topics.json"), "default").unwrap();
        let rows: Vec<_> = contents.lasting_rows().collect();
        let [CatalogRow::Stream(stream), CatalogRow::Replies { .. }] = rows[..] else { panic!("{contents:?}") };
        assert_eq!(stream.topics, ["meters.>"]);
        assert_eq!(contents.knowledge, Knowledge::Own);
    }

    #[test]
    fn version_1_is_read() {
        let text = br#"{"version":1,"realm":"r","no_ack_by_pattern":{"logs.>":true,"meters.>":false}}"#;
        let contents = parse(text, "r").unwrap();
        assert_eq!(contents.patterns, Patterns::from([("logs.>".to_owned(), true), ("meters.>".to_owned(), false)]));
        assert!(contents.knowledge.has_streams());
        assert_eq!(parse(text, "another").unwrap(), Contents::default());
    }
}
