//! The operations that the store needs from a file system. The simulation has its own implementation.

use std::fmt::Debug;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// A long write goes in pieces, so that the disk stores one while the next is copied.
#[cfg(unix)]
const PIECE: usize = 256 << 10;

/// One directory without subdirectories.
pub trait Disk: Debug + Send + Sync {
    /// The names of all files.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens a file for reading and writing. With `create`, the file is created or emptied.
    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file, replacing `to`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. Open handles stay usable.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the changes of names durable.
    fn sync(&self) -> io::Result<()>;
    /// The size of the file system and its free part.
    fn space(&self) -> io::Result<Space> {
        Ok(Space { free: u64::MAX, total: u64::MAX })
    }
}

/// An open file.
pub trait DiskFile: Debug + Send + Sync {
    /// The length in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Fills `buffer` from `offset`.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Writes all `bytes` at `offset`.
    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Sets the length.
    fn truncate(&self, size: u64) -> io::Result<()>;
    /// Makes the contents and the length durable.
    fn sync(&self) -> io::Result<()>;
    /// Tries to extend the file with zeros to `size`.
    fn allocate(&self, _size: u64) {}
    /// Whether it has another name, as in a backup.
    fn is_linked(&self) -> bool {
        false
    }
    /// Announces a read.
    fn prefetch(&self, _offset: u64, _len: u64) {}
}

/// The capacity of a file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Available to this process.
    pub free: u64,
    /// Used and free together.
    pub total: u64,
}

/// [`Space::tolerated_waste`] counts in these parts of a whole.
pub(crate) const PARTS: u64 = 64;

impl Space {
    /// What stays free for deletes, rewrites and merges: 1 GiB, or a quarter of a smaller disk.
    pub fn reserve(self) -> u64 {
        (self.total / 4).min(1 << 30)
    }

    /// The free bytes beyond the reserve.
    pub fn spare(self) -> u64 {
        self.free.saturating_sub(self.reserve())
    }

    /// Whether only the reserve is left.
    pub fn is_low(self) -> bool {
        self.free < self.reserve()
    }

    /// Whether space is so short that freeing it is worth more writes than usual.
    pub fn is_tight(self) -> bool {
        self.spare() < self.reserve()
    }

    /// How many [`PARTS`] of a log file or of the index may be unused before it is rewritten. That is half, so that a
    /// rewrite frees more than it writes, and on a tight disk ever less.
    pub(crate) fn tolerated_waste(self) -> u64 {
        if self.is_tight() { (PARTS / 2 * self.spare() / self.reserve()).max(1) } else { PARTS / 2 }
    }

    /// Whether the disk would not be low with this much less.
    pub fn can_spare(self, bytes: u64) -> bool {
        !Self { free: self.free.saturating_sub(bytes), ..self }.is_low()
    }
}

/// A directory of the real file system.
#[derive(Debug)]
pub struct FileSystem(pub PathBuf);

impl FileSystem {
    /// Durably creates the directory and its missing parents, accessible only to the owner.
    pub fn create(&self) -> io::Result<()> {
        let path = std::path::absolute(&self.0)?;
        let Some(parent) = path.parent().filter(|_| !path.is_dir()) else { return Ok(()) };
        let parent = Self(parent.to_owned());
        parent.create()?;
        let mut builder = fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.create(&path)?;
        parent.sync()
    }
}

impl Disk for FileSystem {
    fn list(&self) -> io::Result<Vec<String>> {
        fs::read_dir(&self.0)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(File::options().read(true).write(true).create(create).truncate(create).open(self.0.join(name))?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.0.join(from), self.0.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.0)?.sync_all()
    }

    #[cfg(unix)]
    fn space(&self) -> io::Result<Space> {
        let stat = rustix::fs::statvfs(&self.0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Ok(Space { free: bytes(stat.f_bavail), total: bytes(stat.f_blocks) })
    }
}

/// A directory that is only read, and so needs no permission to write.
#[derive(Debug)]
pub struct ReadOnly(pub FileSystem);

impl Disk for ReadOnly {
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        if create {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        Ok(Arc::new(File::open(self.0.0.join(name))?))
    }

    fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

impl DiskFile for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        #[cfg(unix)]
        return std::os::unix::fs::FileExt::read_exact_at(self, buffer, offset);
        #[cfg(not(unix))]
        Err(io::ErrorKind::Unsupported.into())
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        #[cfg(unix)]
        return (offset..).step_by(PIECE).zip(bytes.chunks(PIECE)).try_for_each(|(offset, piece)| {
            std::os::unix::fs::FileExt::write_all_at(self, piece, offset)?;
            // For dirty pages, this advice starts the writeback and leaves them cached. A sync reports its errors.
            #[cfg(target_os = "linux")]
            if piece.len() == PIECE {
                let len = std::num::NonZeroU64::new(PIECE as u64);
                let _ = rustix::fs::fadvise(self, offset, len, rustix::fs::Advice::DontNeed);
            }
            Ok(())
        });
        #[cfg(not(unix))]
        Err(io::ErrorKind::Unsupported.into())
    }

    fn truncate(&self, size: u64) -> io::Result<()> {
        self.set_len(size)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    #[cfg(unix)]
    fn is_linked(&self) -> bool {
        self.metadata().is_ok_and(|metadata| std::os::unix::fs::MetadataExt::nlink(&metadata) > 1)
    }

    #[cfg(any(target_os = "linux", target_os = "macos"))]
    fn allocate(&self, size: u64) {
        // On macOS, rustix sets the length after it has allocated, which would cut off a longer file.
        if !self.size().is_ok_and(|len| len < size) {
            return;
        }

        // If this fails, the file grows with each write instead.
        let _ = rustix::fs::fallocate(self, rustix::fs::FallocateFlags::empty(), 0, size);
    }

    #[cfg(target_os = "linux")]
    fn prefetch(&self, offset: u64, len: u64) {
        let _ = rustix::fs::fadvise(self, offset, std::num::NonZeroU64::new(len), rustix::fs::Advice::WillNeed);
    }
}
