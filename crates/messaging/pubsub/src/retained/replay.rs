//! The retained values that a new subscription has yet to get.
//!
//! They can be far more than its queue holds, so they are read from their table page by page, as the client takes them.

use std::collections::VecDeque;
use std::fmt;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Instant;

use sinew_core::{Batch, Budget, Queue};
use sinew_topic::{Pattern, Topic};

use super::value::Value;
use super::values::{Values, Walk};
use crate::run::Slice;

pub(crate) struct Replay {
    walk: Walk,
    pattern: Pattern,
    /// The table's last serial when the subscription began. Later updates reach it as messages.
    last_serial: u64,
    /// Whether the values get the header that says that they may be out of date.
    is_stale: bool,
    is_visible: Box<dyn Fn(&Topic) -> bool + Send>,
    page: VecDeque<Slice>,
    /// Whether to pause before the next page is read.
    is_pause_due: bool,
}

impl Replay {
    /// The bytes charged for a replay that waits.
    pub(crate) const MEMORY: usize = 1 << 10;

    pub(crate) fn new(
        values: &Values,
        pattern: &Pattern,
        is_stale: bool,
        is_visible: impl Fn(&Topic) -> bool + Send + 'static,
    ) -> Self {
        Self {
            walk: values.walk_for(pattern),
            pattern: pattern.clone(),
            last_serial: values.last_serial(),
            is_stale,
            is_visible: Box::new(is_visible),
            page: VecDeque::new(),
            is_pause_due: false,
        }
    }

    /// Takes all values, if they are one page and `queue` has room for them within `max_bytes`.
    pub(crate) fn take_if_fits<B: Batch, K: Eq + Hash>(
        &mut self,
        queue: &Queue<B, K>,
        max_bytes: usize,
        budget: &Arc<Budget>,
        now: Instant,
    ) -> Option<VecDeque<Slice>> {
        let page = self.read_page(budget, now);
        let bytes = queue.bytes() + page.iter().map(Batch::bytes).sum::<usize>();
        let fits = queue.messages() + page.len() <= queue.limits().messages
            && bytes <= max_bytes.min(budget.free())
            && page.iter().all(|slice| slice.run().memory.is_some());
        if self.walk.is_done() && (fits || page.is_empty()) {
            return Some(page);
        }
        self.walk.rewind();
        None
    }

    /// The next value. Unless it [is done](Self::is_done), `None` is a pause after a page, in which other tasks can run.
    pub(crate) fn next(&mut self, budget: &Arc<Budget>, now: Instant) -> Option<Slice> {
        if self.page.is_empty() && !std::mem::take(&mut self.is_pause_due) {
            self.page = self.read_page(budget, now);
            self.is_pause_due = !self.page.is_empty();
        }
        self.page.pop_front()
    }

    pub(crate) fn is_done(&self) -> bool {
        self.page.is_empty() && self.walk.is_done()
    }

    /// Oldest first.
    fn read_page(&mut self, budget: &Arc<Budget>, now: Instant) -> VecDeque<Slice> {
        let is_due = |value: &Value| {
            value.serial <= self.last_serial
                && !value.is_expired(now)
                && self.pattern.matches(value.topic())
                && !value.is_deletion()
        };
        let mut values = self.walk.page(is_due).unwrap_or_default();
        values.sort_by_cached_key(|value| (value.stamp().time, value.serial));
        let marked = values.into_iter().map(|value| if self.is_stale { value.marked_stale() } else { value });
        let slices = marked.map(|value| value.to_slice(budget, now));
        slices.filter(|slice| (self.is_visible)(&slice.run().topic)).collect()
    }
}

impl fmt::Debug for Replay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replay").field("pattern", &self.pattern).finish_non_exhaustive()
    }
}
