//! Simulated threads, of which only one runs at a time.
//!
//! All processes take turns on the simulation's main thread. A thread that a process starts, which is always one of
//! tokio's blocking pool, runs after that process's turn, and ends as soon as it is idle.

use std::cell::Cell;
use std::mem::MaybeUninit;
use std::ptr;

use libc::{c_int, c_void, pthread_attr_t, pthread_t};
use parking_lot::Mutex;

/// hashbrown also seeds its hashers from the stack pointer, so the stacks have fixed addresses. These are far from where
/// Linux puts anything else, also with 39 bits of address space.
const MAIN_STACK: usize = 0x20_0000_0000;
const WORKER_STACK: usize = 0x21_0000_0000;
const STACK_BYTES: usize = 64 << 20;

/// The handle of every thread that a process has started. A real handle is an aligned address.
const HANDLE: pthread_t = 1;

type Job = Box<dyn FnOnce() + Send>;

static STARTED: Mutex<Vec<Job>> = Mutex::new(Vec::new());

thread_local! {
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn is_simulated() -> bool {
    IS_SIMULATED.get()
}

/// Runs the simulation's main thread, and waits for it. A process can do this only once.
pub(crate) fn run_main(simulation: impl FnOnce() + Send + 'static) {
    for address in [MAIN_STACK, WORKER_STACK] {
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE | libc::MAP_FIXED_NOREPLACE;
        let access = libc::PROT_READ | libc::PROT_WRITE;

        // SAFETY: the mapping replaces no other.
        let stack = unsafe { libc::mmap(address as *mut c_void, STACK_BYTES, access, flags, -1, 0) };
        assert_eq!(stack as usize, address, "the address of a stack is taken");
    }

    run_on(MAIN_STACK, Box::new(simulation));
}

/// Runs the threads that the current process has started, one after the other.
pub(crate) fn run_started() {
    while let Some(job) = next_started() {
        run_on(WORKER_STACK, job);
    }
}

fn next_started() -> Option<Job> {
    STARTED.lock().pop()
}

fn run_on(stack: usize, job: Job) {
    extern "C" fn run(job: *mut c_void) -> *mut c_void {
        IS_SIMULATED.set(true);

        // SAFETY: `run_on` has given up this box.
        let job = unsafe { Box::from_raw(job.cast::<Job>()) };
        job();
        ptr::null_mut()
    }

    let mut attributes = MaybeUninit::uninit();
    let mut thread = MaybeUninit::uninit();

    // SAFETY: the stack is mapped, and the last thread that used it has been joined.
    unsafe {
        libc::pthread_attr_init(attributes.as_mut_ptr());
        libc::pthread_attr_setstack(attributes.as_mut_ptr(), stack as *mut c_void, STACK_BYTES);

        let create = real!(pthread_create: fn(*mut pthread_t, *const pthread_attr_t, Routine, *mut c_void) -> c_int);
        let error = create(thread.as_mut_ptr(), attributes.as_ptr(), run, Box::into_raw(Box::new(job)).cast());
        assert_eq!(error, 0, "cannot start a thread");

        libc::pthread_join(thread.assume_init(), ptr::null_mut());
        libc::pthread_attr_destroy(attributes.as_mut_ptr());
    }
}

type Routine = extern "C" fn(*mut c_void) -> *mut c_void;

replace! {
    fn pthread_create(thread: *mut pthread_t, attributes: *const pthread_attr_t, run: Routine, argument: *mut c_void)
    -> c_int, if is_simulated() => {
        let argument = argument.expose_provenance();
        STARTED.lock().push(Box::new(move || _ = run(ptr::with_exposed_provenance_mut(argument))));

        *thread = HANDLE;
        0
    }

    fn pthread_join(thread: pthread_t, result: *mut *mut c_void) -> c_int, if thread == HANDLE => { 0 }

    fn pthread_detach(thread: pthread_t) -> c_int, if thread == HANDLE => { 0 }

    // The standard library insists on a guard page, which the C library does not report for a stack of ours.
    fn pthread_attr_getguardsize(attributes: *const pthread_attr_t, size: *mut usize) -> c_int, if is_simulated() => {
        *size = 4_096;
        0
    }

    // Claims that the thread has a stack for signals, or the standard library would map one for each short thread.
    fn sigaltstack(new: *const libc::stack_t, old: *mut libc::stack_t) -> c_int, if is_simulated() && new.is_null() => {
        (*old).ss_flags = 0;
        0
    }
}
