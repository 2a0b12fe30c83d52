//! A ring buffer for events or spans that records only while it has a consumer.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use sinew_live::{Ring, Taken};

/// An item that an [`Outlet`] can carry.
pub trait Reported {
    /// Capacity of the ring buffer, in items.
    const CAPACITY: usize;
}

/// Carries items from producers to one consumer. Clones share the buffer.
///
/// While disabled, emitting costs one relaxed load. While enabled, items go into a ring buffer of
/// [`Reported::CAPACITY`], which drops and counts the oldest when full.
pub struct Outlet<T>(Arc<Inner<T>>);

struct Inner<T> {
    wanted: AtomicBool,
    ring: Mutex<Ring<T>>,
}

impl<T: Reported> Outlet<T> {
    /// Capacity of the ring buffer, in items.
    pub const CAPACITY: usize = T::CAPACITY;

    /// Whether recording is enabled. Costs a relaxed load.
    pub fn wanted(&self) -> bool {
        self.0.wanted.load(Ordering::Relaxed)
    }

    /// Enables or disables recording.
    pub fn want(&self, wanted: bool) {
        self.0.wanted.store(wanted, Ordering::Relaxed);
    }

    /// Records an item if enabled. Takes a short lock and never waits for the consumer.
    pub fn emit<R: Into<T>>(&self, report: impl FnOnce() -> R) {
        if self.wanted() {
            let report = report().into();
            self.0.ring.lock().push(report);
        }
    }

    /// Takes all buffered items.
    pub fn take(&self) -> Taken<T> {
        self.0.ring.lock().take()
    }

    /// Items recorded since the node started.
    pub fn emitted(&self) -> u64 {
        self.0.ring.lock().emitted()
    }

    /// Items dropped because the buffer was full.
    pub fn dropped(&self) -> u64 {
        self.0.ring.lock().dropped()
    }

    /// Items in the buffer.
    pub fn depth(&self) -> u64 {
        self.0.ring.lock().len() as u64
    }
}

impl<T: Reported> Default for Outlet<T> {
    fn default() -> Self {
        Self(Arc::new(Inner { wanted: AtomicBool::new(false), ring: Mutex::new(Ring::new(T::CAPACITY)) }))
    }
}

impl<T> Clone for Outlet<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> fmt::Debug for Outlet<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outlet").field("wanted", &self.0.wanted).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: usize = 1_000;

    #[derive(Debug, PartialEq)]
    struct Number(usize);

    impl Reported for Number {
        const CAPACITY: usize = CAPACITY;
    }

    #[test]
    fn a_disabled_outlet_records_nothing() {
        let outlet = Outlet::<Number>::default();
        outlet.emit(|| -> Number { panic!("nobody wants it") });
        assert!(outlet.take().items.is_empty());
        assert_eq!((outlet.emitted(), outlet.dropped(), outlet.depth()), (0, 0, 0));
    }

    #[test]
    fn a_full_ring_gives_up_the_oldest_and_counts_exactly() {
        const MORE: usize = 100;
        let outlet = Outlet::<Number>::default();
        outlet.want(true);
        for n in 0..CAPACITY + MORE {
            outlet.emit(|| Number(n));
        }
        assert_eq!(outlet.depth(), CAPACITY as u64);
        outlet.want(false);
        outlet.emit(|| Number(0));
        let taken = outlet.take();
        assert_eq!((taken.emitted, taken.dropped), ((CAPACITY + MORE) as u64, MORE as u64));
        let expected: Vec<_> = (MORE..CAPACITY + MORE).map(|n| (n as u64, Number(n))).collect();
        assert_eq!(taken.numbered().collect::<Vec<_>>(), expected);
        assert_eq!((outlet.emitted(), outlet.dropped()), ((CAPACITY + MORE) as u64, MORE as u64));
        assert_eq!(outlet.depth(), 0);
    }
}
