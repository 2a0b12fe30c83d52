//! The JSON snapshots under `/api/v1/`.

use std::sync::Arc;

use serde_json::{Map, Value, json};
use sinew_access::Permit;
use sinew_connection::clock;
use sinew_observe::{Route, Views};
use sinew_overlay::{is_public_address, relay_in};
use sinew_peers::pool::Closed;
use sinew_peers::{LostPeer, MissingMember, Path, PeerInfo};
use sinew_services::calls::{BreakerState, InstanceView, ProcedureView, ProviderView};
use sinew_wire::ProviderHealth;
use tokio::runtime::Handle;

use crate::handles::Handles;
use crate::live::history_view;
use crate::realm::Others;

/// Maximum services in a response.
const MAX_SERVICES: usize = 10_000;

/// Maximum instances listed per procedure.
const MAX_INSTANCES: usize = 256;

pub(crate) fn views(handles: &Arc<Handles>, mut routes: Vec<Route>) -> Views {
    routes.extend([crate::find::route(handles), crate::uplinks::route(&handles.leaves)]);

    let mesh = handles.realm.others.as_ref().map(|others| others.mesh.clone());
    routes.extend(crate::leaving::routes(handles));
    routes.push(crate::forget::route(mesh));
    let view = |show: fn(&Handles) -> Value| {
        let handles = Arc::clone(handles);
        Arc::new(move || show(&handles)) as sinew_observe::View
    };
    Views {
        node: view(node),
        peers: view(peers),
        clients: view(clients),
        services: view(services),
        topics: view(topics),
        calls: view(calls),
        pool: view(pool),
        history: history_view(handles),
        live: handles.viewers.clone(),
        routes,
    }
}

fn node(handles: &Handles) -> Value {
    let metrics = &handles.metrics;
    json!({
        "node": handles.node.to_string(),
        "name": handles.name,
        "version": env!("CARGO_PKG_VERSION"),
        "protocol": sinew_wire::PROTOCOL_VERSION,
        "realm": handles.realm_name,
        "open": handles.open,
        "access": {
            "state": handles.access.mode(),
            "version": handles.access.version(),
            "denied": handles.access.denied(),
        },
        "client": handles.addresses.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "protocols": handles.protocol_addresses.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "console": handles.console,
        "mesh": handles.realm.others.as_ref().map(overlay),
        "uptime_seconds": clock::since(handles.started).as_secs(),
        "clients": handles.gateway.client_count(),
        "subscriptions": metrics.subscriptions.get(),
        "retained_values": handles.pubsub.retained_values(),
        "published": metrics.published.get(),
        "delivered": metrics.delivered.get(),
        "dropped": metrics.dropped_sum(),
        "queue_memory": { "used": handles.budget.used(), "limit": handles.budget.limit() },
    })
}

fn overlay(others: &Others) -> Value {
    let status = others.overlay.status();
    let bootstrap = |one: &sinew_overlay::BootstrapStatus| {
        json!({
            "address": one.address,
            "node": one.peer.map(|peer| peer.to_string()),
            "answered": one.has_answered,
            "ourselves": one.ourselves,
            "failures": one.failures,
            "problem": one.problem,
        })
    };
    let addresses = others.overlay.listen_addresses();
    json!({
        "addresses": addresses,
        "nat": status.nat.as_str(),
        "only_private_addresses": others.overlay.router().is_none() && !addresses.iter().any(|at| is_public_address(at)),
        "symmetric_nat": status.symmetric,
        "peers": status.peers,
        "lost": others.mesh.lost_peers().len(),
        "cut_off": others.mesh.is_cut_off(),
        "missing": others.mesh.missing().iter().map(missing).collect::<Vec<_>>(),
        "not_joined": others.joining().problem(),
        "connections": status.connections,
        "dht_nodes": status.table,
        "relays": status.relays.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "reservations": status.reservations,
        "bootstrap": status.bootstrap.iter().map(bootstrap).collect::<Vec<_>>(),
        "counters": status.counters.each().map(|(name, n)| (name.to_owned(), json!(n))).collect::<Map<_, _>>(),
    })
}

fn peers(handles: &Handles) -> Value {
    let Some(others) = &handles.realm.others else { return json!([]) };
    let blocked = others.mesh.unlinked();
    let connected = others.overlay.peers();
    let (up, down) = (others.mesh.peers(), others.mesh.lost_peers());
    let name_of = |node| up.iter().find(|peer| peer.info.peer == node)?.name.as_deref();
    let row = |peer: &PeerInfo| {
        let connected = connected.iter().find(|connected| connected.peer == peer.info.peer);
        let blocked = blocked.iter().find(|blocked| blocked.peer == peer.info.peer);
        let connected_at = connected.and_then(|connected| connected.addresses.first());
        let relay = peer.link.as_ref().map(|link| &link.remote).or(connected_at).and_then(|at| relay_in(at));
        json!({
            "node": peer.info.peer.to_string(),
            "name": peer.name,
            "state": if peer.suspect { "suspect" } else { "up" },
            "path": path(peer),
            "relay": relay.map(|relay| json!({ "node": relay.to_string(), "name": name_of(relay) })),
            "connected_at": connected_at,
            "region": peer.info.region,
            "client": peer.info.data,
            "mesh": peer.info.mesh,
            "since_seconds": peer.since.elapsed().as_secs(),
            "rtt_us": peer.rtt.map(|rtt| rtt.as_micros() as u64),
            "patterns": peer.interest,
            "sent_messages": peer.sent_messages,
            "received_messages": peer.received_messages,
            "sent_bytes": peer.sent_bytes,
            "received_bytes": peer.received_bytes,
            "queued": peer.queued,
            "in_flight": peer.in_flight,
            "dropped": peer.dropped,
            "blocked": blocked.map(|blocked| blocked.reason.as_str()),
            "tried": others.overlay.tried(peer.info.peer),
        })
    };
    let lost = |peer: LostPeer| {
        json!({
            "node": peer.info.peer.to_string(),
            "name": peer.name,
            "state": "down",
            "path": "none",
            "tried": others.overlay.tried(peer.info.peer),
            "region": peer.info.region,
            "client": peer.info.data,
            "mesh": peer.info.mesh,
            "since_seconds": peer.since.elapsed().as_secs(),
        })
    };
    up.iter().map(row).chain(down.into_iter().map(lost)).collect()
}

fn missing(member: &MissingMember) -> Value {
    let name = Some(&member.name).filter(|name| !name.is_empty());
    json!({ "node": member.node.to_string(), "name": name, "counts": member.counts })
}

/// The transport of the link to a node. Links open on demand; without one, this describes the overlay connection.
pub(crate) fn path(peer: &PeerInfo) -> &'static str {
    match (&peer.link, peer.overlay) {
        (Some(link), _) => match link.path {
            Path::Overlay => "overlay direct",
            other => other.as_str(),
        },
        (None, Some(true)) => "none, overlay direct",
        (None, Some(false)) => "none, overlay relayed",
        (None, None) => "none",
    }
}

fn services(handles: &Handles) -> Value {
    let (rows, more) = handles.realm.discovery.list(&Permit::unrestricted(), None, MAX_SERVICES);
    let rows: Vec<_> = rows
        .into_iter()
        .map(|row| json!({ "name": row.name, "instances": row.instances, "nodes": row.nodes }))
        .collect();
    json!({ "services": rows, "more": more })
}

fn calls(handles: &Handles) -> Value {
    let view = handles.realm.calls.view();
    let instance = |instance: &InstanceView| {
        json!({
            "node": instance.id.node.to_string(),
            "instance": instance.id.id,
            "local": instance.local,
            "health": health(instance.health),
            "breaker": breaker(instance.breaker),
            "latency_us": instance.latency.map(|latency| latency.as_micros() as u64),
            "in_flight": instance.in_flight,
            "started": instance.started,
            "failed": instance.failed,
        })
    };
    let procedure = |procedure: &ProcedureView| {
        let instances: Vec<_> = procedure.instances.iter().take(MAX_INSTANCES).map(instance).collect();
        json!({ "name": procedure.name, "instances": instances, "more": procedure.instances.len() > MAX_INSTANCES })
    };
    let provider = |provider: &ProviderView| {
        json!({
            "name": provider.name,
            "instance": provider.instance,
            "session": provider.session,
            "running": provider.running,
            "queued": provider.queued,
            "concurrency": provider.concurrency,
            "health": health(provider.health),
        })
    };
    json!({
        "open": view.open,
        "queued": view.queued,
        "procedures": view.procedures.iter().take(MAX_SERVICES).map(procedure).collect::<Vec<_>>(),
        "providers": view.providers.iter().take(MAX_SERVICES).map(provider).collect::<Vec<_>>(),
    })
}

const fn health(health: ProviderHealth) -> &'static str {
    match health {
        ProviderHealth::Good => "good",
        ProviderHealth::Degraded => "degraded",
        ProviderHealth::Down => "down",
    }
}

const fn breaker(state: BreakerState) -> &'static str {
    match state {
        BreakerState::Closed => "closed",
        BreakerState::Open { .. } => "open",
        BreakerState::HalfOpen => "half-open",
    }
}

fn pool(handles: &Handles) -> Value {
    let Some(others) = &handles.realm.others else { return Value::Null };
    // Views run on the blocking thread pool.
    let pool = Handle::current().block_on(others.mesh.pool());
    let closed = Closed::ALL.iter().map(|reason| (reason.as_str().to_owned(), json!(pool.counters.closed(*reason))));
    json!({
        "links": pool.links,
        "dialling": pool.dialling,
        "max": pool.max,
        "opened": pool.counters.opened,
        "failed": pool.counters.failed,
        "refused": pool.counters.full,
        "closed": closed.collect::<Map<_, _>>(),
    })
}

fn clients(handles: &Handles) -> Value {
    let slow = |slow: &sinew_peers::SlowSubscription| {
        json!({
            "pattern": slow.pattern.as_str(),
            "queued": slow.queued,
            "capacity": slow.capacity,
            "missed": slow.missed,
        })
    };
    let row = |client: sinew_peers::ClientInfo| {
        json!({
            "session": client.session,
            "peer": client.peer.to_string(),
            "name": client.name,
            "protocol": client.protocol,
            "access_name": client.access_name,
            "transport": client.transport,
            "remote": client.remote,
            "connected_seconds": client.since.elapsed().as_secs(),
            "subscriptions": client.subscriptions,
            "queued": client.queued,
            "missed": client.missed,
            "slow": client.slow.iter().map(slow).collect::<Vec<_>>(),
            "busiest": client.busiest.map(|(pattern, count)| json!({ "pattern": pattern.as_str(), "messages": count })),
        })
    };
    handles.gateway.clients().into_iter().map(row).collect()
}

fn topics(handles: &Handles) -> Value {
    let mut topics = handles.pubsub.topics();
    topics.sort_by(|a, b| a.topic.as_str().cmp(b.topic.as_str()));
    let row = |topic: sinew_pubsub::TopicInfo| {
        json!({
            "topic": topic.topic.as_str(),
            "matched": topic.matched,
            "matched_here": topic.local,
            "published": topic.published,
            "unheard": topic.unheard,
            "every_ms": topic.every_ms,
            "thinned": topic.thinned,
        })
    };
    topics.into_iter().map(row).collect()
}
