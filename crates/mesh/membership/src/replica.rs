//! The local copy of another node's published state.

use std::collections::BTreeMap;

use crate::state::{Change, weight};
use crate::wire::Page;
use crate::{Key, MembershipConfig, Refused, Value};

/// One member's state. All of it came from the member itself, in a signed record or over an authenticated connection.
#[derive(Debug, Default)]
pub(crate) struct Replica {
    entries: BTreeMap<Key, Entry>,
    version: u64,
    interests: usize,
    services: usize,
    bytes: usize,
    /// The unfinished multi-page transfer, if any.
    transfer: Option<Transfer>,
    round: u32,
}

#[derive(Debug)]
struct Entry {
    value: Value,
    /// The number of the last full transfer that included this key.
    round: u32,
}

/// A multi-page transfer. The replica's version advances only after the last page, because a key that changed twice
/// appears only at its later version.
#[derive(Debug, Clone, Copy)]
struct Transfer {
    cursor: PageCursor,
    /// It is a full transfer: keys that it does not include have been removed.
    is_full: bool,
}

/// The position of the next page to request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PageCursor {
    /// The page starts after this version.
    pub(crate) after: u64,
    /// The replica needs the tombstones newer than this version.
    pub(crate) since: u64,
}

/// A change that was applied to a replica.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct KeyUpdate {
    pub(crate) key: Key,
    pub(crate) value: Option<Value>,
    pub(crate) version: u64,
}

impl Replica {
    /// The replica is complete up to this version.
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    /// The position of the next page to request.
    pub(crate) const fn next(&self) -> PageCursor {
        match self.transfer {
            Some(transfer) => transfer.cursor,
            None => PageCursor { after: self.version, since: self.version },
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Key, &Value)> {
        self.entries.iter().map(|(key, entry)| (key, &entry.value))
    }

    /// Applies validated changes from `base` to `version`, unless that would leave a gap. The replica may grow by at
    /// most `spare` bytes.
    pub(crate) fn apply(
        &mut self,
        base: u64,
        version: u64,
        changes: &[Change],
        config: &MembershipConfig,
        spare: usize,
        updates: &mut Vec<KeyUpdate>,
    ) -> Result<(), Refused> {
        let is_full = self.transfer.is_some_and(|transfer| transfer.is_full);
        if is_full || base > self.version || version <= self.version {
            return Ok(());
        }
        let news: Vec<Change> = changes.iter().filter(|change| change.version > self.version).cloned().collect();
        self.apply_changes(news, config, spare, updates)?;
        self.version = version;
        self.transfer = None;
        Ok(())
    }

    /// Applies a validated page that was requested at `cursor`. Returns whether more pages are needed.
    pub(crate) fn apply_page(
        &mut self,
        cursor: PageCursor,
        page: Page,
        config: &MembershipConfig,
        spare: usize,
        updates: &mut Vec<KeyUpdate>,
    ) -> Result<bool, Refused> {
        if cursor != self.next() {
            // The replica has advanced since the request. Continue from its new position.
            return Ok(page.more || self.next().after < page.upto);
        }
        let begins = page.reset || cursor.after == 0;
        let before = if begins { None } else { self.transfer };
        if begins {
            self.round = self.round.wrapping_add(1);
            self.transfer = None;
        }
        let is_full = begins || before.is_some_and(|transfer| transfer.is_full);
        let since = match before {
            Some(transfer) if transfer.is_full => transfer.cursor.since,
            _ if is_full => page.version,
            _ => page.upto,
        };
        if page.more || begins {
            // Set even for a single page, because the transfer stays incomplete if it exceeds the memory limit.
            let after = if page.more { page.upto } else { 0 };
            self.transfer = Some(Transfer { cursor: PageCursor { after, since }, is_full });
        }
        self.apply_changes(page.changes, config, spare, updates)?;
        if !page.more {
            if is_full {
                self.drop_stale(page.upto, updates);
            }
            self.transfer = None;
            self.version = self.version.max(page.upto);
        }
        Ok(page.more)
    }

    /// Removes the keys that the current full transfer has not included.
    fn drop_stale(&mut self, version: u64, updates: &mut Vec<KeyUpdate>) {
        let round = self.round;
        let stale: Vec<Key> =
            self.entries.iter().filter(|(_, entry)| entry.round != round).map(|(key, _)| key.clone()).collect();
        for key in stale {
            self.remove(&key);
            updates.push(KeyUpdate { key, value: None, version });
        }
    }

    fn apply_changes(
        &mut self,
        changes: Vec<Change>,
        config: &MembershipConfig,
        spare: usize,
        updates: &mut Vec<KeyUpdate>,
    ) -> Result<(), Refused> {
        let ceiling = self.bytes.saturating_add(spare).min(config.max_node_bytes);
        for Change { version, key, value } in changes {
            let Some(value) = value else {
                if self.remove(&key) {
                    updates.push(KeyUpdate { key, value: None, version });
                }
                continue;
            };
            if !self.has_room(&key, &value, config, ceiling) {
                // Make room by dropping the keys not transferred yet. Later pages restore those that still exist.
                if self.transfer.is_some_and(|transfer| transfer.is_full) {
                    self.drop_stale(version, updates);
                }
                if !self.has_room(&key, &value, config, ceiling) {
                    return Err(Refused::TooMuchState(ceiling));
                }
            }
            let has_other_instances = matches!(key, Key::Service(_)) && version > self.version;
            if self.insert(key.clone(), value.clone()) || has_other_instances {
                updates.push(KeyUpdate { key, value: Some(value), version });
            }
        }
        Ok(())
    }

    fn has_room(&self, key: &Key, value: &Value, config: &MembershipConfig, ceiling: usize) -> bool {
        let entry = self.entries.get(key);
        let freed = entry.map_or(0, |entry| weight(key, Some(&entry.value)));
        let count = match key {
            Key::Interest(_) => self.interests,
            Key::Service(_) => self.services,
        };
        (entry.is_some() || count < config.max_keys) && self.bytes - freed + weight(key, Some(value)) <= ceiling
    }

    fn count(&mut self, key: &Key) -> &mut usize {
        match key {
            Key::Interest(_) => &mut self.interests,
            Key::Service(_) => &mut self.services,
        }
    }

    /// Returns whether the value changed.
    fn insert(&mut self, key: Key, value: Value) -> bool {
        let round = self.round;
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.round = round;
            if entry.value == value {
                return false;
            }
            self.bytes = self.bytes - weight(&key, Some(&entry.value)) + weight(&key, Some(&value));
            entry.value = value;
            return true;
        }
        self.bytes += weight(&key, Some(&value));
        *self.count(&key) += 1;
        self.entries.insert(key, Entry { value, round });
        true
    }

    /// Returns whether the key existed.
    fn remove(&mut self, key: &Key) -> bool {
        let Some(entry) = self.entries.remove(key) else { return false };
        self.bytes -= weight(key, Some(&entry.value));
        *self.count(key) -= 1;
        true
    }
}
