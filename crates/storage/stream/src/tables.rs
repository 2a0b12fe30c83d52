//! The ordered map that holds the large parts of the state.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Bound;

/// An ordered map of byte strings.
///
/// A read that fails finds nothing. The owner of the tables must notice that, and then use neither the state nor what
/// the call has returned.
pub trait Tables: Debug + Send + Sync {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Option<Vec<u8>>;
    /// Visits the entries from `from` up to but not including `to`, while `visit` returns true.
    fn scan(&self, from: &[u8], to: &[u8], visit: &mut dyn FnMut(&[u8], &[u8]) -> bool);
    /// The last entry that [`Tables::scan`] would visit.
    fn last(&self, from: &[u8], to: &[u8]) -> Option<(Vec<u8>, Vec<u8>)>;
    /// Adds a key that is absent.
    fn insert(&mut self, key: &[u8], value: &[u8]);
    /// Sets a key that may be present.
    fn replace(&mut self, key: &[u8], value: &[u8]);
    /// Removes a key.
    fn remove(&mut self, key: &[u8]);
}

/// The tables of a node without a replica, and of tests.
#[derive(Debug, Clone, Default)]
pub struct MemoryTables(BTreeMap<Vec<u8>, Vec<u8>>);

impl MemoryTables {
    fn range(&self, from: &[u8], to: &[u8]) -> impl DoubleEndedIterator<Item = (&Vec<u8>, &Vec<u8>)> {
        self.0.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to.max(from))))
    }
}

impl Tables for MemoryTables {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.get(key).cloned()
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) {
        self.range(from, to).all(|(key, value)| visit(key, value));
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        self.range(from, to).next_back().map(|(key, value)| (key.clone(), value.clone()))
    }

    fn insert(&mut self, key: &[u8], value: &[u8]) {
        // Tables on disk cannot check this, and would bring the older value back after a removal.
        assert!(self.0.insert(key.into(), value.into()).is_none(), "{key:?} was inserted twice");
    }

    fn replace(&mut self, key: &[u8], value: &[u8]) {
        self.0.insert(key.into(), value.into());
    }

    fn remove(&mut self, key: &[u8]) {
        self.0.remove(key);
    }
}
