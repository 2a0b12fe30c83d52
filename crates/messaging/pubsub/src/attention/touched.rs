//! The patterns whose subscribers have changed since one task last looked.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hashbrown::HashSet;
use parking_lot::Mutex;
use sinew_topic::Pattern;
use tokio::sync::Notify;

/// With more changed patterns than this, all count as changed.
const MAX_CHANGED: usize = 16_384;

/// It notes no pattern until its task [starts](Touched::start).
#[derive(Debug, Default)]
pub(crate) struct Touched {
    changes: Mutex<Changes>,
    pub(crate) changed: Arc<Notify>,
    has_task: AtomicBool,
}

#[derive(Debug, Default)]
struct Changes {
    patterns: HashSet<Pattern>,
    all: bool,
}

impl Touched {
    /// Returns whether this is the first call.
    pub(crate) fn start(&self) -> bool {
        !self.has_task.swap(true, Ordering::SeqCst)
    }

    pub(crate) fn touch(&self, pattern: &Pattern) {
        if self.has_task.load(Ordering::SeqCst) {
            let mut changes = self.changes.lock();
            changes.all |= changes.patterns.len() >= MAX_CHANGED;
            if !changes.all {
                changes.patterns.insert(pattern.clone());
            }
            self.changed.notify_one();
        }
    }

    pub(crate) fn touch_all(&self) {
        self.changes.lock().all = true;
        self.changed.notify_one();
    }

    /// Takes the touched patterns. `None` stands for all.
    pub(crate) fn take(&self) -> Option<Vec<Pattern>> {
        let Changes { patterns, all } = std::mem::take(&mut *self.changes.lock());
        (!all).then(|| patterns.into_iter().collect())
    }
}
