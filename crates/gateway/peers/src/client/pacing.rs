//! Keeps a client's announcements and their updates within its quota `rate`.
//!
//! Above the rate they wait here, while the node goes on reading the connection. So renewals and withdrawals are never
//! late. An update replaces the one of its lease that still waits, and only what is applied counts.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use sinew_access::Permit;
use sinew_services::find::Stamp;
use sinew_wire::{Announce, Limit, OverQuota, ProviderHealth, Quota, Refusal, Serve};

/// Most leases of one client that wait. A further one is refused.
const MAX_WAITING: usize = 1_024;

/// A request for a lease, or an update of one.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Offer {
    /// With whether views of presence show the client's login.
    Service(Announce, bool),
    /// With the health that the provider has reported meanwhile.
    Procedure(Serve, Option<ProviderHealth>),
}

impl Offer {
    pub(super) const fn lease(&self) -> u32 {
        let (Self::Service(Announce { lease, .. }, _) | Self::Procedure(Serve { lease, .. }, _)) = self;
        *lease
    }

    fn bytes(&self) -> usize {
        let (Self::Service(Announce { name, metadata, .. }, _) | Self::Procedure(Serve { name, metadata, .. }, _)) =
            self;
        name.len() + metadata.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
    }
}

/// What the session has to do now.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Due {
    Apply(Offer, Stamp),
    /// Confirm this lease with its time to live, although its update still waits. A client that awaits the answer to an
    /// update may not renew meanwhile.
    Confirm(u32, Duration),
}

#[derive(Debug)]
struct Waiting {
    offer: Offer,
    stamp: Stamp,
    /// Whether the lease is one that the client has asked for again after a reconnect.
    is_resumed: bool,
    /// When to [confirm](Due::Confirm) the lease, and its time to live.
    confirm: Option<(Instant, Duration)>,
}

/// The offers of one client that wait, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    waiting: VecDeque<Waiting>,
    /// When the first one is applied. That time holds whatever else the login sends, so messages cannot starve it.
    next: Option<Instant>,
}

impl Pacing {
    /// Returns the offer if it may be applied at once. Otherwise `renew` is called, which gives the time to live of a
    /// lease that exists already.
    pub(super) fn admit(
        &mut self,
        mut offer: Offer,
        stamp: Stamp,
        permit: &Permit,
        renew: impl FnOnce() -> Option<Duration>,
        now: Instant,
    ) -> Result<Option<Offer>, Refusal> {
        let debt = permit.charge(0, now);
        if debt.is_zero() && self.waiting.is_empty() {
            permit.charge(offer.bytes(), now);
            return Ok(Some(offer));
        }
        if let Some(allowed) = permit.rate() {
            permit.record_quota(OverQuota { quota: Quota::Rate, allowed });
        }

        let confirm = renew().map(|ttl| (now + ttl / 3, ttl));
        if let Some(earlier) = self.find(offer.lease()) {
            if let (Offer::Procedure(_, before), Offer::Procedure(_, health)) = (&earlier.offer, &mut offer) {
                *health = *before;
            }
            *earlier = Waiting { offer, stamp, is_resumed: earlier.is_resumed, confirm: earlier.confirm.or(confirm) };
        } else if self.waiting.len() < MAX_WAITING {
            self.waiting.push_back(Waiting { offer, stamp, is_resumed: false, confirm });
        } else {
            return Err(Refusal::Limit { limit: Limit::ServicesPerClient, allowed: MAX_WAITING as u64 });
        }

        self.next.get_or_insert(now + debt);
        Ok(None)
    }

    /// Notes that the client has asked again for all leases that it has kept over a reconnect.
    pub(super) fn mark_resumed(&mut self) {
        self.waiting.iter_mut().for_each(|waiting| waiting.is_resumed = true);
    }

    /// Whether one of those leases still waits.
    pub(super) fn is_resuming(&self) -> bool {
        self.waiting.front().is_some_and(|waiting| waiting.is_resumed)
    }

    /// Keeps the health of a procedure whose announcement waits.
    pub(super) fn note_health(&mut self, lease: u32, reported: ProviderHealth) {
        if let Some(Waiting { offer: Offer::Procedure(_, health), .. }) = self.find(lease) {
            *health = Some(reported);
        }
    }

    /// Forgets the offer of a lease. Returns whether one was waiting.
    pub(super) fn withdraw(&mut self, lease: u32) -> bool {
        let before = self.waiting.len();
        self.waiting.retain(|waiting| waiting.offer.lease() != lease);
        self.next.take_if(|_| self.waiting.is_empty());
        self.waiting.len() < before
    }

    /// Computes the wait anew, since the quota may have changed.
    pub(super) fn recheck(&mut self, permit: &Permit, now: Instant) {
        self.next = self.next.map(|next| next.min(now + permit.charge(0, now)));
    }

    /// When [`Pacing::due`] next has something.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let next = self.next?;
        Some(self.waiting.iter().filter_map(|waiting| waiting.confirm).fold(next, |first, (at, _)| first.min(at)))
    }

    /// Call it until it returns `None`.
    pub(super) fn due(&mut self, permit: &Permit, now: Instant) -> Option<Due> {
        if self.next? <= now {
            let Waiting { offer, stamp, .. } = self.waiting.pop_front()?;
            let debt = permit.charge(offer.bytes(), now);
            self.next = self.waiting.front().map(|_| now + debt);
            return Some(Due::Apply(offer, stamp));
        }

        self.waiting.iter_mut().find_map(|Waiting { offer, confirm, .. }| {
            confirm.take_if(|(at, _)| *at <= now).map(|(_, ttl)| Due::Confirm(offer.lease(), ttl))
        })
    }

    fn find(&mut self, lease: u32) -> Option<&mut Waiting> {
        self.waiting.iter_mut().find(|waiting| waiting.offer.lease() == lease)
    }
}
