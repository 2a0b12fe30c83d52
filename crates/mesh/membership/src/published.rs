//! This node's published state, indexed by key and by version.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::state::{self, Change, weight};
use crate::wire::{PAGE_ROOM, Page};
use crate::{Key, MembershipConfig, TooMany, Value};

/// Keys and values with the version of their last change. Removed keys stay as tombstones, up to a limit.
#[derive(Debug, Default)]
pub(crate) struct Published {
    entries: HashMap<Key, (u64, Option<Value>)>,
    order: BTreeMap<u64, Key>,
    version: u64,
    /// Tombstones up to this version have been dropped.
    floor: u64,
    interests: usize,
    services: usize,
    /// Their versions.
    tombstones: BTreeSet<u64>,
    bytes: usize,
}

impl Published {
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    /// Keys that have a value.
    pub(crate) const fn len(&self) -> usize {
        self.interests + self.services
    }

    pub(crate) fn tombstones(&self) -> usize {
        self.tombstones.len()
    }

    /// Sets or removes a key. Returns the version from which it has this value.
    pub(crate) fn set(&mut self, key: Key, value: Option<Value>, config: &MembershipConfig) -> Result<u64, TooMany> {
        let before = self.entries.get(&key);
        let had = before.and_then(|(_, value)| value.as_ref());
        // The instances of a service may change while their number stays.
        if had == value.as_ref() && !matches!(value, Some(Value::Service(_))) {
            return Ok(before.map_or(self.version, |(version, _)| *version));
        }
        let change = Change { version: self.version + 1, key, value };
        if let Some(problem) = change.problem() {
            return Err(TooMany::Invalid(problem));
        }
        let Change { version, key, value } = change;
        let count = match key {
            Key::Interest(_) => &mut self.interests,
            Key::Service(_) => &mut self.services,
        };
        let freed = had.map_or(0, |had| weight(&key, Some(had)));
        let taken = value.as_ref().map_or(0, |value| weight(&key, Some(value)));
        if value.is_some() {
            if had.is_none() && *count >= config.max_keys {
                return Err(TooMany::Keys(config.max_keys));
            }
            if self.bytes - freed + taken > config.max_node_bytes {
                return Err(TooMany::Bytes(config.max_node_bytes));
            }
        }
        match (had.is_some(), value.is_some()) {
            (false, true) => *count += 1,
            (true, false) => *count -= 1,
            _ => {}
        }
        self.bytes = self.bytes - freed + taken;
        if value.is_none() {
            self.tombstones.insert(version);
        }
        if let Some((old, _)) = self.entries.insert(key.clone(), (version, value)) {
            self.order.remove(&old);
            self.tombstones.remove(&old);
        }
        self.order.insert(version, key);
        self.version = version;
        self.forget(config.max_tombstones);
        Ok(version)
    }

    /// The digest of the state, if that is small enough to be copied.
    pub(crate) fn digest(&self) -> Option<String> {
        if self.bytes > state::MAX_COPIED {
            return None;
        }

        let entries = self.entries.iter().filter_map(|(key, (_, value))| Some((key, value.as_ref()?)));
        let sorted: BTreeMap<_, _> = entries.collect();
        Some(state::digest(&state::encode(sorted.into_iter())))
    }

    /// Drops the oldest tombstones beyond the limit.
    fn forget(&mut self, most: usize) {
        while self.tombstones.len() > most
            && let Some(version) = self.tombstones.pop_first()
        {
            if let Some(key) = self.order.remove(&version) {
                self.entries.remove(&key);
            }
            self.floor = version;
        }
    }

    fn change(&self, version: u64, key: &Key) -> Option<Change> {
        let (_, value) = self.entries.get(key)?;
        Some(Change { version, key: key.clone(), value: value.clone() })
    }

    /// As many of the last changes as fit into `room` bytes, and the version that they start from.
    pub(crate) fn latest(&self, room: usize) -> (u64, Vec<Change>) {
        let (mut base, mut left, mut changes) = (self.version, room, Vec::new());
        for (version, key) in self.order.iter().rev() {
            let Some(change) = self.change(*version, key) else { break };
            let Some(rest) = left.checked_sub(encoded(&change)) else { break };
            left = rest;
            base = *version - 1;
            changes.push(change);
        }
        // The changes apply to any replica that has the preceding entry, unless a dropped tombstone is newer.
        let before = self.order.range(..=base).next_back().map_or(0, |(version, _)| *version);
        base = before.max(self.floor);
        changes.retain(|change| change.version > base);
        changes.reverse();
        (base, changes)
    }

    /// The next page of changes after version `after`. The requester needs only tombstones newer than `since`: during a
    /// full transfer, older removals do not concern it.
    pub(crate) fn page(&self, epoch: u64, after: u64, since: u64) -> Page {
        let forgotten = after > 0 && since < self.floor && cfg!(not(feature = "planted-bug-1"));
        let reset = forgotten || after > self.version;
        let start = if reset { 0 } else { after };
        let (mut changes, mut room, mut more) = (Vec::new(), PAGE_ROOM, false);
        let mut upto = self.version;
        for (version, key) in self.order.range(start + 1..) {
            let Some(change) = self.change(*version, key) else { continue };
            // A full transfer needs no tombstones on its first page.
            if start == 0 && change.value.is_none() {
                continue;
            }
            let size = encoded(&change);
            if size > room && !changes.is_empty() {
                more = true;
                upto = changes.last().map_or(start, |last: &Change| last.version);
                break;
            }
            room = room.saturating_sub(size);
            changes.push(change);
        }
        Page { epoch, reset, version: self.version, upto, more, changes }
    }
}

/// The approximate encoded size of a change.
fn encoded(change: &Change) -> usize {
    let groups = match &change.value {
        Some(Value::Interest(interest)) => interest.groups.iter().map(|(group, _)| group.len() + 12).sum(),
        _ => 0,
    };
    48 + change.key.name().len() + groups
}
