//! The queues of changed names, one per watch.

use std::collections::VecDeque;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A view of presence queues this many times as many names as a watch, because starting again costs it much more.
const VIEW_BACKLOG: usize = 16;

#[derive(Debug)]
pub(crate) struct Watcher {
    pub(crate) prefix: String,
    backlog: usize,
    /// Whether it also learns of each listing that arrives.
    wants_listings: bool,
    pub(crate) pending: Mutex<Pending>,
    pub(crate) wake: Notify,
}

#[derive(Debug, Default)]
pub(crate) struct Pending {
    pub(crate) order: VecDeque<Arc<str>>,
    pub(crate) names: HashSet<Arc<str>>,
    pub(crate) overflow: bool,
}

impl Watcher {
    fn changed(&self, name: &Arc<str>) {
        let mut pending = self.pending.lock();
        if pending.overflow || pending.names.contains(name) {
            return;
        }
        if pending.names.len() >= self.backlog {
            *pending = Pending { overflow: true, ..Pending::default() };
        } else {
            pending.names.insert(Arc::clone(name));
            pending.order.push_back(Arc::clone(name));
        }
        drop(pending);
        self.wake.notify_one();
    }

    /// The name that has waited longest.
    pub(crate) fn pop(&self) -> Option<Arc<str>> {
        let mut pending = self.pending.lock();
        let name = pending.order.pop_front()?;
        pending.names.remove(&name);
        Some(name)
    }

    pub(crate) fn has_work(&self) -> bool {
        let pending = self.pending.lock();
        pending.overflow || !pending.order.is_empty()
    }
}

/// All watchers of the node.
pub(crate) struct Watchers {
    table: HashMap<u64, Arc<Watcher>>,
    next: u64,
    max: usize,
    backlog: usize,
}

impl Watchers {
    pub(crate) fn new(max: usize, backlog: usize) -> Self {
        Self { table: HashMap::new(), next: 0, max, backlog }
    }

    /// Returns `None` at the limit of watchers.
    pub(crate) fn add(&mut self, prefix: &str, wants_listings: bool) -> Option<(u64, Arc<Watcher>)> {
        if self.table.len() >= self.max {
            return None;
        }
        self.next += 1;
        let watcher = Arc::new(Watcher {
            prefix: prefix.to_owned(),
            backlog: if wants_listings { self.backlog * VIEW_BACKLOG } else { self.backlog },
            wants_listings,
            pending: Mutex::default(),
            wake: Notify::new(),
        });
        self.table.insert(self.next, Arc::clone(&watcher));
        Some((self.next, watcher))
    }

    pub(crate) fn remove(&mut self, number: u64) {
        self.table.remove(&number);
    }

    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    /// Whether any of them is a watch, and not a view of presence.
    pub(crate) fn has_watch(&self) -> bool {
        self.table.values().any(|watcher| !watcher.wants_listings)
    }

    pub(crate) fn any_for(&self, name: &str) -> bool {
        self.table.values().any(|watcher| name.starts_with(&*watcher.prefix))
    }

    /// A node has listed its instances of this service.
    pub(crate) fn listed(&self, name: &str) {
        let mut shared = None;
        for watcher in self.table.values().filter(|one| one.wants_listings && name.starts_with(&*one.prefix)) {
            watcher.changed(shared.get_or_insert_with(|| name.into()));
        }
    }

    pub(crate) fn changed(&self, name: &Arc<str>) {
        self.table
            .values()
            .filter(|watcher| name.starts_with(&*watcher.prefix))
            .for_each(|watcher| watcher.changed(name));
    }
}
