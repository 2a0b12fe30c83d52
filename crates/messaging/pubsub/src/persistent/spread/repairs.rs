//! The repairs from neighbours that cannot list their stamps, as in release 0.1.7. Such a neighbour sends its values
//! unasked. A node accepts one of these repairs at a time, so it gets a missing value only once.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

/// A request for a repair may have been lost if the neighbour is silent for this long.
pub(super) const SILENCE: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
pub(super) struct Offered {
    pub(super) by: PeerId,
    /// `None` if this node has asked for the repair itself.
    pub(super) sum: Option<u64>,
    pub(super) with_recent: bool,
}

/// Keeps at most one offer of each member.
pub(super) fn enqueue(offered: &mut VecDeque<Offered>, new: Offered) {
    match offered.iter_mut().find(|old| old.by == new.by) {
        Some(old) => *old = Offered { with_recent: old.with_recent || new.with_recent, ..new },
        None => offered.push_back(new),
    }
}

#[derive(Debug, Default)]
pub(super) struct Repairs {
    /// At most one for each member.
    offered: VecDeque<Offered>,
    current: Option<(Offered, Instant)>,
}

impl Repairs {
    pub(super) fn add(&mut self, new: Offered) {
        enqueue(&mut self.offered, new);
    }

    pub(super) fn heard(&mut self, from: PeerId, now: Instant) {
        if let Some((_, until)) = self.current.as_mut().filter(|(current, _)| current.by == from) {
            *until = now + SILENCE;
        }
    }

    pub(super) fn end(&mut self, from: PeerId) {
        self.current.take_if(|(current, _)| current.by == from);
    }

    /// `None` unless a repair is under way.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.current.map(|(_, until)| until)
    }

    /// The repair to accept now. Offers that are not useful any more are dropped.
    pub(super) fn begin(&mut self, is_useful: impl Fn(&Offered) -> bool, now: Instant) -> Option<Offered> {
        self.current.take_if(|(_, until)| *until <= now);
        if self.current.is_some() {
            return None;
        }

        let next = std::iter::from_fn(|| self.offered.pop_front()).find(is_useful)?;
        self.current = Some((next, now + SILENCE));
        Some(next)
    }
}
