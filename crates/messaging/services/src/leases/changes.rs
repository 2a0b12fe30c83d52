use std::sync::Arc;

use hashbrown::{HashMap, HashSet};

/// Changes that other nodes have yet to learn. Repeated changes of one name are merged.
///
/// Holds only names that exist or were published. A name that appears and disappears between two calls to
/// [`ChangeSet::take`] leaves no trace.
#[derive(Debug, Default)]
pub struct ChangeSet {
    /// The names that `take` last returned with instances.
    published: HashSet<Arc<str>>,
    /// The names that have changed since, with their counts. A replaced instance leaves the count as it was.
    changed: HashMap<Arc<str>, u32>,
}

impl ChangeSet {
    /// An empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a name's instance count, 0 if it is gone. Returns whether any change is pending.
    pub fn set(&mut self, name: &Arc<str>, instances: u32) -> bool {
        if instances == 0 && !self.published.contains(name) {
            self.changed.remove(name);
        } else {
            self.changed.insert(Arc::clone(name), instances);
        }
        !self.changed.is_empty()
    }

    /// Whether the name has instances, counting pending changes.
    pub fn exists(&self, name: &str) -> bool {
        self.changed.get(name).map_or_else(|| self.published.contains(name), |instances| *instances > 0)
    }

    /// Takes up to `max` changed names with their counts (`None` for zero).
    pub fn take(&mut self, max: usize) -> Vec<(Arc<str>, Option<u32>)> {
        let taken: Vec<_> = self.changed.extract_if(|_, _| true).take(max).collect();
        let published = &mut self.published;
        let publish = |(name, instances): (Arc<str>, u32)| {
            if instances == 0 {
                published.remove(&name);
                return (name, None);
            }
            published.insert(Arc::clone(&name));
            (name, Some(instances))
        };
        taken.into_iter().map(publish).collect()
    }

    /// The number of pending changes.
    pub fn len(&self) -> usize {
        self.changed.len()
    }

    /// Whether no change is pending.
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty()
    }
}
