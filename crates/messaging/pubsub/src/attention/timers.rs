//! One task that runs the timers of all throttles.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Instant;

use parking_lot::Mutex;
use sinew_connection::sleep_until;
use tokio::sync::Notify;

use crate::time_slice::TimeSlice;

/// The runtime's clock, which tests can advance.
pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

pub(crate) trait Timed: Send + Sync {
    fn fire(&self);
}

/// A deadline and the address of its owner.
pub(crate) type TimerKey = (Instant, usize);

/// Holds at most one timer for each throttle.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    pending: Mutex<BTreeMap<TimerKey, Weak<dyn Timed>>>,
    earlier: Notify,
}

impl Timers {
    pub(crate) fn start(&self, at: Instant, owner: Weak<dyn Timed>) -> TimerKey {
        let key = (at, owner.as_ptr().addr());
        let mut pending = self.pending.lock();
        if pending.first_key_value().is_none_or(|(first, _)| key < *first) {
            self.earlier.notify_one();
        }
        pending.insert(key, owner);
        key
    }

    pub(crate) fn cancel(&self, key: Option<TimerKey>) {
        if let Some(key) = key {
            self.pending.lock().remove(&key);
        }
    }

    pub(crate) async fn run(&self) {
        loop {
            let mut turn = TimeSlice::begin();
            while let Some(owner) = self.pop_due() {
                owner.upgrade().inspect(|owner| owner.fire());
                turn.yield_if_over().await;
            }
            let next = self.pending.lock().first_key_value().map(|((at, _), _)| *at);
            tokio::select! {
                () = self.earlier.notified() => {}
                () = sleep_until(next) => {}
            }
        }
    }

    fn pop_due(&self) -> Option<Weak<dyn Timed>> {
        self.pending.lock().first_entry().filter(|first| first.key().0 <= now()).map(|first| first.remove())
    }
}
