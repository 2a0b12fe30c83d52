//! Keeps the calls to one procedure from taking all slots of a client.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::clock::wait_for;

/// The idle lanes are dropped when there are this many more lanes than after the last time.
const NEW_LANES: usize = 64;

/// For whom the calls to a procedure leave slots free.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Reserve {
    /// One for every sixteen, so that the backlog of a busy pool holds up no call to an idle procedure.
    OtherProcedures,
    /// A call to a procedure that the same client serves holds its slot while the handler runs. If such calls held all
    /// slots, no handler could make a call of its own, and none would end. So they leave one for every four, which also
    /// leaves room at each level of a chain of handlers. More would stop programs that rely on 200 simultaneous calls.
    OwnHandlers,
}

/// Counts open calls by their procedure.
#[derive(Debug)]
pub(crate) struct Shares {
    reserve: Reserve,
    counts: Mutex<Counts>,
    /// Wakes the first waiting call of each procedure.
    changed: Notify,
}

#[derive(Debug, Default)]
struct Counts {
    slots: usize,
    open: usize,
    ended: u64,
    lanes: HashMap<String, Arc<Lane>>,
    /// The number of lanes that were in use when the idle ones were last dropped.
    busy_lanes: usize,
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
    fn has_room(&self, lane: &Lane, reserve: Reserve) -> bool {
        let open = lane.open.load(Ordering::Relaxed);
        match reserve {
            // The first calls to a procedure queue for the slots themselves, where none can overtake them.
            Reserve::OtherProcedures => open < 16 || self.open + open / 16 < self.slots,
            Reserve::OwnHandlers => self.open + open.div_ceil(4) < self.slots,
        }
    }
}

impl Shares {
    pub(crate) fn new(slots: usize, reserve: Reserve) -> Arc<Self> {
        Arc::new(Self { reserve, counts: Mutex::new(Counts { slots, ..Counts::default() }), changed: Notify::new() })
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

    pub(crate) fn open(&self) -> usize {
        self.counts.lock().open
    }

    pub(crate) fn has_room(&self, procedure: &str) -> bool {
        let lane = self.lane(procedure);
        self.counts.lock().has_room(&lane, self.reserve)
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
        if let Some(lane) = counts.lanes.get(procedure) {
            return Arc::clone(lane);
        }

        if counts.lanes.len() >= counts.busy_lanes + NEW_LANES {
            counts.lanes.retain(|_, lane| Arc::strong_count(lane) > 1);
            counts.busy_lanes = counts.lanes.len();
        }
        Arc::clone(counts.lanes.entry(procedure.to_owned()).or_default())
    }

    fn admit(self: &Arc<Self>, lane: &Arc<Lane>) -> Option<Share> {
        let mut counts = self.counts.lock();
        if !counts.has_room(lane, self.reserve) {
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
        let shares = Shares::new(256, Reserve::OwnHandlers);
        let chain = ["a", "b", "c", "d"].map(|procedure| take_all(&shares, procedure));
        assert_eq!(chain.each_ref().map(Vec::len), [205, 41, 8, 1]);

        drop(chain);
        assert_eq!(shares.progress(), None);
        assert_eq!(take_all(&shares, "d").len(), 205);
    }

    #[test]
    fn a_backlog_leaves_slots_to_other_procedures() {
        let shares = Shares::new(256, Reserve::OtherProcedures);
        let backlog = take_all(&shares, "busy");
        assert_eq!(backlog.len(), 241);

        assert!((0..1_000).all(|number| shares.try_take(&format!("idle.{number}")).is_some()));
        assert!(shares.counts.lock().lanes.len() <= 1 + NEW_LANES && !shares.has_room("busy"));
    }

    #[test]
    fn a_single_slot_still_lets_a_call_through() {
        assert_eq!(take_all(&Shares::new(1, Reserve::OwnHandlers), "a").len(), 1);
        assert_eq!(take_all(&Shares::new(2, Reserve::OwnHandlers), "a").len(), 1);
    }
}
