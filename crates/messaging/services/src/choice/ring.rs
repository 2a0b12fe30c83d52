use crate::choice::InstanceId;
use crate::choice::rng::mix;

/// Ring positions per key. With 21, keys spread almost evenly over the instances.
const PROBES: u64 = 21;

/// Maps keys to instances so that few keys move when an instance joins or leaves. Each instance has one position and
/// each key several, and the closest pair wins (Appleton and O'Reilly, "Multi-probe consistent hashing"). All nodes
/// compute the same mapping.
#[derive(Debug, Default)]
pub(crate) struct Ring {
    points: Vec<(u64, u32)>,
}

impl Ring {
    /// Adds instances. Sorts the ring once per call.
    pub(crate) fn insert<'a>(&mut self, added: impl Iterator<Item = (&'a InstanceId, u32)>) {
        let before = self.points.len();
        self.points.extend(added.map(|(id, slot)| (point(id), slot)));
        if self.points.len() > before {
            self.points.sort_unstable();
        }
    }

    pub(crate) fn retain(&mut self, mut stays: impl FnMut(u32) -> bool) {
        self.points.retain(|(_, slot)| stays(*slot));
    }

    /// The instance for a key's [`hash`], among those for which `takes` returns `Some`.
    pub(crate) fn find<T>(&self, key: u64, takes: impl Fn(u32) -> Option<T>) -> Option<T> {
        let points = (0..PROBES).map(|n| mix(key.wrapping_add(mix(n))));
        let near = points.filter_map(|point| {
            let (at, slot) = self.after(point)?;
            Some((at.wrapping_sub(point), takes(slot)?))
        });
        let nearest = near.min_by_key(|(distance, _)| *distance).map(|(_, taken)| taken);
        nearest.or_else(|| self.scan_from(key, takes))
    }

    /// The first instance at or after `point`, wrapping around.
    fn after(&self, point: u64) -> Option<(u64, u32)> {
        let next = self.points.partition_point(|(at, _)| *at < point);
        self.points.get(next).or_else(|| self.points.first()).copied()
    }

    /// The fallback when every probe hit an unavailable instance: a linear search for the next available one.
    fn scan_from<T>(&self, key: u64, takes: impl Fn(u32) -> Option<T>) -> Option<T> {
        let start = self.points.partition_point(|(at, _)| *at < key);
        let (before, after) = self.points.split_at(start);
        after.iter().chain(before).find_map(|(_, slot)| takes(*slot))
    }
}

fn point(id: &InstanceId) -> u64 {
    mix(hash(id.node.public_key()) ^ mix(id.id))
}

/// FNV-1a with a final mix. A caller can choose colliding keys, but that only affects its own calls.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    mix(sinew_wire::stable_hash(&[bytes]))
}
