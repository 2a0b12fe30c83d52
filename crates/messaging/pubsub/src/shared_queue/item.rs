//! What a shared queue holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sinew_core::Batch;
use sinew_wire::PublishResult;

use crate::run::Slice;
use crate::subscriber::Lag;

/// An item of a [`SessionQueue`](crate::SessionQueue).
#[derive(Debug)]
pub enum Queued {
    /// Messages.
    Messages {
        /// The messages.
        slice: Slice,
        /// The numbers of the subscriptions that match. Shares of queue groups, retained values and thinned messages
        /// come separately for each subscription.
        subscriptions: Arc<[u32]>,
        /// The token for [`ClientState::confirm`](crate::ClientState::confirm), at level acked. An offline MQTT session
        /// also gets one for a report: see [`SessionQueue::report`](crate::SessionQueue::report).
        confirm: Option<u64>,
    },
    /// Messages of a subscription were dropped.
    Gap {
        /// The subscription's number.
        subscription: u32,
        /// How many, or [`UNCOUNTED`](sinew_core::session::UNCOUNTED).
        missed: u64,
    },
    /// The token of a [`Publisher::barrier`](crate::Publisher::barrier).
    Barrier(u64),
    /// The result of a run.
    Published(PublishResult),
}

/// What leaves a queue. It has no confirmation token yet.
#[derive(Debug)]
pub(crate) struct Popped {
    pub(crate) queued: Queued,
    /// See [`Item::awaits_reader`].
    pub(crate) awaits_reader: bool,
}

impl From<Queued> for Popped {
    fn from(queued: Queued) -> Self {
        Self { queued, awaits_reader: false }
    }
}

/// The subscriptions that a queued slice is for.
#[derive(Debug)]
pub(crate) struct Feed {
    pub(crate) numbers: Arc<[u32]>,
    pub(crate) group: Option<Arc<str>>,
    /// Whether each topic needs the permission to subscribe. Inboxes and demand have rules of their own.
    pub(crate) is_checked: bool,
}

#[derive(Debug)]
pub(crate) struct Item {
    pub(crate) slice: Slice,
    pub(crate) feed: Arc<Feed>,
    /// The position in the order of arrival. The parts of a split item share it.
    pub(super) serial: u64,
    /// Its publisher's report waits for the reader, which is an offline session and may have no room for it.
    pub(super) awaits_reader: bool,
}

impl Item {
    /// The slice of an item that leaves the queue in another way than to its reader.
    pub(crate) fn into_slice(self) -> Slice {
        if self.awaits_reader { self.slice } else { self.slice.requeued() }
    }
}

impl Batch for Item {
    fn messages(&self) -> usize {
        self.slice.messages()
    }

    fn bytes(&self) -> usize {
        self.slice.bytes()
    }

    fn split_front(&mut self, n: usize) -> Self {
        Self { slice: self.slice.split_front(n), feed: Arc::clone(&self.feed), ..*self }
    }

    fn messages_within(&self, bytes: usize) -> usize {
        self.slice.messages_within(bytes)
    }
}

/// The messages that a queue's subscriptions have missed.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    pub(super) unreported: BTreeMap<u32, u64>,
    /// The subscriptions with a gap of unknown size. It is kept apart, so that it does not hide a count.
    pub(super) uncounted: BTreeSet<u32>,
    pub(super) all: Lag,
}

impl Gaps {
    pub(super) fn add(&mut self, feed: &Feed, messages: u64) {
        self.all.add(messages);
        for number in feed.numbers.iter() {
            let missed = self.unreported.entry(*number).or_default();
            *missed = missed.saturating_add(messages);
        }
    }
}
