//! The slots of a client that cannot hold its calls back itself, because its protocol does not know the limit.

use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// This many calls may wait for each slot.
const WAITING_PER_SLOT: usize = 16;

/// The calls to one procedure leave one of this many slots to the others.
const RESERVE: usize = 16;

/// The least number of new lanes between two searches for idle ones.
const NEW_LANES: usize = 16;

#[derive(Debug)]
pub(super) struct Slots {
    count: usize,
    free: Arc<Semaphore>,
    places: Arc<Semaphore>,
    lanes: Mutex<HashMap<String, Arc<Semaphore>>>,
}

/// The permission for one open call.
#[derive(Debug)]
pub(super) struct Slot {
    _of_procedure: OwnedSemaphorePermit,
    _of_client: OwnedSemaphorePermit,
}

impl Slots {
    pub(super) fn new(count: usize) -> Self {
        let count = count.min(Semaphore::MAX_PERMITS / WAITING_PER_SLOT);
        let [free, places] = [count, count * WAITING_PER_SLOT].map(|permits| Arc::new(Semaphore::new(permits)));
        Self { count, free, places, lanes: Mutex::default() }
    }

    pub(super) fn try_take(&self, procedure: &str) -> Option<Slot> {
        let _of_procedure = self.lane(procedure).try_acquire_owned().ok()?;
        Some(Slot { _of_procedure, _of_client: Arc::clone(&self.free).try_acquire_owned().ok()? })
    }

    /// Waits for a slot, in the order of arrival for each procedure. `None` if too many calls wait already.
    pub(super) fn wait(&self, procedure: &str) -> Option<impl Future<Output = Slot> + Send + use<>> {
        let place = Arc::clone(&self.places).try_acquire_owned().ok()?;
        let (lane, free) = (self.lane(procedure), Arc::clone(&self.free));

        Some(async move {
            let _of_procedure = lane.acquire_owned().await.expect("is never closed");
            let _of_client = free.acquire_owned().await.expect("is never closed");
            drop(place);
            Slot { _of_procedure, _of_client }
        })
    }

    fn lane(&self, procedure: &str) -> Arc<Semaphore> {
        let mut lanes = self.lanes.lock();
        if let Some(lane) = lanes.get(procedure) {
            return Arc::clone(lane);
        }

        // Only before the table would grow, so that a burst to many procedures does not search it for each call.
        if lanes.len() == lanes.capacity() {
            lanes.retain(|_, lane| Arc::strong_count(lane) > 1);
            let room = lanes.len().max(NEW_LANES);
            lanes.reserve(room);
        }
        let lane = Arc::new(Semaphore::new(self.count - self.count / RESERVE));
        lanes.insert(procedure.to_owned(), Arc::clone(&lane));
        lane
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_backlog_is_bounded_and_leaves_slots_to_other_procedures() {
        let slots = Slots::new(32);
        let mut busy: Vec<_> = std::iter::from_fn(|| slots.try_take("busy")).collect();
        let mut waiting: Vec<_> = std::iter::from_fn(|| slots.wait("busy").map(Box::pin)).collect();
        assert_eq!((busy.len(), waiting.len()), (30, 512));

        assert!(waiting.iter_mut().all(|call| call.now_or_never().is_none()));
        assert!(slots.try_take("idle").is_some());

        busy.pop();
        assert!(waiting[1].as_mut().now_or_never().is_none());
        assert!(waiting[0].as_mut().now_or_never().is_some());
    }

    #[test]
    fn idle_lanes_are_dropped_and_busy_ones_stay() {
        let slots = Slots::new(32);
        let _busy: Vec<_> = std::iter::from_fn(|| slots.try_take("busy")).collect();

        assert!((0..1_000).all(|number| slots.try_take(&format!("idle.{number}")).is_some()));
        assert!(slots.lanes.lock().len() <= 4 * NEW_LANES && slots.try_take("busy").is_none());
    }
}
