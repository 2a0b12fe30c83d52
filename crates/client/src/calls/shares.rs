//! Keeps slots free for the calls that a client's own handlers make.
//!
//! A call to a procedure that the same client serves holds its slot while the handler runs. If such calls held all
//! slots, no handler could make a call of its own, and none would end. So for every four slots that the calls to one
//! such procedure hold, they leave one to other procedures. That also leaves room at each level of a chain of handlers.
//! A larger reserve would stop programs that rely on 200 simultaneous calls.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::clock::wait_for;

/// Counts the open calls to the procedures that this client serves.
#[derive(Debug)]
pub(crate) struct Shares {
    counts: Mutex<Counts>,
    /// Wakes the first waiting call of each procedure.
    changed: Notify,
}

#[derive(Debug, Default)]
struct Counts {
    slots: usize,
    open: usize,
    ended: u64,
    /// Has entries only for procedures that this client serves, and drops the idle ones when it grows.
    lanes: HashMap<String, Weak<Lane>>,
}

/// The calls to one procedure.
#[derive(Debug, Default)]
struct Lane {
    /// Orders the waiting calls.
    turn: tokio::sync::Mutex<()>,
    /// Changes only under the lock of the [`Counts`].
    open: AtomicUsize,
}

/// The permission for one call to take a slot, released on drop.
#[derive(Debug)]
pub(crate) struct Share {
    shares: Arc<Shares>,
    lane: Arc<Lane>,
}

impl Counts {
    fn has_room(&self, lane: &Lane) -> bool {
        let must_stay_free = lane.open.load(Ordering::Relaxed).div_ceil(4);
        self.open + must_stay_free < self.slots
    }
}

impl Shares {
    pub(crate) fn new(slots: usize) -> Arc<Self> {
        Arc::new(Self { counts: Mutex::new(Counts { slots, ..Counts::default() }), changed: Notify::new() })
    }

    pub(crate) fn set_slots(&self, slots: usize) {
        self.counts.lock().slots = slots;
        self.changed.notify_waiters();
    }

    /// How many calls have ended so far, or `None` if no call is open.
    pub(crate) fn progress(&self) -> Option<u64> {
        let counts = self.counts.lock();
        (counts.open > 0).then_some(counts.ended)
    }

    /// The number of open calls to procedures that this client serves.
    pub(crate) fn open(&self) -> usize {
        self.counts.lock().open
    }

    pub(crate) fn has_room(&self, procedure: &str) -> bool {
        let lane = self.lane(procedure);
        self.counts.lock().has_room(&lane)
    }

    /// Takes a share if the procedure has room, and no earlier call waits.
    pub(crate) fn try_take(self: &Arc<Self>, procedure: &str) -> Option<Share> {
        let lane = self.lane(procedure);
        let _turn = lane.turn.try_lock().ok()?;
        self.admit(&lane)
    }

    /// Waits for a share, in FIFO order for each procedure. Cancel safe.
    pub(crate) async fn take(self: &Arc<Self>, procedure: &str) -> Share {
        let lane = self.lane(procedure);
        let _turn = lane.turn.lock().await;
        wait_for(&self.changed, || self.admit(&lane)).await
    }

    fn lane(&self, procedure: &str) -> Arc<Lane> {
        let mut counts = self.counts.lock();
        if let Some(lane) = counts.lanes.get(procedure).and_then(Weak::upgrade) {
            return lane;
        }

        let lane = Arc::default();
        counts.lanes.retain(|_, lane| lane.strong_count() > 0);
        counts.lanes.insert(procedure.to_owned(), Arc::downgrade(&lane));
        lane
    }

    fn admit(self: &Arc<Self>, lane: &Arc<Lane>) -> Option<Share> {
        let mut counts = self.counts.lock();
        if !counts.has_room(lane) {
            return None;
        }

        counts.open += 1;
        lane.open.fetch_add(1, Ordering::Relaxed);
        Some(Share { shares: Arc::clone(self), lane: Arc::clone(lane) })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut counts = self.shares.counts.lock();
        counts.open -= 1;
        counts.ended += 1;
        self.lane.open.fetch_sub(1, Ordering::Relaxed);
        drop(counts);

        self.shares.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_all(shares: &Arc<Shares>, procedure: &str) -> Vec<Share> {
        std::iter::from_fn(|| shares.try_take(procedure)).collect()
    }

    #[test]
    fn each_procedure_of_a_chain_leaves_room_for_the_next() {
        let shares = Shares::new(256);
        let chain = ["a", "b", "c", "d"].map(|procedure| take_all(&shares, procedure));
        assert_eq!(chain.each_ref().map(Vec::len), [205, 41, 8, 1]);

        drop(chain);
        assert_eq!(shares.progress(), None);
        assert_eq!(take_all(&shares, "d").len(), 205);
    }

    #[test]
    fn a_single_slot_still_lets_a_call_through() {
        assert_eq!(take_all(&Shares::new(1), "a").len(), 1);
        assert_eq!(take_all(&Shares::new(2), "a").len(), 1);
    }
}
