//! Keeps a view of presence from returning to an older state, when its client moves to a node that is behind.

use hashbrown::HashMap;
use sinew_wire::PeerId;

/// A view remembers at least this many of the leases that have changed last, and at most twice as many.
const REMEMBERED: usize = 4_096;

/// The announcing client's id, its instance number, and its number for the lease.
type Lease = (PeerId, u64, u32);

/// The latest version that a view has seen of each lease, also of those that have left.
#[derive(Debug, Default)]
pub(crate) struct Versions {
    recent: HashMap<Lease, u64>,
    earlier: HashMap<Lease, u64>,
}

impl Versions {
    /// Records a version. Returns `false` if the view has seen a later one.
    pub(crate) fn advance(&mut self, lease: Lease, version: u64) -> bool {
        if self.recent.get(&lease).or_else(|| self.earlier.get(&lease)).is_some_and(|known| *known > version) {
            return false;
        }

        if self.recent.len() >= REMEMBERED {
            self.earlier = std::mem::take(&mut self.recent);
        }
        self.recent.insert(lease, version);
        true
    }
}
