//! Runs the parts of a replica that wait for the disk. Each is a series of steps, so the simulation needs no threads.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::mpsc;

use crate::error::{LogError, Result};
use crate::host;
use crate::shared::Event;

pub(super) trait Worker: Send + 'static {
    const NAME: &'static str;
    /// The most jobs that its owner ever has open.
    const JOBS: usize;
    type Job: Send;

    /// How long it waits for a job before it takes a step without one. `None` is for ever.
    fn wait(&self) -> Option<Duration>;

    /// An error stops the replica.
    fn step(&mut self, job: Option<Self::Job>, thread: &dyn Thread) -> Result<()>;
}

/// What a worker can do within a step.
pub(super) trait Thread {
    /// Sends an event to the replica's task.
    fn tell(&self, event: Event);

    /// Returns false at once if the step should end. Only for a worker that takes no jobs.
    fn pause(&self, time: Duration) -> bool;
}

/// Gives a worker a job. After this is dropped, the worker finishes its jobs and ends.
pub(super) type Jobs<T> = Box<dyn Fn(T) + Send + Sync>;

/// Waits until a worker has ended.
type Ended = BoxFuture<'static, ()>;

#[expect(clippy::disallowed_methods, reason = "the simulation takes the other branch")]
pub(super) fn start<W: Worker>(worker: W, events: &mpsc::Sender<Event>) -> Result<(Jobs<W::Job>, Ended)> {
    #[cfg(test)]
    if let Some(host) = host::simulated() {
        return Ok(simulated::start(worker, events.clone(), host));
    }

    let name = W::NAME;
    let (sender, jobs) = sync_channel(W::JOBS);
    let real = RealThread { jobs, events: events.clone() };
    let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
        let panicked = |_| Err(LogError::Unavailable(format!("the thread {name} panicked")));
        if let Err(error) = catch_unwind(AssertUnwindSafe(|| real.run(worker))).unwrap_or_else(panicked) {
            real.tell(Event::Failed(error));
        }
    });
    let thread = thread.map_err(|error| LogError::Unavailable(format!("cannot start the thread {name}: {error}")))?;

    let give = move |job| {
        let _the_worker_reports_its_failure = sender.try_send(job);
    };
    let ended = async {
        let _panics_are_reported_as_events = host::blocking(|| thread.join()).await;
    };
    Ok((Box::new(give), Box::pin(ended)))
}

struct RealThread<T> {
    jobs: Receiver<T>,
    events: mpsc::Sender<Event>,
}

impl<T> RealThread<T> {
    fn run(&self, mut worker: impl Worker<Job = T>) -> Result<()> {
        loop {
            let job = match worker.wait() {
                Some(wait) => self.jobs.recv_timeout(wait),
                None => self.jobs.recv().map_err(RecvTimeoutError::from),
            };
            if matches!(job, Err(RecvTimeoutError::Disconnected)) {
                return Ok(());
            }
            worker.step(job.ok(), self)?;
        }
    }
}

impl<T> Thread for RealThread<T> {
    fn tell(&self, event: Event) {
        let _already_stopped = self.events.blocking_send(event);
    }

    fn pause(&self, time: Duration) -> bool {
        matches!(self.jobs.recv_timeout(time), Err(RecvTimeoutError::Timeout))
    }
}

#[cfg(test)]
mod simulated {
    use std::cell::RefCell;
    use std::sync::Arc;

    use sinew_connection::{clock, sleep_until};

    use super::*;
    use crate::host::Simulated;

    /// Keeps the events of a step until it has ended.
    #[derive(Default)]
    struct Step(RefCell<Vec<Event>>);

    impl Thread for Step {
        fn tell(&self, event: Event) {
            self.0.borrow_mut().push(event);
        }

        fn pause(&self, time: Duration) -> bool {
            !host::is_slice_over(clock::now(), time)
        }
    }

    pub(super) fn start<W: Worker>(
        mut worker: W,
        events: mpsc::Sender<Event>,
        host: Arc<dyn Simulated>,
    ) -> (Jobs<W::Job>, Ended) {
        let (sender, mut jobs) = mpsc::channel(W::JOBS.max(1));
        let task = tokio::spawn(async move {
            loop {
                let deadline = worker.wait().map(|wait| clock::now() + wait);
                let job = tokio::select! {
                    biased;
                    job = jobs.recv() => if job.is_some() { job } else { return },
                    () = sleep_until(deadline) => None,
                };

                host.delay().await;
                let step = Step::default();
                let failure = worker.step(job, &step).err();

                for event in step.0.into_inner().into_iter().chain(failure.clone().map(Event::Failed)) {
                    host.delay().await;
                    let _already_stopped = events.send(event).await;
                }
                if failure.is_some() {
                    return;
                }
            }
        });
        (Box::new(move |job| drop(sender.try_send(job))), Box::pin(async { drop(task.await) }))
    }
}
