//! Writes a user's data to a path, as `cp` does.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Seek};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, fgetxattr, flistxattr};
use tokio::task::spawn_blocking;

use self::draft::Draft;

mod draft;

/// The most bytes that Linux allows for the value of an extended attribute, and for the list of their names.
const MAX_ATTRIBUTE: usize = 64 << 10;

/// A file that is being written.
///
/// An existing file keeps its mode and owner, and links and special files are written through. A regular file changes
/// only in [`OutputFile::finish`], so dropping this leaves the old file whole.
#[derive(Debug)]
pub struct OutputFile(Kind);

#[derive(Debug)]
enum Kind {
    /// A device or a pipe.
    Special(File),
    /// The content goes into `draft` first. `target` is no symbolic link.
    Regular { draft: Draft, target: PathBuf },
}

impl OutputFile {
    /// Prepares to write to `path`. If that is a directory, the file in it gets the last part of `name`.
    pub async fn open(path: &Path, name: &str) -> io::Result<Self> {
        let (path, name) = (path.to_owned(), PathBuf::from(name));
        spawn_blocking(move || match name.file_name().filter(|_| path.is_dir()) {
            Some(name) => Kind::open(&path.join(name)),
            None => Kind::open(&path),
        })
        .await?
        .map(Self)
    }

    /// Takes the content. Flush it before [`OutputFile::finish`].
    pub fn writer(&self) -> io::Result<tokio::fs::File> {
        match &self.0 {
            Kind::Special(file) => file.try_clone().map(Into::into),
            Kind::Regular { draft, .. } => draft.file().try_clone().map(Into::into),
        }
    }

    /// Puts the content in place. Once started, this completes even if it is cancelled.
    pub async fn finish(self) -> io::Result<()> {
        let Kind::Regular { draft, target } = self.0 else { return Ok(()) };
        spawn_blocking(move || put_in_place(draft, &target)).await?
    }
}

impl Kind {
    fn open(path: &Path) -> io::Result<Self> {
        let exists = match metadata(path)? {
            Some(found) if !found.is_file() => return OpenOptions::new().write(true).open(path).map(Self::Special),
            found => found.is_some(),
        };
        let target = follow_links(path);
        if !exists {
            return Ok(Self::Regular { draft: Draft::beside(&target, 0o666)?, target });
        }

        // A rename would replace a file that the user may not write.
        rustix::fs::access(&target, Access::WRITE_OK)?;

        // This draft is private. The user may be allowed to write the file, but not its directory.
        let draft = Draft::beside(&target, 0o600).or_else(|_| Draft::elsewhere())?;
        Ok(Self::Regular { draft, target })
    }
}

fn metadata(path: &Path) -> io::Result<Option<Metadata>> {
    match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

/// Unlike `canonicalize`, it also follows a link to a file that does not exist yet.
fn follow_links(path: &Path) -> PathBuf {
    let next = |link: &PathBuf| Some(link.parent()?.join(fs::read_link(link).ok()?));

    // The system has just resolved the path, and follows at most 40 links.
    std::iter::successors(Some(path.to_owned()), next).take(41).last().unwrap_or_default()
}

fn put_in_place(mut draft: Draft, target: &Path) -> io::Result<()> {
    draft.file().sync_all()?;
    let Some(old) = metadata(target)? else { return draft.rename(target) };

    // A rename is atomic, and also replaces a program that is running. It fails for a file that is a mount point.
    if make_alike(draft.file(), target, &old).unwrap_or(false) && draft.rename(target).is_ok() {
        return Ok(());
    }

    // Not truncated first, so that the old file's space cannot be lost to another writer.
    let mut file = OpenOptions::new().write(true).open(target)?;
    draft.file().rewind()?;
    let len = io::copy(&mut draft.file(), &mut file)?;
    file.set_len(len)?;
    file.sync_all()
}

/// Gives the draft the owner and the mode of the old file. Returns whether nothing is lost if it replaces that file.
fn make_alike(draft: &File, target: &Path, old: &Metadata) -> io::Result<bool> {
    if old.nlink() > 1 || attributes(draft) != attributes(&File::open(target)?) {
        return Ok(false);
    }

    fchown(draft, Some(old.uid()), Some(old.gid()))?;
    draft.set_permissions(old.permissions())?;
    Ok(true)
}

/// The extended attributes, which hold access control lists and security labels.
fn attributes(file: &File) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let filled = |read: &dyn Fn(&mut [u8]) -> rustix::io::Result<usize>| {
        let mut bytes = vec![0; MAX_ATTRIBUTE];
        let len = read(&mut bytes).unwrap_or(0);
        bytes[..len].to_vec()
    };

    let names = filled(&|bytes| flistxattr(file, bytes));
    let names = names.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    names.map(|name| (name.to_vec(), filled(&|bytes| fgetxattr(file, name, bytes)))).collect()
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{FileTypeExt, PermissionsExt, symlink};

    use tempfile::NamedTempFile;
    use tokio::io::AsyncWriteExt;

    use super::*;

    async fn begin(path: &Path, text: &str) -> OutputFile {
        let output = OutputFile::open(path, "models/name").await.unwrap();
        let mut writer = output.writer().unwrap();
        writer.write_all(text.as_bytes()).await.unwrap();
        writer.flush().await.unwrap();
        output
    }

    async fn write(path: &Path, text: &str) {
        begin(path, text).await.finish().await.unwrap();
    }

    fn read(path: &Path) -> String {
        fs::read_to_string(path).unwrap()
    }

    #[tokio::test]
    async fn an_existing_file_keeps_its_mode_and_owner_and_stays_whole_until_the_end() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        fs::write(&path, "the old one").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        let _only_root_may = std::os::unix::fs::chown(&path, Some(4711), Some(4712));
        let properties = || fs::metadata(&path).map(|found| (found.mode(), found.uid(), found.gid())).unwrap();
        let before = properties();

        drop(begin(&path, "half").await);
        assert_eq!((read(&path).as_str(), fs::read_dir(&dir).unwrap().count()), ("the old one", 1));

        write(&path, "new").await;
        assert_eq!((read(&path).as_str(), properties()), ("new", before));
    }

    #[tokio::test]
    async fn links_are_written_through() {
        let dir = tempfile::tempdir().unwrap();
        let [real, soft, hard] = ["real", "soft", "hard"].map(|name| dir.path().join(name));
        symlink("real", &soft).unwrap();

        for text in ["created", "replaced"] {
            write(&soft, text).await;
            assert!(soft.is_symlink() && read(&real) == text);
        }

        fs::hard_link(&real, &hard).unwrap();
        write(&hard, "short").await;
        assert_eq!((read(&real).as_str(), fs::read_dir(&dir).unwrap().count()), ("short", 3));
    }

    #[tokio::test]
    async fn a_device_stays_one_and_a_directory_gets_a_file() {
        write(Path::new("/dev/null"), "gone").await;
        assert!(fs::metadata("/dev/null").unwrap().file_type().is_char_device());

        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), "inside").await;
        assert_eq!(read(&dir.path().join("name")), "inside");
    }

    #[tokio::test]
    async fn extended_attributes_stay() {
        let file = NamedTempFile::new().unwrap();
        let _not_on_every_file_system =
            rustix::fs::setxattr(file.path(), "user.origin", b"hall", rustix::fs::XattrFlags::empty());
        let before = attributes(file.as_file());

        write(file.path(), "new").await;
        assert_eq!((read(file.path()).as_str(), attributes(&File::open(file.path()).unwrap())), ("new", before));
    }
}
