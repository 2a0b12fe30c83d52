//! The set of replicas, and the steps that bring it to what the operator asked for.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sinew_stream::{CODES_FORMAT, ORDER_FORMAT, UNBOUNDED_FORMAT};
use sinew_wire::PeerId;

use crate::error::{LogError, Result};

/// The newest format of messages and log entries that this release knows.
pub(crate) const FORMAT: u8 = ORDER_FORMAT;

/// The oldest format in which a leader of this release takes requests. It switches an older log to this format first,
/// which the last release knows too. Only `sinew store upgrade` switches to a later one.
pub(crate) const SERVED_FORMAT: u8 = CODES_FORMAT;

/// The most nodes with a replica.
pub(crate) const MAX_REPLICAS: usize = 16;

/// The replicas that a log takes without being asked.
pub(crate) const DEFAULT_REPLICAS: u8 = 3;

/// A node that should have a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Placement {
    pub(crate) node: PeerId,
    pub(crate) name: String,
    pub(crate) read_only: bool,
    /// This node's placement ends once the new replica has caught up.
    pub(crate) replaces: Option<PeerId>,
    /// The node, and its name, whose place this one has got as a newcomer. Until the new replica has caught up, that
    /// node can take its place back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) predecessor: Option<(PeerId, String)>,
}

impl Placement {
    pub(crate) const fn new(node: PeerId, name: String) -> Self {
        Self { node, name, read_only: false, replaces: None, predecessor: None }
    }

    /// The node whose return would end this placement.
    pub(crate) fn stands_in_for(&self) -> Option<PeerId> {
        self.replaces.filter(|_| self.predecessor.is_some())
    }
}

/// One copy of the log. A node that loses data gets a new id, because Raft relies on what the old one promised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replica {
    pub(crate) id: u64,
    pub(crate) node: PeerId,
}

/// The contents of a membership entry. Each entry holds the complete value, and takes effect when it is applied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Members {
    /// The leader adds placements up to this number.
    pub(crate) wanted: u8,
    /// Nobody has chosen `wanted`. It rises to [`DEFAULT_REPLICAS`], and only suitable nodes are added. A log that
    /// was created before 0.1.3 lacks it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) automatic: bool,
    pub(crate) placements: Vec<Placement>,
    /// Oldest first.
    pub(crate) replicas: Vec<Replica>,
    pub(crate) voters: BTreeSet<u64>,
    /// The previous voters during joint consensus, otherwise empty.
    pub(crate) outgoing: BTreeSet<u64>,
    /// The format of the batches after this entry, which every replica must know. 0 until the log's first switch.
    #[serde(default)]
    pub(crate) format: u8,
}

/// How many of these replicas vote. An even number would tolerate no more failures than one less.
const fn voters_among(replicas: usize) -> usize {
    match replicas {
        0..=2 => 1,
        3 | 4 => 3,
        _ => 5,
    }
}

impl Members {
    pub(crate) fn single(id: u64, placement: Placement) -> Self {
        let replicas = vec![Replica { id, node: placement.node }];
        Self { wanted: 1, placements: vec![placement], replicas, voters: [id].into(), ..Self::default() }
    }

    /// Whether the log has left the format of the releases that kept the whole state in memory.
    pub(crate) const fn has_switched(&self) -> bool {
        self.format >= UNBOUNDED_FORMAT
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self> {
        let members: Self = serde_json::from_slice(bytes)
            .map_err(|error| LogError::Refused(format!("invalid membership entry: {error}")))?;
        members.check_format().map(|()| members)
    }

    pub(crate) fn check_format(&self) -> Result<()> {
        match self.format {
            ..=FORMAT => Ok(()),
            format => Err(LogError::Refused(format!("the log has format {format}, which needs a later release"))),
        }
    }

    pub(crate) fn node_of(&self, id: u64) -> Option<PeerId> {
        self.replicas.iter().find(|replica| replica.id == id).map(|replica| replica.node)
    }

    pub(crate) fn newest_on(&self, node: PeerId) -> Option<u64> {
        self.replicas.iter().rfind(|replica| replica.node == node).map(|replica| replica.id)
    }

    pub(crate) fn placement(&self, node: PeerId) -> Option<&Placement> {
        self.placements.iter().find(|placement| placement.node == node)
    }

    pub(crate) fn includes(&self, node: PeerId) -> bool {
        self.placement(node).is_some() || self.newest_on(node).is_some()
    }

    pub(crate) fn votes(&self, id: u64) -> bool {
        self.voters.contains(&id) || self.outgoing.contains(&id)
    }

    pub(crate) fn has_several_voters(&self) -> bool {
        self.voters.len() > 1
    }

    /// Whether a majority still counts a replica that is to lose its vote.
    pub(crate) fn is_moving_votes(&self) -> bool {
        let is_placed = |id: &u64| self.node_of(*id).is_some_and(|node| self.placement(node).is_some());
        !self.outgoing.is_empty() || !self.voters.iter().all(is_placed)
    }

    /// Whether the replica is taking over from another one.
    pub(crate) fn is_taking_over(&self, id: u64) -> bool {
        let placement = self.node_of(id).and_then(|node| self.placement(node));
        placement.is_some_and(|it| it.replaces.is_some()) || (!self.votes(id) && self.is_moving_votes())
    }

    /// Adds the replica that a node has started, without a vote.
    pub(crate) fn admit(&mut self, replica: Replica) {
        if replica.id != 0 && self.placement(replica.node).is_some() && self.node_of(replica.id).is_none() {
            self.replicas.push(replica);
        }
    }

    /// The placements whose replicas may vote.
    pub(crate) fn eligible(&self) -> impl Iterator<Item = &Placement> {
        self.placements.iter().filter(|placement| !placement.read_only && placement.replaces.is_none())
    }

    /// How many placements the leader should add. Read-only ones do not count.
    pub(crate) fn missing(&self) -> usize {
        usize::from(self.wanted)
            .saturating_sub(self.eligible().count())
            .min(MAX_REPLICAS.saturating_sub(self.placements.len()))
    }

    /// How many placements the log would add without being asked. It adds all or none, because two tolerate no failure.
    pub(crate) fn growth(&self) -> usize {
        let lacking = usize::from(DEFAULT_REPLICAS).saturating_sub(self.eligible().count());
        if self.automatic && self.wanted < DEFAULT_REPLICAS { lacking } else { 0 }
    }

    /// Whether the replicas match the placements.
    pub(crate) fn is_complete(&self) -> bool {
        self.placements.iter().all(|placement| self.newest_on(placement.node).is_some())
            && self.next_step(0, &|_| true).is_none()
    }

    /// The next change to make. `ready` says whether a replica is up and has caught up.
    pub(crate) fn next_step(&self, leader: u64, ready: &dyn Fn(u64) -> bool) -> Option<Self> {
        let mut next = self.clone();
        let has_arrived = |new: &Placement| new.replaces.is_some() && self.newest_on(new.node).is_some_and(ready);
        if !self.outgoing.is_empty() {
            next.outgoing.clear();
        } else if let Some(position) = self.placements.iter().position(has_arrived) {
            let old = next.placements[position].replaces.take();
            // At the front, it gets the vote before any read replica does.
            next.placements[..=position].rotate_right(1);
            next.placements.retain(|placement| Some(placement.node) != old);
        } else if let Some(voters) = self.choose_voters(leader, ready).filter(|voters| *voters != self.voters) {
            next.outgoing = std::mem::replace(&mut next.voters, voters);
        } else {
            let is_placed = |node, id| self.placement(node).is_some() && self.newest_on(node) == Some(id);
            next.replicas.retain(|&Replica { id, node }| id == leader || self.votes(id) || is_placed(node, id));
        }
        (next != *self).then_some(next)
    }

    /// `None` while a change would lose fault tolerance needlessly, or the new voters would have no majority.
    fn choose_voters(&self, leader: u64, ready: &dyn Fn(u64) -> bool) -> Option<BTreeSet<u64>> {
        let candidate = |placement: &Placement| {
            let voter = self.voters.iter().copied().find(|id| self.node_of(*id) == Some(placement.node));
            let id = self.newest_on(placement.node).filter(|id| ready(*id)).or(voter)?;
            Some(((voter.is_none(), id != leader, !ready(id)), id))
        };
        let mut candidates: Vec<_> = self.eligible().filter_map(candidate).collect();
        candidates.sort_by_key(|(rank, _)| *rank);
        let voters: BTreeSet<u64> = candidates.iter().take(voters_among(candidates.len())).map(|(_, id)| *id).collect();
        let enough = voters.len() >= self.voters.len().min(voters_among(self.eligible().count()));
        (enough && voters.iter().filter(|id| ready(**id)).count() > voters.len() / 2).then_some(voters)
    }
}

#[test]
fn a_stored_placement_is_read_with_and_without_a_predecessor() {
    let old = [2; 32];
    let read = |more: &str| {
        let text = format!(r#"{{"node":{:?},"name":"d","read_only":false,"replaces":{old:?}{more}}}"#, [1; 32]);
        serde_json::from_str::<Placement>(&text).unwrap().stands_in_for()
    };

    assert_eq!(read(""), None);
    assert_eq!(read(&format!(r#","predecessor":[{old:?},"a"]"#)), Some(PeerId::from_public_key(old)));
}
