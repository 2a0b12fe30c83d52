//! How much of a service a fetch asks for.

use crate::find::config::DiscoveryConfig;

/// More nodes than a lookup's answer has room for instances.
const LISTED_NODES: usize = 256;

/// The bounds of [`Scope::All`]. What lies beyond them is reported as unlisted.
const MAX_NODES: usize = 1_024;
const MAX_INSTANCES_PER_NODE: usize = 2_048;

/// A fetch also serves those who need a smaller scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// Enough providers to choose one.
    Sample,
    /// Enough instances to fill the answer to a lookup.
    Listing,
    /// Every provider.
    All,
}

impl Scope {
    pub(crate) fn nodes(self, config: &DiscoveryConfig) -> usize {
        match self {
            Self::Sample => config.nodes_asked,
            Self::Listing => config.nodes_asked.max(LISTED_NODES),
            Self::All => config.nodes_asked.max(MAX_NODES),
        }
    }

    pub(crate) const fn instances_per_node(self, config: &DiscoveryConfig) -> usize {
        match self {
            Self::Sample | Self::Listing => config.instances_taken,
            Self::All => MAX_INSTANCES_PER_NODE,
        }
    }

    /// What a fetch in this scope yields of a service of this size: of a small one, everything.
    pub(crate) fn reached(self, nodes: usize, instances: u32, config: &DiscoveryConfig) -> Self {
        let is_small = nodes < self.nodes(config) && instances as usize <= self.instances_per_node(config);
        if is_small { Self::All } else { self }
    }
}
