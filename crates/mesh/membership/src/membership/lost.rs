//! Members that failed so long ago that only their identity is kept. They may be the other half of a partition, so
//! they are tried for ever, one at a time.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

/// One that answers is enough, because it names the rest.
const MAX_LOST: usize = 32;

/// How often each is tried, as far as [`SHORTEST_PAUSE`] allows.
const ROUND: Duration = Duration::from_secs(30);

/// With this, a round through a full set takes less than two minutes.
const SHORTEST_PAUSE: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct LostMember {
    pub(super) peer: PeerId,
    /// When this node first heard of it.
    pub(super) met: Instant,
    pub(super) failed: Instant,
}

impl LostMember {
    /// The share of its known life for which it was a member. It is low for short-lived nodes and for those that were
    /// retired long ago, so neither kind crowds out the other half of a partition.
    fn presence(&self, now: Instant) -> f64 {
        self.failed.saturating_duration_since(self.met).div_duration_f64(now.saturating_duration_since(self.met))
    }
}

#[derive(Debug, Default)]
pub(super) struct Lost {
    /// The next one to try is at the front.
    members: VecDeque<LostMember>,
    next: Option<Instant>,
}

impl Lost {
    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn contains(&self, peer: &PeerId) -> bool {
        self.members.iter().any(|member| member.peer == *peer)
    }

    /// A full set drops the member with the least presence, which may be the new one.
    pub(super) fn insert(&mut self, member: LostMember, now: Instant) {
        self.members.push_back(member);

        if self.members.len() > MAX_LOST
            && let Some(least) = self.members.iter().min_by(|a, b| a.presence(now).total_cmp(&b.presence(now)))
        {
            self.remove(least.peer);
        }
    }

    pub(super) fn remove(&mut self, peer: PeerId) {
        self.members.retain(|member| member.peer != peer);
    }

    /// The member to try now, if it is time for one.
    pub(super) fn take_turn(&mut self, now: Instant) -> Option<PeerId> {
        if self.next.is_some_and(|next| now < next) {
            return None;
        }

        let peer = self.members.front()?.peer;
        self.members.rotate_left(1);
        self.next = Some(now + SHORTEST_PAUSE.max(ROUND / self.members.len() as u32));
        Some(peer)
    }
}
