//! What a power cut leaves of a host's files.
//!
//! The files are real ones. Each sync makes a copy: of a file's bytes, or of a directory's names. A power cut replaces the
//! host's files with these copies, so it loses all that POSIX allows it to lose.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

/// The numbers of the device and of the inode.
type Inode = (u64, u64);
type Shared = Arc<Mutex<Synced>>;

static SYNCED: Mutex<BTreeMap<Inode, Shared>> = Mutex::new(BTreeMap::new());

/// A file or a directory, as of its last sync. It outlives its inode while a synced directory names it.
#[derive(Debug, Default)]
struct Synced {
    bytes: Vec<u8>,
    names: BTreeMap<OsString, (Metadata, Shared)>,
}

/// Call it for each new file and directory, because it may have got the inode of a deleted one.
pub(crate) fn created(path: &Path) -> io::Result<()> {
    let metadata = fs::metadata(path)?;
    SYNCED.lock().remove(&inode(&metadata));
    Ok(())
}

/// `fsync`. That of a file does not save its name, and that of a directory does not save the bytes of its files.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    let metadata = fs::metadata(path)?;
    let mut copy = Synced::default();

    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            let synced = synced(&metadata);
            copy.names.insert(entry.file_name(), (metadata, synced));
        }
    } else {
        copy.bytes = fs::read(path)?;
    }

    *synced(&metadata).lock() = copy;
    Ok(())
}

/// Leaves in a host's home only what was synced.
pub(crate) fn cut_power(home: &Path) -> io::Result<()> {
    let survivors = std::mem::take(&mut *synced(&fs::metadata(home)?).lock());
    erase(home)?;
    restore(home, &survivors)
}

/// Gives a host an empty disk.
pub(crate) fn erase(home: &Path) -> io::Result<()> {
    fs::remove_dir_all(home)?;
    fs::create_dir(home)
}

fn restore(directory: &Path, synced: &Synced) -> io::Result<()> {
    for (name, (metadata, content)) in &synced.names {
        let path = directory.join(name);

        if metadata.is_dir() {
            fs::create_dir(&path)?;
            restore(&path, &content.lock())?;
        } else {
            fs::write(&path, &content.lock().bytes)?;
            sync(&path)?;
        }
        fs::set_permissions(&path, metadata.permissions())?;
    }
    sync(directory)
}

fn synced(metadata: &Metadata) -> Shared {
    Arc::clone(SYNCED.lock().entry(inode(metadata)).or_default())
}

fn inode(metadata: &Metadata) -> Inode {
    (metadata.dev(), metadata.ino())
}
