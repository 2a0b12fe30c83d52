//! Keeps the access list in the data directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::SystemTime;
use std::{fs, io};

use parking_lot::Mutex;
use sinew_access::{Access, Head, JoinFile, MAX_CARRIED, Realm, SignedList};
use sinew_admission::{AccessStore, KnownNode, StoredAccess};
use sinew_replica::{ListVersion, store_directory};
use sinew_store::atomic_file::staged;

use super::disk::{self, LIST, SIGNATURE, STATE, at, invalid};
use super::user_copy::UserCopy;
use super::{history, membership, state_file};
use crate::Settings;
use crate::config::joined::JOIN_NAME;
use crate::data_dir::make_private;
use crate::mounts::is_overlay_in_memory;

/// Without a data directory it keeps only the newest list, in the user's copy.
#[derive(Debug)]
pub(super) struct FileStore {
    dir: Option<PathBuf>,
    user_copy: UserCopy,
    join_path: Option<PathBuf>,
    /// The join file that was given as text, until it has been asked for.
    join_text: Mutex<Option<JoinFile>>,
    /// The modification time and size of the join file when it was last read.
    last_read: Mutex<Option<(Option<SystemTime>, u64)>>,
}

impl FileStore {
    pub(super) fn new(settings: &Settings) -> Self {
        let dir = settings.data_dir.clone();
        let join_path = settings.named_join_file().or_else(|| Some(dir.as_ref()?.join(JOIN_NAME)));
        let join_text = Mutex::new(settings.join_text());
        Self { dir, user_copy: UserCopy::of_user(), join_path, join_text, last_read: Mutex::default() }
    }

    /// Is true while the node has no data directory, and the user's copy cannot be written either.
    pub(super) fn is_unsaved(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.user_copy.is_unsaved)
    }
}

impl AccessStore for FileStore {
    fn changed_join_file(&self) -> io::Result<Option<JoinFile>> {
        if let Some(file) = self.join_text.lock().take() {
            // The next lines read the copy in the data directory.
            let Some(dir) = &self.dir else { return Ok(Some(file)) };
            membership::join(dir, &file)?;
        }

        let Some(path) = &self.join_path else { return Ok(None) };
        let stamp = fs::metadata(path).ok().map(|found| (found.modified().ok(), found.len()));
        if stamp.is_none() || *self.last_read.lock() == stamp {
            return Ok(None);
        }
        let file = membership::parse(path, &membership::read_join_text(path).map_err(at(path))?)?;
        // With a copy, the node stays in the realm even if it is later started without the setting.
        if let Some(dir) = self.dir.as_ref().filter(|dir| dir.join(JOIN_NAME) != *path) {
            membership::join(dir, &file)?;
        }
        *self.last_read.lock() = stamp;
        Ok(Some(file))
    }

    fn load(&self, realm: &Realm) -> StoredAccess {
        let Some(dir) = &self.dir else { return self.user_copy.load(realm) };
        let damaged = |error: io::Error| StoredAccess { damage: Some(error.to_string()), ..StoredAccess::default() };
        let mut stored = state_file::read(&dir.join(STATE)).unwrap_or_else(damaged);
        stored.unconfirmed |= is_overlay_in_memory(dir);
        match read_list(dir) {
            Ok(list) => stored.list = list,
            Err(error) => stored.damage = Some(error.to_string()),
        }
        if let Some(head) = stored.list.as_ref().and_then(|(head, _)| Head::verify(realm, head).ok()) {
            stored.version = stored.version.max(head.version());
        }
        match ListVersion::read(&store_directory(dir), realm) {
            Ok(version) => stored.of_backup = version,
            Err(error) => stored.damage = Some(error.to_string()),
        }
        stored
    }

    fn save(&self, access: &Access, nodes: &[KnownNode], is_confirmed: bool) -> io::Result<()> {
        let Some(signed) = access.signed() else { return Ok(()) };
        let Some(dir) = &self.dir else { return self.user_copy.save(access, is_confirmed) };

        let (state, carried) = (dir.join(STATE), access.carried().map(ToString::to_string).collect::<Vec<_>>());
        // New proofs are written before the list and old ones removed after it, so that a crash loses no revocation.
        if !carried.is_empty() {
            let old = state_file::read(&state).unwrap_or_default();
            let both = carried.iter().chain(old.carried.iter().filter(|proof| !carried.contains(proof)));
            state_file::write(
                &state,
                old.version,
                old.unconfirmed || !is_confirmed,
                both.take(MAX_CARRIED).cloned().collect(),
                nodes,
            )?;
        }
        write_list(dir, signed)?;
        state_file::write(&state, signed.head().version(), !is_confirmed, carried, nodes)?;
        history::add(dir, signed)
    }

    fn history(&self) -> Vec<String> {
        self.dir.as_deref().map(history::heads).unwrap_or_default()
    }

    fn stored_list(&self, head: &str) -> Option<String> {
        history::list(self.dir.as_ref()?, head)
    }

    fn log(&self) -> io::Result<String> {
        history::log(
            self.dir.as_ref().ok_or_else(|| io::Error::other("this node has no data directory and keeps no log"))?,
        )
    }
}

/// The newest version of the list that the node in a data directory knows of, if it has joined a realm. Blocks.
pub fn list_version(data_dir: &Path) -> io::Result<Option<ListVersion>> {
    let Some(realm) = membership::joined(data_dir)? else { return Ok(None) };

    // This only reads, because the node may be running.
    let signed = disk::read(&data_dir.join(SIGNATURE))?.and_then(|head| Head::verify(&realm, &head).ok());
    let saved = state_file::read(&data_dir.join(STATE))?.version;
    let of_backup = ListVersion::read(&store_directory(data_dir), &realm)?;

    let newest = signed.as_ref().map(Head::version).unwrap_or_default().max(saved).max(of_backup);
    Ok(Some(ListVersion::new(&realm, newest, signed.as_ref())))
}

/// Lets the node in a data directory trust the first list of a realm that has just been created for it. Blocks.
pub fn confirm_first_list(data_dir: &Path, signed: &SignedList) -> io::Result<()> {
    if membership::joined(data_dir)?.is_some() {
        return Err(invalid(data_dir, "the node belongs to another realm; first run: sinew realm leave"));
    }

    make_private(data_dir).map_err(at(data_dir))?;
    state_file::write(&data_dir.join(STATE), signed.head().version(), false, Vec::new(), &[])
}

fn write_list(dir: &Path, signed: &SignedList) -> io::Result<()> {
    let files = [(dir.join(LIST), signed.list().to_string()), (dir.join(SIGNATURE), signed.head().to_string())];
    if files.iter().all(|(path, text)| disk::has_content(path, text)) {
        return Ok(());
    }
    files.iter().try_for_each(|(path, text)| disk::stage(path, text))?;
    files.iter().try_for_each(|(path, _)| disk::commit(path))
}

fn read_list(dir: &Path) -> io::Result<Option<(String, String)>> {
    let (list, signature) = (dir.join(LIST), dir.join(SIGNATURE));
    // The node crashed between the two renames of `write_list`.
    if staged(&signature).exists() && !staged(&list).exists() {
        disk::commit(&signature)?;
    }
    match (disk::read(&signature)?, disk::read(&list)?) {
        (Some(_), None) => Err(invalid(&list, "is missing")),
        (None, Some(_)) => Err(invalid(&signature, "is missing")),
        (head, text) => Ok(head.zip(text)),
    }
}
