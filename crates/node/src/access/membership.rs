//! Joins and leaves a realm. All functions block on the disk.

use std::io::Read;
use std::path::Path;
use std::{fs, io};

use sinew_access::{JoinFile, Realm};
use sinew_store::atomic_file::staged;

use super::disk::{self, HISTORY, LIST, SIGNATURE, STATE, at, if_found, invalid};
use crate::config::joined::JOIN_NAME;
use crate::data_dir::{StorageError, claim, make_private};
use crate::former_realms;

/// Stores an invite in a data directory. A node that is running there picks it up.
pub fn join(data_dir: &Path, file: &JoinFile) -> io::Result<()> {
    make_private(data_dir).map_err(at(data_dir))?;
    // A damaged join file is simply replaced.
    if let Ok(Some(realm)) = joined(data_dir)
        && realm != *file.invite.realm()
    {
        return Err(invalid(
            data_dir,
            format!("the node belongs to another realm ({realm}); first run: sinew realm leave"),
        ));
    }
    disk::replace(&data_dir.join(JOIN_NAME), &file.reveal())
}

/// The realm that the node in a data directory has joined.
pub fn joined(data_dir: &Path) -> io::Result<Option<Realm>> {
    let path = data_dir.join(JOIN_NAME);
    let text = if_found(read_join_text(&path)).map_err(at(&path))?;
    text.map(|text| Ok(parse(&path, &text)?.invite.realm().clone())).transpose()
}

/// Removes the invite and the lists, but not the audit log. Returns whether there were any.
///
/// Fails while a node is running there, which would otherwise stay reachable without a list.
pub fn leave(data_dir: &Path) -> io::Result<bool> {
    if !data_dir.try_exists().map_err(at(data_dir))? {
        return Ok(false);
    }
    let _lock = claim(data_dir).map_err(|error| match error {
        StorageError::Directory { source, .. } => at(data_dir)(source),
        _ => invalid(data_dir, "a node is running there; stop it first: sinew drain"),
    })?;
    if let Ok(Some(realm)) = joined(data_dir) {
        former_realms::record(data_dir, &realm).map_err(at(data_dir))?;
    }

    let mut removed = if_found(fs::remove_dir_all(data_dir.join(HISTORY))).map_err(at(data_dir))?.is_some();
    for path in [SIGNATURE, LIST, STATE, JOIN_NAME].map(|name| data_dir.join(name)) {
        if_found(fs::remove_file(staged(&path))).map_err(at(&path))?;
        removed |= if_found(fs::remove_file(&path)).map_err(at(&path))?.is_some();
    }
    Ok(removed)
}

/// Reads the text of a join file, in UTF-8 or UTF-16.
pub fn read_join_text(path: &Path) -> io::Result<String> {
    // Room for the largest list, wrapped and in UTF-16. A wrong path must not fill the memory.
    const MAX_BYTES: u64 = 4 * sinew_access::MAX_LIST_BYTES as u64;

    let mut bytes = Vec::new();
    fs::File::open(path)?.take(MAX_BYTES).read_to_end(&mut bytes)?;
    Ok(decode_join_text(&bytes))
}

/// Like [`read_join_text`], for the content of the file.
pub fn decode_join_text(bytes: &[u8]) -> String {
    // The text around a join file, such as the greeting of a mail, may be in any encoding.
    let text = encoding_rs::UTF_8.decode(bytes).0.into_owned();

    let is_quoted = text.trim_start().starts_with(['"', '\'']) && text.parse::<JoinFile>().is_err();
    if is_quoted { crate::config::text::unquote(&text) } else { text }
}

pub(super) fn parse(path: &Path, text: &str) -> io::Result<JoinFile> {
    let kind = if text.contains("sinew1") { "" } else { "this is not a join file, or " };
    text.parse()
        .map_err(|error| invalid(path, format!("{kind}{error}. To replace the file, run: sinew realm join INVITE")))
}
