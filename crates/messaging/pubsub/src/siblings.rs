//! Finds heirs for the messages of a member that leaves a large queue group, in constant time.
//!
//! The route of a topic knows the best heir. But each member that leaves makes the route stale, and both building it and
//! choosing from it take time in proportion to the group. A *sibling*, which is a local member with the same group and
//! pattern, matches the same topics, so it needs no route.

use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_topic::Pattern;

use crate::subscription::Subscription;

/// With up to this many siblings, the route is cheap enough.
const FEW: usize = 64;

/// How many siblings are looked at for one share.
const SAMPLE: usize = 8;

/// 2^64 divided by the golden ratio. Its multiples are spread evenly, so a sample is not from a single client.
const STRIDE: u64 = 0x9e37_79b9_7f4a_7c15;

/// The local members of queue groups, by group and pattern.
#[derive(Debug, Default)]
pub(crate) struct Siblings(Mutex<HashMap<(Arc<str>, Pattern), Members>>);

#[derive(Debug, Default)]
struct Members {
    all: Vec<Arc<Subscription>>,
    /// The index in `all` for the key of each member.
    places: HashMap<u64, usize>,
    turn: u64,
}

impl Siblings {
    pub(crate) fn add(&self, member: &Arc<Subscription>) {
        let Some(key) = key_of(member) else { return };
        let mut groups = self.0.lock();
        let members = groups.entry(key).or_default();
        members.places.insert(member.key, members.all.len());
        members.all.push(Arc::clone(member));
    }

    pub(crate) fn remove(&self, member: &Subscription) {
        let Some(key) = key_of(member) else { return };
        let mut groups = self.0.lock();
        let Some(Members { all, places, .. }) = groups.get_mut(&key) else { return };
        let Some(place) = places.remove(&member.key) else { return };

        all.swap_remove(place);
        places.extend(all.get(place).map(|moved| (moved.key, place)));
        if all.is_empty() {
            groups.remove(&key);
        } else if all.len() < all.capacity() / 4 {
            all.shrink_to_fit();
            places.shrink_to_fit();
        }
    }

    /// Some siblings of `member` that may receive `topic`, the least loaded first. Empty if the group is small.
    pub(crate) fn sample(&self, member: &Subscription, topic: &str) -> Vec<Arc<Subscription>> {
        // Only the route knows who may read an inbox.
        let Some(key) = key_of(member).filter(|_| !sinew_topic::is_inbox(topic)) else { return Vec::new() };
        let mut sample = self.0.lock().get_mut(&key).map(Members::sample).unwrap_or_default();
        sample.retain(|sibling| sibling.key != member.key && sibling.may_receive(topic));

        // A load may change during the sort.
        sample.sort_by_cached_key(|sibling| sibling.load());
        sample
    }
}

impl Members {
    fn sample(&mut self) -> Vec<Arc<Subscription>> {
        if self.all.len() <= FEW {
            return Vec::new();
        }

        let next = || {
            self.turn = self.turn.wrapping_add(STRIDE);
            let place = (u128::from(self.turn) * self.all.len() as u128) >> u64::BITS;
            Arc::clone(&self.all[place as usize])
        };
        std::iter::repeat_with(next).take(SAMPLE).collect()
    }
}

fn key_of(member: &Subscription) -> Option<(Arc<str>, Pattern)> {
    Some((Arc::clone(member.group()?), member.pattern().clone()))
}
