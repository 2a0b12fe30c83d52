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
pub(crate) struct View {
    nodes: BTreeMap<PeerId, Unseen>,
    /// The services that a node had before it crashed, and until when their providers are expected back.
    restarted: BTreeMap<PeerId, (BTreeSet<String>, Instant)>,
}

impl View {
    pub(crate) fn set(&mut self, node: PeerId, why: Option<Unseen>) {
        match why {
            Some(why) => self.nodes.insert(node, why),
            None => self.nodes.remove(&node),
        };
    }

    /// Expects `services` back, and those that the node had when it was lost.
    pub(crate) fn restart(&mut self, node: PeerId, mut services: BTreeSet<String>, until: Instant, now: Instant) {
        if let Some(Unseen::Away { services: former, .. }) = self.nodes.get(&node) {
            services.extend(former.iter().cloned());
        }

        self.restarted.retain(|_, (_, until)| now < *until);
        self.restarted.insert(node, (services, until));
    }

    pub(crate) fn has(&self, why: &Unseen) -> bool {
        self.nodes.values().any(|other| other == why)
    }

    /// The nodes that may have this service, or with `None` any service.
    pub(crate) fn unseen(&self, name: Option<&str>, now: Instant) -> Vec<PeerId> {
        let may_have = |why: &Unseen| match why {
            Unseen::Joining | Unseen::Arriving => true,
            Unseen::Away { unknown_until: Some(until), .. } if now < *until => true,
            Unseen::Away { services, .. } => name.map_or(!services.is_empty(), |name| services.contains(name)),
        };
        let mut unseen: Vec<_> = self.nodes.iter().filter(|(_, why)| may_have(why)).map(|(node, _)| *node).collect();

        for (node, (services, until)) in &self.restarted {
            if now < *until && name.is_some_and(|name| services.contains(name)) && !unseen.contains(node) {
                unseen.push(*node);
            }
        }
        unseen
    }
}
