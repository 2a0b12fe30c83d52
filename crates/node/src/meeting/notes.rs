//! The files through which the nodes of one user find each other on a host.
//!
//! A node that could not take the meeting port leaves a file that is named after its own port and its id.

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;

use ring::digest::{SHA256, digest};
use rustix::fs::{FlockOperation, flock};
use sinew_wire::PeerId;

use crate::runtime_dir;

/// The most notes that are read. More programs than that find each other through the members.
const MAX_NOTES: usize = 1_024;

/// The notes of one meeting port and realm.
#[derive(Debug, Clone)]
pub(super) struct Notes {
    directory: PathBuf,
    prefix: String,
}

/// The note of another node.
#[derive(Debug)]
pub(super) struct Note {
    pub(super) port: u16,
    pub(super) node: PeerId,
    path: PathBuf,
}

/// This node's note. Dropping it removes the file, and the lock shows that the process is still running.
#[derive(Debug)]
pub(super) struct OwnNote {
    path: PathBuf,
    _locked: File,
}

impl Notes {
    pub(super) fn new(port: SocketAddr, realm: &str) -> Self {
        let hash = digest(&SHA256, format!("{} {} {realm}", port.ip(), port.port()).as_bytes());
        let key: String = hash.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect();
        Self { directory: runtime_dir::path(), prefix: format!("{key}-") }
    }

    pub(super) fn write(&self, port: u16, node: PeerId) -> io::Result<OwnNote> {
        runtime_dir::create(&self.directory)?;

        // Others ask for the lock only once the file has content, and until then go by the port.
        let path = self.directory.join(format!("{}{port}-{node}", self.prefix));
        let mut file = File::create(&path)?;
        flock(&file, FlockOperation::LockExclusive)?;
        file.write_all(b"locked while the node runs\n")?;
        Ok(OwnNote { path, _locked: file })
    }

    /// The notes of the nodes that may be running. Removes those of nodes that were killed.
    pub(super) fn read(&self) -> Vec<Note> {
        let notes = runtime_dir::files(&self.directory).filter_map(|path| self.parse(path)).take(MAX_NOTES);
        notes.filter(|note| !note.remove_if_abandoned()).collect()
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

impl Drop for OwnNote {
    fn drop(&mut self) {
        let _gone = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notes(parent: &tempfile::TempDir) -> Notes {
        Notes { directory: parent.path().join("notes"), ..Notes::new("127.0.0.1:4500".parse().unwrap(), "default") }
    }

    #[test]
    fn a_note_lasts_as_long_as_its_node() {
        let parent = tempfile::tempdir().unwrap();
        let notes = notes(&parent);
        let node = PeerId::from_public_key([1; 32]);

        let own = notes.write(4711, node).unwrap();
        let read = notes.read();
        assert_eq!(read.iter().map(|note| (note.port, note.node)).collect::<Vec<_>>(), [(4711, node)]);
        read[0].remove_unless_locked();
        assert!(read[0].exists());

        // A killed node leaves its file behind, without the lock.
        let path = own.path.clone();
        drop(own);
        fs::write(&path, "locked while the node runs\n").unwrap();
        assert!(notes.read().is_empty());
        assert!(!path.exists());
    }

    #[test]
    fn the_notes_of_0_1_4_are_read() {
        let parent = tempfile::tempdir().unwrap();
        let notes = notes(&parent);
        let node = PeerId::from_public_key([1; 32]);

        runtime_dir::create(&notes.directory).unwrap();
        File::create(notes.directory.join(format!("a822204b4a1aa909-4711-{node}"))).unwrap();
        assert_eq!(notes.read().len(), 1);
    }

    #[test]
    fn a_directory_that_others_can_write_is_not_used() {
        let parent = tempfile::tempdir().unwrap();
        let notes = notes(&parent);
        let _own = notes.write(4711, PeerId::from_public_key([1; 32])).unwrap();

        fs::set_permissions(&notes.directory, std::os::unix::fs::PermissionsExt::from_mode(0o777)).unwrap();
        assert!(notes.read().is_empty());
        assert!(notes.write(4712, PeerId::from_public_key([2; 32])).is_err());
    }
}
