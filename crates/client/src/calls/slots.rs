use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::calls::shares::{Reserve, Share, Shares};

/// A node allows a client this many times more streams than other calls.
pub(crate) const STREAMS_PER_CALL: usize = 16;

/// Limits open calls to the lower of the application's limit and the node's.
///
/// A node announces its limit on connect. It also names the limit when it refuses a call.
#[derive(Debug)]
pub(crate) struct CallSlots {
    free: Arc<Semaphore>,
    /// The application's limit.
    pub(crate) max: usize,
    /// The current limit.
    size: Mutex<usize>,
    /// How many slots in use must be discarded on release, because the limit was lowered.
    surplus: AtomicUsize,
    /// Of the calls to the procedures that this client serves.
    pub(crate) shares: Arc<Shares>,
    /// Of all calls.
    lanes: Arc<Shares>,
    has_warned: AtomicBool,
    has_warned_of_handlers: AtomicBool,
}

/// A permit for one open call, released on drop.
#[derive(Debug)]
pub(crate) struct CallSlot {
    slots: Arc<CallSlots>,
    permit: Option<OwnedSemaphorePermit>,
    _shares: [Option<Share>; 2],
}

/// What a call needs a slot for.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Target<'a> {
    /// `None` for a stream with a deadline. Those have so many slots, and may last for so long, that none is held back.
    pub(crate) procedure: Option<&'a str>,
    /// Whether this client serves the procedure.
    pub(crate) is_own: bool,
}

impl<'a> Target<'a> {
    fn own(self) -> Option<&'a str> {
        self.procedure.filter(|_| self.is_own)
    }
}

impl CallSlots {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        let max = max.min(Semaphore::MAX_PERMITS);
        let free = Arc::new(Semaphore::new(max));
        Arc::new(Self {
            free,
            max,
            size: Mutex::new(max),
            surplus: AtomicUsize::new(0),
            shares: Shares::new(max, Reserve::OwnHandlers),
            lanes: Shares::new(max, Reserve::OtherProcedures),
            has_warned: AtomicBool::new(false),
            has_warned_of_handlers: AtomicBool::new(false),
        })
    }

    /// Applies the node's limit.
    pub(crate) fn allow(&self, slots: usize) {
        let slots = slots.clamp(1, self.max);
        let mut size = self.size.lock();
        if slots < *size {
            let fewer = *size - slots;
            let taken = fewer - self.free.forget_permits(fewer);
            self.surplus.fetch_add(taken, Ordering::Relaxed);
        } else {
            let mut more = slots - *size;
            while more > 0 && self.take_surplus() {
                more -= 1;
            }
            self.free.add_permits(more);
        }
        *size = slots;
        self.shares.set_slots(slots);
        self.lanes.set_slots(slots);
    }

    /// Takes a slot if one is free.
    pub(crate) fn try_take(self: &Arc<Self>, target: Target<'_>) -> Option<CallSlot> {
        let mut shares = [None, None];
        if let Some(procedure) = target.own() {
            shares[0] = Some(self.shares.try_take(procedure)?);
        }
        if let Some(procedure) = target.procedure {
            shares[1] = Some(self.lanes.try_take(procedure)?);
        }

        let permit = Arc::clone(&self.free).try_acquire_owned().ok()?;
        Some(CallSlot { slots: Arc::clone(self), permit: Some(permit), _shares: shares })
    }

    /// Warns once if a call has to wait here, where no node can count it or apply its priority.
    pub(crate) fn warn_if_full(&self, target: Target<'_>) {
        let reason = match target.procedure {
            _ if self.free.available_permits() == 0 => "because".to_owned(),
            Some(procedure) if target.is_own && !self.shares.has_room(procedure) => {
                let own = self.shares.open();
                format!("which keeps the other slots for its handlers after {own} calls to itself, and is full once")
            }
            Some(procedure) if !self.lanes.has_room(procedure) => {
                "which keeps its last slots for other procedures, and is full once".to_owned()
            }
            _ => return,
        };

        if !self.has_warned.swap(true, Ordering::Relaxed) {
            let open = *self.size.lock();
            tracing::warn!(
                "calls wait in this client, {reason} it has {open} open calls: \
                 raise max_calls, and limits.max_calls_per_client on the node"
            );
        }
    }

    /// Warns once if no call to this client's own procedures has ended since [`Shares::progress`] was `progress`.
    pub(crate) fn warn_if_stalled(&self, progress: u64) {
        if self.shares.progress() == Some(progress) && !self.has_warned_of_handlers.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "calls of this client wait behind calls to procedures that it serves itself: \
                 if their handlers make the waiting calls, give the handlers a second client"
            );
        }
    }

    /// Waits for a slot, in FIFO order for each procedure. Cancel safe.
    pub(crate) async fn take(self: &Arc<Self>, target: Target<'_>) -> CallSlot {
        let mut shares = [None, None];
        if let Some(procedure) = target.own() {
            shares[0] = Some(self.shares.take(procedure).await);
        }
        if let Some(procedure) = target.procedure {
            shares[1] = Some(self.lanes.take(procedure).await);
        }

        let permit = Arc::clone(&self.free).acquire_owned().await.expect("is never closed");
        CallSlot { slots: Arc::clone(self), permit: Some(permit), _shares: shares }
    }

    /// Decrements the surplus. Returns `false` if it was zero.
    fn take_surplus(&self) -> bool {
        self.surplus.load(Ordering::Relaxed) > 0
            && self.surplus.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |n| n.checked_sub(1)).is_ok()
    }
}

impl Drop for CallSlot {
    fn drop(&mut self) {
        if self.slots.take_surplus()
            && let Some(permit) = self.permit.take()
        {
            permit.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// After any sequence of operations, the number of slots equals the last limit.
        #[test]
        fn the_slot_count_equals_the_latest_limit(steps in prop::collection::vec((0..3_u8, 0..20_usize), 0..200)) {
            let slots = CallSlots::new(12);
            let mut taken = Vec::new();
            let mut allowed = 12;
            for (step, n) in steps {
                match step {
                    0 => {
                        let before = taken.len();
                        taken.extend(slots.try_take(Target::default()));
                        prop_assert!(taken.len() == before || taken.len() <= allowed, "{} of {allowed}", taken.len());
                    }
                    1 if !taken.is_empty() => drop(taken.swap_remove(n % taken.len())),
                    1 => {}
                    _ => {
                        slots.allow(n);
                        allowed = n.clamp(1, 12);
                    }
                }
            }
            taken.clear();
            taken.extend(std::iter::from_fn(|| slots.try_take(Target::default())));
            prop_assert_eq!(taken.len(), allowed);
        }
    }
}
