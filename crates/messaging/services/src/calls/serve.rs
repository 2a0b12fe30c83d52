//! Adds and removes local providers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_wire::{ProviderHealth, Refusal, Serve, rollout};

use crate::calls::provider::LocalProvider;
use crate::calls::router::Router;
use crate::find::{AnnounceSpec, Owner, Stamp};

impl Router {
    /// See [`crate::calls::Calls::serve`].
    pub(crate) fn serve(self: &Arc<Self>, owner: Owner, serve: Serve, stamp: Stamp) -> Result<Duration, Refusal> {
        serve.validate()?;
        let Serve { lease, name, ttl_ms, metadata, procedure } = serve;
        let link = self.sessions.read().get(&owner.session).map(Arc::clone);
        let link = link.ok_or_else(|| Refusal::Unavailable("the session has ended".to_owned()))?;
        let concurrency = self.concurrency(procedure.concurrency);
        // Streams need no place in the node's queue, so the node's limit on the concurrency does not apply to them.
        let slots = if link.is_bridge { usize::MAX } else { concurrency.max(procedure.concurrency as usize) };
        let idempotent = procedure.idempotent;
        let version = rollout::version_of(&metadata).map(str::to_owned);
        let cache_ms = procedure.cache.as_ref().map_or(0, |cache| cache.ttl_ms.max(cache.negative_ttl_ms));
        let allowed = self.config.cache.max_ttl;
        if Duration::from_millis(cache_ms.into()) > allowed {
            static WARNED: std::sync::Once = std::sync::Once::new();
            WARNED.call_once(|| {
                tracing::warn!(name, ?allowed, "results are cached for less time than the provider asks")
            });
        }

        let spec = AnnounceSpec {
            lease,
            name: name.clone(),
            ttl: Duration::from_millis(ttl_ms),
            metadata,
            procedure: Some(procedure),
            stamp,
        };
        let grant = self.directory.announce(&link.permit, owner, spec)?;
        let mut instances = self.instances.write();
        if let Some(known) = instances.by_id.get(&grant.id).map(Arc::clone) {
            drop(instances);
            known.set_concurrency(concurrency, slots);
            known.set_idempotent(idempotent);
            known.set_version(version);
            self.fill_slots(&known, clock::now());
            return Ok(grant.ttl);
        }
        let bounds = (self.config.queue, self.config.overflow);
        let name = (name.into(), owner.session);
        let instance =
            LocalProvider::new((grant.id, lease), name, Arc::clone(&link), concurrency, bounds, clock::now());
        instance.set_concurrency(concurrency, slots);
        instance.set_idempotent(idempotent);
        instance.set_version(version);
        instances.by_id.insert(grant.id, Arc::new(instance));
        let before = instances.by_lease.insert((owner.session, lease), grant.id);
        drop(instances);
        let now = clock::now();
        // The previous lease with this number has ended, but its provider was not removed yet.
        if let Some(before) = before {
            self.instance_ended(before, now);
        }
        // If the link closed meanwhile, its cleanup may have missed this provider.
        if link.is_closed() {
            self.session_ended(owner.session, now);
        }
        Ok(grant.ttl)
    }

    fn concurrency(&self, asked: u32) -> usize {
        let asked = if asked == 0 { self.config.default_concurrency } else { asked };
        asked.clamp(1, self.config.max_concurrency.max(1)) as usize
    }

    /// See [`crate::calls::Calls::withdraw`].
    pub(crate) fn withdraw(self: &Arc<Self>, session: u64, lease: u32) -> Result<(), Refusal> {
        self.directory.withdraw(session, lease)?;
        let id = self.instances.read().by_lease.get(&(session, lease)).copied();
        if let Some(id) = id {
            self.instance_ended(id, clock::now());
        }
        Ok(())
    }

    /// See [`crate::calls::Calls::health`].
    pub(crate) fn set_health(&self, session: u64, lease: u32, health: ProviderHealth) -> Result<(), Refusal> {
        self.directory.set_health(session, lease, health)?;
        let instances = self.instances.read();
        let instance = instances.by_lease.get(&(session, lease)).and_then(|id| instances.by_id.get(id));
        if let Some(instance) = instance {
            instance.set_health(health);
        }
        Ok(())
    }

    /// Removes a provider. Its running calls continue, and its queued calls go elsewhere.
    pub(crate) fn instance_ended(self: &Arc<Self>, id: u64, now: Instant) {
        let mut instances = self.instances.write();
        let Some(instance) = instances.by_id.remove(&id) else { return };
        let lease = (instance.session, instance.lease);
        if instances.by_lease.get(&lease) == Some(&id) {
            instances.by_lease.remove(&lease);
        }
        drop(instances);
        instance.close();
        for attempt in instance.take_queued() {
            self.not_sent(attempt, "the provider left while the call was queued", now);
        }
    }

    /// Removes all providers of a session.
    pub(crate) fn session_ended(self: &Arc<Self>, session: u64, now: Instant) {
        self.sessions.write().remove(&session);
        let ids: Vec<u64> = {
            let instances = self.instances.read();
            instances.by_lease.range((session, 0)..=(session, u32::MAX)).map(|(_, id)| *id).collect()
        };
        for id in ids {
            self.instance_ended(id, now);
        }
    }

    /// Removes providers whose leases expire or move to another session. Never returns.
    pub(crate) async fn remove_ended_providers(self: &Arc<Self>) {
        loop {
            for id in self.directory.ended().await {
                self.instance_ended(id, clock::now());
            }
        }
    }
}
