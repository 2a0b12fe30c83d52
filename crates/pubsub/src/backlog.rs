use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hashbrown::HashSet;
use sinew_core::{Budget, Reservation};
use tokio::sync::Notify;

/// What a bounded queue of the service has beside its messages: its place in an outbox, who waits for room, and the
/// memory of its tables.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// Stands in the outbox's line.
    pub(crate) listed: bool,
    /// Nothing is sent any more.
    pub(crate) closed: bool,
    /// It has held publishers back for as long as it may; drops the oldest until it was empty once.
    pub(crate) lagging: bool,
    /// Publishers to wake when there is room.
    pub(crate) waiters: Waiters,
    /// Memory of the queue's own tables, charged to the node's budget.
    slots: Option<Reservation>,
}

impl Backlog {
    /// Charges the memory of the queue's own tables to the budget. It moves in steps, when a table grows or shrinks, so
    /// that most pushes and pops don't touch the budget.
    pub(crate) fn charge(&mut self, bytes: usize, budget: &Arc<Budget>) {
        let charged = self.slots.as_ref().map_or(0, Reservation::bytes);
        if bytes != charged {
            match &mut self.slots {
                // A refusal leaves the charge behind the truth by one step; the shrunken byte limit stops the growth.
                Some(reservation) => _ = reservation.resize(bytes),
                none => *none = budget.try_reserve(bytes),
            }
        }
    }
}

/// Publishers that wait for the same thing, each once, in the order in which they came: all of them are woken, and who came
/// first has the first try.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    line: Vec<Arc<Notify>>,
    /// The addresses of those in line.
    known: HashSet<usize>,
}

impl Waiters {
    pub(crate) fn add(&mut self, waiter: &Arc<Notify>) {
        if self.known.insert(Arc::as_ptr(waiter).addr()) {
            self.line.push(Arc::clone(waiter));
        }
    }

    /// Who waits: to be woken once the lock is released.
    #[must_use]
    pub(crate) fn take(&mut self) -> Vec<Arc<Notify>> {
        self.known.clear();
        std::mem::take(&mut self.line)
    }
}

/// No queue may take more than what is left of the node's queue memory: so many stalled subscribers shrink each other's
/// queues and never leave the others without (dynamic thresholds, Choudhury and Hahne 1998).
///
/// `arriving` are the bytes that are to be queued now. They are in the budget already and must not count against themselves: an
/// empty queue takes whatever there was memory for.
pub(crate) fn byte_limit(most: usize, arriving: usize, budget: &Budget) -> usize {
    most.min(budget.free().saturating_add(arriving))
}

/// Wakes everybody in the list.
pub(crate) fn wake(waiters: Vec<Arc<Notify>>) {
    for waiter in waiters {
        waiter.notify_one();
    }
}

/// Bytes queued or under way, readable without the queue's lock: by it queue groups choose.
#[derive(Debug, Default)]
pub(crate) struct Load(AtomicU64);

impl Load {
    /// From here on there is no room: such a member is chosen after all that have some.
    pub(crate) const FULL: u64 = u64::MAX - 1;

    /// A member that does not answer: chosen last.
    pub(crate) const SILENT: u64 = u64::MAX;

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, load: u64) {
        self.0.store(load, Ordering::Relaxed);
    }
}
