//! A disk in memory that loses unsynced data the way a real one can.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::disk::{Disk, DiskFile, Space};

/// The unit in which a write is torn. Far below a real sector, so that small records tear too.
const SECTOR: usize = 48;

/// What can happen to a file while its replica is down. Offsets are taken modulo the file's size.
#[derive(Debug, Clone)]
pub enum Damage {
    /// It ends at this offset.
    Truncated(u64),
    /// It has zeros from this offset on.
    Zeroed(u64),
    /// It is gone.
    Deleted,
    /// It has these contents, such as those of an older copy.
    Replaced(Vec<u8>),
}

/// A simulated directory.
#[derive(Debug, Default)]
pub struct MemoryDisk {
    names: Mutex<Names>,
    capacity: Mutex<Option<u64>>,
    fault: Arc<Fault>,
}

#[derive(Debug, Default)]
struct Names {
    visible: BTreeMap<String, Arc<MemoryFile>>,
    durable: BTreeMap<String, Arc<MemoryFile>>,
}

/// The number of syncs that succeed before one fails.
#[derive(Debug, Default)]
struct Fault(Mutex<Option<u64>>);

impl Fault {
    fn check(&self) -> io::Result<()> {
        let mut left = self.0.lock();
        let fails = *left == Some(0);
        *left = left.and_then(|left| left.checked_sub(1));
        if fails { Err(io::Error::other("simulated failure")) } else { Ok(()) }
    }
}

#[derive(Debug)]
struct MemoryFile {
    contents: Mutex<Contents>,
    fault: Arc<Fault>,
}

#[derive(Debug, Default)]
struct Contents {
    cached: Vec<u8>,
    durable: Vec<u8>,
    dirty: Vec<(usize, usize)>,
}

impl Contents {
    fn write_back(&mut self, start: usize, end: usize) {
        let end = end.min(self.cached.len()).min(self.durable.len());
        if start < end {
            self.durable[start..end].copy_from_slice(&self.cached[start..end]);
        }
    }
}

impl MemoryDisk {
    /// Sets the size that the disk reports. A write beyond it succeeds, and leaves no free space.
    pub fn set_capacity(&self, bytes: u64) {
        *self.capacity.lock() = Some(bytes);
    }

    /// Makes one sync fail, after this many successful ones. As on Linux, later syncs skip the data that it dropped.
    pub fn fail_sync_after(&self, syncs: Option<u64>) {
        *self.fault.0.lock() = syncs;
    }

    /// Loses unsynced changes, except those for which `survives` returns true.
    pub fn cut_power(&self, mut survives: impl FnMut() -> bool) {
        let names = &mut *self.names.lock();
        if survives() {
            names.durable.clone_from(&names.visible);
        }
        names.visible.clone_from(&names.durable);
        for file in names.visible.values() {
            let contents = &mut *file.contents.lock();
            if contents.cached != contents.durable {
                if survives() {
                    contents.durable.resize(contents.cached.len(), 0);
                }
                for start in (0..contents.cached.len()).step_by(SECTOR).filter(|_| survives()) {
                    contents.write_back(start, start + SECTOR);
                }
                contents.cached.clone_from(&contents.durable);
            }
            contents.dirty.clear();
        }
    }

    /// The contents of all files, by name.
    pub fn copy(&self) -> BTreeMap<String, Vec<u8>> {
        let names = self.names.lock();
        names.visible.iter().map(|(name, file)| (name.clone(), file.contents.lock().cached.clone())).collect()
    }

    /// Durably damages a file.
    pub fn damage(&self, name: &str, damage: Damage) -> io::Result<()> {
        let mut bytes = self.copy().remove(name).unwrap_or_default();
        let position = |offset: u64, bytes: &[u8]| (offset % bytes.len().max(1) as u64) as usize;
        match damage {
            Damage::Truncated(offset) => bytes.truncate(position(offset, &bytes)),
            Damage::Zeroed(offset) => {
                let start = position(offset, &bytes);
                bytes[start..].fill(0);
            }
            Damage::Deleted => return self.remove(name).and_then(|()| self.sync()),
            Damage::Replaced(contents) => bytes = contents,
        }
        let file = self.open(name, true)?;
        file.write(0, &bytes).and_then(|()| file.sync()).and_then(|()| self.sync())
    }

    /// Flips a bit of the byte at `offset`, modulo the file's size.
    pub fn flip_bit(&self, name: &str, offset: u64) -> io::Result<()> {
        let file = self.open(name, false)?;
        let (position, mut byte) = (offset % file.size()?.max(1), [0]);
        file.read(position, &mut byte)?;
        file.write(position, &[byte[0] ^ (1 << (offset % 8))])?;
        file.sync()
    }
}

impl Disk for MemoryDisk {
    fn space(&self) -> io::Result<Space> {
        let total = self.capacity.lock().unwrap_or(u64::MAX);
        let used: usize = self.names.lock().visible.values().map(|file| file.contents.lock().cached.len()).sum();
        Ok(Space { free: total.saturating_sub(used as u64), total })
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.names.lock().visible.keys().cloned().collect())
    }

    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        let files = &mut self.names.lock().visible;
        if create {
            let file = MemoryFile { contents: Mutex::default(), fault: Arc::clone(&self.fault) };
            files.insert(name.to_owned(), Arc::new(file));
        }
        Ok(files.get(name).cloned().ok_or(io::ErrorKind::NotFound)?)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let files = &mut self.names.lock().visible;
        let file = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        Ok(self.names.lock().visible.remove(name).map(drop).ok_or(io::ErrorKind::NotFound)?)
    }

    fn sync(&self) -> io::Result<()> {
        let names = &mut *self.names.lock();
        self.fault.check().map(|()| names.durable.clone_from(&names.visible))
    }
}

impl DiskFile for MemoryFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.contents.lock().cached.len() as u64)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        io::Read::read_exact(&mut self.contents.lock().cached.get(offset as usize..).unwrap_or_default(), buffer)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let contents = &mut *self.contents.lock();
        let (start, end) = (offset as usize, offset as usize + bytes.len());
        contents.cached.resize(contents.cached.len().max(end), 0);
        contents.cached[start..end].copy_from_slice(bytes);
        contents.dirty.push((start, end));
        Ok(())
    }

    fn truncate(&self, size: u64) -> io::Result<()> {
        self.contents.lock().cached.resize(size as usize, 0);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let contents = &mut *self.contents.lock();
        let dirty = std::mem::take(&mut contents.dirty);
        self.fault.check()?;
        contents.durable.resize(contents.cached.len(), 0);
        dirty.into_iter().for_each(|(start, end)| contents.write_back(start, end));
        Ok(())
    }
}
