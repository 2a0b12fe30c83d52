//! What a view of presence remembers of an instance, and what it means when that instance is no longer listed.

use std::time::{Duration, Instant};

use sinew_membership::knowledge::Knowledge;
use sinew_wire::PeerId;
use sinew_wire::view::ViewEvent;

use crate::find::roster::{Listed, Roster};
use crate::find::successions::{Succession, Successions};

/// How long an instance may be away. With the time until the next check, that is less than the 6 s for which a client
/// keeps it.
const AWAY_TIME: Duration = Duration::from_millis(5_250);

/// How often a view checks the instances that are away.
pub(crate) const AWAY_INTERVAL: Duration = Duration::from_millis(500);

/// A later update of a lease moves it behind the succession in the gossip, so the lease may arrive this much later.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// An instance that the client has been told of.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shown {
    pub(crate) provider: PeerId,
    pub(crate) instance: u64,
    node: PeerId,
    number: u64,
    version: u64,
    /// Since when it has been listed with this node and number.
    since: Instant,
    /// When it was last listed, and its age then.
    listed: (Instant, Duration),
    pub(crate) digest: u64,
    /// Set while it is not listed and may return, with the end of that wait.
    pub(crate) away_until: Option<Instant>,
    /// Whether the client has been told that it is away. The client then removes it by itself.
    pub(crate) has_left: bool,
}

/// What has become of an instance that is not listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The node that would have it has not answered.
    Unknown,
    /// It has lost its connection, and is awaited until then.
    Away(Instant),
    /// It was awaited in vain.
    Overdue,
    Withdrawn,
}

impl Shown {
    pub(crate) fn new(listed: &Listed<'_>, digest: u64, old: Option<Self>, now: Instant) -> Self {
        let Listed { provider, instance, node, number, age, version, .. } = *listed;
        let same = old.filter(|old| (old.node, old.number) == (node, number));

        Self {
            provider,
            instance,
            node,
            number,
            version: version.number,
            since: same.map_or(now, |old| old.since),
            listed: (now, age),
            digest,
            away_until: None,
            has_left: false,
        }
    }

    pub(crate) fn is_client_of(&self, listed: &Listed<'_>) -> bool {
        (self.provider, self.instance) == (listed.provider, listed.instance)
    }

    pub(crate) fn is_newer_than(&self, listed: &Listed<'_>, now: Instant) -> bool {
        let (at, age) = self.listed;
        age.saturating_add(now.saturating_duration_since(at)) < listed.age
    }

    pub(crate) fn succession(&self, successions: &Successions) -> Option<Succession> {
        successions.replacing((self.provider, self.instance), self.version)
    }

    /// Whether it is away, and its fate may have changed without a change of its name.
    pub(crate) fn is_due(&self, successions: &Successions, now: Instant) -> bool {
        self.away_until.is_some_and(|until| until <= now || self.succession(successions).is_some())
    }

    pub(crate) fn fate(&self, roster: &Roster, next: Option<Succession>, knowledge: &Knowledge, now: Instant) -> Fate {
        // The client is back, and has not asked for this lease again.
        let is_settled = |next: Succession| {
            next.learned + SETTLE_TIME <= now
                && !roster.asked.contains(&next.node)
                && !roster.has_departed_after(next.node, self.instance, next.learned)
                && !knowledge.was_lost(&next.node, next.learned)
        };
        let may_return = next.is_some()
            || roster.has_departed(self.node, self.instance, self.number)
            || knowledge.was_lost(&self.node, self.since);

        match self.away_until {
            _ if next.is_some_and(is_settled) => Fate::Withdrawn,
            Some(until) if until <= now => Fate::Overdue,
            Some(until) => Fate::Away(until),
            None if roster.silent.contains(&next.map_or(self.node, |next| next.node)) => Fate::Unknown,
            None if may_return => Fate::Away(now + AWAY_TIME),
            None => Fate::Withdrawn,
        }
    }

    pub(crate) const fn away(self, until: Instant, has_left: bool) -> Self {
        Self { away_until: Some(until), has_left, ..self }
    }

    pub(crate) fn left(&self, name: &str, may_return: bool) -> ViewEvent {
        ViewEvent::Left { name: name.to_owned(), provider: self.provider, instance: self.instance, may_return }
    }
}
