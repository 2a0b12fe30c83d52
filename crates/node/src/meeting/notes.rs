//! The files through which the nodes of one user find each other on a host.
//!
//! A node that could not take the meeting port leaves a file that is named after its own port and its id.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};
use rustix::fs::{FlockOperation, flock};
use sinew_wire::PeerId;

use crate::runtime_dir;

/// The most notes that are read. More programs than that find each other through the members.
const MAX_NOTES: usize = 1_024;

/// The notes of one meeting port and realm.
#[derive(Debug, Clone)]
pub(super) struct Notes {
    /// A login shell and a service of the same user have only the temporary directory in common.
    directories: Vec<PathBuf>,
    prefix: String,
}

/// The note of another node.
#[derive(Debug)]
pub(super) struct Note {
    pub(super) port: u16,
    pub(super) node: PeerId,
    path: PathBuf,
}

/// This node's note, with a file in each directory that can take one.
#[derive(Debug)]
pub(super) struct OwnNote {
    paths: Vec<PathBuf>,
    files: Vec<NoteFile>,
}

/// Dropping it removes the file, and the lock shows that the process is still running.
#[derive(Debug)]
struct NoteFile {
    path: PathBuf,
    _locked: File,
}

impl Notes {
    pub(super) fn new(port: SocketAddr, realm: &str) -> Self {
        let hash = digest(&SHA256, format!("{} {} {realm}", port.ip(), port.port()).as_bytes());
        let key: String = hash.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect();

        let mut directories = vec![runtime_dir::path(), runtime_dir::within(&std::env::temp_dir())];
        directories.dedup_by_key(|directory| directory.parent().and_then(|parent| fs::canonicalize(parent).ok()));
        Self { directories, prefix: format!("{key}-") }
    }

    /// The note of this node, which is not written yet.
    pub(super) fn own(&self, port: u16, node: PeerId) -> OwnNote {
        let name = format!("{}{port}-{node}", self.prefix);
        OwnNote { paths: self.directories.iter().map(|directory| directory.join(&name)).collect(), files: Vec::new() }
    }

    /// The notes of the nodes that may be running. Removes those of nodes that were killed.
    pub(super) fn read(&self) -> Vec<Note> {
        let files = self.directories.iter().flat_map(|directory| runtime_dir::files(directory));
        let notes = files.filter_map(|path| self.parse(path)).take(MAX_NOTES);

        let mut seen = HashSet::new();
        notes.filter(|note| !note.remove_if_abandoned() && seen.insert((note.node, note.port))).collect()
    }

    fn parse(&self, path: PathBuf) -> Option<Note> {
        let (port, node) = path.file_name()?.to_str()?.strip_prefix(&self.prefix)?.split_once('-')?;
        Some(Note { port: port.parse().ok()?, node: node.parse().ok()?, path })
    }
}

impl Note {
    /// Whether the node has not begun to leave.
    pub(super) fn exists(&self) -> bool {
        self.path.exists()
    }

    /// Call it if nothing listens on the note's port. A locked note may belong to another network namespace, and stays.
    pub(super) fn remove_unless_locked(&self) {
        if fs::metadata(&self.path).is_ok_and(|file| file.len() == 0) {
            let _gone = fs::remove_file(&self.path);
        }
    }

    fn remove_if_abandoned(&self) -> bool {
        let Ok(file) = File::open(&self.path) else { return true };
        let has_content = file.metadata().is_ok_and(|file| file.len() > 0);
        let is_abandoned = has_content && flock(&file, FlockOperation::NonBlockingLockShared).is_ok();
        if is_abandoned {
            let _gone = fs::remove_file(&self.path);
        }
        is_abandoned
    }
}

impl OwnNote {
    /// Writes the files that are missing. Fails only if no directory has one.
    pub(super) fn write(&mut self) -> io::Result<()> {
        self.files.retain(|file| !runtime_dir::is_gone(&file.path));

        let mut result = Ok(());
        for path in &self.paths {
            if self.files.iter().all(|file| file.path != *path) {
                result = NoteFile::create(path).map(|file| self.files.push(file));
            }
        }
        if self.files.is_empty() { result } else { Ok(()) }
    }
}

impl NoteFile {
    fn create(path: &Path) -> io::Result<Self> {
        path.parent().map(runtime_dir::create).transpose()?;

        // Others ask for the lock only once the file has content, and until then go by the port.
        let mut file = File::create(path)?;
        flock(&file, FlockOperation::LockExclusive)?;
        file.write_all(b"locked while the node runs\n")?;
        Ok(Self { path: path.to_owned(), _locked: file })
    }
}

impl Drop for NoteFile {
    fn drop(&mut self) {
        let _gone = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notes(parent: &tempfile::TempDir) -> Notes {
        Notes {
            directories: vec![parent.path().join("notes")],
            ..Notes::new("127.0.0.1:4500".parse().unwrap(), "default")
        }
    }

    fn written(notes: &Notes, port: u16, key: u8) -> io::Result<OwnNote> {
        let mut own = notes.own(port, PeerId::from_public_key([key; 32]));
        own.write().map(|()| own)
    }

    #[test]
    fn a_note_lasts_as_long_as_its_node() {
        let parent = tempfile::tempdir().unwrap();
        let notes = notes(&parent);
        let node = PeerId::from_public_key([1; 32]);

        let mut own = written(&notes, 4711, 1).unwrap();
        let read = notes.read();
        assert_eq!(read.iter().map(|note| (note.port, note.node)).collect::<Vec<_>>(), [(4711, node)]);
        read[0].remove_unless_locked();
        assert!(read[0].exists());

        fs::remove_dir_all(&notes.directories[0]).unwrap();
        own.write().unwrap();
        assert_eq!(notes.read().len(), 1);

        // A killed node leaves its file behind, without the lock.
        let path = own.files[0].path.clone();
        drop(own);
        fs::write(&path, "locked while the node runs\n").unwrap();
        assert!(notes.read().is_empty());
        assert!(!path.exists());
    }

    #[test]
    fn a_terminal_and_a_service_read_each_other_once() {
        let parent = tempfile::tempdir().unwrap();
        let service = notes(&parent);
        let mut terminal = service.clone();
        terminal.directories.insert(0, parent.path().join("login"));

        let _first = written(&service, 4711, 1).unwrap();
        let _second = written(&terminal, 4712, 2).unwrap();
        assert_eq!((service.read().len(), terminal.read().len()), (2, 2));
    }

    #[test]
    fn a_directory_that_others_can_write_is_not_used() {
        let parent = tempfile::tempdir().unwrap();
        let notes = notes(&parent);
        let _own = written(&notes, 4711, 1).unwrap();

        fs::set_permissions(&notes.directories[0], std::os::unix::fs::PermissionsExt::from_mode(0o777)).unwrap();
        assert!(notes.read().is_empty());
        assert!(written(&notes, 4712, 2).is_err());
    }
}
