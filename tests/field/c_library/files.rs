//! The calls on files. The files are real, and the [disk](crate::disk) records what a power cut would leave of them.

use std::ffi::{CStr, OsStr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::{fs, ptr};

use libc::{c_char, c_int, c_uint, mode_t, off64_t};

use super::threads::{self, is_simulated};
use super::{returned, set_errno};
use crate::disk;
use crate::kernel::{self, Outcome};

/// Every host has an empty disk of 64 GiB.
const DISK_BLOCK: libc::c_ulong = 4_096;
const DISK_BLOCKS: u64 = 16 << 20;

unsafe fn as_path<'a>(path: *const c_char) -> &'a Path {
    // SAFETY: the caller passes a C string.
    Path::new(OsStr::from_bytes(unsafe { CStr::from_ptr(path) }.to_bytes()))
}

/// Whether the file describes the real machine. A node does without such figures, as on systems other than Linux.
fn is_hidden(path: &Path) -> bool {
    let is_of_machine = path.starts_with("/proc") || path.starts_with("/sys");
    is_of_machine && !path.starts_with(kernel::FILES)
}

/// Makes a call that creates the file unless it exists.
fn creating(path: &Path, call: impl FnOnce() -> c_int) -> c_int {
    let is_new = !path.exists();
    let result = call();

    if is_new && result >= 0 {
        disk::created(path).expect("the new file exists");
    }
    result
}

fn sync(descriptor: c_int) -> Outcome<c_int> {
    threads::wait_for_disk(kernel::with(|kernel| kernel.sync_time()));

    // The threads of a killed process run on, to release their locks. The error keeps them from saving anything.
    if kernel::with(|kernel| kernel.is_killed()) {
        return Err(libc::EIO);
    }

    // The descriptor may be open only for writing. A file that was deleted has no path, and needs no sync.
    let path = fs::read_link(format!("/proc/self/fd/{descriptor}")).map_err(|_| libc::EBADF)?;
    if path.exists() {
        disk::sync(&path).expect("a host's files are readable");
    }
    Ok(0)
}

replace! {
    fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int, if is_simulated() => {
        let open = real!(open64: fn(*const c_char, c_int, c_uint) -> c_int);

        match as_path(path) {
            file if is_hidden(file) => returned(Err(libc::ENOENT)),
            file if flags & libc::O_CREAT != 0 => creating(file, || open(path, flags, mode)),
            _ => open(path, flags, mode),
        }
    }

    fn mkdir(path: *const c_char, mode: mode_t) -> c_int, if is_simulated() => {
        creating(as_path(path), || real!(mkdir: fn(*const c_char, mode_t) -> c_int)(path, mode))
    }

    fn opendir(path: *const c_char) -> *mut libc::DIR, if is_simulated() && is_hidden(as_path(path)) => {
        set_errno(libc::ENOENT);
        ptr::null_mut()
    }

    fn fsync(descriptor: c_int) -> c_int, if is_simulated() => { returned(sync(descriptor)) }

    fn fdatasync(descriptor: c_int) -> c_int, if is_simulated() => { returned(sync(descriptor)) }

    // As on some real file systems. Each sync of the store's log would otherwise copy megabytes of zeros.
    fn fallocate64(descriptor: c_int, mode: c_int, offset: off64_t, length: off64_t) -> c_int, if is_simulated() => {
        returned(Err(libc::EOPNOTSUPP))
    }

    fn statfs64(path: *const c_char, result: *mut libc::statfs64) -> c_int, if is_simulated() => {
        result.write_bytes(0, 1);
        (*result).f_type = libc::EXT4_SUPER_MAGIC as _;
        0
    }

    fn statvfs64(path: *const c_char, result: *mut libc::statvfs64) -> c_int, if is_simulated() => {
        result.write_bytes(0, 1);
        (*result).f_frsize = DISK_BLOCK;
        (*result).f_bsize = DISK_BLOCK;
        (*result).f_blocks = DISK_BLOCKS;
        (*result).f_bfree = DISK_BLOCKS;
        (*result).f_bavail = DISK_BLOCKS;
        0
    }
}
