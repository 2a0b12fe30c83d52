//! Counts the calls that found no provider, so that an autoscaler can start the first one.

use std::sync::Arc;
use std::time::Instant;

use hashbrown::HashMap;
use parking_lot::Mutex;

/// The most procedures that are counted. A further one replaces the one that was called longest ago.
const MAX_NAMES: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Unserved(Mutex<HashMap<Arc<str>, (u64, Instant)>>);

impl Unserved {
    pub(crate) fn count(&self, name: &Arc<str>, now: Instant) {
        let mut counts = self.0.lock();
        if counts.len() >= MAX_NAMES
            && !counts.contains_key(name)
            && let Some(oldest) = counts.iter().min_by_key(|(_, (_, at))| *at).map(|(name, _)| Arc::clone(name))
        {
            counts.remove(&oldest);
        }

        let (calls, at) = counts.entry(Arc::clone(name)).or_insert((0, now));
        *calls += 1;
        *at = now;
    }

    pub(crate) fn all(&self) -> Vec<(Arc<str>, u64)> {
        self.0.lock().iter().map(|(name, (calls, _))| (Arc::clone(name), *calls)).collect()
    }
}
