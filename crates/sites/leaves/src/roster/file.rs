//! Keeps the roster in the data directory.

use std::io::{self, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};
use sinew_store::atomic_file;

use super::book::Book;

pub(super) const NAME: &str = "roster";

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Content {
    version: u32,
    roster: Book,
}

/// Leaves and other nodes fill the roster again, so a file that cannot be read does not stop the node.
pub(super) fn load(path: &Path) -> Book {
    read(path).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(path = %path.display(), %error, "the saved roster of leaves is ignored");
        }
        Book::default()
    })
}

fn read(path: &Path) -> io::Result<Book> {
    match serde_json::from_slice(&std::fs::read(path)?)? {
        Content { version: VERSION, roster } => Ok(roster),
        Content { version, .. } => Err(io::Error::other(format!("its format is version {version}, and not {VERSION}"))),
    }
}

pub(super) fn save(path: &Path, roster: Book) -> io::Result<()> {
    let bytes = serde_json::to_vec(&Content { version: VERSION, roster })?;
    atomic_file::replace(path, |file| file.write_all(&bytes))
}
