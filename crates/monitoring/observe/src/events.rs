//! Routing events, recorded while the realm has viewers.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sinew_wire::PeerId;
use sinew_wire::live::{Kind, Outcome};

use crate::{Outlet, Reported};

/// Carries routing events from pub/sub and calls to the live view. Enabled while the realm has viewers.
pub type Events = Outlet<Recorded>;

impl Reported for Recorded {
    /// Holds the events between two polls.
    const CAPACITY: usize = 16_384;
}

/// A run published, or a call completed, by a client of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutingEvent {
    /// Publish or call.
    pub kind: Kind,
    /// The topic or the procedure.
    pub name: Arc<str>,
    /// The node that answered the call.
    pub provider: Option<PeerId>,
    /// Messages of the run; 1 for a call.
    pub messages: u32,
    /// Other nodes that it went to.
    pub nodes: usize,
    /// The result.
    pub outcome: Outcome,
    /// Time from request to result, for calls and acknowledged publishes.
    pub latency: Option<Duration>,
}

/// A routing event with its timestamp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recorded {
    /// Unix time in milliseconds.
    pub at_ms: u64,
    /// The event.
    pub event: RoutingEvent,
}

/// Stamps the event with the current time.
impl From<RoutingEvent> for Recorded {
    fn from(event: RoutingEvent) -> Self {
        Self { at_ms: wall_clock_ms(), event }
    }
}

/// The current Unix time in milliseconds. For display and signed records, not for measuring durations.
pub fn wall_clock_ms() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
}
