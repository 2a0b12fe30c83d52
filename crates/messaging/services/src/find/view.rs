//! What this node's view of the realm's services is known to lack.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_wire::PeerId;

/// Why the directory may lack services of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unseen {
    /// It is this node, which stands for the others that it has yet to find.
    Joining,
    /// It is this node, which has found its realm and is still learning of the members.
    CatchingUp,
    /// It is up, and the names of its services are on their way.
    Arriving,
    /// It cannot be reached, but may be running.
    Away {
        /// The services that it is known to have had.
        services: BTreeSet<String>,
        /// Until when it counts for all services, if its own are not all known.
        unknown_until: Option<Instant>,
    },
    /// Another member has said that it became unreachable before this node joined.
    Reported {
        /// The services that it had, or `None` if it counts for all.
        services: Option<BTreeSet<String>>,
        /// How long it had been unreachable then.
        age: Duration,
        /// When the others will give up on it.
        until: Instant,
    },
}

/// Bounded by the members that the mesh knows, and by one answer about unreachable nodes.
#[derive(Debug, Default)]
pub(crate) struct View {
    /// Each reason has the time at which it was set.
    nodes: BTreeMap<PeerId, (Unseen, Instant)>,
    /// The services that a node had before it crashed, and the time in which their providers are expected back.
    restarted: BTreeMap<PeerId, (BTreeSet<String>, Range<Instant>)>,
}

impl View {
    pub(crate) fn set(&mut self, node: PeerId, why: Option<Unseen>) {
        match why {
            Some(why) => self.nodes.insert(node, (why, clock::now())),
            None => self.nodes.remove(&node),
        };
    }

    /// Keeps what is known of the node, unless that is only that its services are unknown.
    pub(crate) fn set_unless_known(&mut self, node: PeerId, why: Unseen) {
        let is_known = match self.nodes.get(&node) {
            Some((Unseen::Away { services, unknown_until: Some(_) }, _)) => !services.is_empty(),
            known => known.is_some(),
        };
        if !is_known {
            self.set(node, Some(why));
        }
    }

    /// The unreachable nodes whose services are known, with these services and the time since the failure.
    pub(crate) fn absent(&self, now: Instant) -> impl Iterator<Item = (PeerId, Option<&BTreeSet<String>>, Duration)> {
        self.nodes.iter().filter_map(move |(node, (why, since))| {
            let known_for = now.saturating_duration_since(*since);
            match why {
                Unseen::Away { services, unknown_until } if !services.is_empty() || unknown_until.is_none() => {
                    Some((*node, Some(services), known_for))
                }
                Unseen::Reported { services, age, until } if now < *until => {
                    Some((*node, services.as_ref(), *age + known_for))
                }
                _ => None,
            }
        })
    }

    /// Expects `services` back, and those that the node had when it was lost.
    pub(crate) fn restart(&mut self, node: PeerId, mut services: BTreeSet<String>, until: Instant, now: Instant) {
        if let Some((Unseen::Away { services: former, .. }, _)) = self.nodes.get(&node) {
            services.extend(former.iter().cloned());
        }

        self.restarted.retain(|_, (_, expected)| now < expected.end);
        self.restarted.insert(node, (services, now..until));
    }

    pub(crate) fn has(&self, why: &Unseen) -> bool {
        self.nodes.values().any(|(other, _)| other == why)
    }

    /// A node that has not met its realm cannot tell that nobody has a service.
    pub(crate) fn is_joining(&self) -> bool {
        self.has(&Unseen::Joining) || self.has(&Unseen::CatchingUp)
    }

    /// The nodes whose services will be known soon, so that waiting for them is worthwhile.
    pub(crate) fn arriving(&self) -> Vec<PeerId> {
        let is_arriving = |why: &Unseen| matches!(why, Unseen::CatchingUp | Unseen::Arriving);
        self.nodes.iter().filter(|(_, (why, _))| is_arriving(why)).map(|(node, _)| *node).collect()
    }

    /// The nodes that may have this service, or with `None` any service.
    pub(crate) fn unseen(&self, name: Option<&str>, now: Instant) -> Vec<PeerId> {
        let mut unseen = self.arriving();
        for node in self.unreachable(name, now) {
            if !unseen.contains(&node) {
                unseen.push(node);
            }
        }
        unseen
    }

    /// Whether a node that cannot be reached may have a service that `matters`.
    pub(crate) fn may_lack(&self, matters: impl Fn(&str) -> bool, now: Instant) -> bool {
        let any = |services: &BTreeSet<String>| services.iter().any(|name| matters(name));
        let may_have = |why: &Unseen| match why {
            Unseen::Joining | Unseen::CatchingUp | Unseen::Arriving => false,
            Unseen::Away { services, unknown_until } => unknown_until.is_some_and(|until| now < until) || any(services),
            Unseen::Reported { services, until, .. } => now < *until && services.as_ref().is_none_or(any),
        };

        self.nodes.values().any(|(why, _)| may_have(why))
    }

    /// Whether the node has failed or restarted since that time.
    pub(crate) fn was_lost(&self, node: &PeerId, since: Instant) -> bool {
        matches!(self.nodes.get(node), Some((Unseen::Away { .. }, _)))
            || self.restarted.get(node).is_some_and(|(_, expected)| since <= expected.start)
    }

    /// As [`Self::unseen`], without the nodes that are [arriving](Self::arriving).
    pub(crate) fn unreachable(&self, name: Option<&str>, now: Instant) -> Vec<PeerId> {
        let has = |services: &BTreeSet<String>| name.map_or(!services.is_empty(), |name| services.contains(name));
        let may_have = |why: &Unseen| match why {
            Unseen::CatchingUp | Unseen::Arriving => false,
            Unseen::Joining => true,
            Unseen::Away { unknown_until: Some(until), .. } if now < *until => true,
            Unseen::Away { services, .. } => has(services),
            Unseen::Reported { services, until, .. } => now < *until && services.as_ref().is_none_or(has),
        };
        let mut unseen: Vec<_> =
            self.nodes.iter().filter(|(_, (why, _))| may_have(why)).map(|(node, _)| *node).collect();

        for (node, (services, expected)) in &self.restarted {
            if now < expected.end && name.is_some_and(|name| services.contains(name)) && !unseen.contains(node) {
                unseen.push(*node);
            }
        }
        unseen
    }
}
