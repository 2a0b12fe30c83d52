//! The feature `leaves`: connects the node to other realms, and shows these links at `GET /api/v1/uplinks`.

use std::sync::Arc;

use serde_json::json;
use sinew_core::Budget;
pub(crate) use sinew_leaves::Leaves;
use sinew_leaves::{LeavesConfig, UplinkConfig};
use sinew_link::Identity;
use sinew_observe::{Route, RouteError};
use sinew_peers::Gateway;
use sinew_replica::serve::Streams;

use crate::config::copies::parse_copies;
use crate::protocols::Protocols;
use crate::{Invalid, Settings, component_config};

pub(crate) fn start(
    config: &Settings,
    gateway: &Gateway,
    streams: &Streams,
    budget: &Arc<Budget>,
    #[cfg_attr(not(feature = "protocols"), expect(unused_variables))] protocols: &Protocols,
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

    let config = LeavesConfig {
        name: config.node_name(),
        data_dir: config.data_dir.clone(),
        uplink,
        copies: parse_copies(&config.uplink_copies).map_err(|problem| Invalid { key: "uplink.copies", problem })?,
        #[cfg(feature = "protocols")]
        jetstream: protocols.server.as_ref().and_then(|server| server.jetstream()),
        #[cfg(not(feature = "protocols"))]
        jetstream: None,
    };
    Leaves::start(gateway, streams.clone(), Arc::clone(budget), config).map(Arc::new).map_err(invalid)
}

pub(crate) fn route(leaves: &Arc<Leaves>) -> Route {
    let leaves = Arc::clone(leaves);
    let runtime = tokio::runtime::Handle::current();
    Route::with_query("/api/v1/uplinks", move |query| {
        if matches!(query.get("all").as_deref(), None | Some("false" | "0")) {
            return Ok(json!(leaves.links()));
        }

        // A task ends in good order if the runtime shuts down, while a timer on this thread would panic.
        let leaves = Arc::clone(&leaves);
        let roster = runtime.block_on(runtime.spawn(async move { leaves.roster().await }));
        roster.map(|rows| json!(rows)).map_err(|_| RouteError::Unavailable("the node stops".to_owned()))
    })
}
