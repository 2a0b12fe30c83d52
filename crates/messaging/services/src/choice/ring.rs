use std::cmp::Reverse;

use sinew_wire::PeerId;

use crate::choice::rng::mix;

/// Ring positions per key. With 21, keys spread almost evenly over the instances.
const PROBES: u64 = 21;

/// An instance's position among the sticky keys. Instances at one position get the same keys, in every procedure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyPosition {
    point: u64,
    /// Of several instances at one point, the first that is available gets the keys.
    rank: (Reverse<u64>, u64),
}

impl KeyPosition {
    /// The position of an instance by its node and that node's number for it, as release 0.2.0 computes it.
    pub fn of_instance(node: &PeerId, number: u64) -> Self {
        Self { point: point(node, number), rank: (Reverse(0), number) }
    }

    /// The position of the instance `number` by its client's id and instance number, which are the same for all the
    /// client's procedures and connections. A client that has reconnected may still be listed at its former node, so
    /// the highest `version` of its announcements comes first.
    pub fn of_program((client, instance): (&PeerId, u64), version: u64, number: u64) -> Self {
        Self { point: point(client, instance), rank: (Reverse(version), number) }
    }
}

/// Maps keys to instances so that few keys move when an instance joins or leaves. Each instance has one position and
/// each key several, and the closest pair wins (Appleton and O'Reilly, "Multi-probe consistent hashing"). All nodes
/// compute the same mapping.
#[derive(Debug, Default)]
pub(crate) struct Ring {
    points: Vec<(KeyPosition, u32)>,
}

impl Ring {
    /// The ring of the instances with these positions and slots.
    pub(crate) fn new(mut points: Vec<(KeyPosition, u32)>) -> Self {
        points.sort_unstable();
        Self { points }
    }

    /// The instance for a key's [`hash`], among those for which `takes` returns `Some`.
    pub(crate) fn find<T>(&self, key: u64, takes: impl Fn(u32) -> Option<T>) -> Option<T> {
        let points = (0..PROBES).map(|n| mix(key.wrapping_add(mix(n))));
        let near = points.filter_map(|point| {
            let rest = self.after(point);
            let at = rest.first()?.0.point;
            let taken = rest.iter().take_while(|(other, _)| other.point == at).find_map(|(_, slot)| takes(*slot))?;
            Some((at.wrapping_sub(point), taken))
        });
        let nearest = near.min_by_key(|(distance, _)| *distance).map(|(_, taken)| taken);
        nearest.or_else(|| self.scan_from(key, takes))
    }

    /// The instances from the first one at or after `point`, wrapping around.
    fn after(&self, point: u64) -> &[(KeyPosition, u32)] {
        let (before, after) = self.points.split_at(self.points.partition_point(|(at, _)| at.point < point));
        if after.is_empty() { before } else { after }
    }

    /// The fallback when every probe hit an unavailable instance: a linear search for the next available one.
    fn scan_from<T>(&self, key: u64, takes: impl Fn(u32) -> Option<T>) -> Option<T> {
        let start = self.points.partition_point(|(at, _)| at.point < key);
        let (before, after) = self.points.split_at(start);
        after.iter().chain(before).find_map(|(_, slot)| takes(*slot))
    }
}

fn point(id: &PeerId, number: u64) -> u64 {
    mix(hash(id.public_key()) ^ mix(number))
}

/// FNV-1a with a final mix. A caller can choose colliding keys, but that only affects its own calls.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    mix(sinew_wire::stable_hash(&[bytes]))
}
