//! Keeps the tables of the most recently used services. A table that is in use is never evicted, because it would miss
//! the gossip.

use std::cmp::Reverse;
use std::time::Instant;

use hashbrown::HashMap;
use sinew_connection::clock;
use sinew_wire::PeerId;

use crate::find::table::Table;

/// The estimated memory of all tables.
const MAX_BYTES: usize = 64 << 20;

/// An eviction scans all tables, so it leaves one part in so many free, and runs again when that much has been added.
const PARTS: usize = 8;

pub(crate) struct Cache {
    tables: HashMap<String, Table>,
    max_names: usize,
    added_names: usize,
    added_bytes: usize,
}

impl Cache {
    pub(crate) fn new(max_names: usize) -> Self {
        Self { tables: HashMap::new(), max_names, added_names: 0, added_bytes: 0 }
    }

    pub(crate) fn len(&self) -> usize {
        self.tables.len()
    }

    pub(crate) fn get(&mut self, name: &str) -> Option<&mut Table> {
        self.tables.get_mut(name)
    }

    /// The table for a reader.
    pub(crate) fn open(&mut self, name: &str, create: impl FnOnce() -> Table) -> &mut Table {
        if self.added_names >= (self.max_names / PARTS).max(1) || self.added_bytes >= MAX_BYTES / PARTS {
            self.evict();
        }

        let table = self.tables.entry_ref(name).or_insert_with(|| {
            self.added_names += 1;
            create()
        });
        table.used = clock::now();
        table
    }

    /// Records that a table has grown.
    pub(crate) const fn charge(&mut self, bytes: usize) {
        self.added_bytes += bytes;
    }

    pub(crate) fn outdate(&mut self, at: Instant) {
        self.tables.values_mut().for_each(|table| table.outdate(at));
    }

    pub(crate) fn remove_node(&mut self, node: &PeerId) {
        self.tables.retain(|_, table| {
            if table.rows.remove(node).is_none() {
                return true;
            }

            table.changed();
            !table.rows.is_empty() || table.is_in_use()
        });
    }

    fn evict(&mut self) {
        let mut sizes: Vec<_> = self.tables.values().map(|table| (Reverse(table.used), table.bytes())).collect();
        sizes.sort_unstable();

        let mut names = 0;
        let mut bytes = 0;
        let first_excess = sizes.into_iter().find(|(_, size)| {
            names += 1;
            bytes += size;
            names > self.max_names - self.max_names / PARTS || bytes > MAX_BYTES - MAX_BYTES / PARTS
        });
        if let Some((Reverse(used), _)) = first_excess {
            self.tables.retain(|_, table| table.used > used || table.is_in_use());
        }

        self.added_names = 0;
        self.added_bytes = 0;
    }
}
