//! Closing, suspending and resuming a subscription, and recovering the messages that its client did not take.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use hashbrown::HashSet;
use parking_lot::MutexGuard;
use sinew_connection::WriteBatch;
use sinew_core::Batch;
use sinew_observe::DropReason;
use sinew_topic::Topic;
use sinew_wire::{Features, Policy};

use super::{Ping, State, Subscription};
use crate::run::Slice;
use crate::subscriber::wake_all;
use crate::subscription::absence::RouteCounter;
use crate::subscription::untaken::{Awaits, SentShare, Untaken};

/// How a subscription ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CloseCause {
    /// The client has unsubscribed, and takes nothing more.
    Unsubscribed,
    /// The connection has ended. The application may still take the messages that have arrived.
    Ended,
}

impl Subscription {
    /// Stops sending. Returns the messages that can fail over: those that the client has certainly not taken, and
    /// unconfirmed ones of level acked, which allows repeats.
    pub(crate) fn close(&self, cause: CloseCause) -> Vec<Slice> {
        if let Some(throttle) = self.throttle.get() {
            throttle.clear();
        }
        let mut state = self.state.lock();
        state.backlog.closed = true;
        state.replays.clear();
        let mut left = Vec::new();
        if let Some(mut untaken) = state.untaken.take() {
            self.take_back(&mut state, &mut untaken, cause, &mut left);
        }
        if let Some((queue, feed)) = self.feed.as_ref().filter(|_| self.group().is_some() && cause == CloseCause::Ended)
        {
            left.append(&mut queue.take_back(feed, |_| true));
        }
        left.extend(state.queue.drain().map(Slice::requeued));
        self.after_pop(state);
        // A flushing close may be waiting for this queue.
        self.client.outgoing.wake();
        left
    }

    /// Call it only before [`Self::close`]. Returns the number of queued messages.
    pub(crate) fn stop_sending(&self) -> u64 {
        let mut state = self.state.lock();
        state.silent = true;
        state.queue.messages() as u64
    }

    /// Decides for each sent but untaken share whether it fails over (`left`), is dropped, or stays with the client.
    fn take_back(&self, state: &mut State, untaken: &mut Untaken, cause: CloseCause, left: &mut Vec<Slice>) {
        let unsubscribed = cause == CloseCause::Unsubscribed;
        // Without this feature, a client may have taken messages for which it has returned no credit.
        let is_exact = self.client.features.contains(Features::TAKEN);
        let is_dead = self.client.is_silent();
        let (forgotten, sent) = untaken.take();
        if is_exact && (unsubscribed || is_dead) {
            state.missed.add(forgotten);
            self.shared.metrics.dropped(DropReason::SubscriberGone).inc_by(forgotten);
        }
        for SentShare { slice, awaits } in sent {
            match awaits {
                Awaits::Confirmation(token) if unsubscribed || is_dead => {
                    let recalled = self.client.recall(token, slice.messages() as u64);
                    left.extend(recalled.then(|| slice.requeued()));
                }
                Awaits::Credit if is_exact && unsubscribed => left.push(slice.requeued()),
                Awaits::Credit if is_exact && is_dead => {
                    self.miss_locked(state, &slice.requeued(), DropReason::SubscriberGone);
                }
                _ => {}
            }
        }
    }

    /// The topics of the messages that [`Subscription::release_shares`] could return.
    pub(crate) fn topics(&self) -> HashSet<Topic> {
        if let Some((queue, feed)) = &self.feed {
            return queue.topics(feed);
        }

        let mut state = self.state.lock();
        let State { queue, untaken, .. } = &mut *state;
        let unconfirmed = untaken.iter_mut().flat_map(|untaken| untaken.unconfirmed()).map(|sent| &sent.slice);
        queue.iter().chain(unconfirmed).cloned().flat_map(Slice::split_topics).map(|part| part.to_topic()).collect()
    }

    /// For a silent member: removes and returns its queued and its unconfirmed messages on `topics`.
    pub(crate) fn release_shares(&self, topics: &HashSet<Topic>) -> Vec<Slice> {
        if let Some((queue, feed)) = &self.feed {
            return queue.take_back(feed, |topic| topics.contains(topic));
        }

        let mut state = self.state.lock();
        let State { queue, untaken, .. } = &mut *state;
        let mut left = Vec::new();
        for sent in untaken.iter_mut().flat_map(|untaken| untaken.unconfirmed()) {
            if let Awaits::Confirmation(token) = sent.awaits
                && topics.contains(&sent.slice.run().topic)
            {
                sent.awaits = Awaits::Nothing;
                if self.client.recall(token, sent.slice.messages() as u64) {
                    left.push(sent.slice.clone().requeued());
                }
            }
        }
        // Policy `latest` keeps its queue, because rebuilding it would lose the order of its keys.
        if self.spec.policy != Policy::Latest {
            // Everything that is put back must fit. The next push restores the limit.
            queue.set_byte_limit(usize::MAX);
            for slice in queue.drain().flat_map(Slice::split_topics) {
                match topics.contains(slice.first_topic()) {
                    true => left.push(slice.requeued()),
                    false => _ = queue.push_or_return(slice),
                }
            }
        }
        self.after_pop(state);
        left
    }

    /// Pauses or resumes sending to a member of a queue group.
    pub(crate) fn set_silent(self: &Arc<Self>, silent: bool) {
        let mut state = self.state.lock();
        state.silent = silent;
        let waiters = state.backlog.waiters.take();
        self.after_push(state);
        wake_all(waiters);
    }

    /// Keeps the shares of a member in its queue while its client may be dead.
    #[inline(never)]
    pub(super) fn ping_if_in_doubt(&self, state: &mut State, now: Instant, batch: &mut WriteBatch) {
        let is_in_doubt = state.ping != Ping::Answered && self.client.ping_if_in_doubt(now, batch);
        state.ping = if is_in_doubt { Ping::Awaited } else { Ping::None };
    }

    /// Sends the shares that have waited for a sign of life.
    pub(crate) fn answered(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.ping == Ping::Awaited {
            state.ping = if state.queue.is_empty() { Ping::None } else { Ping::Answered };
            self.after_push(state);
        }
    }

    /// Whether its client supports resuming. Group members are never suspended, because their messages fail over.
    /// Neither is a subscription with an interval, which would keep its sources awake.
    pub(crate) fn can_be_suspended(&self) -> bool {
        self.spec.group.is_none() && self.every().is_zero() && self.client.features.contains(Features::RESUMES)
    }

    /// Closes it and starts counting the messages that it misses.
    pub(crate) fn suspend(self: &Arc<Self>) {
        self.state.lock().absence = Some(Box::default());
        // New routes only count its messages. Existing routes still push them, which counts them too.
        self.suspended.store(true, Ordering::Release);
        for slice in self.close(CloseCause::Ended) {
            self.miss(&slice, DropReason::SubscriberGone);
        }
    }

    /// Registers the counter of a route that was built during the suspension.
    pub(crate) fn add_counter(&self, passed: &Arc<RouteCounter>) {
        if let Some(absence) = &mut self.state.lock().absence {
            absence.counts.add(passed);
        }
    }

    /// Hands over to the subscription with which the client has resumed at `position`.
    pub(crate) fn resume_as(&self, successor: &Arc<Self>, position: u64) {
        let newest = self.state.lock().newest.take().unwrap_or_default();
        *newest.lock() = Arc::downgrade(successor);
        successor.state.lock().newest = Some(Arc::clone(&newest));
        let mut state = self.state.lock();
        // These messages were sent but did not arrive.
        let lost = state.position.saturating_sub(position);
        self.shared.metrics.dropped(DropReason::SubscriberGone).inc_by(lost);
        state.missed.add(lost);
        if let Some(absence) = &mut state.absence {
            absence.successor = Some(newest);
        }
        self.report_to_successor(state);
    }

    /// Passes on messages that were counted after the client had resumed.
    pub(crate) fn report_missed(&self) {
        self.report_to_successor(self.state.lock());
    }

    /// For a suspended subscription whose client has resumed: passes the missed count to the new subscription.
    #[cold]
    pub(super) fn report_to_successor(&self, mut state: MutexGuard<'_, State>) {
        let State { absence, missed, .. } = &mut *state;
        let Some(absence) = absence else { return };
        let Some(successor) = absence.successor.as_ref().and_then(|newest| newest.lock().upgrade()) else { return };
        let passed = absence.counts.take();
        let missed = missed.take_unreported() + passed;
        drop(state);
        if missed > 0 {
            self.shared.metrics.dropped(DropReason::SubscriberGone).inc_by(passed);
            successor.missed_elsewhere(missed);
        }
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.suspended.load(Ordering::Acquire)
    }
}
