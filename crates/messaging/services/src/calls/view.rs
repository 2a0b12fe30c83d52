use std::time::Instant;

use sinew_wire::ProviderHealth;

use crate::calls::router::Router;
use crate::choice::InstanceView;

/// A snapshot of a node's calls.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct CallsView {
    /// Calls that are open.
    pub open: usize,
    /// Calls that wait for a provider of this node.
    pub queued: usize,
    /// Procedures that local clients called recently.
    pub procedures: Vec<ProcedureView>,
    /// Providers among the clients of this node.
    pub providers: Vec<ProviderView>,
}

/// A procedure that local clients called recently.
#[derive(Debug, Clone, PartialEq)]
pub struct ProcedureView {
    /// Its name. A space and the version follow in the row of the calls for one version.
    pub name: String,
    /// This node's statistics on each provider.
    pub instances: Vec<InstanceView>,
}

/// A provider among the clients of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProviderView {
    /// The procedure.
    pub name: String,
    /// Its number on this node.
    pub instance: u64,
    /// Session of the client.
    pub session: u64,
    /// Calls that it is executing.
    pub running: usize,
    /// Calls that wait for it.
    pub queued: usize,
    /// Maximum calls that it executes at once.
    pub concurrency: usize,
    /// The health that it reports.
    pub health: ProviderHealth,
}

impl CallsView {
    pub(crate) fn of(router: &Router, now: Instant) -> Self {
        let providers: Vec<ProviderView> = providers(router);
        let procedures = router
            .procedures
            .all()
            .into_iter()
            .map(|procedure| ProcedureView { name: procedure.key.to_string(), instances: procedure.view(now) });
        let queued = providers.iter().map(|provider| provider.queued).sum();
        Self { open: router.table.open(), queued, procedures: procedures.collect(), providers }
    }

    /// The values of the `calls_now` metric.
    pub(crate) fn gauges(router: &Router) -> Vec<(&'static str, u64)> {
        let providers = providers(router);
        let waiters: usize = router.procedures.all().iter().map(|procedure| procedure.waiters.lock().calls.len()).sum();
        let movable: usize = router.procedures.all().iter().map(|procedure| procedure.waiting.len()).sum();
        let sum = |of: fn(&ProviderView) -> usize| providers.iter().map(of).sum::<usize>() as u64;
        vec![
            ("open", router.table.open() as u64),
            ("endless", router.endless.count() as u64),
            ("running", sum(|provider| provider.running)),
            ("queued", sum(|provider| provider.queued)),
            ("waiting_for_links", router.nodes.waiting() as u64),
            ("waiting_for_providers", waiters as u64),
            ("waiting_for_slots", movable as u64),
            ("providers", providers.len() as u64),
            ("procedures", router.procedures.len() as u64),
            ("kept_bytes", router.results.bytes()),
        ]
    }
}

fn providers(router: &Router) -> Vec<ProviderView> {
    let instances = router.instances.read();
    let view = instances.by_id.values().map(|instance| {
        let load = instance.load();
        ProviderView {
            name: instance.name.to_string(),
            instance: instance.id,
            session: instance.session,
            running: load.running,
            queued: load.queued,
            concurrency: instance.concurrency(),
            health: instance.health(),
        }
    });
    view.collect()
}
