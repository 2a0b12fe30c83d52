//! Simulated threads, of which only one runs at a time.
//!
//! All processes take turns on the simulation's main thread. A thread that a process starts, which is always one of
//! tokio's blocking pool, runs after that process's turn until it ends or has to wait.

use std::cell::{Cell, UnsafeCell};
use std::mem::{MaybeUninit, zeroed};
use std::ptr;
use std::sync::atomic::{AtomicU32, Ordering};

use libc::{c_int, c_void, pthread_attr_t, pthread_t, sem_t};
use parking_lot::Mutex;

use crate::kernel::ProcessId;

/// hashbrown also seeds its hashers from the stack pointer, so the stacks have fixed addresses. These are far from where
/// Linux puts anything else, also with 39 bits of address space.
const FIRST_STACK: usize = 0x20_0000_0000;
const STACK_BYTES: usize = 32 << 20;

/// The handle of every thread that a process has started. A real handle is an aligned address.
const HANDLE: pthread_t = 1;

type Job = Box<dyn FnOnce() + Send>;
type Routine = extern "C" fn(*mut c_void) -> *mut c_void;

static THREADS: Mutex<Threads> =
    Mutex::new(Threads { started: Vec::new(), waiting: Vec::new(), free_stacks: Vec::new(), stacks: 0 });

thread_local! {
    static CURRENT: Cell<*const Thread> = const { Cell::new(ptr::null()) };
}

struct Threads {
    started: Vec<Job>,
    waiting: Vec<(ProcessId, Box<Thread>)>,
    free_stacks: Vec<usize>,
    stacks: usize,
}

struct Thread {
    job: Cell<Option<Job>>,
    handle: Cell<pthread_t>,
    stack: usize,
    /// The address of the futex that the thread waits for, and the value that it has seen there.
    futex: Cell<Option<(usize, u32)>>,
    may_run: UnsafeCell<sem_t>,
    has_stopped: UnsafeCell<sem_t>,
}

pub(super) fn is_simulated() -> bool {
    !CURRENT.get().is_null()
}

/// Runs the simulation's main thread, and waits for it.
pub(crate) fn run_main(simulation: impl FnOnce() + Send + 'static) {
    let waiting = Thread::start(Box::new(simulation)).run();
    assert!(waiting.is_none(), "the main thread waits for a lock, which no other thread can release");
}

/// Runs the threads that a process has started or woken, one after the other.
pub(crate) fn run_ready(process: ProcessId) {
    while let Some(thread) = next_ready(process) {
        if let Some(waiting) = thread.run() {
            THREADS.lock().waiting.push((process, waiting));
        }
    }
}

/// Lets the main thread go on, until this thread's process has changed the futex.
pub(super) fn wait_for(futex: usize, seen: u32) {
    // SAFETY: the main thread keeps a thread's state until that thread has ended.
    let thread = unsafe { &*CURRENT.get() };

    thread.futex.set(Some((futex, seen)));
    post(&thread.has_stopped);
    wait(&thread.may_run);
}

fn next_ready(process: ProcessId) -> Option<Box<Thread>> {
    let mut threads = THREADS.lock();
    if let Some(woken) = threads.waiting.iter().position(|(owner, thread)| *owner == process && thread.is_woken()) {
        return Some(threads.waiting.remove(woken).1);
    }

    let job = threads.started.pop()?;
    drop(threads);
    Some(Thread::start(job))
}

impl Thread {
    /// The thread does nothing until [`Thread::run`].
    fn start(job: Job) -> Box<Self> {
        extern "C" fn main(thread: *mut c_void) -> *mut c_void {
            // SAFETY: as in `wait_for`. The semaphores let only one thread use the state at a time.
            let thread = unsafe { &*thread.cast::<Thread>() };
            wait(&thread.may_run);

            CURRENT.set(thread);
            thread.job.take().expect("a thread runs once")();
            post(&thread.has_stopped);
            ptr::null_mut()
        }

        // SAFETY: the semaphores are initialised at their final address, and no other thread uses the stack.
        unsafe {
            let thread = Box::new(Self {
                job: Cell::new(Some(job)),
                handle: Cell::new(HANDLE),
                stack: free_stack(),
                futex: Cell::new(None),
                may_run: zeroed(),
                has_stopped: zeroed(),
            });
            libc::sem_init(thread.may_run.get(), 0, 0);
            libc::sem_init(thread.has_stopped.get(), 0, 0);

            let mut attributes = MaybeUninit::uninit();
            libc::pthread_attr_init(attributes.as_mut_ptr());
            libc::pthread_attr_setstack(attributes.as_mut_ptr(), thread.stack as *mut c_void, STACK_BYTES);

            let create =
                real!(pthread_create: fn(*mut pthread_t, *const pthread_attr_t, Routine, *const Self) -> c_int);
            let error = create(thread.handle.as_ptr(), attributes.as_ptr(), main, &raw const *thread);
            assert_eq!(error, 0, "cannot start a thread");

            libc::pthread_attr_destroy(attributes.as_mut_ptr());
            thread
        }
    }

    /// Returns the thread if it has to wait. Otherwise the thread has ended, with the destructors of its thread-locals.
    fn run(self: Box<Self>) -> Option<Box<Self>> {
        self.futex.set(None);
        post(&self.may_run);
        wait(&self.has_stopped);
        if self.futex.get().is_some() {
            return Some(self);
        }

        // SAFETY: the thread is joined once.
        unsafe { libc::pthread_join(self.handle.get(), ptr::null_mut()) };
        THREADS.lock().free_stacks.push(self.stack);
        None
    }

    fn is_woken(&self) -> bool {
        // SAFETY: a futex lives as long as a thread waits for it.
        let value =
            |futex| unsafe { AtomicU32::from_ptr(ptr::with_exposed_provenance_mut(futex)) }.load(Ordering::Relaxed);
        self.futex.get().is_some_and(|(futex, seen)| value(futex) != seen)
    }
}

fn free_stack() -> usize {
    let mut threads = THREADS.lock();
    if let Some(stack) = threads.free_stacks.pop() {
        return stack;
    }

    // The gap below each stack catches an overflow.
    let address = FIRST_STACK + threads.stacks * 2 * STACK_BYTES;
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE | libc::MAP_FIXED_NOREPLACE;
    threads.stacks += 1;

    // SAFETY: the mapping replaces no other.
    let stack =
        unsafe { libc::mmap(address as *mut c_void, STACK_BYTES, libc::PROT_READ | libc::PROT_WRITE, flags, -1, 0) };
    assert_eq!(stack as usize, address, "the address of a stack is taken");
    address
}

fn post(semaphore: &UnsafeCell<sem_t>) {
    // SAFETY: the semaphore is initialised.
    unsafe { libc::sem_post(semaphore.get()) };
}

fn wait(semaphore: &UnsafeCell<sem_t>) {
    // SAFETY: the semaphore is initialised, so the call fails only if a signal interrupts it.
    while unsafe { libc::sem_wait(semaphore.get()) } != 0 {}
}

replace! {
    fn pthread_create(thread: *mut pthread_t, attributes: *const pthread_attr_t, run: Routine, argument: *mut c_void)
    -> c_int, if is_simulated() => {
        let argument = argument.expose_provenance();
        THREADS.lock().started.push(Box::new(move || _ = run(ptr::with_exposed_provenance_mut(argument))));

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
