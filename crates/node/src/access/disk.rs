//! File names, and durable reads and writes whose errors name the file.

use std::fmt::Display;
use std::fs;
use std::io::{self, Write};
use std::path::Path;

use sinew_store::atomic_file;

pub(super) const LIST: &str = "access.toml";
pub(super) const SIGNATURE: &str = "access.sig";
pub(super) const STATE: &str = "access.state";
pub(super) const LOG: &str = "access.log";
pub(super) const HISTORY: &str = "access.history";

/// Adds the path to an error.
pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

pub(super) fn invalid(path: &Path, problem: impl Display) -> io::Error {
    at(path)(io::Error::new(io::ErrorKind::InvalidData, problem.to_string()))
}

/// Turns "not found" into `None`.
pub(super) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

pub(super) fn read(path: &Path) -> io::Result<Option<String>> {
    if_found(fs::read_to_string(path)).map_err(at(path))
}

pub(super) fn stage(path: &Path, text: &str) -> io::Result<()> {
    atomic_file::stage(path, |file| file.write_all(text.as_bytes())).map_err(at(path))
}

pub(super) fn commit(path: &Path) -> io::Result<()> {
    atomic_file::commit(path).map_err(at(path))?;
    let _unsupported = atomic_file::sync_parent(path);
    Ok(())
}

/// Replaces a file atomically, unless it already has this content.
pub(super) fn replace(path: &Path, text: &str) -> io::Result<()> {
    if has_content(path, text) { Ok(()) } else { stage(path, text).and_then(|()| commit(path)) }
}

pub(super) fn has_content(path: &Path, text: &str) -> bool {
    fs::read(path).is_ok_and(|content| content == text.as_bytes())
}
