//! The instances of one service on one other node, as that node has listed them.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use sinew_wire::ServiceInstance;

use crate::find::provider::Provider;

/// The estimated memory of an instance without its name and metadata, in bytes.
const INSTANCE_BYTES: usize = 512;

/// An instance of another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RemoteInstance {
    pub(crate) instance: ServiceInstance,
    /// Set if the instance accepts calls.
    pub(crate) callable: Option<Provider>,
    pub(crate) extra: Extra,
}

/// What views of presence need to know about an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extra {
    /// The node's number for it.
    pub(crate) number: u64,
    /// It is no part of the metadata, which the client chooses.
    pub(crate) login: Option<String>,
    /// The time since it was announced or updated, in milliseconds.
    pub(crate) age_ms: u64,
    /// Nodes send it beside the other fields.
    #[serde(skip)]
    pub(crate) version: Version,
}

/// Tells the states of one lease apart, over all connections of its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(crate) struct Version {
    /// The client's number for the lease.
    pub(crate) lease: u32,
    /// The [`Stamp::version`](crate::leases::Stamp::version), or 0 if it is unknown.
    pub(crate) number: u64,
}

#[derive(Debug)]
pub(crate) struct Listing {
    pub(crate) instances: Vec<RemoteInstance>,
    /// How many instances were requested.
    pub(crate) limit: usize,
    pub(crate) is_whole: bool,
    pub(crate) fetched: Instant,
    /// Until then the listing is trusted even if it is not lasting.
    pub(crate) expires: Instant,
    /// Whether gossip will report every change of these instances.
    pub(crate) is_lasting: bool,
}

impl Listing {
    /// Renewals are not gossiped, but the end of a lease is. So the leases of a lasting listing don't count down.
    pub(crate) fn instances(&self, now: Instant) -> impl Iterator<Item = ServiceInstance> {
        let age = if self.is_lasting { Duration::ZERO } else { now.saturating_duration_since(self.fetched) };
        self.instances.iter().map(move |RemoteInstance { instance, .. }| ServiceInstance {
            ttl_ms: instance.ttl_ms.saturating_sub(age.as_millis() as u64).max(1),
            ..instance.clone()
        })
    }

    pub(crate) fn providers(&self) -> impl Iterator<Item = &Provider> {
        self.instances.iter().filter_map(|remote| remote.callable.as_ref())
    }

    /// An estimate of its memory.
    pub(crate) fn bytes(&self) -> usize {
        let bytes = |RemoteInstance { instance, .. }: &RemoteInstance| {
            let metadata: usize = instance.metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
            INSTANCE_BYTES + instance.name.len() + metadata
        };
        self.instances.iter().map(bytes).sum()
    }
}
