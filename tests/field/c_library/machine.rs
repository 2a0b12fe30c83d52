//! Clocks, randomness, and all else by which a process could tell the real machine.

use std::ffi::CStr;
use std::{ptr, slice};

use libc::{c_char, c_int, c_long, c_uint, c_void, clockid_t, cpu_set_t, pid_t, timespec};

use super::threads::{self, is_simulated};
use super::{returned, set_errno};
use crate::kernel::{self, clock};

const PROCESSORS: usize = 2;

/// Every host has an empty disk of 64 GiB.
const DISK_BLOCK: libc::c_ulong = 4_096;
const DISK_BLOCKS: u64 = 16 << 20;

/// Whether the file describes the real machine. A node does without such figures, as on systems other than Linux.
unsafe fn is_hidden(path: *const c_char) -> bool {
    // SAFETY: the caller passes a C string.
    let path = unsafe { CStr::from_ptr(path) }.to_bytes();
    let is_of_machine = path.starts_with(b"/proc/") || path.starts_with(b"/sys/");

    is_simulated() && is_of_machine && !path.starts_with(kernel::FILES.as_bytes())
}

/// Whether the system call needs the simulator. A real wait for a futex would stop the one thread that may run.
const fn is_simulated_call(number: c_long, operation: c_long) -> bool {
    let command = operation as c_int & libc::FUTEX_CMD_MASK;
    let waits = number == libc::SYS_futex && (command == libc::FUTEX_WAIT || command == libc::FUTEX_WAIT_BITSET);

    waits || number == libc::SYS_getrandom
}

replace! {
    fn clock_gettime(id: clockid_t, result: *mut timespec) -> c_int, if is_simulated() => {
        let time = match id {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => clock::wall(),
            libc::CLOCK_PROCESS_CPUTIME_ID | libc::CLOCK_THREAD_CPUTIME_ID => Default::default(),
            _ => clock::monotonic(),
        };

        (*result).tv_sec = time.as_secs() as _;
        (*result).tv_nsec = time.subsec_nanos() as _;
        0
    }

    fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize, if is_simulated() => {
        if length > 0 {
            kernel::with(|kernel| kernel.fill_randomly(slice::from_raw_parts_mut(buffer.cast(), length)));
        }
        length as isize
    }

    fn syscall(number: c_long, a: c_long, b: c_long, c: c_long, d: c_long, e: c_long, f: c_long) -> c_long,
    if is_simulated() && is_simulated_call(number, b) => {
        if number == libc::SYS_getrandom {
            return getrandom(ptr::with_exposed_provenance_mut(a as usize), b as usize, 0) as c_long;
        }

        // Only an idle thread of the blocking pool waits with a timeout, and that thread should end.
        if d != 0 {
            return returned(Err(libc::ETIMEDOUT));
        }

        threads::wait_for(a as usize, c as u32);
        0
    }

    fn getpid() -> pid_t, if is_simulated() => { 1_000 }

    fn gethostname(name: *mut c_char, length: usize) -> c_int, if is_simulated() => {
        let host = kernel::with(|kernel| kernel.host_name().as_ptr());
        libc::strncpy(name, host, length);
        0
    }

    fn getenv(name: *const c_char) -> *mut c_char,
    if is_simulated() && [c"HOME", c"XDG_RUNTIME_DIR"].contains(&CStr::from_ptr(name)) => {
        kernel::with(|kernel| kernel.home().as_ptr().cast_mut())
    }

    fn sched_getaffinity(process: pid_t, size: usize, set: *mut cpu_set_t) -> c_int, if is_simulated() => {
        libc::CPU_ZERO(&mut *set);
        (0..PROCESSORS).for_each(|processor| libc::CPU_SET(processor, &mut *set));
        0
    }

    fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int, if is_hidden(path) => {
        returned(Err(libc::ENOENT))
    }

    fn opendir(path: *const c_char) -> *mut libc::DIR, if is_hidden(path) => {
        set_errno(libc::ENOENT);
        ptr::null_mut()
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

    // A simulated power cut loses nothing that was written, so waiting for the real disk would only cost time.
    fn fsync(descriptor: c_int) -> c_int, if is_simulated() => { 0 }

    fn fdatasync(descriptor: c_int) -> c_int, if is_simulated() => { 0 }

    // The C library would ask a real name server.
    fn getaddrinfo(name: *const c_char, service: *const c_char, hints: *const c_void, found: *mut c_void) -> c_int,
    if is_simulated() => { libc::EAI_NONAME }
}
