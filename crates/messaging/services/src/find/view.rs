//! What this node's view of the realm's services is known to lack.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use sinew_wire::PeerId;

/// Why the directory may lack services of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unseen {
    /// It is this node, which stands for the others that it has yet to find.
    Joining,
    /// It is up, and the names of its services are on their way.
    Arriving,
    /// It cannot be reached, but may be running.
    Away {
        /// The services that it is known to have had.
        services: BTreeSet<String>,
        /// Until when it counts for all services, if its own are not all known.
        unknown_until: Option<Instant>,
    },
}

/// Bounded by the members that the mesh knows.
#[derive(Debug, Default)]
pub(crate) struct View(BTreeMap<PeerId, Unseen>);

impl View {
    pub(crate) fn set(&mut self, node: PeerId, why: Option<Unseen>) {
        match why {
            Some(why) => self.0.insert(node, why),
            None => self.0.remove(&node),
        };
    }

    pub(crate) fn has(&self, why: &Unseen) -> bool {
        self.0.values().any(|other| other == why)
    }

    /// The nodes that may have this service, or with `None` any service.
    pub(crate) fn unseen(&self, name: Option<&str>, now: Instant) -> Vec<PeerId> {
        let may_have = |why: &Unseen| match why {
            Unseen::Joining | Unseen::Arriving => true,
            Unseen::Away { unknown_until: Some(until), .. } if now < *until => true,
            Unseen::Away { services, .. } => name.map_or(!services.is_empty(), |name| services.contains(name)),
        };
        self.0.iter().filter(|(_, why)| may_have(why)).map(|(node, _)| *node).collect()
    }
}
