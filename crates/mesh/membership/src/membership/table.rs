//! The member table and its hash.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use chacha20::ChaCha8Rng;
use rand_core::Rng;
use sinew_wire::PeerId;

use super::member::{Member, Status};
use crate::wire::BUCKETS;
use crate::{DownReason, Record};

/// Members that are up, and those that went down and are remembered.
#[derive(Debug)]
pub(super) struct MemberTable {
    members: BTreeMap<PeerId, Member>,
    /// The live members in arbitrary order, for random sampling.
    up: Vec<PeerId>,
    /// Hashes of the record versions of this node and all live members.
    buckets: [u64; BUCKETS],
}

impl MemberTable {
    pub(super) fn new() -> Self {
        Self { members: BTreeMap::new(), up: Vec::new(), buckets: [0; BUCKETS] }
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

    pub(super) fn up_len(&self) -> usize {
        self.up.len()
    }

    pub(super) fn down_len(&self) -> usize {
        self.members.len() - self.up.len()
    }

    /// Adds a member that is not up yet.
    pub(super) fn insert(&mut self, record: Arc<Record>, now: Instant) {
        self.members.insert(record.peer(), Member::new(record, now));
    }

    /// Replaces a member's record with a newer one.
    pub(super) fn replace(&mut self, record: Arc<Record>, now: Instant) {
        let Some(member) = self.members.get_mut(&record.peer()) else { return };
        let up = member.is_up();
        let old = std::mem::replace(&mut member.record, record.clone());
        member.heard = now;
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
    }

    pub(super) fn down(&mut self, peer: &PeerId, reason: DownReason, now: Instant) {
        let Some(member) = self.members.get_mut(peer).filter(|member| member.is_up()) else { return };
        renew(member, now);
        member.status = Status::Down(reason);
        member.away = reason == DownReason::Failed;
        let record = member.record.clone();
        self.toggle(&record);
        self.up.retain(|other| other != peer);
    }

    /// Forgets a member that is down.
    pub(super) fn remove(&mut self, peer: &PeerId) {
        if self.members.get(peer).is_some_and(|member| !member.is_up()) {
            self.members.remove(peer);
        }
    }

    /// Puts a record into the hash, or takes it out.
    pub(super) fn toggle(&mut self, record: &Record) {
        self.buckets[bucket(&record.peer(), BUCKETS)] ^= hash(record);
    }

    /// The hash of the whole table.
    pub(super) fn summary(&self) -> u64 {
        self.buckets.iter().enumerate().fold(0, |all, (index, bucket)| all ^ mix(bucket ^ index as u64))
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
        replica: std::mem::take(&mut member.replica),
        #[cfg(feature = "planted-bug-2")]
        confirmed: member.confirmed,
        ..Member::new(member.record.clone(), now)
    };
}

/// A random sample without replacement.
pub(super) fn sample(from: &[PeerId], wanted: usize, rng: &mut ChaCha8Rng) -> Vec<PeerId> {
    // Floyd's algorithm, which needs only `wanted` draws.
    let wanted = wanted.min(from.len());
    let mut chosen: Vec<usize> = Vec::with_capacity(wanted);
    for top in from.len() - wanted..from.len() {
        let drawn = usize::try_from(rng.next_u64() % (top as u64 + 1)).unwrap_or(top);
        chosen.push(if chosen.contains(&drawn) { top } else { drawn });
    }
    chosen.into_iter().filter_map(|index| from.get(index).copied()).collect()
}

/// The index of a member's bucket, out of `count`.
pub(super) fn bucket(peer: &PeerId, count: usize) -> usize {
    peer.public_key()[0] as usize % count
}

fn hash(record: &Record) -> u64 {
    let (words, _) = record.info.peer.public_key().as_chunks::<8>();
    let all = words.iter().fold(0, |all, word| mix(all ^ u64::from_le_bytes(*word)));
    mix(mix(all ^ record.info.epoch) ^ record.seq)
}

/// The finalizer of splitmix64. It is not collision-resistant, but a node that forges a collision only misses updates.
const fn mix(word: u64) -> u64 {
    let word = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}
