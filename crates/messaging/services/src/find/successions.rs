//! The clients that have reconnected, and whose earlier leases have therefore ended on every node.
//!
//! A connection that goes silent keeps its leases until its node notices. So the client tells its new node the last
//! [version](crate::leases::Stamp) that it has used before. That node gossips it, and every node ends the client's
//! leases up to that version. Views also leave them out, because their node may be stopped or cut off.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_wire::PeerId;

use crate::find::departures::pop_due;
use crate::find::facts::Fact;

/// How long a succession stays in this node's gossip. A node that is cut off for longer has usually noticed the silent
/// connection by itself.
const GOSSIP_TIME: Duration = Duration::from_secs(60);

/// How long a succession is remembered. A node that was stopped may still read old frames of the client when it resumes.
const MEMORY_TIME: Duration = Duration::from_secs(60 * 60);

/// The most successions in this node's gossip, and the most that it remembers of all nodes. The oldest make room.
const MAX_GOSSIPED: usize = 10_000;
const MAX_REMEMBERED: usize = 100_000;

/// A client's authenticated id, and its instance number. The id keeps other logins from ending its leases.
pub(crate) type ClientKey = (PeerId, u64);

/// A client's latest reconnect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Succession {
    /// The node of the new connection.
    pub(crate) node: PeerId,
    /// The leases up to this version have ended.
    pub(crate) version: u64,
    /// When this node has learned of it.
    pub(crate) learned: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Successions {
    known: HashMap<ClientKey, Succession>,
    /// The keys and versions of `known`, with the times at which they are forgotten.
    order: VecDeque<(Instant, (ClientKey, u64))>,
    /// This node's entries in the gossip, with the times at which they are removed.
    gossiped: VecDeque<(Instant, String)>,
    /// The changes of the gossip that have not been published: an entry, and whether it is set.
    pub(crate) unpublished: VecDeque<(String, bool)>,
}

impl Successions {
    /// Returns `false` if this reconnect or a later one is known already.
    pub(crate) fn insert(&mut self, client: ClientKey, succession: Succession) -> bool {
        if succession.version == 0 || self.replacing(client, succession.version).is_some() {
            return false;
        }

        if self.order.len() >= MAX_REMEMBERED
            && let Some((_, oldest)) = self.order.pop_front()
        {
            self.forget(oldest);
        }
        self.known.insert(client, succession);
        self.order.push_back((succession.learned + MEMORY_TIME, (client, succession.version)));
        true
    }

    fn forget(&mut self, (client, version): (ClientKey, u64)) {
        if self.known.get(&client).is_some_and(|latest| latest.version == version) {
            self.known.remove(&client);
        }
    }

    /// The reconnect that has ended a client's lease of this version. A lease without a version is never replaced.
    pub(crate) fn replacing(&self, client: ClientKey, version: u64) -> Option<Succession> {
        self.known.get(&client).copied().filter(|succession| (1..=succession.version).contains(&version))
    }

    /// Queues a reconnect to this node for the gossip.
    pub(crate) fn publish(&mut self, client: ClientKey, version: u64, now: Instant) {
        // A node without a mesh never publishes.
        if self.unpublished.len() >= MAX_GOSSIPED {
            return;
        }

        if self.gossiped.len() >= MAX_GOSSIPED {
            self.unpublished.extend(self.gossiped.pop_front().map(|(_, oldest)| (oldest, false)));
        }
        let entry = Fact::Succeeded(client, version).to_string();
        self.unpublished.push_back((entry.clone(), true));
        self.gossiped.push_back((now + GOSSIP_TIME, entry));
    }

    /// Forgets old successions, and takes this node's own out of the gossip. Returns when to call it again.
    pub(crate) fn expire(&mut self, now: Instant) -> Option<Instant> {
        while let Some(old) = pop_due(&mut self.order, now) {
            self.forget(old);
        }
        while let Some(entry) = pop_due(&mut self.gossiped, now) {
            self.unpublished.push_back((entry, false));
        }
        self.gossiped.front().map(|(until, _)| *until)
    }

    pub(crate) fn len(&self) -> usize {
        self.known.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: PeerId = PeerId::from_public_key([1; 32]);
    const CLIENT: ClientKey = (PeerId::from_public_key([2; 32]), u64::MAX);

    #[test]
    fn an_entry_reaches_other_nodes_and_is_no_departure() {
        let now = Instant::now();
        let mut here = Successions::default();

        here.publish(CLIENT, 7, now);
        assert_eq!(here.expire(now + GOSSIP_TIME), None);
        assert_eq!(here.unpublished.len(), 2);
        for (entry, _) in here.unpublished {
            sinew_topic::validate_topic(&entry).expect("the membership accepts it");
            assert_eq!(Fact::read(&entry), Some(Fact::Succeeded(CLIENT, 7)));
        }
    }

    #[test]
    fn only_the_earlier_versions_of_that_client_are_replaced() {
        let learned = Instant::now();
        let mut known = Successions::default();
        assert!(known.insert(CLIENT, Succession { node: NODE, version: 7, learned }));
        assert!(!known.insert(CLIENT, Succession { node: NODE, version: 5, learned }));

        let replaced: Vec<_> = (0..10).filter(|version| known.replacing(CLIENT, *version).is_some()).collect();
        assert_eq!(replaced, [1, 2, 3, 4, 5, 6, 7]);
        assert_eq!(known.replacing((NODE, CLIENT.1), 3), None);

        known.insert(CLIENT, Succession { node: NODE, version: 9, learned: learned + GOSSIP_TIME });
        known.expire(learned + MEMORY_TIME);
        assert!(known.replacing(CLIENT, 9).is_some());
        known.expire(learned + GOSSIP_TIME + MEMORY_TIME);
        assert_eq!(known.len(), 0);
    }

    #[test]
    fn the_tables_are_bounded_even_if_nobody_publishes() {
        let learned = Instant::now();
        let mut known = Successions::default();

        for instance in 0..MAX_REMEMBERED as u64 + 10 {
            known.insert((NODE, instance), Succession { node: NODE, version: 1, learned });
            known.publish((NODE, instance), 1, learned);
        }
        assert_eq!((known.len(), known.unpublished.len()), (MAX_REMEMBERED, MAX_GOSSIPED));
    }
}
