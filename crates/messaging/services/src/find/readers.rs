//! Which nodes have to learn of an instance's new metadata, and what they have not confirmed yet.

use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use sinew_wire::PeerId;

use crate::find::protocol::MAX_CHANGED;

/// With more, the gossip costs this node's link less than the notices.
const MAX_READERS: usize = 16;

/// The names that may wait for one node. Further ones are gossiped.
const MAX_WAITING: usize = 4_096;

#[derive(Debug, Default)]
pub(crate) struct Readers {
    /// The nodes that have fetched a local service since its last change, and at most one more than [`MAX_READERS`].
    by_name: HashMap<Arc<str>, Vec<PeerId>>,
    /// The members whose clients watch services.
    watching: HashSet<PeerId>,
    /// Each has a task that sends it, one notice at a time. So a slow node delays no other.
    queues: HashMap<PeerId, Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: HashSet<Arc<str>>,
    unconfirmed: Vec<Arc<str>>,
}

impl Queue {
    fn drain(&mut self) -> impl Iterator<Item = Arc<str>> {
        self.waiting.drain().chain(self.unconfirmed.drain(..))
    }
}

impl Readers {
    pub(crate) fn set_watching(&mut self, node: PeerId, is_watching: bool) {
        if is_watching {
            self.watching.insert(node);
        } else {
            self.watching.remove(&node);
        }
    }

    pub(crate) fn add(&mut self, name: &str, node: PeerId) {
        let readers = self.by_name.entry(name.into()).or_default();
        if readers.len() <= MAX_READERS && !readers.contains(&node) {
            readers.push(node);
        }
    }

    /// The gossip tells all readers of a change of this service.
    pub(crate) fn forget(&mut self, name: &str) {
        self.by_name.remove(name);
    }

    /// The nodes to tell of a change. `None` if it needs the gossip.
    pub(crate) fn take(&mut self, name: &str) -> Option<HashSet<PeerId>> {
        if self.watching.len() > MAX_READERS {
            return None;
        }

        let mut nodes = self.watching.clone();
        nodes.extend(self.by_name.remove(name).into_iter().flatten());
        let has_room = |node| self.queues.get(node).is_none_or(|queue| queue.waiting.len() < MAX_WAITING);
        (nodes.len() <= MAX_READERS && nodes.iter().all(has_room)).then_some(nodes)
    }

    /// Returns whether the node needs a task that sends its notices.
    pub(crate) fn queue(&mut self, node: PeerId, name: &Arc<str>) -> bool {
        let is_idle = !self.queues.contains_key(&node);
        self.queues.entry(node).or_default().waiting.insert(Arc::clone(name));
        is_idle
    }

    /// The names for the notice after a confirmed one. Without any, the node's task has to end.
    pub(crate) fn next_notice(&mut self, node: PeerId) -> Option<Vec<String>> {
        let queue = self.queues.get_mut(&node)?;
        if queue.waiting.is_empty() {
            self.queues.remove(&node);
            return None;
        }

        queue.unconfirmed = queue.waiting.extract_if(|_| true).take(MAX_CHANGED).collect();
        Some(queue.unconfirmed.iter().map(|name| name.as_ref().to_owned()).collect())
    }

    /// The names that a node has not confirmed. Its task has to end.
    pub(crate) fn give_up(&mut self, node: PeerId) -> Vec<Arc<str>> {
        self.queues.remove(&node).map(|mut queue| queue.drain().collect()).unwrap_or_default()
    }

    /// The names that any node has not confirmed.
    pub(crate) fn take_unconfirmed(&mut self) -> Vec<Arc<str>> {
        self.queues.values_mut().flat_map(Queue::drain).collect()
    }
}
