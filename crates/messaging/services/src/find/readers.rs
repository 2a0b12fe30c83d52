//! Tells only those nodes of an instance's new metadata that have its listing, or a watch.
//!
//! Gossip would bring a new record to every node of the realm. It still does whenever a notice may not be enough: if one
//! is not confirmed in time, for a settle, for many readers, and while a node of release 0.1.7 is a member.

use std::sync::Arc;
use std::time::Duration;

use hashbrown::hash_map::Entry;
use hashbrown::{HashMap, HashSet};
use sinew_wire::PeerId;

use crate::find::fetch::request_with_retry;
use crate::find::protocol::{MAX_CHANGED, Question};
use crate::find::state::{DiscoveryState, Tables};

/// The flag of a node whose clients watch services. A watch reports a change without having read a listing.
///
/// It is published with no instances, because release 0.1.7 would count it as a refused service otherwise.
pub const WATCHING: &str = "$watching";

/// With more, the gossip costs this node's link less than the notices.
const MAX_READERS: usize = 16;

/// The names that may wait for one node. Further ones are gossiped.
const MAX_WAITING: usize = 4_096;

/// How long a near node has to confirm a notice.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Readers {
    /// Whether all members understand notices.
    pub(crate) is_upgraded: bool,
    /// The nodes that have fetched a local service since its last change, and at most one more than [`MAX_READERS`].
    by_name: HashMap<Arc<str>, Vec<PeerId>>,
    /// The members with the flag [`WATCHING`].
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

    /// The gossip tells all readers of a change of this service.
    pub(crate) fn forget(&mut self, name: &str) {
        self.by_name.remove(name);
    }

    /// The nodes to tell of a change. `None` if it needs the gossip.
    fn take(&mut self, name: &str) -> Option<HashSet<PeerId>> {
        if !self.is_upgraded || self.watching.len() > MAX_READERS {
            return None;
        }

        let mut nodes = self.watching.clone();
        nodes.extend(self.by_name.remove(name).into_iter().flatten());
        let has_room = |node| self.queues.get(node).is_none_or(|queue| queue.waiting.len() < MAX_WAITING);
        (nodes.len() <= MAX_READERS && nodes.iter().all(has_room)).then_some(nodes)
    }
}

impl DiscoveryState {
    /// Call it before the instances are read for `node`, so that no change falls in between.
    pub(crate) fn add_reader(&self, name: &str, node: PeerId) {
        let state = &mut *self.state.lock();
        if state.registry.instances(name) == 0 {
            return;
        }

        let readers = state.readers.by_name.entry(name.into()).or_default();
        if readers.len() <= MAX_READERS && !readers.contains(&node) {
            readers.push(node);
        }
    }

    /// A local instance has new metadata. Must be called in a tokio runtime.
    pub(crate) fn metadata_changed(self: &Arc<Self>, state: &mut Tables, name: &Arc<str>, instances: u32) {
        let Some(nodes) = state.readers.take(name) else { return self.local_changed(state, [(name, instances)]) };

        self.snapshot.store(Arc::new(state.registry.snapshot()));
        if let Some(table) = state.cache.get(name) {
            table.changed();
        }
        state.watchers.changed(name);
        self.next_revision();
        self.maintenance_due.notify_one();

        for node in nodes {
            let queue = state.readers.queues.entry(node);
            if matches!(queue, Entry::Vacant(_)) {
                tokio::spawn(Arc::clone(self).send_notices(node));
            }
            queue.or_default().waiting.insert(Arc::clone(name));
        }
    }

    /// Hands all changes whose notices are not confirmed yet to the gossip.
    pub(crate) fn gossip_unconfirmed(&self) {
        let state = &mut *self.state.lock();
        let names: Vec<_> = state.readers.queues.values_mut().flat_map(Queue::drain).collect();
        self.gossip(state, names);
    }

    fn gossip(&self, state: &mut Tables, names: Vec<Arc<str>>) {
        for name in names {
            let instances = state.registry.instances(&name);
            self.counts.notices_gossiped.inc();
            self.publish_change(state, &name, instances);
        }
    }

    async fn send_notices(self: Arc<Self>, node: PeerId) {
        let mut is_confirmed = true;
        while let Some(names) = self.next_notice(node, is_confirmed) {
            is_confirmed = self.notify(node, names).await;
        }
    }

    async fn notify(&self, node: PeerId, names: Vec<String>) -> bool {
        let Some(links) = self.links.get().filter(|links| links.gossips_changes(&node)) else { return false };
        let question = Question::Changed { names }.encode();
        request_with_retry(&**links, node, question, self.patience(TIMEOUT, &[node])).await.is_ok()
    }

    /// The names for the next notice. Removes the queue if there are none.
    fn next_notice(&self, node: PeerId, is_confirmed: bool) -> Option<Vec<String>> {
        let state = &mut *self.state.lock();
        let queue = state.readers.queues.get_mut(&node)?;

        if is_confirmed && !queue.waiting.is_empty() {
            queue.unconfirmed = queue.waiting.extract_if(|_| true).take(MAX_CHANGED).collect();
            return Some(queue.unconfirmed.iter().map(|name| name.as_ref().to_owned()).collect());
        }

        let mut queue = state.readers.queues.remove(&node)?;
        if !is_confirmed {
            self.gossip(state, queue.drain().collect());
        }
        None
    }

    /// Handles the notice of another node.
    pub(crate) fn noticed(&self, node: PeerId, names: Vec<String>) {
        let state = &mut *self.state.lock();
        for name in names {
            if let Some(table) = state.cache.get(&name) {
                table.outdate_row(&node);
            }
            if state.directory.instances(&name) > 0 {
                state.watchers.changed(&name.into());
            }
        }
        self.next_revision();
    }
}
