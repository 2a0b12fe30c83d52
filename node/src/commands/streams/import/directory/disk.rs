//! Lets the store open a directory that must not change: a file is copied before it is first written.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use sinew_store::{Disk, DiskFile};

/// The copies have no names, so nothing is left of them however the process ends.
#[derive(Debug)]
pub(super) struct CopyOnWrite(Mutex<HashMap<String, Arc<Shadow>>>);

impl CopyOnWrite {
    /// Opens all files at once, so that they stay readable if a node deletes them.
    pub(super) fn of(directory: &Path) -> io::Result<Self> {
        let mut files = HashMap::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.path().is_file() {
                let shadow = Shadow(RwLock::new(Content::Original(File::open(entry.path())?)));
                files.insert(entry.file_name().to_string_lossy().into_owned(), Arc::new(shadow));
            }
        }
        Ok(Self(Mutex::new(files)))
    }
}

impl Disk for CopyOnWrite {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().keys().cloned().collect())
    }

    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        let mut files = self.0.lock();
        if create {
            files.insert(name.to_owned(), Arc::new(Shadow(RwLock::new(Content::Copy(temporary()?)))));
        }
        let file = files.get(name).cloned().ok_or(io::ErrorKind::NotFound)?;
        Ok(file)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = self.0.lock();
        let file = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.lock().remove(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

fn temporary() -> io::Result<File> {
    tempfile::tempfile()
        .map_err(|error| io::Error::other(format!("no temporary file: {error}; set TMPDIR to a writable directory")))
}

#[derive(Debug)]
enum Content {
    Original(File),
    Copy(File),
}

impl Content {
    const fn file(&self) -> &File {
        let (Self::Original(file) | Self::Copy(file)) = self;
        file
    }

    fn writable(&mut self) -> io::Result<&File> {
        if let Self::Original(original) = self {
            let mut copy = temporary()?;
            io::copy(original, &mut copy)?;
            *self = Self::Copy(copy);
        }
        Ok(self.file())
    }
}

#[derive(Debug)]
struct Shadow(RwLock<Content>);

impl DiskFile for Shadow {
    fn size(&self) -> io::Result<u64> {
        self.0.read().file().size()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read().file().read(offset, buffer)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write().writable()?.write(offset, bytes)
    }

    fn truncate(&self, size: u64) -> io::Result<()> {
        self.0.write().writable()?.truncate(size)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
