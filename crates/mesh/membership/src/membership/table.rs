//! The member table and its hash.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use chacha20::ChaCha8Rng;
use sinew_wire::PeerId;

use super::member::{Member, Status};
use crate::hash::{mix, of_peer};
use crate::sample::sample;
use crate::wire::BUCKETS;
use crate::{DownReason, Record};

/// Members that are up, and those that went down and are remembered.
#[derive(Debug)]
pub(super) struct MemberTable {
    members: BTreeMap<PeerId, Member>,
    /// The live members in arbitrary order, for random sampling.
    up: Vec<PeerId>,
    down: BTreeSet<PeerId>,
    /// Hashes of the record versions of this node and all live members.
    buckets: [u64; BUCKETS],
    /// The hash of the buckets.
    summary: u64,
}

impl MemberTable {
    pub(super) fn new() -> Self {
        let summary = (0..BUCKETS as u64).fold(0, |all, index| all ^ mix(index));
        Self { members: BTreeMap::new(), up: Vec::new(), down: BTreeSet::new(), buckets: [0; BUCKETS], summary }
    }

    pub(super) fn get(&self, peer: &PeerId) -> Option<&Member> {
        self.members.get(peer)
    }

    /// Do not change the status or the record through this: use [`Self::up`], [`Self::down`] and [`Self::replace`].
    pub(super) fn get_mut(&mut self, peer: &PeerId) -> Option<&mut Member> {
        self.members.get_mut(peer)
    }

    /// The member, if it is up.
    pub(super) fn get_up(&mut self, peer: &PeerId) -> Option<&mut Member> {
        self.members.get_mut(peer).filter(|member| member.is_up())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Member> {
        self.members.values_mut()
    }

    pub(super) fn iter_up(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| member.is_up())
    }

    pub(super) fn iter_down(&self) -> impl Iterator<Item = &Member> {
        self.down.iter().filter_map(|peer| self.members.get(peer))
    }

    pub(super) fn up_len(&self) -> usize {
        self.up.len()
    }

    pub(super) fn down_len(&self) -> usize {
        self.down.len()
    }

    /// Adds a member that is not up yet.
    pub(super) fn insert(&mut self, record: Arc<Record>, source: PeerId, now: Instant) {
        self.down.insert(record.peer());
        self.members.insert(record.peer(), Member { source, ..Member::new(record, now) });
    }

    /// Replaces a member's record with a newer one.
    pub(super) fn replace(&mut self, record: Arc<Record>, source: PeerId) {
        let Some(member) = self.members.get_mut(&record.peer()) else { return };
        let up = member.is_up();
        let old = std::mem::replace(&mut member.record, record.clone());
        member.source = source;
        if up {
            self.toggle(&old);
            self.toggle(&record);
        }
    }

    pub(super) fn up(&mut self, peer: &PeerId, now: Instant) {
        let Some(member) = self.members.get_mut(peer).filter(|member| !member.is_up()) else { return };
        renew(member, now);
        member.status = Status::Up;
        let record = member.record.clone();
        self.toggle(&record);
        self.up.push(*peer);
        self.down.remove(peer);
    }

    pub(super) fn down(&mut self, peer: &PeerId, reason: DownReason, now: Instant) {
        let Some(member) = self.members.get_mut(peer).filter(|member| member.is_up()) else { return };
        renew(member, now);
        member.status = Status::Down(reason);
        member.away = reason == DownReason::Failed;
        let record = member.record.clone();
        self.toggle(&record);
        self.up.retain(|other| other != peer);
        self.down.insert(*peer);
    }

    /// Forgets a member that is down.
    pub(super) fn remove(&mut self, peer: &PeerId) {
        if self.down.remove(peer) {
            self.members.remove(peer);
        }
    }

    /// Puts a record into the hash, or takes it out.
    pub(super) fn toggle(&mut self, record: &Record) {
        let index = bucket(&record.peer(), BUCKETS);
        let before = self.buckets[index];
        self.buckets[index] ^= hash(record);
        self.summary ^= mix(before ^ index as u64) ^ mix(self.buckets[index] ^ index as u64);
    }

    /// The hash of the whole table.
    pub(super) fn summary(&self) -> u64 {
        self.summary
    }

    /// The hashes folded into `count` buckets, a power of two up to [`BUCKETS`].
    pub(super) fn buckets(&self, count: usize) -> Vec<u64> {
        let mut folded = vec![0; count];
        for (index, bucket) in self.buckets.iter().enumerate() {
            folded[index % count] ^= bucket;
        }
        folded
    }

    /// Samples distinct live members. Prefers those that have contacted this node, because they are already connected.
    /// That way, a realm that starts all at once can gossip without first connecting every pair of nodes.
    pub(super) fn choose(&self, wanted: usize, rng: &mut ChaCha8Rng) -> Vec<PeerId> {
        let (near, far): (Vec<PeerId>, Vec<PeerId>) =
            self.up.iter().partition(|peer| self.members.get(*peer).is_some_and(|member| member.direct));
        let mut chosen = sample(&near, wanted, rng);
        chosen.extend(sample(&far, wanted - chosen.len(), rng));
        chosen
    }
}

/// Resets a member's protocol state when its status changes. Keeps the replica.
fn renew(member: &mut Member, now: Instant) {
    *member = Member {
        met: member.met,
        direct: member.direct,
        source: member.source,
        declined: std::mem::take(&mut member.declined),
        replica: std::mem::take(&mut member.replica),
        #[cfg(feature = "planted-bug-2")]
        confirmed: member.confirmed,
        ..Member::new(member.record.clone(), now)
    };
}

/// The index of a member's bucket, out of `count`.
pub(super) fn bucket(peer: &PeerId, count: usize) -> usize {
    peer.public_key()[0] as usize % count
}

/// A node that forges a collision only misses updates.
fn hash(record: &Record) -> u64 {
    mix(mix(of_peer(&record.peer(), 0) ^ record.info.epoch) ^ record.seq)
}
