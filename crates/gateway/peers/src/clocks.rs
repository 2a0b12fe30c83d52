//! Keeps what links have found out about the clocks of their peers, so that a time to live also holds on the next link.

use std::num::NonZeroUsize;

use lru::LruCache;
use parking_lot::Mutex;
use sinew_core::KnownClock;
use sinew_observe::Gauge;
use sinew_wire::PeerId;

/// Beyond it, the clock that was measured least recently is forgotten. A link with times to live measures every second.
const MAX_CLOCKS: NonZeroUsize = NonZeroUsize::new(16_384).expect("is not zero");

/// One process of a peer: a node with its epoch, or a client with its instance.
pub(crate) type Process = (PeerId, u64);

#[derive(Debug)]
pub(crate) struct Clocks {
    known: Mutex<LruCache<Process, KnownClock>>,
    size: Gauge,
}

impl Clocks {
    pub(crate) fn new(size: Gauge) -> Self {
        Self { known: Mutex::new(LruCache::sparse(MAX_CLOCKS)), size }
    }

    pub(crate) fn of(&self, process: Process) -> Option<KnownClock> {
        self.known.lock().peek(&process).copied()
    }

    pub(crate) fn keep(&self, process: Process, clock: KnownClock) {
        if self.known.lock().push(process, clock).is_none() {
            self.size.inc();
        }
    }
}
