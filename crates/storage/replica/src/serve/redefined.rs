//! The streams that were created, changed or removed since a part of the node last looked.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// With more names than this, the reader looks at all streams instead. That costs little for each of so many changes.
const MAX_NAMES: usize = 4_096;

/// It has one reader. Add and take names only while the state is locked, so that they fit what the reader finds there.
#[derive(Debug, Default)]
pub(super) struct Redefined(Mutex<Option<BTreeSet<String>>>);

impl Redefined {
    pub(super) fn add(&self, added: &[String]) {
        let mut names = self.0.lock();
        names.iter_mut().for_each(|names| names.extend(added.iter().cloned()));
        names.take_if(|names| names.len() > MAX_NAMES);
    }

    pub(super) fn add_all(&self) {
        *self.0.lock() = None;
    }

    /// `None` stands for all streams, including those that are gone.
    pub(super) fn take(&self) -> Option<BTreeSet<String>> {
        self.0.lock().replace(BTreeSet::new())
    }
}
