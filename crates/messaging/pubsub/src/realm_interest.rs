//! How much this node knows of the subscriptions in its realm, and what that means for a publisher's report.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use sinew_topic::Pattern;
use sinew_wire::PeerId;

use crate::route::Route;
use crate::shortfall::RealmInterest;

/// A node that cannot be reached, and whose subscriptions are in no route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostNode {
    /// Its identity.
    pub node: PeerId,
    /// The patterns of its subscriptions, each with its queue group. `None` if it may have any.
    pub subscriptions: Option<Vec<(Pattern, Option<String>)>>,
}

impl LostNode {
    /// A queue group needs only one member.
    fn may_miss(&self, route: &Route) -> bool {
        let misses = |(pattern, group): &(Pattern, Option<String>)| {
            pattern.matches(route.topic.as_str()) && group.as_deref().is_none_or(|name| route.group(name).is_none())
        };
        let is_counted = route.away.iter().any(|(remote, _)| remote.node() == self.node);
        !is_counted && self.subscriptions.as_ref().is_none_or(|known| known.iter().any(misses))
    }
}

/// What clients have published while their node had not met its realm.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EarlyMessages {
    /// The messages that have reached nobody.
    pub unheard: u64,
    /// The retained messages.
    pub retained: u64,
    /// The messages that are counted in both.
    pub unheard_retained: u64,
}

/// The current [`RealmInterest`], for the publishers.
#[derive(Debug, Default)]
pub(crate) struct RealmKnowledge {
    interest: AtomicU8,
    lost: ArcSwap<Vec<LostNode>>,
    early: Mutex<EarlyMessages>,
}

impl RealmKnowledge {
    pub(crate) fn interest(&self) -> RealmInterest {
        match self.interest.load(Ordering::Relaxed) {
            0 => RealmInterest::Known,
            1 => RealmInterest::Arriving,
            _ => RealmInterest::Unknown,
        }
    }

    pub(crate) fn set_interest(&self, interest: RealmInterest) {
        self.interest.store(interest as u8, Ordering::Relaxed);
    }

    pub(crate) fn set_lost(&self, nodes: Vec<LostNode>) {
        self.lost.store(Arc::new(nodes));
    }

    /// How many lost nodes may have a subscriber on this route.
    pub(crate) fn lost_on(&self, route: &Route) -> usize {
        let lost = self.lost.load();
        if lost.is_empty() || sinew_topic::is_inbox(route.topic.as_str()) {
            return 0;
        }
        lost.iter().filter(|node| node.may_miss(route)).count()
    }

    pub(crate) fn early(&self) -> EarlyMessages {
        *self.early.lock()
    }

    #[inline]
    pub(crate) fn count_early(&self, messages: u32, is_unheard: bool, is_retained: bool) {
        if !(is_unheard || is_retained) || self.interest() == RealmInterest::Known {
            return;
        }

        let count = |applies| if applies { u64::from(messages) } else { 0 };
        let mut early = self.early.lock();
        early.unheard += count(is_unheard);
        early.retained += count(is_retained);
        early.unheard_retained += count(is_unheard && is_retained);
    }
}
