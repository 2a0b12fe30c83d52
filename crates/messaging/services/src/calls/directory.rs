use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_access::Permit;
use sinew_wire::{PeerId, ProviderHealth, Refusal};

use crate::find::{AnnounceSpec, Discovery, Grant, Owner, Providers, ProvidersError};

/// The boxed future that a [`Directory`] returns.
pub type DirectoryFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The part of [`Discovery`] that calls use. Tests substitute their own.
pub trait Directory: Send + Sync + 'static {
    /// See [`Discovery::announce`].
    fn announce(&self, permit: &Permit, owner: Owner, spec: AnnounceSpec) -> Result<Grant, Refusal>;
    /// See [`Discovery::withdraw`].
    fn withdraw(&self, session: u64, lease: u32) -> Result<(), Refusal>;
    /// See [`Discovery::set_health`].
    fn set_health(&self, session: u64, lease: u32, health: ProviderHealth) -> Result<(), Refusal>;
    /// See [`Discovery::providers`].
    fn providers<'a>(
        &'a self,
        name: &'a str,
        deadline: Duration,
    ) -> DirectoryFuture<'a, Result<Arc<Providers>, ProvidersError>>;
    /// See [`Discovery::all_providers`].
    fn all_providers<'a>(&'a self, name: &'a str) -> DirectoryFuture<'a, Result<Arc<Providers>, ProvidersError>>;
    /// See [`Discovery::providers_now`].
    fn providers_now(&self, name: &str) -> Option<Arc<Providers>>;
    /// See [`Discovery::providers_so_far`].
    fn providers_so_far(&self, name: &str, _since: Instant) -> Option<Arc<Providers>> {
        self.providers_now(name)
    }
    /// See [`Discovery::is_listed`].
    fn is_listed(&self, name: &str) -> bool {
        self.providers_now(name).is_some()
    }
    /// See [`Discovery::unseen`].
    fn unseen(&self, name: &str) -> Vec<PeerId>;
    /// See [`Discovery::arriving`].
    fn arriving(&self) -> Vec<PeerId>;
    /// See [`Discovery::moving`].
    fn moving(&self, _name: &str) -> Vec<(PeerId, u64)> {
        Vec::new()
    }
    /// See [`Discovery::announced_since`].
    fn announced_since(&self, _name: &str, _since: Instant) -> HashMap<(PeerId, u64), Instant> {
        HashMap::new()
    }
    /// See [`Discovery::revision`].
    fn revision(&self) -> u64;
    /// See [`Discovery::forget`].
    fn forget(&self, name: &str);
    /// See [`Discovery::returns_until`].
    fn returns_until(&self, name: &str) -> Option<Instant>;
    /// See [`Discovery::ended`].
    fn ended(&self) -> DirectoryFuture<'_, Vec<u64>>;
}

impl Directory for Discovery {
    fn announce(&self, permit: &Permit, owner: Owner, spec: AnnounceSpec) -> Result<Grant, Refusal> {
        Self::announce(self, permit, owner, spec)
    }

    fn withdraw(&self, session: u64, lease: u32) -> Result<(), Refusal> {
        Self::withdraw(self, session, lease)
    }

    fn set_health(&self, session: u64, lease: u32, health: ProviderHealth) -> Result<(), Refusal> {
        Self::set_health(self, session, lease, health)
    }

    fn providers<'a>(
        &'a self,
        name: &'a str,
        deadline: Duration,
    ) -> DirectoryFuture<'a, Result<Arc<Providers>, ProvidersError>> {
        Box::pin(Self::providers(self, name, deadline))
    }

    fn all_providers<'a>(&'a self, name: &'a str) -> DirectoryFuture<'a, Result<Arc<Providers>, ProvidersError>> {
        Box::pin(Self::all_providers(self, name))
    }

    fn providers_now(&self, name: &str) -> Option<Arc<Providers>> {
        Self::providers_now(self, name)
    }

    fn providers_so_far(&self, name: &str, since: Instant) -> Option<Arc<Providers>> {
        Self::providers_so_far(self, name, since)
    }

    fn is_listed(&self, name: &str) -> bool {
        Self::is_listed(self, name)
    }

    fn unseen(&self, name: &str) -> Vec<PeerId> {
        Self::unseen(self, name)
    }

    fn arriving(&self) -> Vec<PeerId> {
        Self::arriving(self)
    }

    fn moving(&self, name: &str) -> Vec<(PeerId, u64)> {
        Self::moving(self, name)
    }

    fn announced_since(&self, name: &str, since: Instant) -> HashMap<(PeerId, u64), Instant> {
        Self::announced_since(self, name, since)
    }

    fn revision(&self) -> u64 {
        Self::revision(self)
    }

    fn forget(&self, name: &str) {
        Self::forget(self, name);
    }

    fn returns_until(&self, name: &str) -> Option<Instant> {
        Self::returns_until(self, name)
    }

    fn ended(&self) -> DirectoryFuture<'_, Vec<u64>> {
        Box::pin(Self::ended(self))
    }
}
