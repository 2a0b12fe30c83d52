//! Connects the node to other realms, and shows these links at `GET /api/v1/uplinks`.

use std::sync::Arc;

use serde_json::{Value, json};
use sinew_core::Budget;
use sinew_leaves::{CopyStatus, Leaves, LinkStatus, UplinkConfig};
use sinew_link::Identity;
use sinew_observe::Route;
use sinew_peers::Gateway;
use sinew_replica::serve::Streams;

use crate::{Invalid, Settings, component_config};

pub(crate) fn start(
    config: &Settings,
    gateway: &Gateway,
    streams: &Streams,
    budget: &Arc<Budget>,
) -> Result<Arc<Leaves>, Invalid> {
    let invalid = |problem: String| Invalid { key: "uplink.identity", problem };
    let identity = config.uplink_identity.as_deref().map(Identity::load).transpose();
    let uplink = identity.map_err(|error| invalid(error.to_string()))?.map(|identity| UplinkConfig {
        identity,
        servers: config.uplink_hub.clone(),
        realm: config.uplink_realm.clone(),
        send: config.uplink_send.clone(),
        receive: config.uplink_receive.clone(),
        link: component_config::link(config),
    });
    Leaves::start(gateway, streams.clone(), Arc::clone(budget), uplink).map(Arc::new).map_err(invalid)
}

pub(crate) fn route(leaves: &Arc<Leaves>) -> Route {
    let leaves = Arc::clone(leaves);
    Route::with_query("/api/v1/uplinks", move |_| Ok(leaves.links().iter().map(link).collect()))
}

fn link(link: &LinkStatus) -> Value {
    json!({
        "to": if link.is_uplink { "hub" } else { "leaf" },
        "name": link.name,
        "key": link.key.to_string(),
        "state": link.state.as_str(),
        "state_seconds": link.since.elapsed().as_secs(),
        "remote": link.remote,
        "rtt_us": link.round_trip.map(|time| time.as_micros() as u64),
        "backlog": link.backlog,
        "backlog_bytes": link.backlog_bytes,
        "sent": link.sent,
        "received": link.received,
        "missed": link.missed,
        "problem": link.problem,
        "copies": link.copies.iter().map(copy).collect::<Value>(),
    })
}

fn copy((stream, copy): (&String, &CopyStatus)) -> Value {
    json!({
        "stream": stream,
        "direction": if copy.is_to_hub { "to-hub" } else { "from-hub" },
        "backlog": copy.backlog,
        "missed": copy.missed,
        "problem": copy.problem,
    })
}
