//! Simulated threads, of which only one runs at a time.
//!
//! All processes take turns on the simulation's main thread. A thread that a process starts, such as one of tokio's
//! blocking pool or of the store, runs after each turn of that process, until it ends or has to wait.

use std::cell::{Cell, UnsafeCell};
use std::collections::BTreeSet;
use std::mem::{MaybeUninit, zeroed};
use std::ptr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use libc::{c_int, c_void, pthread_attr_t, pthread_t, sem_t};
use parking_lot::Mutex;

use crate::kernel::clock::now;
use crate::kernel::{self, ProcessId};

/// hashbrown also seeds its hashers from the stack pointer, so the stacks have fixed addresses. These are far from where
/// Linux puts anything else, also with 39 bits of address space.
const FIRST_STACK: usize = 0x20_0000_0000;
const STACK_BYTES: usize = 32 << 20;

type Job = Box<dyn FnOnce() + Send>;
type Routine = extern "C" fn(*mut c_void) -> *mut c_void;

static THREADS: Mutex<Threads> = Mutex::new(Threads {
    started: Vec::new(),
    waiting: Vec::new(),
    unfinished: BTreeSet::new(),
    next_handle: 1,
    free_stacks: Vec::new(),
    stacks: 0,
});

thread_local! {
    static CURRENT: Cell<*const Thread> = const { Cell::new(ptr::null()) };
    static IS_MAIN: Cell<bool> = const { Cell::new(false) };
}

struct Threads {
    started: Vec<Job>,
    waiting: Vec<(ProcessId, Box<Thread>)>,
    /// The handles that the processes have got. These are odd, and a real handle is an aligned address.
    unfinished: BTreeSet<pthread_t>,
    next_handle: pthread_t,
    free_stacks: Vec<usize>,
    stacks: usize,
}

struct Thread {
    job: Cell<Option<Job>>,
    handle: Cell<pthread_t>,
    stack: usize,
    wait: Cell<Option<Wait>>,
    may_run: UnsafeCell<sem_t>,
    has_stopped: UnsafeCell<sem_t>,
}

/// What a thread waits for. The times are true ones.
#[derive(Debug, Clone, Copy)]
enum Wait {
    /// The futex at this address no longer has the value that the thread has seen there.
    Futex {
        address: usize,
        seen: u32,
        deadline: Option<Duration>,
    },
    Disk {
        until: Duration,
    },
    End(pthread_t),
}

impl Wait {
    const fn deadline(self) -> Option<Duration> {
        match self {
            Self::Futex { deadline, .. } => deadline,
            Self::Disk { until } => Some(until),
            Self::End(_) => None,
        }
    }

    fn is_over(self, threads: &Threads) -> bool {
        let has_happened = match self {
            Self::Futex { address, seen, .. } => futex_value(address) != seen,
            Self::Disk { .. } => kernel::with(|kernel| kernel.is_killed()),
            Self::End(handle) => !threads.unfinished.contains(&handle),
        };
        has_happened || self.deadline().is_some_and(|deadline| deadline <= now())
    }
}

pub(super) fn is_simulated() -> bool {
    !CURRENT.get().is_null()
}

/// Runs the simulation's main thread, and waits for it.
pub(crate) fn run_main(simulation: impl FnOnce() + Send + 'static) {
    let main = Thread::start(Box::new(|| {
        IS_MAIN.set(true);
        simulation();
    }));
    main.run();
}

/// Runs the threads that a process has started or woken, one after the other. Returns when the next timeout is due.
pub(crate) fn run_ready(process: ProcessId) -> Option<Duration> {
    while run_next(process) {}

    let threads = THREADS.lock();
    let own = threads.waiting.iter().filter(|(owner, _)| *owner == process);
    own.filter_map(|(_, thread)| thread.wait.get()?.deadline()).min()
}

/// Returns whether the futex has changed before the timeout.
pub(super) fn wait_for_futex(address: usize, seen: u32, timeout: Option<Duration>) -> bool {
    block(Wait::Futex { address, seen, deadline: timeout.map(|timeout| now().saturating_add(timeout)) });
    futex_value(address) != seen
}

/// No time can pass for the main thread, so its syncs take none.
pub(super) fn wait_for_disk(time: Duration) {
    if !IS_MAIN.get() {
        block(Wait::Disk { until: now() + time });
    }
}

/// Lets other threads run until the wait is over.
fn block(reason: Wait) {
    let is_over = || reason.is_over(&THREADS.lock());

    if IS_MAIN.get() {
        // It waits for a lock, whose holder may be waiting for the disk.
        let process = kernel::with(|kernel| kernel.current_process());
        while !is_over() {
            let has_run = process.is_some_and(|process| run_next(process) || finish_sync(process));
            assert!(has_run, "the main thread waits for a lock, which no other thread can release");
        }
    } else if !is_over() {
        // SAFETY: the main thread keeps a thread's state until that thread has ended.
        let thread = unsafe { &*CURRENT.get() };

        thread.wait.set(Some(reason));
        post(&thread.has_stopped);
        wait(&thread.may_run);
    }
}

/// Returns whether a thread of the process could run.
fn run_next(process: ProcessId) -> bool {
    let woken = take_waiting(process, Wait::is_over);
    let started = || {
        let job = THREADS.lock().started.pop();
        job.map(Thread::start)
    };

    woken.or_else(started).map(|thread| resume(process, thread)).is_some()
}

/// Ends a sync early. Returns whether the process had one.
fn finish_sync(process: ProcessId) -> bool {
    let syncing = take_waiting(process, |wait, _| matches!(wait, Wait::Disk { .. }));
    syncing.map(|thread| resume(process, thread)).is_some()
}

fn take_waiting(process: ProcessId, may_run: fn(Wait, &Threads) -> bool) -> Option<Box<Thread>> {
    let mut threads = THREADS.lock();
    let position = threads.waiting.iter().position(|(owner, thread)| {
        *owner == process && thread.wait.get().is_some_and(|wait| may_run(wait, &threads))
    })?;

    Some(threads.waiting.remove(position).1)
}

fn resume(process: ProcessId, thread: Box<Thread>) {
    if let Some(waiting) = thread.run() {
        THREADS.lock().waiting.push((process, waiting));
    }
}

fn futex_value(address: usize) -> u32 {
    // SAFETY: a futex lives as long as a thread waits for it.
    unsafe { AtomicU32::from_ptr(ptr::with_exposed_provenance_mut(address)) }.load(Ordering::Relaxed)
}

impl Thread {
    /// The thread does nothing until [`Thread::run`].
    fn start(job: Job) -> Box<Self> {
        extern "C" fn main(thread: *mut c_void) -> *mut c_void {
            // SAFETY: as in `block`. The semaphores let only one thread use the state at a time.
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
                handle: Cell::new(0),
                stack: free_stack(),
                wait: Cell::new(None),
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
        self.wait.set(None);
        post(&self.may_run);
        wait(&self.has_stopped);
        if self.wait.get().is_some() {
            return Some(self);
        }

        // SAFETY: the thread is joined once.
        unsafe { libc::pthread_join(self.handle.get(), ptr::null_mut()) };
        THREADS.lock().free_stacks.push(self.stack);
        None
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
        let mut threads = THREADS.lock();
        let handle = threads.next_handle;
        threads.next_handle += 2;

        threads.unfinished.insert(handle);
        threads.started.push(Box::new(move || {
            run(ptr::with_exposed_provenance_mut(argument));
            THREADS.lock().unfinished.remove(&handle);
        }));

        *thread = handle;
        0
    }

    fn pthread_join(thread: pthread_t, result: *mut *mut c_void) -> c_int, if thread % 2 == 1 => {
        block(Wait::End(thread));
        0
    }

    fn pthread_detach(thread: pthread_t) -> c_int, if thread % 2 == 1 => { 0 }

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
