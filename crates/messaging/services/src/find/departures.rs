//! The instances that have lost their connection in the last seconds, and so may come back.
//!
//! Views of presence keep such an instance for a while. A call to all waits for a provider that a node has sent away.
//!
//! A node gossips each departure as a reserved name among its services, ahead of the service's own change. The entry
//! has no instances. Listings repeat the departures, because they can overtake gossip.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use ring::digest::{SHA256, digest};
use sinew_wire::PeerId;

use crate::find::facts::{Departure, Fact};

/// How long a departure stays in this node's gossip.
const GOSSIP_TIME: Duration = Duration::from_secs(5);

/// How long a departure is remembered. A view on a thin link may take that long to read the listing.
const MEMORY_TIME: Duration = Duration::from_secs(30);

/// The most departures in this node's gossip, and the most that it remembers of all nodes. Further instances count as
/// withdrawn.
const MAX_GOSSIPED: usize = 20_000;
const MAX_REMEMBERED: usize = 200_000;

/// Why a session has ended while it held leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parting {
    /// The client has closed, or has lost its permission.
    Final,
    /// The connection has broken. The client may be dead, or may reconnect.
    Broken,
    /// The client is running, and is moving to another node.
    Moving,
}

/// The hash of the service's name, the node, and the node's number for the instance.
type Key = (u64, PeerId, u64);

#[derive(Debug, Default)]
pub(crate) struct Departures {
    known: BTreeMap<Key, (Departure, Instant)>,
    /// The keys of `known`, with the times at which they are forgotten.
    order: VecDeque<(Instant, Key)>,
    /// This node's entries in the gossip, with the times at which they are removed.
    gossiped: VecDeque<(Instant, String)>,
    /// The changes of the gossip that have not been published: an entry, and whether it is set.
    pub(crate) unpublished: VecDeque<(String, bool)>,
}

impl Departures {
    /// Records a departure from this node, and queues it for the gossip. Returns `false` if there is no room for it.
    pub(crate) fn add_own(&mut self, node: PeerId, name: &str, departure: Departure, now: Instant) -> bool {
        // A node without a mesh never publishes, so the unpublished changes must not keep it from remembering.
        let is_gossiped = self.gossiped.len().max(self.unpublished.len()) < MAX_GOSSIPED;
        if is_gossiped {
            let entry = Fact::Departed(hash(name), departure).to_string();
            self.unpublished.push_back((entry.clone(), true));
            self.gossiped.push_back((now + GOSSIP_TIME, entry));
        }

        self.insert(hash(name), node, departure, now, now) && is_gossiped
    }

    /// Records a departure that a listing has named.
    pub(crate) fn add_listed(&mut self, node: PeerId, name: &str, departure: Departure, age: Duration, now: Instant) {
        if let Some(at) = now.checked_sub(age) {
            self.insert(hash(name), node, departure, at, now);
        }
    }

    /// Records a departure in another node's gossip, which has the hash of the service's name.
    pub(crate) fn add_gossiped(&mut self, node: PeerId, name: u64, departure: Departure, now: Instant) {
        self.insert(name, node, departure, now, now);
    }

    fn insert(&mut self, name: u64, node: PeerId, departure: Departure, at: Instant, now: Instant) -> bool {
        self.forget_old(now);

        let key = (name, node, departure.number);
        let has_room = self.known.len() < MAX_REMEMBERED;
        if has_room && !self.known.contains_key(&key) {
            self.known.insert(key, (departure, at));
            self.order.push_back((now + MEMORY_TIME, key));
        }
        has_room
    }

    fn forget_old(&mut self, now: Instant) {
        while let Some(key) = pop_due(&mut self.order, now) {
            self.known.remove(&key);
        }
    }

    /// Forgets old departures, and takes this node's own out of the gossip. Returns when to call it again.
    pub(crate) fn expire(&mut self, now: Instant) -> Option<Instant> {
        self.forget_old(now);
        while let Some(entry) = pop_due(&mut self.gossiped, now) {
            self.unpublished.push_back((entry, false));
        }
        self.gossiped.front().map(|(until, _)| *until)
    }

    pub(crate) fn len(&self) -> usize {
        self.known.len()
    }

    /// The departures from a service, each with its node and its age.
    pub(crate) fn of(&self, name: &str, now: Instant) -> impl Iterator<Item = (PeerId, Departure, Duration)> + '_ {
        let range = (!self.known.is_empty()).then(|| hash(name)).map(|name| {
            let first = (name, PeerId::from_public_key([0; 32]), 0);
            self.known.range(first..).take_while(move |((other, ..), _)| *other == name)
        });

        let with_age = move |((_, node, _), (departure, at)): (&Key, &(Departure, Instant))| {
            (*node, *departure, now.saturating_duration_since(*at))
        };
        range.into_iter().flatten().map(with_age).filter(|(.., age)| *age < MEMORY_TIME)
    }

    /// Whether this node's gossip has a departure.
    pub(crate) fn has_own(&self) -> bool {
        !self.gossiped.is_empty()
    }
}

pub(crate) fn pop_due<T>(queue: &mut VecDeque<(Instant, T)>, now: Instant) -> Option<T> {
    queue.front().filter(|(until, _)| *until <= now)?;
    queue.pop_front().map(|(_, item)| item)
}

fn hash(name: &str) -> u64 {
    digest(&SHA256, name.as_bytes()).as_ref().first_chunk().map_or(0, |start| u64::from_le_bytes(*start))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEPARTURE: Departure = Departure { number: 7, instance: u64::MAX, is_awaited: true };

    #[test]
    fn a_departure_reaches_another_node_and_outlasts_its_gossip() {
        let node = PeerId::from_public_key([1; 32]);
        let now = Instant::now();
        let mut here = Departures::default();
        let mut there = Departures::default();

        assert!(here.add_own(node, "rooms.a", DEPARTURE, now));
        assert_eq!(here.expire(now + GOSSIP_TIME), None);
        assert_eq!(here.unpublished.len(), 2);
        for (entry, _) in here.unpublished.drain(..) {
            sinew_topic::validate_topic(&entry).expect("the membership accepts it");
            let Some(Fact::Departed(name, departure)) = Fact::read(&entry) else { panic!("{entry}") };
            there.add_gossiped(node, name, departure, now);
        }

        let later = now + GOSSIP_TIME;
        assert_eq!(there.of("rooms.a", later).collect::<Vec<_>>(), [(node, DEPARTURE, GOSSIP_TIME)]);
        assert_eq!(there.of("rooms.b", later).count(), 0);
        assert_eq!(there.of("rooms.a", now + MEMORY_TIME).count(), 0);
    }

    #[test]
    fn the_gossip_is_bounded_even_if_nobody_publishes_it() {
        let node = PeerId::from_public_key([1; 32]);
        let mut now = Instant::now();
        let mut departures = Departures::default();

        for number in 0..3 * MAX_GOSSIPED as u64 {
            now += Duration::from_millis(1);
            departures.add_own(node, "a", Departure { number, ..DEPARTURE }, now);
            departures.expire(now);
        }
        assert!(departures.unpublished.len() <= 2 * MAX_GOSSIPED);
    }
}
