//! While a session moves, its old and its new node both queue its messages. The old node says which it has taken from
//! its queue, and the new node skips those.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use sinew_core::Batch;
use sinew_pubsub::Slice;
use sinew_wire::PeerId;

/// How long after the move a message that the old node has taken may still reach the new one.
const SKIP_FOR: Duration = Duration::from_secs(30);

/// Consecutive messages of one publisher.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Taken {
    publisher: (PeerId, u64),
    first: u64,
    end: u64,
}

impl Taken {
    fn of(slice: &Slice) -> Self {
        let (origin, first) = (&slice.run().origin, slice.first_seq());
        Self { publisher: (origin.peer, origin.instance), first, end: first.saturating_add(slice.messages() as u64) }
    }
}

#[derive(Debug, Default)]
pub(super) struct Overlap {
    /// On the old node, while it empties its queue.
    pub(super) taken: Option<Vec<Taken>>,
    /// On the new node: the end of each range by its publisher and its start. The ranges are disjoint.
    skipped: BTreeMap<((PeerId, u64), u64), u64>,
    skip_until: Option<Instant>,
}

impl Overlap {
    pub(super) fn skipping(mut taken: Vec<Taken>, now: Instant) -> Self {
        taken.sort_unstable_by_key(|taken| (taken.publisher, taken.first));
        taken.dedup_by(|next, kept| {
            let joins = next.publisher == kept.publisher && next.first <= kept.end;
            kept.end = if joins { kept.end.max(next.end) } else { kept.end };
            joins
        });
        let skipped = taken.into_iter().map(|Taken { publisher, first, end }| ((publisher, first), end)).collect();
        Self { taken: None, skipped, skip_until: Some(now + SKIP_FOR) }
    }

    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.taken.is_none() && self.skip_until.is_none_or(|until| until <= now)
    }

    /// Returns the part of the slice that the client should get. The old node had the earlier messages of a run, so
    /// only the front is skipped.
    #[cold]
    pub(super) fn pass(&mut self, mut slice: Slice) -> Option<Slice> {
        let these = Taken::of(&slice);
        if let Some(taken) = &mut self.taken {
            taken.push(these);
        }
        let before = self.skipped.range((these.publisher, 0)..=(these.publisher, these.first)).next_back();
        match before.map_or(0, |(_, end)| *end) {
            end if end >= these.end => return None,
            end if end > these.first => drop(slice.split_front((end - these.first) as usize)),
            _ => {}
        }
        Some(slice)
    }
}
