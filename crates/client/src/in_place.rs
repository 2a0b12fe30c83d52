use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use futures::FutureExt;
use futures::future::{BoxFuture, MaybeDone, maybe_done};
use parking_lot::Mutex;
use sinew_link::LinkError;
use tokio::task::coop::unconstrained;

type Outcome = Result<(), LinkError>;

/// A spawned future that other code can also poll directly. A dropped client uses it to write its last frames.
pub(crate) struct InPlaceTask {
    future: Mutex<MaybeDone<BoxFuture<'static, Outcome>>>,
    /// The task's waker, set on its first poll.
    task: OnceLock<Waker>,
}

/// Returns a handle for polling `future` directly, and the future to spawn.
pub(crate) fn split_task(
    future: impl Future<Output = Outcome> + Send + 'static,
) -> (Arc<InPlaceTask>, impl Future<Output = Outcome> + Send) {
    let shared = Arc::new(InPlaceTask { future: Mutex::new(maybe_done(future.boxed())), task: OnceLock::new() });
    let task = Task(Arc::clone(&shared));
    (shared, poll_fn(move |cx| task.0.poll(cx)))
}

struct Task(Arc<InPlaceTask>);

impl Drop for Task {
    /// Drops the future with its task, so that a remaining handle does not keep the link open.
    fn drop(&mut self) {
        let future = std::mem::replace(&mut *self.0.future.lock(), MaybeDone::Gone);
        drop(future);
    }
}

impl InPlaceTask {
    fn poll(&self, cx: &mut Context<'_>) -> Poll<Outcome> {
        self.task.get_or_init(|| cx.waker().clone());
        let mut future = self.future.lock();
        if matches!(*future, MaybeDone::Future(_)) && future.poll_unpin(cx).is_pending() {
            return Poll::Pending;
        }
        Pin::new(&mut *future).take_output().map_or(Poll::Pending, Poll::Ready)
    }

    /// Runs the future until it has to wait. Blocks while another thread polls it. Must be called in its tokio runtime,
    /// and not by the future itself.
    pub(crate) fn run(&self) {
        // A task that has not run yet is already scheduled, and needs no wake-up.
        let waker = self.task.get().unwrap_or(Waker::noop());
        let mut future = self.future.lock();
        if matches!(*future, MaybeDone::Future(_)) {
            // The calling task may have used up its tokio budget.
            let polled = pin!(unconstrained(&mut *future)).poll(&mut Context::from_waker(waker));
            if polled.is_ready() {
                waker.wake_by_ref();
            }
        }
    }
}

debug_fields!(InPlaceTask);

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn goes_on_in_its_task_after_it_was_run_in_place() {
        let (steps, more) = (Arc::new(AtomicU32::new(0)), Arc::new(Notify::new()));
        let (counted, awaited) = (Arc::clone(&steps), Arc::clone(&more));
        let (in_place, task) = split_task(async move {
            for _ in 0..3 {
                counted.fetch_add(1, Ordering::SeqCst);
                awaited.notified().await;
            }
            Ok(())
        });
        // The task has not been spawned yet.
        in_place.run();
        assert_eq!(steps.load(Ordering::SeqCst), 1);
        let task = tokio::spawn(task);
        tokio::task::yield_now().await;
        more.notify_one();
        in_place.run();
        assert_eq!(steps.load(Ordering::SeqCst), 2);
        // That run registered the task's waker.
        more.notify_one();
        while steps.load(Ordering::SeqCst) < 3 {
            tokio::task::yield_now().await;
        }
        more.notify_one();
        in_place.run();
        assert!(task.await.expect("no panic").is_ok());
    }
}
