//! The runs and pings that wait behind a blocked run.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Instant;

use sinew_connection::clock;
use sinew_observe::DropReason;
use sinew_wire::Control;

use super::{PendingRun, Publisher, Sender, Waiting};
use crate::delivery::miss_all;
use crate::persistent::unwritten::Waiter;
use crate::run::Slice;
use crate::time_slice::TimeSlice;
use crate::verdict::LastVerdict;

/// How many waiting items are processed between two readings of the clock.
const CLOCK_CHECK_EVERY: usize = 64;

impl Publisher {
    /// Retries the blocked run, applies timeouts, and processes the waiting runs.
    ///
    /// After a millisecond it returns and [wakes](Publisher::woken) itself. The caller must yield before the next call.
    pub fn advance(&mut self, now: Instant) {
        // Retry first, so that a run that times out is reported as dropped rather than unknown.
        self.retry(now);
        self.expire_acks(now);
        let turn = TimeSlice::begin();
        let mut done = 0_usize;
        while !self.delivery.is_blocked()
            && let Some(next) = self.waiting.pop_front()
        {
            match next {
                Waiting::Run(work) => {
                    self.waiting_memory -= work.memory();
                    self.process(work, now);
                    // A run that used up its time while waiting must not block those behind it.
                    if self.block_deadline.is_some_and(|at| at <= now) {
                        self.retry(now);
                    }
                }
                Waiting::Rest(rest, audience) => self.process_mixed(rest, audience, now),
                Waiting::Credit(bytes) => self.processed += bytes,
                Waiting::Barrier(nonce) if self.barrier_waits() => {
                    return self.waiting.push_front(Waiting::Barrier(nonce));
                }
                Waiting::Barrier(nonce) => self.pong(nonce),
                Waiting::Post(post) if self.delivery.workers_pending() => {
                    return self.waiting.push_front(Waiting::Post(post));
                }
                Waiting::Post(post) => self.put_behind_parked(post),
                Waiting::Behind(fence) if !fence.is_passed() => return self.waiting.push_front(Waiting::Behind(fence)),
                Waiting::Behind(_) => {}
            }
            done += 1;
            if (self.has_searched() || done.is_multiple_of(CLOCK_CHECK_EVERY))
                && !self.waiting.is_empty()
                && turn.is_over()
            {
                return self.delivery.woken.notify_one();
            }
        }
    }

    /// Delivers the blocked runs of a client that has left. Each waits no longer than its own deadline.
    pub async fn drain(mut self) {
        let unblocked = self.woken();
        while self.is_blocked() || self.delivery.has_parked() {
            tokio::select! {
                () = unblocked.notified() => {}
                () = sinew_connection::sleep_until(self.deadline()) => {}
            }
            self.advance(clock::now());
            tokio::task::yield_now().await;
        }
    }

    fn retry(&mut self, now: Instant) {
        if !self.delivery.is_blocked() && !self.delivery.has_lanes() {
            return;
        }
        self.recheck_parked();
        self.delivery.retry_parked(now);
        self.recheck_blocked();

        // The timeout is for subscribers that have stopped, and not for slow ones.
        if self.block_deadline.is_some_and(|at| at <= now)
            && let Some(renewed) = self.delivery.last_progress()
        {
            self.block_deadline = renewed.checked_add(self.hub.shared.config.block_timeout);
        }

        let left = self.delivery.mixed_left();
        self.delivery.retry(self.block_deadline.is_some_and(|at| at <= now));

        // Each message of a mixed run may wait as long as it could in a run of its own.
        if self.delivery.mixed_left() < left {
            self.block_deadline = now.checked_add(self.hub.shared.config.block_timeout);
        }
        self.park(now);
        if !self.delivery.is_blocked() {
            self.block_deadline = None;
            self.processed += std::mem::take(&mut self.blocked_bytes);
        }
    }

    /// Answers a ping after everything submitted before it was processed.
    pub fn barrier(&mut self, nonce: u64) {
        if self.is_blocked() || self.barrier_waits() {
            self.waiting.push_back(Waiting::Barrier(nonce));
        } else {
            self.pong(nonce);
        }
    }

    /// In a shared queue, a barrier must follow the client's own messages, which may still be with a delivery worker.
    fn barrier_waits(&self) -> bool {
        matches!(&self.sender, Sender::Client(client) if client.queue.is_some()) && self.delivery.workers_pending()
    }

    fn pong(&mut self, nonce: u64) {
        // Each flush must learn of the denials since the one before.
        self.denied = LastVerdict::default();
        if let Some(flushes) = &self.flushes {
            if let Some(topic) = self.last_unwritten.take() {
                self.hub.persistence.unwritten.wait(Waiter::Flush(flushes.begin(), topic));
            }
            // A node that works offline stays in doubt, and its flushes must not wait for that to end.
            if let Some(guesses) = self.guesses.upgrade().filter(|_| !self.hub.intake.is_in_doubt()) {
                guesses.delay_flushes();
                self.guesses = Weak::new();
            }
            flushes.ping(nonce);
        }

        let Sender::Client(client) = &self.sender else { return };
        match &client.queue {
            Some(queue) => queue.barrier(nonce),
            None if self.delivery.has_parked() => self.late_pongs.push_back((self.delivery.parked_runs(), nonce)),
            None => client.outgoing.control(&Control::Pong { nonce }),
        }
    }

    /// Runs and barriers that wait behind a blocked run, and the answers in the client's [`crate::SessionQueue`].
    pub fn backlog(&self) -> usize {
        let queue = if let Sender::Client(client) = &self.sender { client.queue.as_ref() } else { None };
        self.waiting.len() + self.late_pongs.len() + queue.map_or(0, |queue| queue.answers())
    }
}

impl Drop for Publisher {
    /// Counts the remaining runs as dropped. A connection normally drains its publisher first.
    fn drop(&mut self) {
        self.account.iter().for_each(|account| account.is_closed.store(true, Ordering::Relaxed));

        let reason = DropReason::Draining;
        self.delivery.miss_parked(reason);
        for waiting in std::mem::take(&mut self.waiting) {
            let runs = match waiting {
                Waiting::Run(work) => self.by_topic(work),
                Waiting::Rest(rest, audience) => {
                    rest.split_topics().map(|part| self.separately(part, &audience)).collect()
                }
                Waiting::Credit(_) | Waiting::Barrier(_) | Waiting::Post(_) | Waiting::Behind(_) => continue,
            };
            for PendingRun { run, audience, .. } in runs {
                if self.check(&run.topic).is_err() {
                    continue;
                }
                let route = self.find_route(&run.topic, None);
                let mut slices = [Slice::whole(Arc::new(run))];
                if let Some(stored) = &self.without_echo(Arc::clone(&route)).stored {
                    self.store(stored, slices[0].clone(), &mut slices);
                }
                miss_all(&self.hub, &route, &slices[0], &audience, reason);
            }
        }
    }
}
