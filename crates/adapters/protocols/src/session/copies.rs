//! Splits queued messages for a client that gets one copy per subscription.
//!
//! A large message may match a thousand subscriptions of one client, so the copies are made as the client reads them.

use std::sync::Arc;

use sinew_core::Batch;
use sinew_pubsub::Slice;

/// Yields each message for all its subscriptions, and then the next message.
#[derive(Debug)]
pub(super) struct Copies {
    /// `None` after the last copy.
    rest: Option<Slice>,
    subscriptions: Arc<[u32]>,
    /// The index of the subscription that gets the next copy.
    next: usize,
    /// Goes with the last copy.
    confirm: Option<u64>,
}

impl Copies {
    pub(super) const fn new(slice: Slice, subscriptions: Arc<[u32]>, confirm: Option<u64>) -> Self {
        Self { rest: Some(slice), subscriptions, next: 0, confirm }
    }
}

impl Iterator for Copies {
    /// One message, its subscription and its confirmation token.
    type Item = (Slice, u32, Option<u64>);

    fn next(&mut self) -> Option<Self::Item> {
        let mut rest = self.rest.clone()?;
        let (message, rest) = if rest.messages() > 1 { (rest.split_front(1), Some(rest)) } else { (rest, None) };
        let subscription = *self.subscriptions.get(self.next)?;
        self.next += 1;
        if self.next == self.subscriptions.len() {
            (self.rest, self.next) = (rest, 0);
        }
        Some((message, subscription, self.confirm.filter(|_| self.rest.is_none())))
    }
}
