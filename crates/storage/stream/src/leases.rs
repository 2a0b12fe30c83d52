//! Who holds a delivery, for how long, and what happens when it ends without an answer.

use sinew_wire::stream::{ConsumerRef, JETSTREAM_WORKERS, Rejection, Response};

use crate::common::Common;
use crate::consumer::{Consumer, millis};
use crate::lease_notes::{Holder, Lapses};
use crate::open::{Open, Phase};
use crate::run::Piece;
use crate::state::State;
use crate::tables::Tables;
use crate::tally::Failure;

/// From format 4 of the log on, a verdict of this worker counts as that of the message's holder.
pub const ANY_WORKER: u64 = u64::MAX;

/// How long a node may give back a message that needs no acknowledgement. After that it counts as delivered.
const HAND_OVER_MS: u64 = 30_000;

/// A leader adds a batch when a lease ends. If that comes this late, the log has stood still.
const STANDSTILL_MS: u64 = 1_000;

/// The most time that holders get to come back after that.
const COMEBACK_MS: u64 = 15_000;

impl State {
    pub(crate) fn renew(
        &mut self,
        named: &ConsumerRef,
        worker: u64,
        deliveries: &[(u64, u32)],
    ) -> Result<Response, Rejection> {
        let (consumer, common) = self.consumer_mut(named)?;
        let mut left_ms = u64::MAX;
        let mut lost = Vec::new();

        for &(seq, attempt) in deliveries {
            let open = consumer.open.get(seq, &*common.tables);
            match open.and_then(|open| consumer.renew(seq, open, Holder { worker, attempt }, common)) {
                Some(left) => left_ms = left_ms.min(left),
                None => lost.push(seq),
            }
        }
        consumer.tally.iter_mut().for_each(|tally| tally.active = common.now);

        if lost.len() == deliveries.len() { Err(Rejection::Lost) } else { Ok(Response::Renewed { left_ms, lost }) }
    }
}

impl Consumer {
    pub(crate) const fn lapses(&self) -> Lapses {
        Lapses(self.open.owner)
    }

    pub(crate) fn lease(&self, deliveries: u32, worker: u64, pull: u64, now: u64) -> Open {
        let until = now.saturating_add(self.timeout(deliveries));
        Open { deliveries, phase: Phase::Leased { until, worker, pull } }
    }

    fn backoff(&self) -> &[u64] {
        self.tally.as_ref().map_or(&[][..], |tally| &tally.rules.backoff_ms)
    }

    pub(crate) fn timeout(&self, deliveries: u32) -> u64 {
        if !self.needs_acks() {
            return HAND_OVER_MS;
        }
        of_attempt(self.backoff(), deliveries).unwrap_or_else(|| millis(self.config.ack_wait))
    }

    /// Those of the first, second and later attempts.
    pub(crate) fn timeouts(&self) -> Vec<u64> {
        (1..=self.backoff().len().max(1)).map(|attempt| self.timeout(attempt as u32)).collect()
    }

    /// Call it after a change of the settings, with the earlier [timeouts](Self::timeouts).
    pub(crate) fn retime(&mut self, before: &[u64], common: &mut Common) {
        if !common.has_leases || self.timeouts() == before {
            return;
        }

        for (seq, open) in self.open.leased.clone() {
            let Phase::Leased { until, worker, pull } = open.phase else { continue };
            let old = of_attempt(before, open.deliveries).unwrap_or_default();
            if worker >= JETSTREAM_WORKERS {
                let changed = self.lease(open.deliveries, worker, pull, until.saturating_sub(old));
                self.open.change(seq, open, changed, &mut *common.tables);
            } else if self.timeout(open.deliveries) < old {
                // Its holder goes on renewing at the old pace.
                let note = self.notes.entry(seq).or_default();
                note.promised_ms = note.promised_ms.max(old);
            }
        }
    }

    /// The worker of the message's latest delivery, if `from` names that and it is still unanswered.
    fn claim(&self, seq: u64, open: Open, from: Holder, common: &Common) -> Option<u64> {
        let worker = match open.phase {
            Phase::Leased { worker, .. } => worker,
            Phase::Blocked => return None,
            _ => self.lapses().get(seq, &*common.tables).filter(|last| last.attempt == open.deliveries)?.worker,
        };

        let is_worker = from.worker == worker || (from.worker == ANY_WORKER && common.has_rules);
        (is_worker && [0, open.deliveries].contains(&from.attempt)).then_some(worker)
    }

    /// Whether a retry of `from` counts. A late one answers its attempt after all.
    pub(crate) fn accept_retry(&self, seq: u64, open: Open, from: Holder, common: &mut Common) -> bool {
        let counts = self.claim(seq, open, from, common).is_some();
        if counts && !open.is_leased() {
            self.lapses().remove(seq, &mut *common.tables);
        }
        counts
    }

    /// Returns the milliseconds that are left, unless the delivery is lost. Until the next one, it is not too late.
    pub(crate) fn renew(&mut self, seq: u64, open: Open, from: Holder, common: &mut Common) -> Option<u64> {
        let worker = self.claim(seq, open, from, common)?;
        let tables = &mut *common.tables;
        let pull = if let Phase::Leased { pull, .. } = open.phase {
            pull
        } else {
            self.lapses().remove(seq, tables);
            self.open.forget_error(seq, open, tables);
            0
        };

        self.notes.entry(seq).and_modify(|note| note.is_extended = false);
        let note = self.notes.get(&seq).copied().unwrap_or_default();
        let left = self.timeout(open.deliveries).max(note.promised_ms);
        let phase = Phase::Leased { until: common.now.saturating_add(left), worker, pull };
        self.open.change(seq, open, Open { phase, ..open }, tables);

        (!note.is_cancelled).then_some(left)
    }

    /// Extends a lease that has ended while its holder could neither renew nor acknowledge. Returns whether it has.
    pub(crate) fn extend_after_outage(&mut self, seq: u64, open: Open, common: &mut Common) -> bool {
        let Phase::Leased { until, worker, pull } = open.phase else { return false };
        let has_stood_still = common.now.saturating_sub(until) > STANDSTILL_MS;
        if !common.has_leases || !has_stood_still || worker >= JETSTREAM_WORKERS {
            return false;
        }

        // Only once, or no lease would ever end in a log that is always late.
        if std::mem::replace(&mut self.notes.entry(seq).or_default().is_extended, true) {
            return false;
        }

        let until = common.now.saturating_add(self.timeout(open.deliveries).min(COMEBACK_MS));
        self.open.change(seq, open, Open { phase: Phase::Leased { until, worker, pull }, ..open }, &mut *common.tables);
        true
    }

    /// Fails a leased message whose worker has not answered.
    pub(crate) fn lapse(&mut self, seq: u64, error: &str, common: &mut Common, dead: &mut Vec<Failure>) {
        let open = self.open.leased[&seq];
        self.fail(seq, open, None, error, common, dead);

        if let Phase::Leased { worker, .. } = open.phase
            && common.has_leases
            && self.open.get(seq, &*common.tables).is_some()
        {
            self.lapses().set(seq, Holder { worker, attempt: open.deliveries }, &mut *common.tables);
        }
    }

    /// Call it when a lease ends unfinished. Closes a message that cannot come again, and returns whether it has.
    pub(crate) fn close_if_removed(&mut self, seq: u64, open: Open, tables: &mut dyn Tables) -> bool {
        let is_removed = self.notes.remove(&seq).is_some_and(|note| note.is_removed);
        if is_removed {
            self.close(seq, open, tables);
            self.progress.missed += 1;
        }
        is_removed
    }

    /// Whether this is the last attempt at a message that may have crashed a worker, or have run beside one that has.
    pub(crate) fn is_suspect(&self, piece: &Piece, tables: &dyn Tables) -> bool {
        piece.deliveries >= self.config.max_deliveries.max(2) && self.lapses().get(piece.run.first(), tables).is_some()
    }
}

/// The last of the timeouts repeats.
fn of_attempt(timeouts: &[u64], attempt: u32) -> Option<u64> {
    timeouts.iter().take(attempt as usize).next_back().copied()
}
