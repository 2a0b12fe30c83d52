//! Takes back the members that this node has declared down while it was cut off.
//!
//! A member comes back only with its current record. So its state counts as arriving until that version is here, as
//! for a member that has just joined.

use std::time::Instant;

use sinew_wire::PeerId;

use super::Membership;
use crate::detector::Verdict;
use crate::wire::Stamp;

impl Membership {
    /// Call it with the answer to a comparison, before its records are applied.
    pub(super) fn note_answer(&mut self, from: PeerId, stamps: &[Stamp], now: Instant) {
        // A member that has restarted had really failed.
        let Some(epoch) = self.table.get(&from).map(|member| member.record.info.epoch) else { return };
        if !stamps.iter().any(|stamp| stamp.peer == from && stamp.epoch == epoch) {
            return;
        }

        // The other side may have been cut off too, and then says nothing. Its members still need a new identity.
        let has_renewed = self.own.renewed_at.is_some_and(|at| now < at + 2 * self.config.request_timeout);
        match self.detector.verdict(&from) {
            Some(Verdict::Local) => self.detector.renew(now),
            Some(Verdict::Void) if !has_renewed => self.detector.renew(now),
            _ => {}
        }
        self.apply_detector(now);
    }

    /// Lifts the void verdicts on the members that another node has as up, with the same record. The rest come back
    /// with their newer records.
    pub(super) fn lift_listed(&mut self, stamps: &[Stamp], now: Instant) {
        let is_void = |stamp: &&Stamp| !stamp.left && self.detector.verdict(&stamp.peer) == Some(Verdict::Void);
        let listed: Vec<_> = stamps.iter().filter(is_void).collect();
        if !listed.is_empty() {
            self.detector.drop_suspicions();
        }

        for stamp in listed {
            let member = self.table.get(&stamp.peer).filter(|member| member.has_failed());
            if member.is_some_and(|member| member.record.stamp() >= (stamp.epoch, stamp.seq)) {
                self.detector.lift(stamp.peer);
            }
        }
        self.apply_detector(now);
    }
}
