//! The load of each procedure, for autoscalers. Each call counts on one node, so the numbers of all nodes add up.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sinew_observe::Readings;

use crate::calls::router::Router;

/// The most procedures that a gauge names. Those with the lowest values are summed up as [`OTHERS`].
const MAX_LABELS: usize = 256;

/// No procedure can have this name.
const OTHERS: &str = "*";

/// One node's part of the load of a procedure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ProcedureLoad {
    /// Occupied slots of this node's providers, including those of endless streams.
    pub running: u64,
    /// Slots of this node's providers in which a call would start at once.
    pub free: u64,
    /// Calls in the queues of this node's providers, and calls of its clients that wait for a provider to appear.
    pub waiting: u64,
    /// Calls of this node's clients that have failed because there was no provider.
    pub no_provider: u64,
}

/// The procedures that have a provider on this node.
pub(crate) fn served(router: &Router) -> BTreeSet<Arc<str>> {
    router.instances.read().by_id.values().map(|instance| Arc::clone(&instance.name)).collect()
}

pub(crate) fn by_procedure(router: &Router) -> BTreeMap<Arc<str>, ProcedureLoad> {
    let mut loads: BTreeMap<_, ProcedureLoad> = BTreeMap::new();
    for instance in router.instances.read().by_id.values() {
        let own = instance.load();
        let load = loads.entry(Arc::clone(&instance.name)).or_default();
        load.running += own.running.saturating_add(own.occupied) as u64;
        load.waiting += own.queued as u64;
        if !router.is_draining() && !instance.link.is_bridge {
            load.free += instance.free_slots() as u64;
        }
    }

    for procedure in router.procedures.all() {
        let waiting = procedure.waiters.lock().calls.len();
        if waiting > 0 {
            loads.entry(Arc::clone(&procedure.name)).or_default().waiting += waiting as u64;
        }
    }

    for (name, calls) in router.unserved.all() {
        loads.entry(name).or_default().no_provider = calls;
    }
    loads
}

pub(crate) fn export(router: &Arc<Router>, readings: &Readings) {
    let gauge = |name, help, value: fn(&ProcedureLoad) -> u64| {
        let router = Arc::downgrade(router);
        readings.gauges_by(name, help, ["procedure"], move || {
            router.upgrade().map_or_else(Vec::new, |router| series(&router, value))
        });
    };
    gauge("procedure_running_calls", "Calls that this node's providers are running", |load| load.running);
    gauge("procedure_free_slots", "Further calls that this node's providers could start now", |load| load.free);
    gauge("procedure_waiting_calls", "Calls that wait on this node for a slot or a provider", |load| load.waiting);

    let router = Arc::downgrade(router);
    let help = "Calls of this node's clients that found no provider";
    readings.counters_by("procedure_no_provider", help, ["procedure"], move || {
        let counts = router.upgrade().into_iter().flat_map(|router| router.unserved.all());
        counts.map(|(name, calls)| ([name.to_string()], calls)).collect()
    });
}

fn series(router: &Router, value: fn(&ProcedureLoad) -> u64) -> Vec<([String; 1], u64)> {
    let mut loads: Vec<_> = by_procedure(router).into_iter().collect();
    loads.sort_by_key(|(_, load)| Reverse((value(load), load.running + load.free)));

    let (named, others) = loads.split_at(loads.len().min(MAX_LABELS));
    let sum = others.iter().map(|(_, load)| value(load)).reduce(u64::saturating_add);
    let named = named.iter().map(|(name, load)| ([name.to_string()], value(load)));
    named.chain(sum.map(|sum| ([OTHERS.to_owned()], sum))).collect()
}
