//! The messages of queue groups that an MQTT client has got and not acknowledged, kept for the other members.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::Arc;

use sinew_core::Batch;
use sinew_pubsub::{SessionQueue, Slice, Subscription};

/// Further messages are not kept, and stay with the client. Its window bounds their number.
const MAX_BYTES: usize = 64 << 20;

/// Each message has a ticket. Those of one slice are consecutive.
#[derive(Debug, Default)]
pub(super) struct SentShares {
    kept: VecDeque<Kept>,
    bytes: usize,
    /// The tickets before the slice that is being written.
    issued: u64,
    /// How many messages of that slice the codec wants kept.
    wanted: u64,
}

#[derive(Debug)]
struct Kept {
    first_ticket: u64,
    slice: Slice,
    member: Arc<Subscription>,
    confirm: Option<u64>,
    /// The tickets that the codec still has.
    open: u64,
    acknowledged: u64,
}

impl SentShares {
    /// The ticket of the message with this index in the slice that is being written.
    pub(super) fn issue(&mut self, index: usize) -> Option<NonZeroU64> {
        self.wanted += 1;
        NonZeroU64::new(self.issued + 1 + index as u64)
    }

    pub(super) const fn has_issued(&self) -> bool {
        self.wanted > 0
    }

    /// Ends the writing of a slice with tickets. Without `member` its subscription has ended long ago.
    pub(super) fn keep(
        &mut self,
        slice: Slice,
        member: Option<Arc<Subscription>>,
        confirm: Option<u64>,
        queue: &SessionQueue,
    ) {
        let (first_ticket, open) = (self.issued + 1, std::mem::take(&mut self.wanted));
        self.issued += slice.messages() as u64;

        if self.bytes < MAX_BYTES
            && let Some((member, slice)) = member.zip(queue.keep(slice))
        {
            self.bytes += slice.bytes();
            self.kept.push_back(Kept { first_ticket, slice, member, confirm, open, acknowledged: 0 });
        }
    }

    pub(super) fn release(&mut self, ticket: NonZeroU64) {
        if let Some((place, _)) = self.find(ticket) {
            self.kept[place].acknowledged += 1;
            self.close(place);
        }
    }

    /// See [`sinew_core::session::Session::hand_over`].
    pub(super) fn hand_over(&mut self, ticket: NonZeroU64, is_ending: bool, queue: &SessionQueue) -> bool {
        let Some((place, index)) = self.find(ticket) else { return false };
        let Kept { slice, member, confirm, acknowledged, .. } = &self.kept[place];

        let mut share = slice.clone();
        if index > 0 {
            share.split_front(index);
        }
        let share = if share.messages() > 1 { share.split_front(1) } else { share };
        if !is_ending && !queue.has_successor(member, &share) {
            return false;
        }

        queue.hand_over(member, share, confirm.map(|token| (token, slice.messages() as u64 - acknowledged)));
        self.close(place);
        true
    }

    /// The place of a ticket's slice, and the index of its message there.
    fn find(&self, ticket: NonZeroU64) -> Option<(usize, usize)> {
        let place = self.kept.partition_point(|kept| kept.first_ticket <= ticket.get()).checked_sub(1)?;
        let index = (ticket.get() - self.kept[place].first_ticket) as usize;
        (index < self.kept[place].slice.messages()).then_some((place, index))
    }

    fn close(&mut self, place: usize) {
        self.kept[place].open -= 1;
        if self.kept[place].open == 0 {
            self.bytes -= self.kept.remove(place).map_or(0, |kept| kept.slice.bytes());
        }
    }
}
