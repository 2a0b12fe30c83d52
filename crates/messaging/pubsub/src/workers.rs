//! Delivery workers, which serve topics with many subscriptions.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use sinew_observe::Beats;
use tokio::sync::Notify;

use crate::route::Route;
use crate::run::Slice;
use crate::subscriber::{Waiters, wake_all};
use crate::time_slice::TimeSlice;

/// Maximum number of queued jobs per worker. A publisher that finds the queue full is blocked.
pub(crate) const MAX_JOBS: usize = 256;

/// How many subscriptions are served between two readings of the clock.
const CLOCK_CHECK_EVERY: usize = 64;

/// One run for all subscribers that a worker serves on its topic.
#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) slice: Slice,
    pub(crate) route: Arc<Route>,
}

/// Queue of one delivery worker. Each subscription belongs to one worker, so that runs keep their order.
#[derive(Debug, Default)]
pub(crate) struct Worker {
    jobs: Mutex<Jobs>,
    work: Notify,
    /// Jobs done since the start.
    done: AtomicU64,
}

#[derive(Debug, Default)]
struct Jobs {
    waiting: VecDeque<Job>,
    /// Jobs accepted since the start, which is also the number of the newest.
    accepted: u64,
    waiters: Waiters,
}

impl Worker {
    /// Queues a job and returns its number. If the queue is full, fails with the job and notifies `waiter` later.
    pub(crate) fn push(&self, job: Job, waiter: &Arc<Notify>) -> Result<u64, Job> {
        let mut jobs = self.jobs.lock();
        if jobs.waiting.len() >= MAX_JOBS {
            jobs.waiters.add(waiter);
            return Err(job);
        }
        jobs.waiting.push_back(job);
        jobs.accepted += 1;
        let number = jobs.accepted;
        drop(jobs);
        self.work.notify_one();
        Ok(number)
    }

    /// Whether the job with this number is done. If not, `waiter` is notified after the next batch.
    pub(crate) fn is_done(&self, number: u64, waiter: &Arc<Notify>) -> bool {
        if self.done.load(Ordering::Acquire) >= number {
            return true;
        }
        let mut jobs = self.jobs.lock();
        jobs.waiters.add(waiter);
        self.done.load(Ordering::Acquire) >= number
    }

    /// The number of queued jobs.
    pub(crate) fn depth(&self) -> usize {
        self.jobs.lock().waiting.len()
    }

    /// The worker's task. It takes all queued jobs at once, so that each subscription gets several runs per lock.
    pub(crate) async fn work(&self, worker: usize, mut beats: Beats) {
        let mut batch = VecDeque::new();
        loop {
            std::mem::swap(&mut self.jobs.lock().waiting, &mut batch);
            if batch.is_empty() {
                tokio::select! {
                    () = self.work.notified() => {}
                    () = beats.due() => beats.beat().await,
                }
                continue;
            }
            let done = batch.len() as u64;
            deliver(batch.make_contiguous(), worker).await;
            batch.clear();
            self.done.fetch_add(done, Ordering::Release);
            let waiters = self.jobs.lock().waiters.take();
            wake_all(waiters);
            beats.beat().await;
            tokio::task::yield_now().await;
        }
    }
}

async fn deliver(jobs: &[Job], worker: usize) {
    let mut turn = TimeSlice::begin();
    for same_plan in jobs.chunk_by(|a, b| Arc::ptr_eq(&a.route.plan, &b.route.plan)) {
        for portion in same_plan[0].route.worker(worker).chunks(CLOCK_CHECK_EVERY) {
            for subscription in portion {
                if subscription.every().is_zero() {
                    subscription.push(same_plan.iter().map(|job| job.slice.clone()));
                    continue;
                }
                for Job { slice, route } in same_plan {
                    if !route.count_thinned(slice, subscription.thin(slice)) {
                        subscription.push([slice.clone()]);
                    }
                }
            }
            turn.yield_if_over().await;
        }
    }
}
