//! Messages sent to a member of a queue group that its application has not taken yet.

use std::collections::VecDeque;

use sinew_core::Batch;

use crate::run::Slice;

/// The shares sent to a member whose credit has not fully returned, oldest first. They are kept for failover.
///
/// The subscription's window bounds them. They use queue memory, so when that is short the oldest are
/// [forgotten](Untaken::forget) and only counted.
#[derive(Debug, Default)]
pub(crate) struct Untaken {
    sent: VecDeque<SentShare>,
    /// Returned credit that does not cover a whole message yet.
    credited: usize,
    forgotten: Forgotten,
}

#[derive(Debug)]
pub(crate) struct SentShare {
    pub(crate) slice: Slice,
    pub(crate) awaits: Awaits,
}

/// What the node waits for after it has sent a share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Awaits {
    /// Only credit, because the publisher wants no confirmation.
    Credit,
    /// The client's confirmation of this token.
    Confirmation(u64),
    /// Nothing, because the share has failed over.
    Nothing,
}

#[derive(Debug, Default, Clone, Copy)]
struct Forgotten {
    messages: u64,
    bytes: usize,
}

impl Untaken {
    /// `token` is the one that the client must confirm, or 0 for none.
    pub(crate) fn push(&mut self, slice: Slice, token: u64) {
        let awaits = if token == 0 { Awaits::Credit } else { Awaits::Confirmation(token) };
        self.sent.push_back(SentShare { slice, awaits });
    }

    /// Frees the oldest share and keeps only its size.
    pub(crate) fn forget(&mut self) {
        if let Some(SentShare { slice, .. }) = self.sent.pop_front() {
            self.forgotten.messages += slice.messages() as u64;
            self.forgotten.bytes += slice.bytes() - self.credited;
            self.credited = 0;
        }
    }

    /// Removes the oldest messages that `bytes` of returned credit cover.
    pub(crate) fn credit(&mut self, bytes: u64) {
        let mut bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        if self.forgotten.bytes > 0 {
            let of_forgotten = bytes.min(self.forgotten.bytes);
            self.forgotten.shrink(of_forgotten);
            bytes -= of_forgotten;
        }
        self.credited = self.credited.saturating_add(bytes);
        while let Some(SentShare { slice, .. }) = self.sent.front_mut() {
            if self.credited < slice.bytes() {
                let taken = slice.messages_within(self.credited);
                if taken > 0 {
                    self.credited -= slice.split_front(taken).bytes();
                }
                return;
            }
            self.credited -= slice.bytes();
            self.sent.pop_front();
        }
        self.credited = 0;
        if self.sent.capacity() > 128 {
            self.sent.shrink_to(128);
        }
    }

    /// Returns the number of forgotten messages and the remaining shares, oldest first.
    pub(crate) fn take(&mut self) -> (u64, VecDeque<SentShare>) {
        let Self { sent, forgotten, .. } = std::mem::take(self);
        (forgotten.messages, sent)
    }

    /// The shares that the client has yet to confirm.
    pub(crate) fn unconfirmed(&mut self) -> impl Iterator<Item = &mut SentShare> {
        self.sent.iter_mut().filter(|sent| matches!(sent.awaits, Awaits::Confirmation(_)))
    }

    pub(crate) fn memory(&self) -> usize {
        self.sent.capacity() * size_of::<SentShare>()
    }
}

impl Forgotten {
    /// The sizes of single messages are lost, so this assumes that all are equal.
    fn shrink(&mut self, bytes: usize) {
        let left = self.bytes - bytes;
        self.messages = (self.messages * left as u64).div_ceil(self.bytes as u64);
        self.bytes = left;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::run::testing::slice;

    /// The encoded size of each message of [`slice`].
    const BYTES: u64 = 9;

    proptest! {
        /// Every sent message is either covered by returned credit or still in the list, in order.
        #[test]
        fn credit_takes_from_the_front(
            runs in prop::collection::vec(1..20_u32, 1..20),
            credits in prop::collection::vec(0..60_u64, 0..20),
            forget in 0..5_usize,
        ) {
            let mut untaken = Untaken::default();
            let mut sent = 0;
            for messages in &runs {
                untaken.push(slice(sent, *messages), 0);
                sent += u64::from(*messages);
            }
            (0..forget).for_each(|_| untaken.forget());
            let mut taken = 0;
            for credit in credits {
                let credit = credit.min(sent - taken);
                untaken.credit(credit * BYTES);
                taken += credit;
            }
            let (forgotten, left) = untaken.take();
            let left: Vec<u64> =
                left.iter().flat_map(|s| s.slice.first_seq()..s.slice.first_seq() + s.slice.messages() as u64).collect();
            prop_assert_eq!(left, (taken + forgotten..sent).collect::<Vec<_>>());
        }

        /// Credit for part of a message is kept and added to the next credit.
        #[test]
        fn credit_for_partial_messages_adds_up(runs in prop::collection::vec(1..20_u32, 1..10), credits in prop::collection::vec(1..30_u64, 0..30)) {
            let mut untaken = Untaken::default();
            let mut sent = 0;
            for messages in &runs {
                untaken.push(slice(sent, *messages), 0);
                sent += u64::from(*messages);
            }
            let mut bytes = 0;
            for credit in credits {
                let credit = credit.min(sent * BYTES - bytes);
                untaken.credit(credit);
                bytes += credit;
            }
            let left: u64 = untaken.take().1.iter().map(|sent| sent.slice.messages() as u64).sum();
            prop_assert_eq!(left, sent - bytes / BYTES);
        }
    }
}
