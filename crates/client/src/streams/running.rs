//! The jobs of a runner, from their delivery until the store has their result.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, FuturesUnordered};
use sinew_wire::stream::Rejection;
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::error::StreamError;
use super::handler::{Attempt, JobError, Retry};
use super::message::StoredMessage;
use super::receipt::Confirmation;
use super::renewal::Renewed;
use super::worker::{Consumer, Delivery};

/// Renewals in each `ack_wait`, because a job can have used three quarters of it when it arrives.
const RENEWALS: u32 = 6;

/// A renewal is also how a worker learns that its job was cancelled.
const MAX_RENEWAL_PERIOD: Duration = Duration::from_secs(5);

/// So many deliveries fit into a request.
const MAX_RENEWED: usize = 2_048;

pub(super) type Ended = (Attempt, Option<JobError>);

struct Held {
    /// The latest, which may be later than the attempt.
    delivery: Delivery,
    attempt: Attempt,
}

/// The node limits how many a worker holds.
#[derive(Default)]
pub(super) struct Jobs {
    pub(super) handlers: FuturesUnordered<BoxFuture<'static, Result<Ended, JoinError>>>,
    /// Those whose code runs on after its time limit, while they hold up their keys.
    pub(super) overruns: FuturesUnordered<BoxFuture<'static, Ended>>,
    pub(super) renewals: FuturesUnordered<BoxFuture<'static, (Vec<Attempt>, Renewed)>>,
    pub(super) reports: FuturesOrdered<BoxFuture<'static, Ended>>,
    /// Those of the handlers and the overruns, by sequence number.
    held: HashMap<u64, Held>,
    /// No job may begin until the handlers have ended.
    is_exclusive: bool,
    spawns: bool,
    backoff: Vec<Duration>,
}

pub(super) fn renewal_period(ack_wait: Duration) -> Duration {
    MAX_RENEWAL_PERIOD.min(ack_wait / RENEWALS)
}

impl Jobs {
    pub(super) fn new(backoff: Vec<Duration>, spawns: bool) -> Self {
        Self { backoff, spawns, ..Self::default() }
    }

    pub(super) fn are_running(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn have_room(&self, concurrency: usize) -> bool {
        self.handlers.len() < if self.is_exclusive { 1 } else { concurrency }
    }

    /// Returns the attempt to start, if there is one.
    pub(super) fn hold(&mut self, delivery: Delivery) -> Option<Attempt> {
        // After a reconnect the job may still run here, and its handler gets the new lease.
        if let Some(held) = self.held.get_mut(&delivery.seq()) {
            std::mem::replace(&mut held.delivery, delivery).forget();
            return None;
        }

        // A crash must bury only the job that causes it. So this one cannot wait here for the others either.
        self.is_exclusive = delivery.is_suspect;
        if self.is_exclusive && !self.handlers.is_empty() {
            delivery.release();
            return None;
        }

        let attempt = Attempt::new(StoredMessage::clone(&delivery), Arc::clone(&delivery.lease.shared_consumer));
        self.held.insert(delivery.seq(), Held { delivery, attempt: attempt.clone() });
        Some(attempt)
    }

    pub(super) fn start(&self, handler: impl Future<Output = Ended> + Send + 'static) {
        if self.spawns {
            self.handlers.push(AbortOnDropHandle::new(tokio::spawn(handler)).boxed());
        } else {
            self.handlers.push(handler.map(Ok).boxed());
        }
    }

    /// Returns the time until the next renewal.
    pub(super) fn renew(&self) -> Duration {
        // Writes keep their order, so another one would only wait behind those that are open.
        let mut due: Vec<_> = self.held.values().filter(|_| self.renewals.is_empty()).collect();
        due.sort_unstable_by_key(|held| held.delivery.lease.worker);

        let by_worker = due.chunk_by(|one, next| one.delivery.lease.worker == next.delivery.lease.worker);
        for jobs in by_worker.flat_map(|jobs| jobs.chunks(MAX_RENEWED)) {
            // Any attempt will do, because a later delivery to this worker goes to the same handler.
            let renewal = jobs[0].delivery.lease.renew(jobs.iter().map(|held| (held.attempt.seq(), 0)).collect());
            let attempts: Vec<_> = jobs.iter().map(|held| held.attempt.clone()).collect();
            self.renewals.push(Box::pin(async move { (attempts, renewal.await.unwrap_or_default()) }));
        }
        self.held.values().map(|held| renewal_period(held.delivery.ack_wait)).min().unwrap_or(Duration::MAX)
    }

    /// Stops the handlers of lost jobs. Returns the most time until the next renewal.
    pub(super) fn on_renewed(&mut self, attempts: &[Attempt], Renewed { left, lost }: Renewed) -> Duration {
        for attempt in attempts {
            let Some(held) = self.held.get_mut(&attempt.seq()) else { continue };
            if lost.contains(&attempt.seq()) {
                attempt.lose();
            } else if let Some(left) = left {
                held.delivery.ack_wait = left;
            }
        }
        left.map_or(Duration::MAX, renewal_period)
    }

    /// Gives back the jobs that wait for their program to begin them. Returns their number.
    pub(super) fn give_back_unbegun(&self) -> u64 {
        let unbegun = self.held.values().filter(|held| !held.attempt.has_begun());
        unbegun.inspect(|held| held.attempt.lose()).count() as u64
    }

    pub(super) fn on_ended(&mut self, ended: Ended, consumer: &Consumer) {
        if ended.0.is_busy() {
            self.overruns.push(Box::pin(overrun(ended, consumer.clone())));
        } else {
            self.settle(ended);
        }
    }

    pub(super) fn settle(&mut self, (attempt, error): Ended) {
        let Some(Held { delivery, .. }) = self.held.remove(&attempt.seq()) else { return };
        let pause = self.backoff.iter().take(delivery.deliveries() as usize).next_back().copied();
        let confirmation = match &error {
            None => delivery.ack_with_next(),
            Some(_) if !attempt.has_begun() => return drop(delivery.release()),
            // It has come back while its handler was being stopped.
            Some(_) if attempt.is_lost() && delivery.deliveries() != attempt.deliveries() => delivery.release(),
            Some(error) => match error.retry {
                Retry::WithBackoff => delivery.fail(&error.reason(), pause),
                Retry::After(delay) => delivery.fail(&error.reason(), Some(delay)),
                Retry::Never => delivery.reject(&error.reason()),
            },
        };
        self.reports.push_back(Box::pin(report((attempt, error), confirmation)));
    }
}

/// With an order per key, waits until the code has ended. Failing the attempt earlier would let its key go on.
async fn overrun((attempt, error): Ended, consumer: Consumer) -> Ended {
    let is_unordered = async {
        loop {
            match consumer.order().await {
                Err(StreamError::Rejected(Rejection::Unavailable(_))) => {}
                Ok(order) if order.applies_to(attempt.topic()) => break,
                _ => return,
            }
        }
        warn!("job {} runs on after its time limit, and holds up its key until it ends", attempt.seq());
        std::future::pending::<()>().await;
    };

    tokio::select! {
        () = attempt.idle() => {}
        () = is_unordered => {}
    }
    (attempt, error)
}

async fn report((attempt, error): Ended, confirmation: Confirmation) -> Ended {
    let outcome = if error.is_none() { "is done" } else { "has failed" };
    let stored = match confirmation.await {
        Err(StreamError::Unknown(unknown)) => {
            warn!("job {} {outcome}, and waits for the store to record that", attempt.seq());
            unknown.retry().await.map(drop)
        }
        stored => stored,
    };

    if let Err(problem) = stored {
        warn!("job {} {outcome}, but may be delivered again: {problem}", attempt.seq());
    }
    (attempt, error)
}
