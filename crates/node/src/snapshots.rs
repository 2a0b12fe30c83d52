//! The JSON snapshots under `/api/v1/`.

use std::sync::Arc;

use serde_json::{Value, json};
use sinew_access::Permit;
use sinew_connection::clock;
use sinew_observe::api::Named;
use sinew_observe::{Route, View, Views, api};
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
    routes.push(crate::find::route(handles));

    let mesh = handles.realm.others.as_ref().map(|others| others.mesh.clone());
    routes.extend(crate::leaving::routes(handles));
    routes.push(crate::forget::route(mesh));
    let view = |show: fn(&Handles) -> Value| {
        let handles = Arc::clone(handles);
        Arc::new(move || show(&handles)) as View
    };
    Views {
        node: view(|handles| json!(node(handles))),
        peers: view(|handles| json!(peers(handles))),
        clients: view(|handles| json!(clients(handles))),
        services: view(services),
        topics: view(|handles| json!(topics(handles))),
        calls: view(calls),
        pool: view(|handles| json!(pool(handles))),
        history: history_view(handles),
        live: handles.viewers.clone(),
        routes,
    }
}

fn node(handles: &Handles) -> api::Node {
    let (metrics, access) = (&handles.metrics, &handles.access);
    api::Node {
        id: Named::new(handles.node, Some(handles.name.clone())),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        protocol: sinew_wire::PROTOCOL_VERSION.into(),
        realm: Some(handles.realm_name.clone()),
        open: handles.open,
        access: api::Access { state: access.mode().to_owned(), version: access.version(), denied: access.denied() },
        client: handles.addresses.iter().map(ToString::to_string).collect(),
        protocols: handles.protocol_addresses.iter().map(ToString::to_string).collect(),
        console: handles.console.clone(),
        mesh: handles.realm.others.as_ref().map(overlay),
        uptime_seconds: Some(clock::since(handles.started).as_secs()),
        clients: Some(handles.gateway.client_count()),
        subscriptions: metrics.subscriptions.get(),
        retained_values: handles.pubsub.retained_values(),
        published: metrics.published.get(),
        delivered: metrics.delivered.get(),
        dropped: metrics.dropped_sum(),
        queue_memory: api::Memory { used: handles.budget.used(), limit: handles.budget.limit() },
    }
}

fn overlay(others: &Others) -> api::Mesh {
    let status = others.overlay.status();
    let bootstrap = |one: &sinew_overlay::BootstrapStatus| api::Bootstrap {
        address: Some(one.address.clone()),
        node: one.peer.map(|peer| peer.to_string()),
        answered: Some(one.has_answered),
        ourselves: one.ourselves,
        failures: one.failures,
        problem: one.problem.clone(),
    };
    let addresses = others.overlay.listen_addresses();
    api::Mesh {
        nat: Some(status.nat.as_str().to_owned()),
        only_private_addresses: others.overlay.router().is_none() && !addresses.iter().any(|at| is_public_address(at)),
        addresses,
        symmetric_nat: status.symmetric,
        peers: Some(status.peers),
        lost: Some(others.mesh.lost_peers().len()),
        cut_off: others.mesh.is_cut_off(),
        missing: others.mesh.missing().iter().map(missing).collect(),
        not_joined: others.joining().problem(),
        connections: status.connections,
        dht_nodes: status.table,
        relays: Some(status.relays.iter().map(ToString::to_string).collect()),
        reservations: status.reservations,
        bootstrap: status.bootstrap.iter().map(bootstrap).collect(),
        counters: status.counters.each().map(|(name, count)| (name.to_owned(), count)).collect(),
    }
}

fn peers(handles: &Handles) -> Vec<api::Peer> {
    let Some(others) = &handles.realm.others else { return Vec::new() };
    let blocked = others.mesh.unlinked();
    let connected = others.overlay.peers();
    let (up, down) = (others.mesh.peers(), others.mesh.lost_peers());
    let name_of = |node| up.iter().find(|peer| peer.info.peer == node)?.name.clone();
    let lost = |LostPeer { name, info, since }| api::Peer {
        id: Named::new(info.peer, name),
        state: Some("down".to_owned()),
        path: Some("none".to_owned()),
        tried: others.overlay.tried(info.peer),
        region: Some(info.region),
        client: info.data,
        mesh: info.mesh,
        since_seconds: since.elapsed().as_secs(),
        traffic: None,
    };
    let row = |peer: &PeerInfo| {
        let connected = connected.iter().find(|connected| connected.peer == peer.info.peer);
        let blocked = blocked.iter().find(|blocked| blocked.peer == peer.info.peer);
        let connected_at = connected.and_then(|connected| connected.addresses.first());
        let relay = peer.link.as_ref().map(|link| &link.remote).or(connected_at).and_then(|at| relay_in(at));
        api::Peer {
            id: Named::new(peer.info.peer, peer.name.clone()),
            state: Some(if peer.suspect { "suspect" } else { "up" }.to_owned()),
            path: Some(path(peer).to_owned()),
            tried: others.overlay.tried(peer.info.peer),
            region: Some(peer.info.region.clone()),
            client: peer.info.data.clone(),
            mesh: peer.info.mesh.clone(),
            since_seconds: peer.since.elapsed().as_secs(),
            traffic: Some(api::Traffic {
                relay: relay.map(|relay| Named::new(relay, name_of(relay))),
                connected_at: connected_at.cloned(),
                rtt_us: peer.rtt.map(|rtt| rtt.as_micros() as u64),
                patterns: Some(peer.interest),
                sent_messages: peer.sent_messages,
                received_messages: peer.received_messages,
                sent_bytes: peer.sent_bytes,
                received_bytes: peer.received_bytes,
                queued: peer.queued,
                in_flight: peer.in_flight,
                dropped: peer.dropped,
                blocked: blocked.map(|blocked| blocked.reason.clone()),
            }),
        }
    };
    up.iter().map(row).chain(down.into_iter().map(lost)).collect()
}

fn missing(member: &MissingMember) -> api::Missing {
    let name = Some(member.name.clone()).filter(|name| !name.is_empty());
    api::Missing { id: Named::new(member.node, name), counts: member.counts, too_old: member.is_too_old }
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

fn pool(handles: &Handles) -> Option<api::Pool> {
    // Views run on the blocking thread pool.
    let pool = Handle::current().block_on(handles.realm.others.as_ref()?.mesh.pool());
    Some(api::Pool {
        links: Some(pool.links),
        dialling: pool.dialling,
        max: Some(pool.max),
        opened: pool.counters.opened,
        failed: pool.counters.failed,
        refused: pool.counters.full,
        closed: Closed::ALL.iter().map(|reason| (reason.as_str().to_owned(), pool.counters.closed(*reason))).collect(),
    })
}

fn clients(handles: &Handles) -> Vec<api::Client> {
    let slow = |slow: &sinew_peers::SlowSubscription| api::SlowSubscription {
        pattern: Some(slow.pattern.as_str().to_owned()),
        queued: Some(slow.queued as u64),
        capacity: Some(slow.capacity as u64),
        missed: slow.missed,
    };
    let row = |client: sinew_peers::ClientInfo| api::Client {
        session: Some(client.session),
        peer: client.peer.to_string(),
        name: client.name,
        protocol: client.protocol.to_owned(),
        access_name: client.access_name,
        transport: client.transport.to_owned(),
        remote: client.remote,
        connected_seconds: Some(client.since.elapsed().as_secs()),
        subscriptions: Some(client.subscriptions),
        queued: Some(client.queued),
        missed: Some(client.missed),
        slow: client.slow.iter().map(slow).collect(),
        busiest: client.busiest.map(|(on, messages)| api::Busiest { pattern: on.as_str().to_owned(), messages }),
    };
    handles.gateway.clients().into_iter().map(row).collect()
}

fn topics(handles: &Handles) -> Vec<api::Topic> {
    let mut topics = handles.pubsub.topics();
    topics.sort_by(|a, b| a.topic.as_str().cmp(b.topic.as_str()));
    let row = |topic: sinew_pubsub::TopicInfo| api::Topic {
        topic: Some(topic.topic.as_str().to_owned()),
        matched: Some(topic.matched),
        matched_here: Some(topic.local),
        published: Some(topic.published),
        unheard: Some(topic.unheard),
        every_ms: topic.every_ms,
        thinned: Some(topic.thinned),
    };
    topics.into_iter().map(row).collect()
}
