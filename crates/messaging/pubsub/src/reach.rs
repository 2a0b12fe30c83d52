//! The subscribers on another node: those it announces, and those a run is meant for.

use std::sync::Arc;

use sinew_topic::Pattern;
use sinew_wire::forward::GroupList;

/// A summary of one node's subscriptions to one pattern, as announced to other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeInterest {
    /// Subscriptions outside of queue groups.
    pub direct: u32,
    /// How many of those have policy `block`.
    pub blocking: u32,
    /// Queue groups, sorted by name, with their numbers of responsive members. A node with 0 is chosen last.
    pub groups: Vec<(Arc<str>, u32)>,
}

impl NodeInterest {
    /// Whether there is no subscription.
    pub fn is_empty(&self) -> bool {
        self.direct == 0 && self.groups.is_empty()
    }

    /// Whether there are members of this group, or with `None` subscriptions outside of groups.
    pub(crate) fn has(&self, group: Option<&Arc<str>>) -> bool {
        group.map_or(self.direct > 0, |group| self.groups.iter().any(|(name, _)| name == group))
    }
}

/// The recipients of a run on another node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Recipients {
    /// Subscriptions outside of queue groups, as far as they are known here.
    pub(crate) direct: u32,
    /// Queue groups, each of which delivers it to one member.
    pub(crate) groups: GroupList,
    /// Whether the publisher waits for room: a recipient has policy `block`, or is a group that gets no other copy.
    pub(crate) waits: bool,
    /// One entry for each pattern with direct subscriptions, and one for each group.
    pub(crate) listeners: Vec<Listener>,
    /// The version of the node's interest that this is based on.
    pub(crate) known: u64,
}

/// A node's subscriptions to one pattern: either all direct ones, or the members of one group.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Listener {
    pub(crate) pattern: Pattern,
    pub(crate) group: Option<Arc<str>>,
}

impl Recipients {
    /// Adds the node's direct subscriptions to a pattern.
    pub(crate) fn add_direct(&mut self, pattern: &Pattern, interest: &NodeInterest) {
        if interest.direct > 0 {
            self.direct = self.direct.saturating_add(interest.direct);
            self.waits |= interest.blocking > 0;
            self.listeners.push(Listener { pattern: pattern.clone(), group: None });
        }
    }

    /// The patterns of the subscriptions outside of queue groups.
    pub(crate) fn direct_patterns(&self) -> impl Iterator<Item = &Pattern> {
        self.listeners.iter().filter(|listener| listener.group.is_none()).map(|listener| &listener.pattern)
    }

    /// Without the members of queue groups.
    pub(crate) fn outside_of_groups(&self) -> Self {
        let listeners = self.listeners.iter().filter(|listener| listener.group.is_none()).cloned().collect();
        Self { direct: self.direct, listeners, known: self.known, ..Self::default() }
    }

    /// Only the members of queue groups.
    pub(crate) fn in_groups(&self) -> Self {
        let listeners = self.listeners.iter().filter(|listener| listener.group.is_some()).cloned().collect();
        Self { direct: 0, listeners, ..self.clone() }
    }

    /// Expected deliveries per message.
    pub(crate) const fn expected(&self) -> u64 {
        self.direct as u64 + self.groups.as_groups().len() as u64
    }
}
