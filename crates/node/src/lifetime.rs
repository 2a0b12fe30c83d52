//! Ends a node's components, whether the node is closed, dropped, or cancelled while it starts.

use std::sync::Arc;
use std::time::Duration;

use sinew_observe::Health;
use sinew_peers::Gateway;
use tokio::runtime::Handle;

use crate::realm::Realm;
use crate::upkeep::Upkeep;
use crate::uplinks::Leaves;

/// How long a dropped node may take to disconnect its clients and leave its realm.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(3);

/// Owns the components whose tasks keep each other alive. Dropping it ends them, on any thread.
///
/// It exists before the first component does, and the start enters each of them before it next waits. All other
/// components end with their last handle, which only the node and these components hold.
#[derive(Debug)]
pub(crate) struct Lifetime {
    runtime: Handle,
    pub(crate) owned: Owned,
    pub(crate) upkeep: Upkeep,
}

/// The components that have started so far.
#[derive(Debug, Default)]
pub(crate) struct Owned {
    health: Health,
    pub(crate) realm: Option<Realm>,
    pub(crate) gateway: Option<Gateway>,
    pub(crate) leaves: Option<Arc<Leaves>>,
}

impl Lifetime {
    /// Must be called in the runtime that will run the node.
    pub(crate) fn new(health: &Health) -> Self {
        let owned = Owned { health: health.clone(), realm: None, gateway: None, leaves: None };
        Self { runtime: Handle::current(), owned, upkeep: Upkeep::start() }
    }
}

impl Drop for Lifetime {
    fn drop(&mut self) {
        let owned = std::mem::take(&mut self.owned);
        if let Some(leaves) = &owned.leaves {
            leaves.stop();
        }

        // A runtime that has shut down drops this future at once, and `owned` with it.
        self.runtime.spawn(async move {
            let _late = tokio::time::timeout(GOODBYE_TIMEOUT, owned.say_goodbye()).await;
        });
    }
}

impl Owned {
    /// After a drain, nothing is left to do here.
    async fn say_goodbye(&self) {
        if let Some(gateway) = &self.gateway {
            gateway.drain(Duration::ZERO).await;
        }

        if let Some(realm) = &self.realm {
            realm.deliver(realm.begin_closing(), Duration::ZERO, Duration::ZERO).await;
            realm.leave().await;
        }
    }
}

impl Drop for Owned {
    /// Cancels the remaining tasks, and removes the callbacks through which the components hold each other.
    fn drop(&mut self) {
        if let Some(gateway) = &self.gateway {
            gateway.cancel();
        }
        if let Some(others) = self.realm.as_ref().and_then(|realm| realm.others.as_ref()) {
            others.mesh.cancel();
        }
        self.health.end_probes();
    }
}
