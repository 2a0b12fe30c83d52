use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// A memory limit shared by many queues and threads. It only counts bytes and does not allocate them.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    used: AtomicUsize,
    refused: AtomicU64,
    expendable: OnceLock<Arc<Self>>,
}

impl Budget {
    /// A budget of `limit` bytes.
    pub const fn new(limit: usize) -> Self {
        Self { limit, used: AtomicUsize::new(0), refused: AtomicU64::new(0), expendable: OnceLock::new() }
    }

    /// A second limit, of an eighth of this one, for what is kept only as long as it keeps nothing else out. Such bytes
    /// are reserved from both budgets.
    pub fn expendable(&self) -> &Arc<Self> {
        self.expendable.get_or_init(|| Arc::new(Self::new(self.limit / 8)))
    }

    /// Reserves bytes until the reservation is dropped, or `None` when they would exceed the limit.
    #[must_use = "dropping the reservation gives the bytes back"]
    pub fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        self.take(bytes).then(|| Reservation { budget: Arc::clone(self), bytes })
    }

    /// Bytes reserved now.
    #[inline]
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Bytes not reserved now.
    #[inline]
    pub fn free(&self) -> usize {
        self.limit.saturating_sub(self.used())
    }

    /// The limit, in bytes.
    pub const fn limit(&self) -> usize {
        self.limit
    }

    /// How many times bytes were refused since the start.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    fn take(&self, bytes: usize) -> bool {
        // Check and add in one atomic step. Adding first and undoing it on failure would briefly exceed the limit,
        // which could make another thread's reservation fail.
        let within = |used: usize| used.checked_add(bytes).filter(|after| *after <= self.limit);
        let taken = self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, within).is_ok();
        if !taken {
            self.refused.fetch_add(1, Ordering::Relaxed);
        }
        taken
    }

    fn give_back(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// Bytes reserved from a [`Budget`], released on drop.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Reservation {
    /// Bytes reserved.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Resizes the reservation. Returns `false`, without any change, if the budget has no room.
    pub fn resize(&mut self, bytes: usize) -> bool {
        if bytes > self.bytes {
            if !self.budget.take(bytes - self.bytes) {
                return false;
            }
        } else {
            self.budget.give_back(self.bytes - bytes);
        }
        self.bytes = bytes;
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.give_back(self.bytes);
    }
}
