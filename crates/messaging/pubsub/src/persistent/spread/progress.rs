//! Whether this node has caught up with the persistent values of its realm. Only those who read them ask.
//!
//! A neighbour offers a repair only if it has values, so silence proves nothing. While a view is open, this node
//! therefore asks each new neighbour for a repair itself.

use std::time::{Duration, Instant};

use sinew_connection::{clock, sleep_until};
use sinew_core::{Completeness, Progress};
use sinew_topic::Pattern;
use sinew_wire::PeerId;
use tokio::sync::watch;

use super::comparisons::Offered;
use super::state::{Spread, is_gone};
use crate::hub::{Hub, PubSub};
use crate::shortfall::RealmInterest;

/// How often a node that is catching up checks whether its repairs and the values that it has asked for have arrived.
const POLL: Duration = Duration::from_millis(50);

impl PubSub {
    /// Records whether this node has lost contact with most of its realm.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        if std::mem::replace(&mut self.0.spread.lock().is_cut_off, is_cut_off) != is_cut_off {
            self.doubt_retained();
        }
    }

    /// After this time, and until the next call, this node counts as paused, and so as cut off.
    pub fn trust_retained_until(&self, until: Option<Instant>) {
        self.0.spread.lock().trusted_until = until;
    }

    /// Whether this node has the current retained values of a pattern. While it is catching up, this waits for as long
    /// as a new view would. Cancel safe.
    pub async fn are_retained_current(&self, pattern: &Pattern) -> bool {
        let mut progress = self.0.watch_progress(&mut self.0.spread.lock(), clock::now());
        let mut completeness = Completeness::default();

        loop {
            if let Some(is_complete) = completeness.update(*progress.borrow_and_update(), clock::now()) {
                return is_complete && !self.0.persistence.lacking.concern(pattern);
            }
            tokio::select! {
                _ = progress.changed() => {}
                () = sleep_until(completeness.deadline()) => {}
            }
        }
    }

    /// Records that this node may have missed updates of persistent values.
    pub fn doubt_retained(&self) {
        let mut spread = self.0.spread.lock();
        spread.catch_up.doubt(|_| true);
        spread.wake();
    }

    /// Records that a member has been away, and may have updates that this node has missed.
    pub(crate) fn doubt_retained_of(&self, member: PeerId) {
        let mut spread = self.0.spread.lock();
        spread.catch_up.doubt(|peer| *peer == member);
        spread.wake();
    }
}

impl Spread {
    fn is_out_of_touch(&self, now: Instant) -> bool {
        self.is_cut_off || self.trusted_until.is_some_and(|until| until < now)
    }

    /// Returns whether any neighbour has yet to show that it has nothing newer.
    fn ask_for_repairs(&mut self) -> bool {
        let mut is_uncompared = false;
        for (&by, contact) in &self.contacts {
            if !contact.is_neighbour || self.catch_up.has_finished(&by) {
                continue;
            }
            is_uncompared = true;

            if !self.comparisons.covers(by) {
                self.comparisons.add(Offered { by, sum: None, with_recent: true });
            }
        }
        is_uncompared
    }
}

impl Hub {
    /// Whether this node knows without asking that its persistent values may be out of date.
    pub(crate) fn doubts_retained(&self, now: Instant) -> bool {
        let mut spread = self.spread.lock();
        spread.review_catch_up();
        spread.is_out_of_touch(now) || spread.catch_up.is_long(now)
    }

    /// While the result exists, this node compares its values with each new neighbour.
    pub(crate) fn watch_progress(&self, spread: &mut Spread, now: Instant) -> watch::Receiver<Progress> {
        let progress = spread.progress.subscribe();
        self.review_progress(spread, now);
        spread.wake();
        progress
    }

    /// Updates [`Spread::progress`], and queues the repairs that it depends on. Returns when to call it again.
    pub(crate) fn review_progress(&self, spread: &mut Spread, now: Instant) -> Option<Instant> {
        if spread.progress.receiver_count() == 0 {
            spread.progress.send_replace(Progress::Waiting);
            return None;
        }

        let is_uncompared = spread.ask_for_repairs();

        // Values that are still on their way delay only the end of a catch-up. A busy realm always has some.
        let was_complete = *spread.progress.borrow() == Progress::Complete;
        let is_receiving = spread.wanted.len() + spread.released.len() + spread.storing > 0
            || spread.contacts.values().any(|contact| contact.held.len() > 0);
        let lacks_neighbours =
            spread.neighbours.is_empty() && self.nodes.read().values().any(|remote| !is_gone(remote));

        let is_settling = is_receiving && !was_complete;
        let progress = if spread.is_out_of_touch(now) {
            Progress::Incomplete
        } else if self.realm.interest() != RealmInterest::Known || is_uncompared || lacks_neighbours || is_settling {
            Progress::Waiting
        } else {
            Progress::Complete
        };

        spread.progress.send_if_modified(|old| std::mem::replace(old, progress) != progress);
        (is_settling || is_uncompared).then_some(now + POLL)
    }
}
