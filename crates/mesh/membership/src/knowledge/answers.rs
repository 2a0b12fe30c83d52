//! What lookups, calls, views and the operator read.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use super::facts::{Knowledge, Standing};
use super::member::{AbsentMember, KeyStorage, Loss, Memory, Source, Subscriptions};
use crate::record::Record;

/// A new subscription takes a moment to reach the other nodes. What it misses within this time is no gap.
pub const USUAL_DELAY: Duration = Duration::from_secs(1);

/// How long after a suspicion the changes of that time may still arrive.
const DOUBT: Duration = Duration::from_secs(5);

/// An exchange that has brought nothing for this long is stuck, perhaps on a node that has crashed.
pub(super) const STUCK: Duration = Duration::from_secs(2);

/// A member that this node misses, for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingMember {
    /// Its identity.
    pub node: PeerId,
    /// Its name. Empty if that is not known.
    pub name: String,
    /// Whether it counts towards half of the realm.
    pub counts: bool,
    /// Whether it is running, and is refused as [too old](sinew_wire::TooOld).
    pub is_too_old: bool,
}

impl Knowledge {
    /// A node that has not met its realm cannot tell that nobody has a service.
    pub const fn is_joining(&self) -> bool {
        self.standing.is_joining()
    }

    /// Whether a member is up, and its published state is on its way.
    pub fn has_arriving_members(&self) -> bool {
        !self.arriving.is_empty()
    }

    /// Whether a member that is up runs the release before this one. Lost members don't count, because the nodes must
    /// agree, and know different things about those.
    pub fn has_older_members(&self) -> bool {
        self.up.values().any(|contact| contact.traits.is_older)
    }

    /// How often a member has come up or fallen behind. A reader that sees this number rise has yet to read that
    /// member's services.
    pub const fn arrivals(&self) -> u64 {
        self.arrivals
    }

    /// Whether this node is learning what its realm has, after its start or after a pause.
    pub fn is_catching_up(&self, now: Instant) -> bool {
        self.standing == Standing::CatchingUp || self.was_paused(now)
    }

    /// The nodes whose services will be known soon, so that waiting for them is worthwhile. A node that is
    /// [catching up](Self::is_catching_up) names itself.
    pub fn arriving(&self, now: Instant) -> Vec<PeerId> {
        let own = self.is_catching_up(now).then_some(self.node);
        self.arriving.keys().copied().chain(own).collect()
    }

    /// The nodes that cannot be reached and may have this service, or with `None` any service. This node stands for
    /// those that it has yet to find.
    pub fn unreachable(&self, name: Option<&str>, now: Instant) -> Vec<PeerId> {
        let has = |services: &BTreeSet<String>| name.map_or(!services.is_empty(), |name| services.contains(name));
        let may_have = |loss: &Loss| loss.counts_for_all(now) || loss.services.as_ref().is_some_and(has);
        let lost = self.lost.iter().filter(|(_, loss)| loss.is_missing(now) && may_have(loss));
        let mut nodes: Vec<_> = lost.map(|(node, _)| *node).collect();

        let is_searching = matches!(self.standing, Standing::Searching | Standing::Rejoining);
        if is_searching || self.doubts_hosts(now) {
            nodes.push(self.node);
        }

        for (node, (services, expected)) in &self.restarted {
            if now < expected.end && name.is_some_and(|name| services.contains(name)) && !nodes.contains(node) {
                nodes.push(*node);
            }
        }
        nodes
    }

    /// For lists and searches: the [unreachable](Self::unreachable) nodes that may have any service. While this node
    /// [is cut off](Self::may_lack_values), a lost member may have started one since, whatever it had before.
    pub fn unlisted(&self, now: Instant) -> Vec<PeerId> {
        let mut nodes = self.unreachable(None, now);
        if !self.may_lack_values(now) {
            return nodes;
        }

        let lost = self.lost.iter().filter(|(_, loss)| loss.counts);
        nodes.extend(lost.map(|(node, _)| *node));
        nodes.sort_unstable();
        nodes.dedup();

        // No member is declared failed yet, so this node stands for those that it does not hear.
        if nodes.is_empty() {
            nodes.push(self.node);
        }
        nodes
    }

    /// The nodes that are [arriving](Self::arriving), or are [unreachable](Self::unreachable) and may have the service.
    pub fn unseen(&self, name: &str, now: Instant) -> Vec<PeerId> {
        let mut unseen = self.arriving(now);
        for node in self.unreachable(Some(name), now) {
            if !unseen.contains(&node) {
                unseen.push(node);
            }
        }
        unseen
    }

    /// For reports: the missing nodes with their subscriptions, which are `None` if a node may have any. Pub/sub has the
    /// subscriptions of the members that have failed in this run, so those are left out once all had arrived.
    ///
    /// A member that is up may have any too, if its state is overdue. Until then it has those that it had when it was lost.
    pub fn lost_subscribers(&self, now: Instant) -> impl Iterator<Item = (PeerId, Option<&Subscriptions>)> {
        let arriving = self.arriving.keys().filter_map(move |peer| {
            let contact = self.up.get(peer)?;
            let known = if contact.since + STUCK <= now { None } else { Some(contact.former_subscriptions.as_ref()?) };
            Some((*peer, known))
        });

        let lost = self.lost.iter().filter(move |(_, loss)| loss.is_missing(now)).filter_map(move |(node, loss)| {
            match loss.source {
                Source::Report => Some((*node, loss.subscriptions.as_ref())),
                Source::Goodbye => None,
                Source::Failure | Source::Memory | Source::Refusal => loss.counts_for_all(now).then_some((*node, None)),
            }
        });
        lost.chain(arriving)
    }

    /// For views of presence: whether a node that is lost or unsteady may have a name that `matters`. Unlike a lookup,
    /// this covers new names and unread ones, and has no time limit while this node is cut off.
    pub fn may_lack(&self, matters: impl Fn(&str) -> bool, now: Instant) -> bool {
        let may_have = |loss: &Loss| {
            let is_held = loss.counts && self.is_cut_off();
            let has_any_name = loss.may_have_any_name() || loss.unknown_until.is_some();
            (is_held || loss.is_missing(now)) && (has_any_name || loss.had(&matters))
        };

        let may_hide = |(peer, services): (&PeerId, &BTreeSet<String>)| {
            let Some(contact) = self.up.get(peer) else { return false };
            !contact.traits.has_only_own_clients || services.iter().any(|name| matters(name))
        };

        self.verdict.has_joined_minority
            || self.doubts_hosts(now)
            || self.lost.values().any(may_have)
            || self.unsteady.members(now).any(may_hide)
    }

    fn doubts_hosts(&self, now: Instant) -> bool {
        matches!(self.standing, Standing::MayBeCutOff(until) if now < until)
    }

    /// Whether the node is missing because it is refused as too old.
    pub fn is_refused(&self, node: &PeerId) -> bool {
        self.lost.get(node).is_some_and(|loss| loss.source == Source::Refusal)
    }

    /// Whether the node has failed, or has restarted since that time.
    pub fn was_lost(&self, node: &PeerId, since: Instant) -> bool {
        self.lost.contains_key(node) || self.restarted.get(node).is_some_and(|(_, expected)| since <= expected.start)
    }

    /// The missing nodes whose services are known, for a member that has just joined.
    pub fn absent(&self, now: Instant) -> impl Iterator<Item = AbsentMember> {
        let is_known = |loss: &Loss| loss.source == Source::Report || loss.has_known_services();
        let known = self.lost.iter().filter(move |(_, loss)| loss.is_missing(now) && is_known(loss));

        known.map(move |(node, loss)| AbsentMember {
            node: *node,
            services: loss.services.clone(),
            subscriptions: loss.subscriptions.clone(),
            may_have_any_name: loss.may_have_any_name(),
            age: loss.age + now.saturating_duration_since(loss.since),
        })
    }

    /// The members that have not said goodbye, and that a result may still name or wait for.
    pub fn missing(&self) -> impl Iterator<Item = MissingMember> {
        let lost = self.lost.iter().filter(|(_, loss)| loss.source != Source::Goodbye);
        lost.map(|(node, loss)| MissingMember {
            node: *node,
            name: loss.traits.name.clone(),
            counts: loss.counts,
            is_too_old: loss.source == Source::Refusal,
        })
    }

    /// The records of the members that have failed in this run, with the time of each failure, sorted by id.
    pub fn failures(&self) -> impl Iterator<Item = (&Arc<Record>, Instant)> {
        self.lost.values().filter_map(|loss| Some((loss.record.as_ref()?, loss.since)))
    }

    /// Whether a member that is up or lost runs on this host, and its process is not known to have ended.
    pub fn may_see_end_of(&self, peer: &PeerId) -> bool {
        self.up.get(peer).is_some_and(|contact| contact.traits.is_local && !contact.has_ended)
            || self.lost.get(peer).is_some_and(|loss| loss.traits.is_local && !loss.has_ended)
    }

    /// What the next run has to know of a member. `None` if it is neither up nor [missing](Self::missing).
    pub fn memory_of(&self, peer: &PeerId) -> Option<Memory> {
        let (traits, counts) = match self.up.get(peer) {
            Some(contact) => (&contact.traits, contact.counts),
            None => {
                let loss = self.lost.get(peer).filter(|loss| loss.source != Source::Goodbye)?;
                (&loss.traits, loss.counts)
            }
        };

        // No partition separates a program on this host. If the next run does not meet its key, that key has ended.
        let counts = counts && !(traits.is_local && traits.key == KeyStorage::Unsaved);
        Some(Memory { traits: traits.clone(), counts, is_gone: false, age: Duration::ZERO })
    }

    /// How many members of the last run may still be running.
    pub fn awaited(&self) -> usize {
        self.awaited.len()
    }

    /// Whether more members, or more of their state, are arriving and are not stuck.
    pub fn expects_state(&self, now: Instant) -> bool {
        let progressed = self.progressed.filter(|_| self.requests.is_asking || !self.arriving.is_empty());
        progressed.is_some_and(|at| now < at + STUCK * self.requests.slowness.max(1))
    }

    /// The age from which a member's subscription that arrives now was overlooked. `None` for one in steady contact.
    pub fn late_after(&self, peer: &PeerId, now: Instant) -> Option<Duration> {
        if self.arriving.contains_key(peer) {
            return Some(Duration::ZERO);
        }

        self.up.get(peer)?.suspected.is_some_and(|at| now < at + DOUBT).then_some(USUAL_DELAY)
    }
}
