use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashTable};

use crate::leases::Service;

/// Branches per root and leaves per branch. With 100,000 names, a leaf holds about 100.
const FAN: usize = 32;

type Leaf = HashTable<Arc<Service>>;
type Branch = [Arc<Leaf>; FAN];

/// A snapshot of all services of a node. Cloning is cheap, and a reader may keep a clone without blocking the writer.
///
/// It is a copy-on-write hash table in three levels. A change copies one leaf, its branch and the root, and only if a
/// reader shares them.
#[derive(Debug, Clone)]
pub struct Snapshot {
    root: Arc<[Arc<Branch>; FAN]>,
    hasher: DefaultHashBuilder,
    names: usize,
}

impl Snapshot {
    pub(crate) fn new() -> Self {
        let leaf: Arc<Leaf> = Arc::default();
        let branch: Arc<Branch> = Arc::new(std::array::from_fn(|_| Arc::clone(&leaf)));
        let root = Arc::new(std::array::from_fn(|_| Arc::clone(&branch)));
        Self { root, hasher: DefaultHashBuilder::default(), names: 0 }
    }

    /// The number of services, including those whose expired leases the registry has not removed yet.
    pub const fn names(&self) -> usize {
        self.names
    }

    /// The service of this name.
    pub fn get(&self, name: &str) -> Option<&Arc<Service>> {
        let hash = self.hasher.hash_one(name);
        let (branch, leaf) = position(hash);
        self.root[branch][leaf].find(hash, |service| **service.name() == *name)
    }

    /// All services, in no particular order.
    pub fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.root.iter().flat_map(|branch| branch.iter()).flat_map(|leaf| leaf.iter())
    }

    /// Returns a service for changing, and creates it if needed. The caller must add an instance to a new one.
    pub(crate) fn get_or_insert(&mut self, name: &Arc<str>) -> &mut Service {
        let hash = self.hasher.hash_one(&**name);
        if self.get(name).is_none() {
            self.names += 1;
        }
        let hasher = self.hasher.clone();
        let entry =
            self.leaf(hash).entry(hash, |service| service.name() == name, |other| hasher.hash_one(&**other.name()));
        let entry = entry.or_insert_with(|| Arc::new(Service::new(Arc::clone(name))));
        Arc::make_mut(entry.into_mut())
    }

    /// Changes a service, and removes it if no instance is left.
    pub(crate) fn change<R>(&mut self, name: &str, change: impl FnOnce(&mut Service) -> R) -> Option<R> {
        let hash = self.hasher.hash_one(name);
        let mut entry = self.leaf(hash).find_entry(hash, |service| **service.name() == *name).ok()?;
        let result = change(Arc::make_mut(entry.get_mut()));
        if entry.get().is_empty() {
            entry.remove();
            self.names -= 1;
        }
        Some(result)
    }

    fn leaf(&mut self, hash: u64) -> &mut Leaf {
        let (branch, leaf) = position(hash);
        Arc::make_mut(&mut Arc::make_mut(&mut Arc::make_mut(&mut self.root)[branch])[leaf])
    }
}

/// The branch and leaf for a hash. Uses the middle bits, because the leaf's table uses the lowest and highest.
const fn position(hash: u64) -> (usize, usize) {
    ((hash >> 32) as usize % FAN, (hash >> 37) as usize % FAN)
}
