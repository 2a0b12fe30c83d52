//! Notices when this node has been away from its realm, so that its subscribers can be told of a gap.
//!
//! The publishers cannot always tell them: a publisher may have come and gone meanwhile, and the ages that the nodes
//! compare are wrong after a suspend.
//!
//! Being declared down is not enough. A node that was cut off has declared healthy members down, which they learn when
//! it returns. It reports its own lost messages to them, and the tag `Departures` shows whether another node may have
//! lost some.

use std::time::{Duration, Instant};

use sinew_connection::clock::running_time;

/// A shorter suspend can't be told from a delay between the readings of two clocks.
const SHORTEST_SUSPEND: Duration = Duration::from_secs(1);

/// For how long after a loss of contact a verdict may still be about that loss.
const VERDICT_DELAY: Duration = Duration::from_secs(30);

/// Watches for the signs of an absence.
#[derive(Debug)]
pub struct Absence {
    started: Instant,
    /// By how much [`running_time`] was ahead of the time since `started`, at the last suspend or at the start.
    lead: Duration,
    /// The membership's count of the signs that the others have declared this node down.
    verdicts: u32,
    /// Set after a suspend that was so long that the others have forgotten this node, and will not say so.
    is_forgotten: bool,
    /// When the last message of a member arrived.
    heard: Instant,
    /// When this node was last out of contact with its realm.
    cut_off: Option<Instant>,
    departures: u64,
}

impl Default for Absence {
    fn default() -> Self {
        let started = Instant::now();
        Self {
            started,
            lead: running_time(),
            verdicts: 0,
            is_forgotten: false,
            heard: started,
            cut_off: None,
            departures: 0,
        }
    }
}

impl Absence {
    /// Whether the machine has been suspended since the last call.
    pub fn has_slept(&mut self, forget_time: Duration) -> bool {
        // In this order, a delay between the two readings can only hide a suspend until the next call.
        let running = running_time();
        self.observe(running.saturating_sub(self.started.elapsed()), forget_time)
    }

    fn observe(&mut self, lead: Duration, forget_time: Duration) -> bool {
        let slept = lead.saturating_sub(self.lead);
        if slept < SHORTEST_SUSPEND {
            return false;
        }

        self.lead = lead;
        self.is_forgotten |= slept >= forget_time;
        true
    }

    /// Call it for each message of a member. After `longest_silence` without any, this node was stopped or cut off.
    pub fn heard(&mut self, longest_silence: Duration, now: Instant) {
        if std::mem::replace(&mut self.heard, now) + longest_silence <= now {
            self.note_cut_off(now);
        }
    }

    /// This node is out of contact with its realm now.
    pub const fn note_cut_off(&mut self, now: Instant) {
        self.cut_off = Some(now);
    }

    /// Whether this node has been out of contact so recently that it may still be learning what it has missed.
    pub fn is_recent(&self, now: Instant) -> bool {
        self.cut_off.is_some_and(|at| now < at + VERDICT_DELAY)
    }

    /// Returns the new value of [`sinew_membership::Tag::Departures`].
    pub fn count_departure(&mut self) -> String {
        self.departures += 1;
        self.departures.to_string()
    }

    /// Whether the others have declared this node down since the last call, after it had really lost contact.
    pub fn was_declared_down(&mut self, verdicts: u32, longest_silence: Duration, now: Instant) -> bool {
        let has_verdict = std::mem::replace(&mut self.verdicts, verdicts) < verdicts;

        // The answer to a comparison can bring the verdict before any message has ended the silence.
        let is_silent = self.heard + longest_silence <= now;
        has_verdict && (is_silent || self.is_recent(now))
    }

    /// Call it for each new connection. Returns whether it ends an absence that the others have forgotten.
    pub const fn has_returned(&mut self) -> bool {
        std::mem::replace(&mut self.is_forgotten, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORGET_TIME: Duration = Duration::from_secs(900);
    const SILENCE: Duration = Duration::from_secs(4);

    #[test]
    fn each_suspend_is_noticed_once_and_a_long_one_again_at_the_return() {
        let mut absence = Absence::default();
        let start = absence.lead;
        assert!(!absence.has_slept(FORGET_TIME));

        assert!(absence.observe(start + Duration::from_secs(30), FORGET_TIME));
        assert!(!absence.observe(start + Duration::from_secs(30), FORGET_TIME));
        assert!(!absence.has_returned());

        assert!(absence.observe(start + Duration::from_secs(30) + FORGET_TIME, FORGET_TIME));
        assert!(absence.has_returned());
        assert!(!absence.has_returned());
    }

    #[test]
    fn a_new_epoch_is_no_absence() {
        let mut absence = Absence::default();
        let now = absence.started;
        absence.note_cut_off(now);

        let verdicts = [0, 1, 1, 0, 1].map(|life| absence.was_declared_down(life, SILENCE, now));
        assert_eq!(verdicts, [false, true, false, false, true]);
    }

    #[test]
    fn a_verdict_counts_only_soon_after_a_loss_of_contact() {
        let mut absence = Absence::default();
        let start = absence.started;

        absence.heard(SILENCE, start + SILENCE / 2);
        assert!(!absence.was_declared_down(1, SILENCE, start + SILENCE / 2));

        let returned = start + 2 * SILENCE;
        absence.heard(SILENCE, returned);
        assert!(absence.was_declared_down(2, SILENCE, returned));

        for second in 1..=VERDICT_DELAY.as_secs() {
            absence.heard(SILENCE, returned + Duration::from_secs(second));
        }
        assert!(!absence.was_declared_down(3, SILENCE, returned + VERDICT_DELAY));
    }

    #[test]
    fn a_verdict_counts_before_the_first_message_after_a_silence() {
        let mut absence = Absence::default();
        let resumed = absence.started + 10 * SILENCE;

        assert!(absence.was_declared_down(1, SILENCE, resumed));
    }
}
