//! Compares the member table with those of the neighbours, after this node's process or machine was paused.
//!
//! The others stop sending news to a node that they have declared down, and the paused node has seen none of them fail.
//! So nothing else tells it that its records are old.

use std::time::Instant;

use sinew_wire::PeerId;

use super::Membership;
use super::pending::{Purpose, Recheck};

impl Membership {
    /// Reports that this node has not run for seconds. It then [rechecks](Self::is_rechecking) its records.
    pub fn note_pause(&mut self, now: Instant) {
        // The answers to these may have waited in a socket since the pause began.
        self.requests.retain(|_, ask| !matches!(ask.purpose, Purpose::Compare { .. }));

        self.recheck = Some(Recheck::default());
        self.repeat_recheck(now);
        self.finish(now);
    }

    /// Whether a neighbour has yet to show that it has no newer records, since the last [pause](Self::note_pause).
    pub const fn is_rechecking(&self) -> bool {
        self.recheck.is_some()
    }

    /// The members whose records announce changes that have not arrived, each with the version of its record.
    pub fn behind(&self) -> impl Iterator<Item = (PeerId, u64)> {
        let behind = self.table.iter_up().filter(|member| member.replica.version() < member.record.version);
        behind.map(|member| (member.record.peer(), member.record.version))
    }

    /// Asks the neighbours that have not answered. Until one has, it also asks those that have replaced a failed one.
    pub(super) fn repeat_recheck(&mut self, now: Instant) {
        let Some(mut recheck) = self.recheck.take() else { return };
        if !recheck.has_answer {
            let all = || self.table.iter_up().map(|member| member.record.peer()).collect();
            recheck.open.extend(self.neighbours().unwrap_or_else(all).into_iter().map(|peer| (peer, None)));
        }

        for (peer, _) in recheck.open.iter().filter(|(_, wanted)| wanted.is_none()) {
            self.start_comparison(*peer, now);
        }
        self.recheck = Some(recheck);
    }

    /// Takes the answer to a comparison, after this node has asked for the `wanted` records.
    pub(super) fn note_compared(&mut self, from: PeerId, wanted: Vec<PeerId>) {
        if self.recheck.is_some()
            && wanted.iter().all(|peer| self.is_fetching(peer))
            && let Some(recheck) = &mut self.recheck
        {
            recheck.has_answer = true;
            recheck.open.insert(from, Some(wanted));
        }
    }

    /// A request for these records has failed, so whoever has named them is asked again.
    pub(super) fn note_unfetched(&mut self, asked: &[PeerId]) {
        for wanted in self.recheck.iter_mut().flat_map(|recheck| recheck.open.values_mut()) {
            wanted.take_if(|wanted| wanted.iter().any(|peer| asked.contains(peer)));
        }
    }

    /// Ends the recheck once each neighbour has answered or failed, and the newer records have arrived.
    pub(super) fn review_recheck(&mut self) {
        let Some(mut recheck) = self.recheck.take() else { return };
        recheck.open.retain(|neighbour, wanted| match wanted {
            Some(wanted) => wanted.iter().any(|peer| self.is_fetching(peer)),
            None => self.table.get_up(neighbour).is_some(),
        });

        let is_done = recheck.open.is_empty() && (recheck.has_answer || self.table.up_len() == 0);
        self.recheck = (!is_done).then_some(recheck);
    }
}
