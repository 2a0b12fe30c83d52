//! The store's part in the result of a run.

use sinew_wire::{PublishResult, RefusedRun};

use super::losses::Loss;

/// How long a publisher's results wait for the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// Until the deadline of each run.
    Deadline,
    /// Until the store has answered, for a protocol without deadlines.
    Answer,
    /// Also while the stream is full, for a protocol that cannot report an error.
    Room,
}

/// What a client understands of the store's refusals. It gets the others as counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusals {
    None,
    UnknownOutcome,
    All,
}

/// What has become of some messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Stored,
    /// The stream was removed, or has other topics now.
    NoStream,
    /// Their client will send them again. A refusal would also hit the run's other messages, which are stored.
    Withdrawn,
    Lost(Loss),
}

#[derive(Debug)]
pub(crate) struct StoreWait {
    patience: Patience,
    refusals: Refusals,
    /// The messages without a fate.
    open: u64,
    /// The deliveries that the stream adds to the result if all goes well.
    deliveries: u64,
    dropped: u64,
    unknown: u64,
    /// The sequence number of the first message that was lost.
    first_lost: u64,
    refusal: Option<RefusedRun>,
    /// The node has not known whether there is a stream, and the client can be told so.
    names_doubt: bool,
}

impl StoreWait {
    pub(crate) const fn new(messages: u64, deliveries: u64, patience: Patience, refusals: Refusals) -> Self {
        Self {
            patience,
            refusals,
            open: messages,
            deliveries,
            dropped: 0,
            unknown: 0,
            first_lost: u64::MAX,
            refusal: None,
            names_doubt: false,
        }
    }

    pub(crate) const fn naming_doubt(self, names_doubt: bool) -> Self {
        Self { names_doubt, ..self }
    }

    pub(crate) const fn is_open(&self) -> bool {
        self.open > 0
    }

    pub(crate) fn settle(&mut self, first_seq: u64, messages: u64, fate: Fate) {
        let messages = messages.min(self.open);
        self.open -= messages;
        match fate {
            Fate::Lost(loss) if messages > 0 => self.lose(first_seq, messages, loss),
            Fate::NoStream | Fate::Withdrawn => self.deliveries = self.deliveries.saturating_sub(messages),
            _ => {}
        }
    }

    fn lose(&mut self, first_seq: u64, messages: u64, loss: Loss) {
        self.first_lost = self.first_lost.min(first_seq);
        match loss {
            Loss::Unknown => self.unknown += messages,
            _ => self.dropped += messages,
        }

        // A refusal after which the client should send again wins over one that is final.
        self.refusal = match loss.refusal() {
            RefusedRun::StoreRefused => self.refusal.or(Some(RefusedRun::StoreRefused)),
            _ if self.refusal == Some(RefusedRun::StoreUnavailable) => self.refusal,
            refusal => Some(refusal),
        };
    }

    /// The run's deadline has passed.
    pub(crate) fn expire(&mut self) {
        if self.patience == Patience::Deadline && self.is_open() {
            self.settle(0, u64::MAX, Fate::Lost(Loss::Unknown));
            if self.names_doubt {
                self.refusal = Some(RefusedRun::StreamsUnknown);
            }
        }
    }

    pub(crate) fn add_to(self, result: &mut PublishResult) {
        let lost = self.dropped + self.unknown;
        result.matched = result.matched.saturating_add(self.deliveries.max(lost));
        result.delivered = result.delivered.saturating_add(self.deliveries.saturating_sub(lost));
        result.dropped = result.dropped.saturating_add(self.dropped);
        result.unknown = result.unknown.saturating_add(self.unknown);

        let is_refused = match self.refusals {
            Refusals::None => false,
            Refusals::UnknownOutcome => self.unknown > 0,
            Refusals::All => lost > 0,
        };
        if is_refused {
            result.refusal = self.refusal;
            result.delivered = self.first_lost.saturating_sub(result.first_seq);
        }
    }
}
