//! What a member of a queue group was sent, until its application has taken it.

use std::collections::VecDeque;

use sinew_core::Batch;

use crate::run::Slice;

/// The shares that a member was sent and has not returned all credit for, in the order in which they went out. What of
/// them turns out not to have been taken can be given to another member.
///
/// Bounded by the subscription's window. They stay in the node's queue memory; where that is short, the oldest are
/// [forgotten](Untaken::forget), which only leaves their number.
#[derive(Debug, Default)]
pub(crate) struct Untaken {
    sent: VecDeque<Sent>,
    /// Bytes of the first one that credit has returned for, less than its first message takes.
    credited: usize,
    forgotten: Forgotten,
}

/// A share that went out.
#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) slice: Slice,
    pub(crate) awaits: Awaits,
}

/// What the node waits for after it has sent a share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Awaits {
    /// Credit: nobody asked for more.
    Credit,
    /// That the client confirms it under this token.
    Confirmation(u64),
    /// Nothing: another member has it by now.
    Nothing,
}

#[derive(Debug, Default, Clone, Copy)]
struct Forgotten {
    messages: u64,
    bytes: usize,
}

impl Untaken {
    /// `token`: by which the client confirms it, 0 if it need not.
    pub(crate) fn push(&mut self, slice: Slice, token: u64) {
        let awaits = if token == 0 { Awaits::Credit } else { Awaits::Confirmation(token) };
        self.sent.push_back(Sent { slice, awaits });
    }

    /// Memory is short: keeps only the number of the oldest share.
    pub(crate) fn forget(&mut self) {
        if let Some(Sent { slice, .. }) = self.sent.pop_front() {
            self.forgotten.messages += slice.messages() as u64;
            self.forgotten.bytes += slice.bytes() - self.credited;
            self.credited = 0;
        }
    }

    /// Credit for so many bytes has returned: whole messages from the first one on, by a client that keeps to it.
    pub(crate) fn credit(&mut self, bytes: u64) {
        let mut bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        if self.forgotten.bytes > 0 {
            let of_forgotten = bytes.min(self.forgotten.bytes);
            self.forgotten.shrink(of_forgotten);
            bytes -= of_forgotten;
        }
        self.credited = self.credited.saturating_add(bytes);
        while let Some(Sent { slice, .. }) = self.sent.front_mut() {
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

    /// Everything that is left, oldest first, and the number of messages that were forgotten before it.
    pub(crate) fn take(&mut self) -> (u64, VecDeque<Sent>) {
        let Self { sent, forgotten, .. } = std::mem::take(self);
        (forgotten.messages, sent)
    }

    /// Those that the client has yet to confirm.
    pub(crate) fn unconfirmed(&mut self) -> impl Iterator<Item = &mut Sent> {
        self.sent.iter_mut().filter(|sent| matches!(sent.awaits, Awaits::Confirmation(_)))
    }

    pub(crate) fn memory(&self) -> usize {
        self.sent.capacity() * size_of::<Sent>()
    }
}

impl Forgotten {
    /// Of how many messages the bytes were is not known any more: those that are left are taken to be as large as the others.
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

    /// What every message of [`slice`] takes.
    const BYTES: u64 = 9;

    proptest! {
        /// Whatever was sent is either credited, or left in order.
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

        /// Credit that does not end where a message does is kept for the next one.
        #[test]
        fn odd_credit_adds_up(runs in prop::collection::vec(1..20_u32, 1..10), credits in prop::collection::vec(1..30_u64, 0..30)) {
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
