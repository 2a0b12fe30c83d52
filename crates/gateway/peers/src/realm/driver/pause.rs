//! Notices that this node was paused, as a stopped process or a virtual machine is, and has its knowledge rechecked.

use std::ops::Range;
use std::time::{Duration, Instant};

use sinew_membership::knowledge::Knowledge;
use tracing::info;

use super::Driver;

/// A task that is this late was paused. The others declare a node down only after twice this time, so the news of a
/// shorter pause is waiting in its sockets.
const LEAST_PAUSE: Duration = Duration::from_secs(2);

/// The time of [`Driver::trusted`] moves in steps of this size, because each step takes two locks.
const STEP: Duration = Duration::from_millis(250);

impl Driver {
    /// Call it whenever the task has run, after the membership's events are applied.
    pub(super) fn review_pause(&mut self) {
        let now = Instant::now();
        if self.trusted.as_ref().is_some_and(|trusted| trusted.end < now) {
            info!("this node was paused, and compares what it knows with its neighbours");
            self.begin_recheck(now);
        }

        if let Some(since) = self.paused_since.take_if(|_| !self.membership.is_rechecking()) {
            // First, so that no lookup finds this node trusted and a listing from before the pause.
            self.context.discovery.forget_all(since);
            self.context.learn(|knowledge| knowledge.rechecked(self.membership.behind()));
            self.review();
        }

        let due = self.membership.next_deadline().filter(|_| self.context.members.len() > 0);
        let until = due.map(|due| due.max(now) + LEAST_PAUSE * self.membership.slowness());
        let is_current = match (&self.trusted, until) {
            (Some(trusted), Some(until)) => until < trusted.end + STEP,
            (trusted, until) => trusted.is_none() && until.is_none(),
        };
        if !is_current {
            self.trust(until.map(|until| now..until));
        }
    }

    /// Also for a suspend, during which the clock of [`Instant`] stands still.
    pub(super) fn begin_recheck(&mut self, now: Instant) {
        let since = self.trusted.as_ref().map_or(now, |trusted| trusted.start);
        self.paused_since.get_or_insert(since);

        self.context.learn(Knowledge::paused);
        self.membership.note_pause(now);
        self.is_review_due = true;
        self.perform();
    }

    pub(super) fn trust(&mut self, period: Option<Range<Instant>>) {
        let until = period.as_ref().map(|period| period.end);
        self.trusted = period;
        self.context.note(|knowledge| knowledge.trust_until(until));
        self.pubsub.trust_retained_until(until);
    }
}
