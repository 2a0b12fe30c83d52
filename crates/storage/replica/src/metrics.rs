//! The log's metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use sinew_observe::Readings;
use sinew_store::TableSizes;

use crate::health::{StoreHealth, free_bytes, is_behind};
use crate::run::erase::last_deletion;
use crate::shared::Shared;
use crate::status::Status;

fn replicas_behind(status: &Status) -> u64 {
    status.replicas.iter().filter(|replica| is_behind(replica)).count() as u64
}

fn replicas_differing(status: &Status) -> u64 {
    status.replicas.iter().filter(|replica| replica.differs).count() as u64
}

const fn is_writable(status: &Status) -> bool {
    status.leader.is_some() && status.may_fail.is_some()
}

fn index_sizes(shared: &Shared) -> TableSizes {
    shared.running().map(|running| running.tables.sizes()).unwrap_or_default()
}

/// Whether the files may still have a message that was deleted by its number.
fn is_erasing(shared: &Shared) -> bool {
    let last = shared.running().and_then(|running| last_deletion(&running.tables));
    last.is_ok_and(|last| last > shared.erased_through.load(Ordering::Relaxed))
}

pub(crate) fn export(shared: &Arc<Shared>, readings: &Readings) {
    readings.histogram("fsync", "Time to write and sync one append to the log", shared.counters.fsync.clone());
    let elections = shared.counters.elections.clone();
    readings.counter("elections", "Terms in which this replica has seen a leader", move || elections.get());
    let log = Arc::clone(shared);
    readings.gauge("replicas_behind", "Replicas that are down or have not caught up", move || {
        log.status().as_ref().map_or(0, replicas_behind)
    });
    let log = Arc::clone(shared);
    readings.gauge("store_backups", "Backups that are being read from this replica", move || {
        crate::backup::running(&log) as u64
    });
    let log = Arc::clone(shared);
    readings.gauges("store_health", "The realm's store, as this node sees it", move || StoreHealth::readings(&log));
    let log = Arc::clone(shared);
    readings.counters("store", "Events of this node's replica", move || {
        let counters = &log.counters;
        vec![
            ("batches", counters.batches.get()),
            ("checkpoints", counters.checkpoints.get()),
            ("rewritten_bytes", counters.rewritten_bytes.get()),
            ("copied_bytes", counters.copied_bytes.get()),
            ("unsent", counters.unsent.get()),
            ("refused", counters.refused.get()),
            ("channels_refused", counters.channels_refused.get()),
            ("replacements", counters.replacements.get()),
            ("failures", counters.failures.get()),
            ("index_repairs", index_sizes(&log).repairs),
        ]
    });
    let log = Arc::clone(shared);
    readings.gauges("store_now", "Current state of this node's replica", move || {
        let (status, view) = (log.status().unwrap_or_default(), log.view.borrow().clone());
        let (queued, index) = (log.proposals.lock().bytes, index_sizes(&log));
        vec![
            ("running", view.replica.into()),
            ("leading", view.leading.into()),
            ("writable", is_writable(&status).into()),
            ("may_fail", status.may_fail.unwrap_or(0).into()),
            ("differing", replicas_differing(&status)),
            ("applied", status.applied),
            ("bytes", status.bytes),
            ("free_bytes", free_bytes(&log, &status)),
            ("queued_bytes", queued as u64),
            ("cached_bytes", log.cache.read().bytes as u64),
            ("format", status.format.into()),
            ("erasing", is_erasing(&log).into()),
            ("index_bytes", index.stored_bytes),
            ("index_files", index.files),
            ("index_tiers", index.tiers),
            ("index_unwritten_bytes", index.unwritten_bytes),
            ("index_cached_bytes", index.cached_bytes),
        ]
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::ReplicaStatus;

    #[test]
    fn a_full_replica_is_behind_before_it_has_missed_a_write() {
        let replicas = [false, false, true].map(|full| ReplicaStatus { up: true, full, ..ReplicaStatus::default() });
        assert_eq!(replicas_behind(&Status { replicas: replicas.into(), ..Status::default() }), 1);
    }
}
