use std::sync::Arc;

use sinew_wire::{PeerId, Procedure, ProviderHealth, Refusal};

/// How many providers a call needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// Enough to choose one.
    Sample,
    /// Every provider.
    All,
}

/// An immutable snapshot of the providers of one procedure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Providers {
    /// Unique among all sets of all procedures on this node.
    pub revision: u64,
    /// At least one; those of this node first.
    pub instances: Vec<Provider>,
    /// The nodes that have the service, but were not asked or have not listed all their instances.
    pub unlisted: Vec<PeerId>,
    /// Whether a member of the realm runs release 0.2.0, which maps sticky keys to providers in another way.
    pub has_older_nodes: bool,
}

/// One instance of a procedure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provider {
    /// The node that the provider is connected to.
    pub node: PeerId,
    /// That node's number for the instance, used as the target of requests.
    pub id: u64,
    /// The client that provides it.
    pub provider: PeerId,
    /// The client's instance number.
    pub instance: u64,
    /// Higher for a later announcement of the same client, on any node. 0 if that is unknown.
    pub version: u64,
    /// Region label of the node; may be empty.
    pub region: Arc<str>,
    /// Its call settings.
    pub procedure: Arc<Procedure>,
    /// The health that it had reported when this was fetched.
    pub health: ProviderHealth,
    /// Its metadata `version`.
    pub release: Option<Arc<str>>,
    /// Its share of the calls, relative to the weights of the others.
    pub weight: u16,
}

impl Provider {
    /// Whether it gets calls that do not name it.
    pub fn takes_calls(&self) -> bool {
        self.health != ProviderHealth::Down && self.weight > 0
    }
}

/// Why no provider was found.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProvidersError {
    /// The other nodes were asked, and nobody provides it.
    #[error("nobody provides it")]
    NotFound,
    /// This node does not provide it, and knows no other node that it could ask.
    #[error("no other node to ask")]
    NoPeers,
    /// The deadline passed first.
    #[error("the lookup of its providers timed out")]
    TimedOut,
    /// The lookup was refused.
    #[error("{0}")]
    Refused(Refusal),
}
