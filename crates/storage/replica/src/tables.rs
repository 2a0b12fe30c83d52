//! Gives the state of the streams the store's tables.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::error::LogError;

/// The first read that has failed. The state sees such a read as finding nothing, so its results are void from then on.
#[derive(Debug, Clone, Default)]
pub(crate) struct Failure(Arc<Mutex<Option<LogError>>>);

impl Failure {
    pub(crate) fn check(&self) -> Result<(), LogError> {
        self.0.lock().clone().map_or(Ok(()), Err)
    }

    pub(crate) fn clear(&self) {
        *self.0.lock() = None;
    }

    /// Tables that report their failed reads here.
    pub(crate) fn watch(&self, tables: Arc<sinew_store::Tables>) -> Box<dyn sinew_stream::Tables> {
        Box::new(Watched { tables, failure: self.clone() })
    }

    fn note<T: Default>(&self, result: sinew_store::Result<T>) -> T {
        result.map_err(|error| _ = self.0.lock().get_or_insert(error.into())).unwrap_or_default()
    }
}

#[derive(Debug)]
struct Watched {
    tables: Arc<sinew_store::Tables>,
    failure: Failure,
}

impl sinew_stream::Tables for Watched {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.failure.note(self.tables.get(key))
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) {
        self.failure.note(self.tables.scan(from, to, visit));
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        self.failure.note(self.tables.last(from, to))
    }

    fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.tables.insert(key, value);
    }

    fn replace(&mut self, key: &[u8], value: &[u8]) {
        self.tables.replace(key, value);
    }

    fn remove(&mut self, key: &[u8]) {
        self.tables.remove(key);
    }
}
