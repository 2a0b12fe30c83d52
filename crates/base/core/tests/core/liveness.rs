//! A peer is given up for its own silence, not for that of the one who looks.

#![expect(clippy::disallowed_methods, reason = "a test needs some instant to begin with")]

use std::time::{Duration, Instant};

use proptest::prelude::*;
use sinew_core::Unanswered;

proptest! {
    /// Looked at regularly, the time is exact; over pauses of the looker it is never more than passed, nor than the looks
    /// account for.
    #[test]
    fn only_time_in_which_this_side_ran_counts(steps in prop::collection::vec(0..3_000_u64, 1..50)) {
        let (start, mut question) = (Instant::now(), Unanswered::default());
        question.ask(start);
        let (mut now, mut expected) = (start, Duration::ZERO);
        for step in steps.into_iter().map(Duration::from_millis) {
            now += step;
            expected += step.min(Unanswered::STEP);
            prop_assert_eq!(question.look(now), Some(expected));
            prop_assert!(expected <= now - start);
        }
        // A second question does not begin anew, an answer ends all of them.
        question.ask(now);
        prop_assert_eq!(question.look(now), Some(expected));
        question.heard();
        prop_assert_eq!(question.look(now), None);
    }
}

#[test]
fn who_wakes_after_a_long_stop_gives_the_peer_its_time() {
    let (start, mut question) = (Instant::now(), Unanswered::default());
    question.ask(start);
    let woken = start + Duration::from_secs(60);
    assert_eq!(question.look(woken), Some(Unanswered::STEP));
    assert_eq!(
        question.look(woken - Duration::from_secs(1)),
        Some(Unanswered::STEP),
        "clocks of two threads may differ"
    );
}
