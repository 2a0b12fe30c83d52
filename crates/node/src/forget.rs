//! The admin route behind `sinew forget`.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use sinew_observe::api::{Forgotten, Named};
use sinew_observe::{Query, Route, RouteError};
use sinew_peers::Mesh;
use sinew_wire::PeerId;
use tokio::runtime::Handle;

pub(crate) fn route(mesh: Option<Mesh>) -> Route {
    let route = Route::with_query("/api/v1/drain/forget", move |query| {
        let mesh = mesh.as_ref().ok_or_else(|| RouteError::BadRequest("this node has no mesh".to_owned()))?;
        Handle::current().block_on(forget(mesh, query))
    });
    route.action()
}

async fn forget(mesh: &Mesh, query: &Query) -> Result<Value, RouteError> {
    query.allow_only(&["node"])?;
    let wanted = query.get("node").filter(|node| !node.is_empty());
    let wanted = wanted.ok_or_else(|| RouteError::BadRequest("the parameter `node` is missing".to_owned()))?;

    let nodes = select(mesh, &wanted).map_err(RouteError::BadRequest)?;
    let silent = mesh.forget(&nodes.keys().copied().collect::<Vec<_>>()).await;

    let peers = mesh.peers();
    let name_of = |node: PeerId| peers.iter().find(|peer| peer.info.peer == node).and_then(|peer| peer.name.clone());

    let forgotten = nodes.into_iter().map(|(node, name)| Named::new(node, name)).collect();
    let unconfirmed = silent.into_iter().map(|node| Named::new(node, name_of(node))).collect();
    Ok(json!(Forgotten { forgotten, unconfirmed }))
}

/// The nodes with this name or id that are not up. A program that has crashed several times has left several.
fn select(mesh: &Mesh, wanted: &str) -> Result<BTreeMap<PeerId, Option<String>>, String> {
    let is_wanted = |node: &PeerId, name: &str| name == wanted || node.to_string() == wanted || node.short() == wanted;

    let named = mesh.forgettable().into_iter().filter(|(node, name)| is_wanted(node, name));
    let nodes: BTreeMap<_, _> = named.map(|(node, name)| (node, Some(name).filter(|name| !name.is_empty()))).collect();
    if !nodes.is_empty() {
        return Ok(nodes);
    }

    if mesh.peers().iter().any(|peer| is_wanted(&peer.info.peer, peer.name.as_deref().unwrap_or_default())) {
        return Err(format!("node {wanted} is running; to stop it for good, run on its host: sinew drain --retire"));
    }

    // Another member may miss a node that this one has never met.
    let node = wanted.parse().map_err(|_| {
        format!("this node misses no node called {wanted}; `sinew check` and `sinew realm` name the missing nodes")
    })?;
    Ok([(node, None)].into())
}
