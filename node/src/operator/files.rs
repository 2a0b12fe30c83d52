//! Reads the operator's input files, and writes secret ones.

use std::fs::{DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use anyhow::{Context, Result};
use tempfile::NamedTempFile;

use crate::exit::usage;

/// Leaves room for the largest list with CRLF line endings.
const MAX_BYTES: usize = 2 * sinew_access::MAX_LIST_BYTES;

/// Reads a text file, or standard input for `-`, in UTF-8 or UTF-16.
pub(crate) fn read(path: &Path) -> Result<String> {
    match encoding_rs::UTF_8.decode(&read_bytes(path)?) {
        (text, _, false) => Ok(text.into_owned()),
        (_, _, true) => Err(unreadable(path, &"save it as UTF-8")),
    }
}

/// Like [`read`], but the text around the join file may be in any encoding.
pub(crate) fn read_join_text(path: &Path) -> Result<String> {
    Ok(sinew_node::access::decode_join_text(&read_bytes(path)?))
}

fn unreadable(path: &Path, problem: &dyn std::fmt::Display) -> anyhow::Error {
    usage(format!("cannot read {}: {problem}", path.display()))
}

fn read_bytes(path: &Path) -> Result<Vec<u8>> {
    let failed = |problem: &dyn std::fmt::Display| unreadable(path, problem);
    let input: Box<dyn Read> = match path == Path::new("-") {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path).map_err(|error| failed(&error))?),
    };
    let mut bytes = Vec::new();
    input.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(|error| failed(&error))?;
    if bytes.len() > MAX_BYTES {
        return Err(failed(&format_args!("it is larger than {MAX_BYTES} bytes")));
    }
    Ok(bytes)
}

/// Atomically creates a file that only its owner can read. Fails if it exists.
pub(crate) fn create(path: &Path, text: &str) -> Result<()> {
    write(path, text, |file| Ok(file.persist_noclobber(path)?))
}

/// Like [`create`], but replaces an existing file.
pub(crate) fn replace(path: &Path, text: &str) -> Result<()> {
    write(path, text, |file| Ok(file.persist(path)?))
}

/// Fails if `path` cannot be written, for commands that write it only after they have changed the list.
pub(crate) fn ensure_writable(path: &Path) -> Result<()> {
    write(path, "", |file| Ok(file.into_file()))
}

fn write(path: &Path, text: &str, persist: impl FnOnce(NamedTempFile) -> io::Result<File>) -> Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
    let attempt = || {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let mut file = NamedTempFile::new_in(dir)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        persist(file)?;
        // Without this a power cut can lose a key that is already in use. Some file systems cannot sync a directory.
        let _unsupported = File::open(dir).and_then(|dir| dir.sync_all());
        io::Result::Ok(())
    };
    attempt().with_context(|| format!("cannot write {}", path.display()))
}
