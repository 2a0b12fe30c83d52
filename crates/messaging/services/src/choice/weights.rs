//! Shares calls among instances whose weights differ.

use crate::choice::InstanceId;
use crate::choice::pool::Pool;
use crate::choice::ring::{Ring, hash};
use crate::choice::rng::mix;
use crate::choice::stats::List;

/// How often a key may be turned down by a light instance, before it goes to the heaviest that it has met.
const KEY_ROUNDS: u64 = 64;

/// The slots and weights of the instances in these lists.
pub(crate) fn listed(
    pool: &Pool,
    lists: [List; 2],
    exclude: &[InstanceId],
) -> impl Iterator<Item = (u32, u16)> + Clone {
    let slots = pool.list(lists[0]).iter().chain(pool.list(lists[1]));
    slots.filter_map(move |slot| {
        let candidate = &pool.get(*slot)?.candidate;
        (!exclude.contains(&candidate.id)).then_some((*slot, candidate.weight))
    })
}

/// The instance that `point` falls on, if all numbers are shared out by weight.
pub(crate) fn at(mut instances: impl Iterator<Item = (u32, u16)> + Clone, point: u64) -> Option<(u32, u16)> {
    let total: u64 = instances.clone().map(|(_, weight)| u64::from(weight)).sum();
    let mut left = ((u128::from(point) * u128::from(total)) >> 64) as u64;
    instances.find(|(_, weight)| left.checked_sub((*weight).into()).inspect(|rest| left = *rest).is_none())
}

/// Like [`Ring::find`], where `takes` also returns the instance's weight. An instance keeps a part of its keys that is
/// proportional to its weight, and the other keys try another place. So the heaviest instances keep all their keys, and a
/// change of a weight moves no more keys than it must.
pub(crate) fn find_key<T>(ring: &Ring, key: u64, heaviest: u16, takes: impl Fn(u32) -> Option<(T, u16)>) -> Option<T> {
    let mut place = key;
    let mut best: Option<(T, u16)> = None;
    for _ in 0..KEY_ROUNDS {
        let (taken, weight) = ring.find(place, &takes)?;
        place = hash(&place.to_le_bytes());
        if mix(place) % u64::from(heaviest.max(1)) < u64::from(weight) {
            return Some(taken);
        }
        if best.as_ref().is_none_or(|(_, most)| weight > *most) {
            best = Some((taken, weight));
        }
    }
    best.map(|(taken, _)| taken)
}
