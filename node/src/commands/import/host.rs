//! Gives the import this machine's files and environment.

use std::fs::{self, File};
use std::io::Read;
use std::net::{Ipv6Addr, UdpSocket};
use std::path::{Path, PathBuf};

use sinew_import::{Host, MAX_BYTES};

pub(super) struct ThisHost;

impl Host for ThisHost {
    fn find(&self, path: &Path) -> Option<PathBuf> {
        // Links are not resolved: a renewed certificate has a new target. A path that this user may not look at counts
        // as present, so that the error names the permission.
        path.try_exists().unwrap_or(true).then(|| std::path::absolute(path).ok())?
    }

    fn read(&self, path: &Path) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes));
        read.map(|_| bytes).map_err(|error| error.to_string())
    }

    fn list(&self, dir: &Path) -> Result<Vec<PathBuf>, String> {
        let paths = fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        paths.map_err(|error| error.to_string())
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn has_ipv6(&self) -> bool {
        UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok()
    }
}
