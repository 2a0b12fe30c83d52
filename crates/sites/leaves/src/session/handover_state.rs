//! How far the move of a leaf has come.

use std::time::Instant;

use sinew_uplink::Overlap;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Staying,
    /// The old session finishes.
    Leaving,
    /// It is over, and the next one has not begun.
    Between {
        /// Each end has got all that the other has sent.
        is_complete: bool,
    },
}

#[derive(Debug, Default)]
pub(super) struct Handover {
    pub(super) phase: Phase,
    /// When the leaf stops waiting for the old session.
    pub(super) deadline: Option<Instant>,
    /// What the old node has sent since it asked the leaf to leave.
    pub(super) seen: Option<Overlap>,
    /// The same in the next session, and until when it matters.
    pub(super) skipped: Option<(Overlap, Instant)>,
    pub(super) has_inherited: bool,
}

impl Handover {
    pub(super) fn is_leaving(&self) -> bool {
        self.phase == Phase::Leaving
    }
}
