//! How a subscription ends, and what becomes of what its client did not get.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use hashbrown::HashSet;
use parking_lot::MutexGuard;
use sinew_core::Batch;
use sinew_observe::DropReason;
use sinew_topic::Topic;
use sinew_wire::{Features, Policy};

use super::{State, Subscription, count_unqueued};
use crate::backlog;
use crate::run::Slice;
use crate::suspended::Passed;
use crate::untaken::{Awaits, Sent, Untaken};

/// How a subscription ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leaving {
    /// The client has unsubscribed, and takes nothing more.
    Unsubscribed,
    /// Its session is over: the client may still take what has arrived.
    Ended,
}

impl Subscription {
    /// Ends it: nothing more is sent. Gives back what the client has certainly not taken, for a queue group to hand to another
    /// member, and what it may have taken if that was published at a level that allows for repetition.
    pub(crate) fn close(&self, leaving: Leaving) -> Vec<Slice> {
        let mut state = self.state.lock();
        state.backlog.closed = true;
        let mut left = Vec::new();
        if let Some(mut untaken) = state.untaken.take() {
            self.take_back(&mut state, &mut untaken, leaving, &mut left);
        }
        left.extend(state.queue.drain().map(Slice::requeued));
        self.note(&mut state);
        let waiters = state.backlog.waiters.take();
        drop(state);
        backlog::wake(waiters);
        // Its goodbye may have waited for this queue.
        self.outbox.wake();
        left
    }

    /// What becomes of shares that were sent and not taken.
    fn take_back(&self, state: &mut State, untaken: &mut Untaken, leaving: Leaving, left: &mut Vec<Slice>) {
        let unsubscribed = leaving == Leaving::Unsubscribed;
        // Of others it is not known whether they have taken what they returned no credit for.
        let is_exact = self.outbox.features().contains(Features::TAKEN);
        let is_dead = self.outbox.is_silent();
        let (forgotten, sent) = untaken.take();
        if is_exact && (unsubscribed || is_dead) {
            state.missed.add(forgotten);
            self.shared.metrics.dropped(DropReason::SubscriberGone).inc_by(forgotten);
        }
        for Sent { slice, awaits } in sent {
            match awaits {
                Awaits::Confirmation(token) if unsubscribed || is_dead => {
                    let recalled = self.outbox.recall(token, slice.messages() as u64);
                    left.extend(recalled.then(|| slice.requeued()));
                }
                Awaits::Credit if is_exact && unsubscribed => left.push(slice.requeued()),
                Awaits::Credit if is_exact && is_dead => {
                    count_unqueued(&self.shared, &mut state.missed, &slice.requeued(), DropReason::SubscriberGone);
                }
                _ => {}
            }
        }
    }

    /// The topics of what other members could be given: see [`Subscription::give_up_share`].
    pub(crate) fn topics(&self) -> HashSet<Topic> {
        let mut state = self.state.lock();
        let State { queue, untaken, .. } = &mut *state;
        let unconfirmed = untaken.iter_mut().flat_map(|untaken| untaken.unconfirmed()).map(|sent| &sent.slice);
        let mut topics = HashSet::new();
        for slice in queue.iter().chain(unconfirmed) {
            topics.get_or_insert_with(&slice.run().topic, Topic::clone);
        }
        topics
    }

    /// The client does not answer: gives back what is queued on these topics, and what it was sent on them and has not confirmed.
    pub(crate) fn give_up_share(&self, topics: &HashSet<Topic>) -> Vec<Slice> {
        let mut state = self.state.lock();
        let State { queue, untaken, .. } = &mut *state;
        let mut left = Vec::new();
        for sent in untaken.iter_mut().flat_map(|untaken| untaken.unconfirmed()) {
            if let Awaits::Confirmation(token) = sent.awaits
                && topics.contains(&sent.slice.run().topic)
            {
                sent.awaits = Awaits::Nothing;
                if self.outbox.recall(token, sent.slice.messages() as u64) {
                    left.push(sent.slice.clone().requeued());
                }
            }
        }
        // One that keeps the newest of each key has nothing to share out that is worth the order of its keys.
        if self.spec.policy != Policy::Latest {
            // What was queued fits; the limit follows the memory again with the next push.
            queue.set_byte_limit(usize::MAX);
            for slice in queue.drain() {
                match topics.contains(&slice.run().topic) {
                    true => left.push(slice.requeued()),
                    false => _ = queue.push_or_return(slice),
                }
            }
        }
        self.note(&mut state);
        let waiters = state.backlog.waiters.take();
        drop(state);
        backlog::wake(waiters);
        left
    }

    /// For a member of a queue group: whether its client answers has changed.
    pub(crate) fn set_silent(self: &Arc<Self>, silent: bool) {
        let mut state = self.state.lock();
        state.silent = silent;
        let waiters = state.backlog.waiters.take();
        self.after_push(state);
        backlog::wake(waiters);
    }

    /// Whether its client can be told what it missed, if it subscribes again. Of a queue group others get the messages.
    pub(crate) fn can_be_suspended(&self) -> bool {
        self.spec.group.is_none() && self.outbox.features().contains(Features::RESUMES)
    }

    /// Closes it, and counts what it misses from here on.
    pub(crate) fn suspend(self: &Arc<Self>) {
        self.state.lock().absence = Some(Box::default());
        // Plans that are made from here on count for it, earlier ones still bring it their messages.
        self.suspended.store(true, Ordering::Release);
        for slice in self.close(Leaving::Ended) {
            self.miss(&slice, DropReason::SubscriberGone);
        }
    }

    /// A plan that was made while it is suspended counts its messages here.
    pub(crate) fn count_by(&self, passed: &Arc<Passed>) {
        if let Some(absence) = &mut self.state.lock().absence {
            absence.add(passed);
        }
    }

    /// Goes on where the client says that it was.
    pub(crate) fn set_position(&self, position: u64) {
        self.state.lock().position = position;
    }

    /// The client has subscribed again, and had got so far. What it missed is for the new subscription to tell.
    pub(crate) fn resume_as(&self, successor: &Arc<Self>, position: u64) {
        let mut state = self.state.lock();
        // It was sent, and has not arrived.
        let lost = state.position.saturating_sub(position);
        self.shared.metrics.dropped(DropReason::SubscriberGone).inc_by(lost);
        state.missed.add(lost);
        if let Some(absence) = &mut state.absence {
            absence.successor = Arc::downgrade(successor);
        }
        self.hand_on(state);
    }

    /// Has the successor tell what was missed since the last time. Also for what is only found out now.
    pub(crate) fn settle(&self) {
        self.hand_on(self.state.lock());
    }

    pub(super) fn hand_on(&self, mut state: MutexGuard<'_, State>) {
        let State { absence, missed, .. } = &mut *state;
        let Some(absence) = absence else { return };
        let Some(successor) = absence.successor.upgrade() else { return };
        let passed = absence.take();
        let missed = missed.tell() + passed;
        drop(state);
        if missed > 0 {
            self.shared.metrics.dropped(DropReason::SubscriberGone).inc_by(passed);
            successor.missed_elsewhere(missed);
        }
    }
}
