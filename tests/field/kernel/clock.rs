//! Virtual time. It stands still while a process computes.
//!
//! Nodes read their clocks all the time, so these values are outside of the kernel's lock.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The true date at the start of each simulation, in January 2027.
const START_DATE: Duration = Duration::from_secs(1_800_000_000);

/// No monotonic clock shows less, so that a program can subtract from the present.
const LEAST_UPTIME: Duration = Duration::from_secs(7 * 86_400);

static NOW_NS: AtomicU64 = AtomicU64::new(0);
static WALL_START_NS: AtomicU64 = AtomicU64::new(START_DATE.as_nanos() as u64);
static MONOTONIC_LEAD_NS: AtomicU64 = AtomicU64::new(0);

/// The true time since the start of the simulation.
pub(crate) fn now() -> Duration {
    Duration::from_nanos(NOW_NS.load(Relaxed))
}

/// The wall clock of the current process's host.
pub(crate) fn wall() -> Duration {
    Duration::from_nanos(NOW_NS.load(Relaxed) + WALL_START_NS.load(Relaxed))
}

/// The monotonic clock of the current process.
pub(crate) fn monotonic() -> Duration {
    LEAST_UPTIME + Duration::from_nanos(NOW_NS.load(Relaxed) + MONOTONIC_LEAD_NS.load(Relaxed))
}

pub(super) fn advance_to(time: Duration) {
    NOW_NS.fetch_max(time.as_nanos() as u64, Relaxed);
}

/// Sets the clocks for the process that runs next.
pub(super) fn switch(wall_error_ms: i64, monotonic_lead: Duration) {
    WALL_START_NS.store((START_DATE.as_nanos() as u64).saturating_add_signed(wall_error_ms * 1_000_000), Relaxed);
    MONOTONIC_LEAD_NS.store(monotonic_lead.as_nanos() as u64, Relaxed);
}
