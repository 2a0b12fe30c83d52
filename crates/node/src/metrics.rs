//! Registers the metrics that are read from the node's components at each scrape.

use std::time::Instant;

use sinew_link::ResolverStats;
use sinew_observe::Readings;

use crate::handles::Handles;
use crate::realm::Others;

/// A callback that applies `read` to its own clone of `source`.
pub(crate) fn reader<S: Clone, T>(source: &S, read: fn(&S) -> T) -> impl Fn() -> T + use<S, T> {
    let source = source.clone();
    move || read(&source)
}

pub(crate) fn register(handles: &Handles, readings: &Readings, pool_max: u64) {
    let Handles { queues, budget, pubsub, realm, .. } = handles;
    queues.add("memory_bytes", budget.limit() as u64, reader(budget, |b| b.used() as u64));
    queues.add("delivery_jobs", pubsub.delivery_backlog().1 as u64, reader(pubsub, |p| p.delivery_backlog().0 as u64));
    readings.gauge("retained_views", "Open views of retained values", reader(pubsub, |p| p.retained_views() as u64));
    let discovery = &realm.discovery;
    readings.gauge("registry_services", "Services announced here", reader(discovery, |d| d.stats().leases as u64));
    readings.counter("registry_expired", "Leases that were not renewed", reader(discovery, |d| d.stats().expired));
    readings.gauges("discovery_now", "Discovery table sizes", reader(discovery, |d| d.stats().gauges().to_vec()));
    readings.counters("discovery", "Discovery events", reader(discovery, |d| d.stats().counters().to_vec()));
    realm.calls.export(readings);
    let by_protocol = reader(&handles.gateway, |gateway| {
        ["sinew", "nats", "mqtt", "http"].map(|name| ([name.to_owned()], gateway.client_count_of(name) as u64)).to_vec()
    });
    readings.gauges_by("protocol_clients", "Clients connected, by protocol", ["protocol"], by_protocol);
    readings.gauges("resolver_now", "Host names that are remembered, and that are being looked up", || {
        let ResolverStats { names, running, .. } = ResolverStats::read();
        vec![("names", names), ("running", running)]
    });
    readings.counters("resolver", "Lookups of host names that have failed, and uses of a last answer", || {
        let ResolverStats { failed, last_answers, .. } = ResolverStats::read();
        vec![("failed", failed), ("last_answers", last_answers)]
    });

    let Some(others @ Others { overlay, mesh, .. }) = &realm.others else { return };
    let commands = reader(overlay, |o| o.status().commands_queued as u64);
    queues.add("overlay_commands", overlay.status().commands_capacity as u64, commands);
    let messages = reader(overlay, |o| o.status().messages_queued_bytes as u64);
    queues.add("overlay_message_bytes", overlay.status().messages_capacity_bytes as u64, messages);
    mesh.export(readings);
    let blocked = reader(mesh, |m| m.unlinked().len() as u64);
    readings.gauge("peers_blocked", "Nodes that are up, to which no link can be opened", blocked);
    let congested = reader(&handles.pubsub, |pubsub| {
        let now = Instant::now();
        pubsub.remotes().iter().filter(|remote| remote.is_congested(now)).count() as u64
    });
    readings.gauge("peers_congested", "Nodes for whose link messages have waited 3 s or longer", congested);
    let outdated = reader(others, |others| crate::join_addresses::are_outdated(others).into());
    readings.gauge(
        "join_addresses_outdated",
        "1 if none of the addresses that the node joins by is a member",
        outdated,
    );
    readings.gauge("pool_max", "Maximum open links to other nodes", move || pool_max);
}
