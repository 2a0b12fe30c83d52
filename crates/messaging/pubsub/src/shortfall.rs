//! The deliveries that a report has to count, although no queue has got them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use sinew_wire::{PublishResult, RefusedRun};

use crate::wants::Wants;

/// How much a node knows of the subscriptions on the other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RealmInterest {
    /// The node has met its realm, or is alone by design.
    #[default]
    Known,
    /// The node has found its realm, and the subscriptions of the members are still arriving.
    Arriving,
    /// The node was set up to join a realm, and has not reached it.
    Unknown,
}

/// What keeps a run's report from being complete, whatever its deliveries achieve.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Shortfall {
    /// The deliveries to known subscribers on nodes that cannot be reached.
    pub(crate) dropped: u64,
    /// One for each message and lost node that may have a subscriber, and one for each duplicate whose first attempt is
    /// not known to have succeeded.
    pub(crate) unknown: u64,
    pub(crate) interest: RealmInterest,
    /// Whether the run is refused if it turns out to have no subscriber.
    pub(crate) needs_subscriber: bool,
}

impl Shortfall {
    /// The subscribers that the node may not have learned of count as one more. While the node has not found its realm,
    /// its programs can still rely on each other's reports, so only a message that has reached nobody is in doubt.
    pub(crate) fn add_to(self, result: &mut PublishResult) {
        let is_in_doubt = match self.interest {
            RealmInterest::Known => false,
            RealmInterest::Arriving => true,
            RealmInterest::Unknown => result.matched == 0,
        };
        let new = u64::from(result.messages.saturating_sub(result.duplicates));
        let unknown = if is_in_doubt { self.unknown.max(new) } else { self.unknown };

        result.matched = result.matched.saturating_add(self.dropped + unknown);
        result.dropped = result.dropped.saturating_add(self.dropped);
        result.unknown = result.unknown.saturating_add(unknown);

        if self.needs_subscriber && result.matched == 0 && result.duplicates == 0 {
            result.refusal = Some(RefusedRun::NoSubscribers);
        }
    }

    fn is_none(self) -> bool {
        self.dropped + self.unknown == 0 && self.interest == RealmInterest::Known
    }
}

/// What a run has achieved with its live subscribers. Its ids remember that for the reports of later attempts.
#[derive(Debug, Clone, Default)]
pub(crate) struct Achievement(Arc<AtomicU8>);

impl Achievement {
    const IN_DOUBT: u8 = 0;
    const UNHEARD: u8 = 1;
    const QUEUED: u8 = 2;
    const CONFIRMED: u8 = 3;

    /// Takes the result before the store's part and the shortfall are added.
    pub(crate) fn record(&self, result: &PublishResult, shortfall: Shortfall, wants: Wants) {
        let achieved = match wants {
            _ if !shortfall.is_none() || result.delivered < result.matched => Self::IN_DOUBT,
            _ if result.matched == 0 => Self::UNHEARD,
            Wants::Queued => Self::QUEUED,
            Wants::Confirmed => Self::CONFIRMED,
        };
        self.0.store(achieved, Relaxed);
    }

    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Whether it is certain that the run has reached nobody.
    pub(crate) fn is_unheard(&self) -> bool {
        self.0.load(Relaxed) == Self::UNHEARD
    }

    /// Whether it is all that a later attempt asks for.
    pub(crate) fn satisfies(&self, wants: Wants, needs_subscriber: bool) -> bool {
        match self.0.load(Relaxed) {
            Self::UNHEARD => !needs_subscriber,
            Self::QUEUED => wants == Wants::Queued,
            achieved => achieved == Self::CONFIRMED,
        }
    }
}
