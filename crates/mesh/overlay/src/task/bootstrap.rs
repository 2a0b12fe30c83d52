//! Dials the bootstrap addresses until they connect, and again whenever they disconnect.
//!
//! This is a state machine without I/O: the task runs its actions and reports the results.

use std::time::{Duration, Instant};

use hashbrown::{HashMap, HashSet};
use libp2p::swarm::ConnectionId;
use libp2p::{Multiaddr, PeerId as Libp2pId};
use sinew_wire::PeerId;

use crate::backoff::jittered;
use crate::names::MAX_PER_NAME;
use crate::{BootstrapStatus, address};

/// Delay after the first failure. It doubles with each failure.
const FIRST: Duration = Duration::from_secs(1);

/// Maximum delay. With the time of the dials, a host that is back is found within 30 s.
const LONGEST: Duration = Duration::from_secs(20);

/// An unanswered dial is repeated in parallel after this time. A node that starts just after this one misses the first
/// packet, and QUIC retransmits at growing intervals.
const PARALLEL_AFTER: Duration = Duration::from_secs(1);

/// Maximum parallel dials per entry, unless its name resolves to more addresses.
const MAX_PARALLEL: usize = 3;

/// Delay of the first TCP dial. Most nodes also answer over QUIC on the same port, and one connection is enough.
const AFTER_QUIC: Duration = Duration::from_millis(300);

/// After this many failures, an entry gets no more parallel dials. One that has never answered gets none after its
/// first failure, because its node may be swamped by others that join.
const PARALLEL_UNTIL_FAILURES: u32 = 5;

/// Delay before resolving a name again that led only to this node.
const RECHECK_OWN_NAME: Duration = Duration::from_secs(30);

/// How often a name that has led to a peer is resolved again. Its other addresses may lead to the other half of a realm.
const RECHECK_NAME: Duration = Duration::from_secs(60);

/// An action for the entry with the given index.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    Resolve(usize, Multiaddr),
    Dial(usize, Multiaddr, Option<Libp2pId>),
}

struct Entry {
    /// The address as configured.
    text: String,
    /// Without `/p2p/ID`.
    address: Multiaddr,
    expected: Option<Libp2pId>,
    /// When to retry. Set only while the entry is idle and disconnected.
    next: Option<Instant>,
    resolving: bool,
    /// When to start a parallel dial.
    parallel: Option<Instant>,
    /// Number of pending dials.
    dials: usize,
    /// Connected peers that were reached through this entry.
    peers: HashSet<PeerId>,
    /// The peer at each address that has answered.
    reached: HashMap<Multiaddr, PeerId>,
    /// When the latest attempt began.
    tried: Instant,
    /// One of `peers` that belongs to the realm.
    member: Option<PeerId>,
    failures: u32,
    problem: Option<String>,
    /// The last attempt reached only this node.
    ourselves: bool,
}

impl Entry {
    fn set_member(&mut self, peer: PeerId) {
        self.member = Some(peer);
        self.failures = 0;
        self.problem = None;
    }

    fn is_due_for_recheck(&self, now: Instant) -> bool {
        !self.peers.is_empty()
            && self.expected.is_none()
            && address::has_name(&self.address)
            && self.tried + RECHECK_NAME <= now
    }

    /// Schedules the next attempt, unless one is pending or a peer is connected.
    fn schedule_retry(&mut self, now: Instant) {
        if self.resolving || self.dials > 0 || !self.peers.is_empty() {
            return;
        }
        if self.ourselves && self.problem.is_none() {
            self.next = address::has_name(&self.address).then(|| now + RECHECK_OWN_NAME);
            return;
        }
        self.failures = self.failures.saturating_add(1);
        self.next = Some(now + jittered(FIRST, self.failures, LONGEST));
    }
}

pub(super) struct Bootstrap {
    own: Libp2pId,
    entries: Vec<Entry>,
    dials: HashMap<ConnectionId, (usize, Multiaddr)>,
    /// Addresses that led to this node. They are not dialled again.
    ours: HashSet<Multiaddr>,
    /// This node has met a member, in whichever way.
    has_joined: bool,
}

impl Bootstrap {
    pub(super) fn new(own: Libp2pId) -> Self {
        Self { own, entries: Vec::new(), dials: HashMap::new(), ours: HashSet::new(), has_joined: false }
    }

    /// Adds a validated address.
    pub(super) fn add(&mut self, text: &str, address: Multiaddr, now: Instant) {
        let (address, expected) = address::split_peer(address);
        let ourselves = expected == Some(self.own);
        let first = if address::is_quic(&address) { now } else { now + AFTER_QUIC };
        self.entries.push(Entry {
            text: text.to_owned(),
            address,
            expected,
            next: (!ourselves).then_some(first),
            resolving: false,
            parallel: None,
            dials: 0,
            peers: HashSet::new(),
            reached: HashMap::new(),
            tried: now,
            member: None,
            failures: 0,
            problem: None,
            ourselves,
        });
    }

    /// The actions that are due.
    pub(super) fn due(&mut self, now: Instant) -> Vec<Action> {
        let mut actions = Vec::new();
        for (index, entry) in self.entries.iter_mut().enumerate() {
            let parallel = entry.parallel.take_if(|parallel| *parallel <= now).is_some()
                && entry.peers.is_empty()
                && !entry.resolving
                && (1..MAX_PARALLEL).contains(&entry.dials)
                && entry.failures < if entry.reached.is_empty() { 1 } else { PARALLEL_UNTIL_FAILURES };
            if entry.next.take_if(|next| *next <= now).is_none() && !parallel && !entry.is_due_for_recheck(now) {
                continue;
            }
            entry.tried = now;
            entry.parallel = Some(now + PARALLEL_AFTER);
            if address::has_name(&entry.address) {
                entry.resolving = true;
                actions.push(Action::Resolve(index, entry.address.clone()));
            } else if self.ours.contains(&entry.address) {
                entry.ourselves = true;
            } else {
                actions.push(Action::Dial(index, entry.address.clone(), entry.expected));
            }
        }
        actions
    }

    /// Records the result of a name lookup and returns the dials to start.
    pub(super) fn resolved(
        &mut self,
        index: usize,
        result: Result<Vec<Multiaddr>, String>,
        now: Instant,
    ) -> Vec<Action> {
        let Some(entry) = self.entries.get_mut(index) else { return Vec::new() };
        entry.resolving = false;
        match result {
            Ok(addresses) => {
                let others: Vec<Multiaddr> =
                    addresses.into_iter().filter(|one| !self.ours.contains(one)).take(MAX_PER_NAME).collect();
                entry.ourselves = others.is_empty();
                if others.is_empty() {
                    entry.next = Some(now + RECHECK_OWN_NAME);
                }

                entry.reached.retain(|at, peer| others.contains(at) && entry.peers.contains(peer));
                let silent = others.into_iter().filter(|one| !entry.reached.contains_key(one));
                silent.map(|one| Action::Dial(index, one, entry.expected)).collect()
            }
            Err(problem) => {
                entry.problem = Some(problem);
                entry.schedule_retry(now);
                Vec::new()
            }
        }
    }

    /// Records that a dial has started.
    pub(super) fn dialling(&mut self, index: usize, address: Multiaddr, connection: ConnectionId) {
        if let Some(entry) = self.entries.get_mut(index) {
            entry.dials += 1;
            self.dials.insert(connection, (index, address));
        }
    }

    /// Records that a dial could not be started.
    pub(super) fn not_dialled(&mut self, index: usize, problem: String, now: Instant) {
        if let Some(entry) = self.entries.get_mut(index) {
            entry.problem = Some(problem);
            entry.schedule_retry(now);
        }
    }

    /// The expected peer is connected already, or is being dialled for another reason.
    pub(super) fn found(&mut self, index: usize, peer: PeerId, is_member: bool) {
        if let Some(entry) = self.entries.get_mut(index) {
            entry.peers.insert(peer);
            if is_member {
                entry.set_member(peer);
            }
        }
    }

    pub(super) fn established(&mut self, connection: ConnectionId, peer: PeerId) {
        if let Some((index, address)) = self.dials.remove(&connection)
            && let Some(entry) = self.entries.get_mut(index)
        {
            entry.dials = entry.dials.saturating_sub(1);
            entry.peers.insert(peer);
            entry.reached.insert(address, peer);
        }
    }

    /// Records a failed dial. `to_ourselves` means that it reached this node.
    pub(super) fn failed(
        &mut self,
        connection: ConnectionId,
        to_ourselves: bool,
        problem: impl FnOnce() -> String,
        now: Instant,
    ) {
        let Some((index, address)) = self.dials.remove(&connection) else { return };
        let Some(entry) = self.entries.get_mut(index) else { return };
        entry.dials = entry.dials.saturating_sub(1);
        if to_ourselves {
            // Bounded, because a name may resolve to ever new addresses.
            if self.ours.len() < 1024 {
                self.ours.insert(address);
            }
            if entry.problem.is_none() {
                entry.ourselves = true;
            }
        } else {
            entry.ourselves = false;
            entry.problem = Some(problem());
        }
        entry.schedule_retry(now);
    }

    /// Records that a dial was not needed, because another has connected to its host and port.
    pub(super) fn superseded(&mut self, connection: ConnectionId, now: Instant) {
        if let Some((index, _)) = self.dials.remove(&connection)
            && let Some(entry) = self.entries.get_mut(index)
        {
            entry.dials = entry.dials.saturating_sub(1);
            if entry.dials == 0 && entry.peers.is_empty() {
                entry.next = Some(now);
            }
        }
    }

    pub(super) fn is_dialling(&self, at: &Multiaddr) -> bool {
        self.dials.values().any(|(_, address)| address == at)
    }

    /// Records that the peer belongs to the realm.
    pub(super) fn member(&mut self, peer: PeerId) {
        self.has_joined = true;
        self.entries.iter_mut().filter(|entry| entry.peers.contains(&peer)).for_each(|entry| entry.set_member(peer));
    }

    /// Ends the pauses after failures. A node that has just connected may be the one that an entry is waiting for.
    pub(super) fn retry_now(&mut self, now: Instant) {
        let waiting = self.entries.iter_mut().filter(|entry| entry.failures > 0);
        waiting.filter_map(|entry| entry.next.as_mut()).for_each(|next| *next = now.min(*next));
    }

    /// The last connection of the peer has ended.
    pub(super) fn hung_up(&mut self, peer: PeerId, now: Instant) {
        for entry in self.entries.iter_mut().filter(|entry| entry.peers.contains(&peer) && entry.member != Some(peer)) {
            entry.problem.get_or_insert_with(|| "it hung up before it said which realm it serves".to_owned());
        }
        self.lost(peer, None, now);
    }

    /// Records that the peer has disconnected or could not be dialled.
    pub(super) fn lost(&mut self, peer: PeerId, problem: Option<&str>, now: Instant) {
        for entry in &mut self.entries {
            if entry.peers.remove(&peer) {
                entry.member.take_if(|member| *member == peer);
                if let Some(problem) = problem {
                    entry.problem = Some(problem.to_owned());
                }
                entry.schedule_retry(now);
            }
        }
    }

    /// Whether each entry has failed, and this node has yet to meet a member.
    pub(super) fn has_only_failed(&self) -> bool {
        let failures = self.entries.iter().filter(|entry| !entry.ourselves).map(|entry| entry.failures);
        !self.has_joined && failures.min().is_some_and(|fewest| fewest > 0)
    }

    /// Whether an entry led to this peer.
    pub(super) fn wants(&self, peer: PeerId) -> bool {
        self.entry_of(peer).is_some()
    }

    /// The index of the first entry that led to this peer.
    pub(super) fn entry_of(&self, peer: PeerId) -> Option<usize> {
        self.entries.iter().position(|entry| entry.peers.contains(&peer))
    }

    pub(super) fn status(&self) -> Vec<BootstrapStatus> {
        let status = |entry: &Entry| BootstrapStatus {
            address: entry.text.clone(),
            peer: entry.member,
            has_answered: !entry.reached.is_empty(),
            ourselves: entry.ourselves,
            failures: entry.failures,
            problem: entry.problem.clone(),
        };
        self.entries.iter().map(status).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_silent_addresses_of_a_name_are_tried_while_another_is_connected() {
        let at = |host: &str| format!("{host}/udp/4500/quic-v1").parse::<Multiaddr>().unwrap();
        let peer = PeerId::from_public_key([1; 32]);
        let connection = ConnectionId::new_unchecked(1);
        let own = sinew_link::Identity::generate().keypair().public().to_peer_id();
        let start = Instant::now();

        let mut bootstrap = Bootstrap::new(own);
        bootstrap.add("seeds", at("/dns4/seeds"), start);
        bootstrap.due(start);
        bootstrap.resolved(0, Ok(vec![at("/ip4/10.0.0.1")]), start);
        bootstrap.dialling(0, at("/ip4/10.0.0.1"), connection);
        bootstrap.established(connection, peer);
        assert_eq!(bootstrap.due(start + RECHECK_NAME / 2), []);

        let later = start + RECHECK_NAME;
        assert_eq!(bootstrap.due(later), [Action::Resolve(0, at("/dns4/seeds"))]);
        let dials = bootstrap.resolved(0, Ok(vec![at("/ip4/10.0.0.1"), at("/ip4/10.0.0.2")]), later);
        assert_eq!(dials, [Action::Dial(0, at("/ip4/10.0.0.2"), None)]);
    }
}
