//! Clocks, randomness, and all else by which a process could tell the real machine.

use std::ffi::CStr;
use std::time::Duration;
use std::{ptr, slice};

use libc::{c_char, c_int, c_long, c_uint, c_void, clockid_t, cpu_set_t, pid_t, timespec};

use super::returned;
use super::threads::{self, is_simulated};
use crate::kernel::{self, clock};

const PROCESSORS: usize = 2;

/// Whether the system call needs the simulator. A real wait for a futex would stop the one thread that may run.
const fn is_simulated_call(number: c_long, operation: c_long) -> bool {
    let command = operation as c_int & libc::FUTEX_CMD_MASK;
    let waits = number == libc::SYS_futex && (command == libc::FUTEX_WAIT || command == libc::FUTEX_WAIT_BITSET);

    waits || number == libc::SYS_getrandom
}

/// The standard library passes a reading of the monotonic clock, and parking_lot passes a duration.
fn futex_timeout(operation: c_long, time: &timespec) -> Duration {
    let time = Duration::new(time.tv_sec as u64, time.tv_nsec as u32);
    let is_absolute = operation as c_int & libc::FUTEX_CMD_MASK == libc::FUTEX_WAIT_BITSET;

    if is_absolute { time.saturating_sub(clock::monotonic()) } else { time }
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

        let timeout = ptr::with_exposed_provenance::<timespec>(d as usize).as_ref().map(|time| futex_timeout(b, time));
        let has_changed = threads::wait_for_futex(a as usize, c as u32, timeout);
        returned(if has_changed { Ok(0) } else { Err(libc::ETIMEDOUT) })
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

    // The C library would ask a real name server.
    fn getaddrinfo(name: *const c_char, service: *const c_char, hints: *const c_void, found: *mut c_void) -> c_int,
    if is_simulated() => { libc::EAI_NONAME }
}
