use std::sync::Arc;

use sinew_core::Batch;
use sinew_topic::Pattern;
use sinew_wire::forward::GroupList;

use crate::interest::NodeInterest;
use crate::remote::Remote;
use crate::run::Slice;

/// Whom a run is for on another node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Recipients {
    /// Subscriptions outside of queue groups, as far as they are known here.
    pub(crate) direct: u32,
    /// Queue groups of which one member is to get it.
    pub(crate) groups: GroupList,
    /// Whether a publisher waits for room: somebody there pushes back on publishers, or it is a share of a queue group,
    /// which nobody else gets.
    pub(crate) waits: bool,
    /// By which patterns they listen: each once for those outside of queue groups, and one for each group.
    pub(crate) listeners: Vec<Listener>,
    /// What was known of that node's interest.
    pub(crate) known: u64,
}

/// The subscriptions of a node to one pattern: all outside of queue groups, or the members of one group.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Listener {
    pub(crate) pattern: Pattern,
    pub(crate) group: Option<Arc<str>>,
}

impl Recipients {
    /// None yet, on this node.
    pub(crate) fn of(node: &Remote) -> Self {
        Self { known: node.known(), ..Self::default() }
    }

    /// Adds its subscriptions to a pattern, but for the members of queue groups.
    pub(crate) fn add_direct(&mut self, pattern: &Pattern, interest: &NodeInterest) {
        if interest.direct > 0 {
            self.direct = self.direct.saturating_add(interest.direct);
            self.waits |= interest.blocking > 0;
            self.listeners.push(Listener { pattern: pattern.clone(), group: None });
        }
    }

    /// Without the members of queue groups.
    fn outside_of_groups(&self) -> Self {
        let listeners = self.listeners.iter().filter(|listener| listener.group.is_none()).cloned().collect();
        Self { direct: self.direct, listeners, known: self.known, ..Self::default() }
    }

    /// Only the members of queue groups.
    fn in_groups(&self) -> Self {
        let listeners = self.listeners.iter().filter(|listener| listener.group.is_some()).cloned().collect();
        Self { direct: 0, listeners, ..self.clone() }
    }

    /// Deliveries due for one message.
    pub(crate) const fn expected(&self) -> u64 {
        self.direct as u64 + self.groups.as_groups().len() as u64
    }
}

/// A run, or a part of it, on its way to another node.
#[derive(Debug, Clone)]
pub(crate) struct Forwarded {
    pub(crate) slice: Slice,
    pub(crate) to: Arc<Recipients>,
    /// Its place among everything ever queued for that node. Set by the queue.
    pub(crate) place: u64,
}

impl Forwarded {
    pub(crate) const fn new(slice: Slice, to: Arc<Recipients>) -> Self {
        Self { slice, to, place: 0 }
    }

    /// The part that is for subscriptions outside of queue groups.
    pub(crate) fn outside_of_groups(&self) -> Self {
        Self::new(self.slice.clone(), Arc::new(self.to.outside_of_groups()))
    }

    /// The part that is for queue groups.
    pub(crate) fn in_groups(&self) -> Self {
        Self::new(self.slice.clone(), Arc::new(self.to.in_groups()))
    }

    /// Deliveries due for it.
    pub(crate) fn expected(&self) -> u64 {
        self.slice.messages() as u64 * self.to.expected()
    }
}

impl Batch for Forwarded {
    fn messages(&self) -> usize {
        self.slice.messages()
    }

    fn bytes(&self) -> usize {
        self.slice.bytes()
    }

    fn split_front(&mut self, n: usize) -> Self {
        Self { slice: self.slice.split_front(n), to: Arc::clone(&self.to), place: self.place }
    }

    fn messages_within(&self, bytes: usize) -> usize {
        self.slice.messages_within(bytes)
    }
}
