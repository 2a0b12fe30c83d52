//! The sockets and locks that a forked child closes. It would otherwise keep its parent's connections, ports and data
//! directories alive after the parent's end.
//!
//! Many libraries open these sockets, but the runtime waits for all of them in one epoll, whose content Linux lists in
//! /proc. Where that list is missing, only `_node.py` closes a node's listeners and its lock.

use std::collections::HashSet;
use std::os::fd::{AsRawFd, RawFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::{fs, io};

use parking_lot::Mutex;
use tokio::net::UnixDatagram;
use tokio::runtime::Runtime;

/// Knows what the clients and nodes of one runtime have open. A file goes by the target of its link in /proc/self/fd.
#[derive(Debug)]
pub(crate) struct Descriptors {
    epoll: Option<RawFd>,
    /// tokio's socket for signals, which the child's own runtime needs.
    global: HashSet<PathBuf>,
    locks: Mutex<Vec<Weak<Path>>>,
}

impl Descriptors {
    /// Call it before the runtime has any tasks.
    pub(crate) fn of(runtime: &Runtime) -> io::Result<Self> {
        // tokio does not tell which epoll is its own, so a socket marks it.
        let _runtime = runtime.enter();
        let socket = UnixDatagram::unbound()?;
        let marker = target_of(socket.as_raw_fd()).unwrap_or_default();

        let mut epolls = open_files().into_iter().filter(|(_, target)| target == Path::new("anon_inode:[eventpoll]"));
        let epoll = epolls.find(|(epoll, _)| sockets_in(*epoll).contains(&marker)).map(|(epoll, _)| epoll);
        Ok(Self { epoll, global: epoll.map(sockets_in).unwrap_or_default(), locks: Mutex::default() })
    }

    /// Children close this file for as long as the result exists.
    pub(crate) fn add_lock(&self, path: &Path) -> Option<Arc<Path>> {
        let path = Arc::from(path.canonicalize().ok()?);

        let mut locks = self.locks.lock();
        locks.retain(|lock| lock.strong_count() > 0);
        locks.push(Arc::downgrade(&path));
        Some(path)
    }

    /// Call it just before the fork. The child shares the epoll, from which the parent may remove a socket at any time.
    pub(crate) fn list(&self) -> Inherited {
        let mut targets = &self.epoll.map(sockets_in).unwrap_or_default() - &self.global;
        targets.extend(self.locks.lock().iter().filter_map(Weak::upgrade).map(|lock| lock.to_path_buf()));
        Inherited(targets)
    }
}

/// What was open at a fork.
#[derive(Debug)]
pub(crate) struct Inherited(HashSet<PathBuf>);

impl Inherited {
    /// Only for the child, which never uses or drops the objects that own these descriptors.
    pub(crate) fn close(self) {
        if self.0.is_empty() {
            return;
        }

        for (descriptor, _) in open_files().into_iter().filter(|(_, target)| self.0.contains(target)) {
            let _is_closed_anyway = nix::unistd::close(descriptor);
        }
    }
}

fn target_of(descriptor: RawFd) -> Option<PathBuf> {
    fs::read_link(format!("/proc/self/fd/{descriptor}")).ok()
}

fn open_files() -> Vec<(RawFd, PathBuf)> {
    let entries = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let descriptors = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    descriptors.filter_map(|descriptor| Some((descriptor, target_of(descriptor)?))).collect()
}

/// Reads lines such as `tfd: 9 events: 8000201d data: 7f10 pos:0 ino:5d3a sdev:8`.
fn sockets_in(epoll: RawFd) -> HashSet<PathBuf> {
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{epoll}")).unwrap_or_default();
    let fields = info.lines().filter(|line| line.starts_with("tfd:")).flat_map(str::split_whitespace);
    let inodes = fields.filter_map(|field| u64::from_str_radix(field.strip_prefix("ino:")?, 16).ok());
    inodes.map(|inode| format!("socket:[{inode}]").into()).collect()
}
