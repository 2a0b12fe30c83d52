//! A quinn runtime that lets a writer poll its connection's driver inline.
//!
//! quinn has one task per connection, the driver, which sends the written data. A write wakes the driver while still
//! holding the connection's lock. On a multi-threaded runtime this adds latency: another thread wakes up to run the
//! driver, finds the lock taken, and has to be woken again. tokio does run a newly woken task on the same thread, but
//! at most three times in a row, and a forwarded message has already gone through four tasks (endpoint, incoming
//! connection, reader, writer). So after a small write, the writer polls the driver itself. The driver's task still
//! handles all other wake-ups and any remaining work.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};

/// How long an endpoint goes on reading a socket that has a backlog, before it yields to other tasks.
const BACKLOG_SLICE: Duration = Duration::from_millis(5);

/// The tokio runtime, with drivers that can be polled inline.
#[derive(Debug)]
pub(crate) struct InlineRuntime;

impl Runtime for InlineRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, future: DriverFuture) {
        let driver = Driver { future: Mutex::new(Some(future)), missed: AtomicBool::new(false), task: OnceLock::new() };
        let driver = Arc::new(driver);
        SPAWNED.set(Arc::downgrade(&driver));
        tokio::spawn(Task(driver));
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }
}

/// Opens a connection and also returns a waker for its driver. Call this waker in the closure that you pass to
/// [`run_last`], so that the driver is sure to be polled. A write alone is not enough: quinn does not wake a driver
/// that is already waiting to be polled.
pub(crate) fn with_driver<T>(open: impl FnOnce() -> T) -> (T, Option<Waker>) {
    SPAWNED.take();
    let opened = open();
    (opened, SPAWNED.take().upgrade().map(Waker::from))
}

/// Calls `write`, then polls the driver that it woke. Must be called inside a tokio runtime.
pub(crate) fn run<T>(write: impl FnOnce() -> T) -> T {
    let (written, woken) = catch_woken(write);
    if let Some(driver) = woken
        && driver.try_poll() != Some(false)
    {
        driver.wake_task();
    }
    written
}

/// Like [`run`], for the end of a stream, after which the runtime may shut down. Polls the driver until it has sent all
/// it can. Blocks while another thread polls the driver.
pub(crate) fn run_last<T>(write: impl FnOnce() -> T) -> T {
    let (written, mut woken) = catch_woken(write);
    while let Some(driver) = woken {
        let ended;
        // A driver that has more to send than one turn allows wakes itself.
        (ended, woken) = catch_woken(|| driver.poll(driver.future.lock()));
        if ended {
            driver.wake_task();
        }
    }
    written
}

/// Called by a socket whose read has left datagrams in the kernel. The endpoint's task then polls its driver again.
///
/// quinn reads for 50 us in each turn of the scheduler. But in the same turn each of a thousand connections may send a
/// packet that is acknowledged, and a publisher's packets would wait behind those acknowledgements for seconds.
#[cfg(unix)]
pub(crate) fn note_backlog() {
    HAS_BACKLOG.set(true);
}

type DriverFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A quinn future that is polled either by its task or inline, by one thread at a time.
struct Driver {
    /// `None` once the future has finished or panicked, or its task was dropped.
    future: Mutex<Option<DriverFuture>>,
    /// The task found `future` locked and must be woken again.
    missed: AtomicBool,
    /// The task's waker, set on its first poll.
    task: OnceLock<Waker>,
}

impl Driver {
    /// Polls the future and returns whether it has finished, or `None` if another thread is polling it.
    fn try_poll(self: &Arc<Self>) -> Option<bool> {
        Some(self.poll(self.future.try_lock()?))
    }

    fn poll(self: &Arc<Self>, mut future: MutexGuard<'_, Option<DriverFuture>>) -> bool {
        let ended = match future.take() {
            None => true,
            Some(mut driving) => {
                let waker = Waker::from(Arc::clone(self));
                let ended = driving.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
                if !ended {
                    *future = Some(driving);
                }
                ended
            }
        };
        drop(future);
        if self.missed.swap(false, Ordering::SeqCst) {
            self.wake_task();
        }
        ended
    }

    fn wake_task(&self) {
        // If `task` is not set, the task has not run yet. Its first poll is already scheduled, so it needs no wake-up.
        if let Some(task) = self.task.get() {
            task.wake_by_ref();
        }
    }
}

impl Wake for Driver {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !catch(self) {
            self.wake_task();
        }
    }
}

/// The task of a driver.
struct Task(Arc<Driver>);

impl Future for Task {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let driver = &self.0;
        driver.task.get_or_init(|| cx.waker().clone());
        let mut ended = driver.try_poll().or_else(|| {
            // The lock holder checks the flag after unlocking. If it has checked already, the second try succeeds.
            driver.missed.store(true, Ordering::SeqCst);
            driver.try_poll()
        });

        let mut since = None;
        while HAS_BACKLOG.take() && ended == Some(false) {
            let begun = *since.get_or_insert_with(Instant::now);
            ended = driver.try_poll();
            if begun.elapsed() >= BACKLOG_SLICE {
                HAS_BACKLOG.set(false);
            }
        }

        if ended == Some(true) { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for Task {
    /// Drops the future with the task, including at runtime shutdown. A waker must never be the future's last owner:
    /// quinn calls wakers while holding the lock that a driver takes on drop, which would deadlock.
    fn drop(&mut self) {
        let future = self.0.future.lock().take();
        drop(future);
    }
}

thread_local! {
    static SPAWNED: Cell<Weak<Driver>> = const { Cell::new(Weak::new()) };
    static HAS_BACKLOG: Cell<bool> = const { Cell::new(false) };
    static CAUGHT: Cell<Caught> = const { Cell::new(Caught::Inactive) };
}

/// The driver woken by the write in progress on this thread.
#[derive(Default)]
enum Caught {
    /// No write is in progress.
    #[default]
    Inactive,
    Nothing,
    One(Arc<Driver>),
}

/// Calls `act` and returns its result with the driver that it woke.
fn catch_woken<T>(act: impl FnOnce() -> T) -> (T, Option<Arc<Driver>>) {
    let catching = CatchGuard::begin();
    let done = act();
    (done, catching.end())
}

/// Returns whether `driver` will be polled inline. That applies only to the first driver that a write wakes.
fn catch(driver: &Arc<Driver>) -> bool {
    // `try_with` fails while the thread exits.
    CAUGHT
        .try_with(|caught| {
            let (now, is_caught) = match caught.take() {
                Caught::Inactive => (Caught::Inactive, false),
                Caught::Nothing => (Caught::One(Arc::clone(driver)), true),
                Caught::One(first) => {
                    let is_caught = Arc::ptr_eq(&first, driver);
                    (Caught::One(first), is_caught)
                }
            };
            caught.set(now);
            is_caught
        })
        .unwrap_or(false)
}

/// Intercepts driver wake-ups while it exists. If the write panics, it wakes the driver's task on drop.
struct CatchGuard;

impl CatchGuard {
    fn begin() -> Self {
        let before = CAUGHT.replace(Caught::Nothing);
        debug_assert!(matches!(before, Caught::Inactive), "a write within a write");
        Self
    }

    fn end(self) -> Option<Arc<Driver>> {
        if let Caught::One(driver) = CAUGHT.take() { Some(driver) } else { None }
    }
}

impl Drop for CatchGuard {
    fn drop(&mut self) {
        // `end` has taken the driver, unless the write panicked.
        if let Caught::One(driver) = CAUGHT.take() {
            driver.wake_task();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::sync::atomic::AtomicU64;

    use tokio::task::yield_now;
    use tokio::time::timeout;

    use super::*;

    /// A fake connection with the state that a driver and its writers share.
    #[derive(Default)]
    struct Connection {
        written: AtomicU64,
        seen: AtomicU64,
        turns: AtomicU64,
        closed: AtomicBool,
        driver: Mutex<Option<Waker>>,
    }

    impl Connection {
        /// Spawns a driver that records the writes and wakes itself `again` times.
        fn open(again: u64) -> Arc<Self> {
            let connection = Arc::new(Self::default());
            let driven = Arc::clone(&connection);
            let mut left = again;
            InlineRuntime.spawn(Box::pin(poll_fn(move |cx| {
                driven.turns.fetch_add(1, Ordering::SeqCst);
                *driven.driver.lock() = Some(cx.waker().clone());
                driven.seen.store(driven.written.load(Ordering::SeqCst), Ordering::SeqCst);
                if driven.seen.load(Ordering::SeqCst) > 0 && left > 0 {
                    left -= 1;
                    cx.waker().wake_by_ref();
                }
                if driven.closed.load(Ordering::SeqCst) { Poll::Ready(()) } else { Poll::Pending }
            })));
            connection
        }

        /// Like `open`, and waits for the driver's first poll.
        async fn opened(again: u64) -> Arc<Self> {
            let connection = Self::open(again);
            connection.until(|connection| connection.turns.load(Ordering::SeqCst) == 1).await;
            connection
        }

        fn write(&self) {
            self.written.fetch_add(1, Ordering::SeqCst);
            // Release the lock before waking the driver.
            let driver = self.driver.lock().clone();
            driver.expect("has had a turn").wake();
        }

        fn turns(&self) -> u64 {
            self.turns.load(Ordering::SeqCst)
        }

        fn seen(&self) -> u64 {
            self.seen.load(Ordering::SeqCst)
        }

        async fn until(&self, holds: impl Fn(&Self) -> bool) {
            let waiting = async {
                while !holds(self) {
                    yield_now().await;
                }
            };
            timeout(Duration::from_secs(20), waiting).await.expect("the condition holds within 20 s");
        }
    }

    #[tokio::test]
    async fn a_writer_polls_the_driver_before_its_task_runs() {
        let connection = Connection::opened(0).await;
        run(|| connection.write());
        assert_eq!((connection.seen(), connection.turns()), (1, 2));
        // And its task had nothing left to do.
        yield_now().await;
        assert_eq!(connection.turns(), 2);
        // Any other wake-up goes to the task.
        connection.write();
        assert_eq!(connection.turns(), 2);
        connection.until(|connection| connection.seen() == 2).await;
    }

    #[tokio::test]
    async fn the_first_driver_is_polled_inline_and_the_second_is_woken() {
        let (one, other) = (Connection::opened(0).await, Connection::opened(0).await);
        run(|| {
            one.write();
            other.write();
            one.write();
        });
        assert_eq!((one.seen(), one.turns(), other.turns()), (2, 2, 1));
        other.until(|other| other.seen() == 1).await;
    }

    #[tokio::test]
    async fn a_driver_that_is_not_done_goes_on_in_its_task() {
        let connection = Connection::opened(3).await;
        run(|| connection.write());
        assert_eq!(connection.turns(), 2, "one turn in place");
        connection.until(|connection| connection.turns() == 5).await;
    }

    #[cfg(unix)]
    #[tokio::test]
    async fn an_endless_backlog_is_read_on_but_starves_no_other_task() {
        let reads = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&reads);
        InlineRuntime.spawn(Box::pin(poll_fn(move |_| {
            counted.fetch_add(1, Ordering::SeqCst);
            note_backlog();
            Poll::<()>::Pending
        })));

        // The driver never wakes itself, so all its reads are of one turn.
        while reads.load(Ordering::SeqCst) == 0 {
            yield_now().await;
        }
        assert!(reads.load(Ordering::SeqCst) > 1);
    }

    #[tokio::test]
    async fn after_the_last_write_the_driver_has_nothing_left_to_do() {
        let connection = Connection::opened(3).await;
        run_last(|| connection.write());
        assert_eq!((connection.seen(), connection.turns()), (1, 5));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn the_last_write_waits_for_a_driver_that_another_thread_polls() {
        let (written, seen) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let (polled, polling) = std::sync::mpsc::sync_channel(1);
        let (let_go, is_let_go) = std::sync::mpsc::sync_channel(1);
        let (writes, sees) = (Arc::clone(&written), Arc::clone(&seen));
        InlineRuntime.spawn(Box::pin(poll_fn(move |cx| {
            sees.store(writes.load(Ordering::SeqCst), Ordering::SeqCst);
            if polled.send(cx.waker().clone()).is_ok() {
                // Stay inside the poll until the last write has started.
                is_let_go.recv().expect("is let go");
            }
            Poll::<()>::Pending
        })));
        let driver = polling.recv().expect("is polled");
        drop(polling);
        run_last(|| {
            written.store(1, Ordering::SeqCst);
            driver.wake();
            let_go.send(()).expect("is awaited");
        });
        assert_eq!(seen.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn the_last_write_reaches_a_driver_whose_task_has_not_had_its_turn() {
        let polled = Arc::new(AtomicBool::new(false));
        let polls = Arc::clone(&polled);
        let ((), driver) =
            with_driver(|| InlineRuntime.spawn(Box::pin(async move { polls.store(true, Ordering::SeqCst) })));
        run_last(|| driver.expect("was spawned").wake());
        assert!(polled.load(Ordering::SeqCst));
    }

    #[tokio::test]
    async fn the_task_ends_with_its_driver() {
        let connection = Connection::opened(0).await;
        connection.closed.store(true, Ordering::SeqCst);
        run(|| connection.write());
        assert_eq!(connection.seen(), 1);
        // Both the future and its task are released.
        let waker = connection.driver.lock().take().expect("had a turn");
        assert_eq!(Arc::strong_count(&connection), 1);
        waker.wake();
        yield_now().await;
        let metrics = tokio::runtime::Handle::current().metrics();
        connection.until(|_| metrics.num_alive_tasks() == 0).await;
    }

    #[test]
    fn runtime_shutdown_drops_the_drivers() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        let connection = runtime.block_on(Connection::opened(0));
        let waker = connection.driver.lock().take().expect("had a turn");
        drop(runtime);
        assert_eq!(Arc::strong_count(&connection), 1, "the waker does not keep the future");
        waker.wake();
    }

    #[tokio::test]
    async fn a_write_that_panics_has_woken_its_driver_all_the_same() {
        let connection = Connection::opened(0).await;
        let written = catch_unwind(AssertUnwindSafe(|| {
            run(|| {
                connection.write();
                panic!("of the test");
            })
        }));
        assert!(written.is_err());
        connection.until(|connection| connection.seen() == 1).await;
        // Later wake-ups are no longer intercepted.
        connection.write();
        connection.until(|connection| connection.seen() == 2).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_wake_up_is_lost_while_the_driver_is_locked() {
        let connection = Connection::opened(0).await;
        let threads: Vec<_> = (0..4)
            .map(|thread| {
                let (connection, runtime) = (Arc::clone(&connection), tokio::runtime::Handle::current());
                std::thread::spawn(move || {
                    let _inside = runtime.enter();
                    for n in 0..20_000 {
                        if (n + thread) % 3 == 0 { connection.write() } else { run(|| connection.write()) }
                    }
                })
            })
            .collect();
        connection.until(|connection| connection.seen() == 80_000).await;
        for thread in threads {
            thread.join().expect("does not panic");
        }
    }
}
