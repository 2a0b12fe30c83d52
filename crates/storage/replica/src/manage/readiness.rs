//! Keeps a restarted node unready until its replica can stand in for another one. A rolling update waits for that
//! before it stops the next node.

use std::time::Duration;

/// How long a node waits to hear from a leader. Without one there is nothing to catch up with.
const LEADER_WAIT: Duration = Duration::from_secs(5);

/// What the replica is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// It loads, copies or receives what it lacks.
    Behind,
    /// It has been without a leader for this long.
    Leaderless(Duration),
    /// It has caught up, or waiting would not help.
    Done,
}

/// A replica that falls behind later leaves its node ready: the node's clients are better off staying.
#[derive(Debug)]
pub(super) struct CatchUp {
    pub(super) pending: bool,
}

impl CatchUp {
    pub(super) fn check(&mut self, progress: Progress) -> Result<(), String> {
        self.pending &= match progress {
            Progress::Behind => true,
            Progress::Leaderless(time) => time < LEADER_WAIT,
            Progress::Done => false,
        };
        if self.pending { Err("the replica is catching up with the others".to_owned()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::Progress::{Behind, Done, Leaderless};
    use super::*;

    #[test]
    fn a_node_is_unready_until_its_replica_has_caught_up_once() {
        let ready = |steps: [Progress; 4]| {
            let mut catch_up = CatchUp { pending: true };
            steps.map(|progress| catch_up.check(progress).is_ok())
        };
        assert_eq!(ready([Leaderless(Duration::ZERO), Behind, Done, Behind]), [false, false, true, true]);
        assert_eq!(ready([Behind, Leaderless(LEADER_WAIT), Behind, Done]), [false, true, true, true]);
    }
}
