//! Copies of the newest lists, in `REALM.lists` next to the realm key.
//!
//! The first list waits here until a node is up. Later ones restore nodes that have lost theirs, and keep a node from
//! passing off an old list as the current one.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use sinew_access::{Head, Realm, SignedList};

use super::files;
use super::key_file::KeyFile;

/// The oldest lists beyond this number are deleted.
const MAX_LISTS: usize = 64;

#[derive(Debug)]
pub(crate) struct Archive {
    dir: PathBuf,
    realm: Realm,
}

impl Archive {
    pub(crate) fn of(file: &KeyFile) -> Self {
        Self { dir: file.path.with_extension("lists"), realm: file.key.realm().clone() }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The signatures of the stored lists, newest first.
    pub(crate) fn heads(&self) -> Vec<Head> {
        let paths = fs::read_dir(&self.dir).into_iter().flatten().flatten().map(|entry| entry.path());
        let paths = paths.filter(|path| path.extension().is_some_and(|extension| extension == "sig"));
        let mut heads: Vec<_> =
            paths.filter_map(|path| Head::verify(&self.realm, &files::read(&path).ok()?).ok()).collect();
        heads.sort_by_key(|head| std::cmp::Reverse(head.version()));
        heads
    }

    /// The stored list, unless it is missing or damaged.
    pub(crate) fn load(&self, head: &Head) -> Option<SignedList> {
        SignedList::verify(head.clone(), &files::read(&self.path(head, "toml")).ok()?).ok()
    }

    pub(crate) fn store(&self, signed: &SignedList) -> Result<()> {
        let (head, signature) = (signed.head(), self.path(signed.head(), "sig"));
        if files::read(&signature).is_ok_and(|stored| stored == head.to_string()) {
            return Ok(());
        }
        files::replace(&self.path(head, "toml"), &signed.list().to_string())?;
        files::replace(&signature, &head.to_string())?;
        for old in self.heads().iter().skip(MAX_LISTS) {
            self.remove(old)?;
        }
        Ok(())
    }

    pub(crate) fn remove(&self, head: &Head) -> Result<()> {
        fs::remove_file(self.path(head, "sig"))?;
        Ok(fs::remove_file(self.path(head, "toml"))?)
    }

    fn path(&self, head: &Head, extension: &str) -> PathBuf {
        let version = head.version();
        self.dir.join(format!("{}-{}-{}.{extension}", version.signer, version.list, head.id()))
    }
}
