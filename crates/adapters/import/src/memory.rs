//! A host whose files are in memory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::files::Host;

/// A [`Host`] with IPv6, for tests and fuzzing. Its paths are absolute.
#[derive(Debug, Clone, Default)]
pub struct MemoryHost {
    /// The content of each file.
    pub files: BTreeMap<PathBuf, Vec<u8>>,
    /// The environment.
    pub variables: BTreeMap<String, String>,
}

impl Host for MemoryHost {
    fn find(&self, path: &Path) -> Option<PathBuf> {
        self.files.keys().any(|file| file.starts_with(path)).then(|| path.components().collect())
    }

    fn read(&self, path: &Path) -> Result<Vec<u8>, String> {
        self.files.get(path).cloned().ok_or_else(|| "it is not a file".to_owned())
    }

    fn list(&self, dir: &Path) -> Result<Vec<PathBuf>, String> {
        Ok(self.files.keys().filter(|file| file.parent() == Some(dir)).cloned().collect())
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned()
    }

    fn has_ipv6(&self) -> bool {
        true
    }
}
