//! Reads and changes the layers as one ordered map.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::RwLock;

use super::block::Entry;
use super::cache::Cache;
use super::changes::Changes;
use super::cursor::{Cursor, Layer, Merged};
use super::file::{Common, Table, TableInfo, stored_bytes};
use super::filter;
use super::tier::{self, Tier};
use crate::directory::Directory;
use crate::error::Result;
use crate::header::Label;

/// An ordered map of byte strings. A key or a value has a few kilobytes at most.
#[derive(Debug, Default)]
pub struct Tables {
    pub(super) layers: RwLock<Layers>,
    pub(super) common: Arc<Common>,
}

#[derive(Debug, Default)]
pub(super) struct Layers {
    active: Changes,
    /// Waiting to be written, oldest first.
    pub(super) frozen: VecDeque<Arc<Changes>>,
    /// Oldest first.
    pub(super) tiers: Vec<Tier>,
}

impl Layers {
    /// Newest first.
    fn in_memory(&self) -> impl Iterator<Item = &Changes> {
        [&self.active].into_iter().chain(self.frozen.iter().rev().map(Arc::as_ref))
    }
}

/// What the tables take.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TableSizes {
    /// The memory of the changes that are not in a file yet.
    pub unwritten_bytes: u64,
    /// The memory of the cache.
    pub cached_bytes: u64,
    /// The number of tables on disk.
    pub files: u64,
    /// Their size, with both copies.
    pub stored_bytes: u64,
    /// The groups of tables that a read has to look at.
    pub tiers: u64,
    /// The damaged parts that were restored from their other copy.
    pub repairs: u64,
}

impl Tables {
    pub(crate) fn open(directory: &Directory, label: Label, infos: &[TableInfo]) -> Result<Self> {
        let common = Arc::new(Common { cache: Cache::new(directory.cache_bytes), ..Common::default() });
        let tables = Self { layers: RwLock::default(), common };
        let open = |info: &TableInfo| Table::open_and_repair(directory, label, *info, &tables.common).map(Arc::new);
        tables.layers.write().tiers = Tier::split(&infos.iter().map(open).collect::<Result<Vec<_>>>()?);
        Ok(tables)
    }

    /// The contents of the files alone. Later changes and merges do not affect the result.
    #[must_use]
    pub fn written(&self) -> Self {
        let layers = Layers { tiers: self.tiers(), ..Layers::default() };
        Self { layers: RwLock::new(layers), common: Arc::clone(&self.common) }
    }

    pub(crate) fn files(&self) -> Vec<Arc<Table>> {
        tier::tables(&self.layers.read().tiers).cloned().collect()
    }

    pub(super) fn tiers(&self) -> Vec<Tier> {
        self.layers.read().tiers.clone()
    }

    /// Its files, as a state file lists them.
    pub fn infos(&self) -> Vec<TableInfo> {
        tier::tables(&self.layers.read().tiers).map(|table| table.info).collect()
    }

    /// Adds a key that is absent.
    pub fn insert(&self, key: &[u8], value: &[u8]) {
        self.layers.write().active.set(key, Some(value), true);
    }

    /// Sets a key that may be present.
    pub fn replace(&self, key: &[u8], value: &[u8]) {
        self.layers.write().active.set(key, Some(value), false);
    }

    /// Removes a key.
    pub fn remove(&self, key: &[u8]) {
        self.layers.write().active.set(key, None, false);
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let (layers, value) = (self.layers.read(), |(_, value): Entry<'_>| value.map(<[u8]>::to_vec));
        if let Some(entry) = layers.in_memory().find_map(|changes| changes.get(key)) {
            return Ok(value(entry));
        }
        let hash = filter::hash(key);
        for tier in layers.tiers.iter().rev() {
            if let Some((block, position)) = tier.find(key, hash)? {
                return Ok(value(block.entry(position)));
            }
        }
        Ok(None)
    }

    /// Visits the entries from `from` up to but not including `to`, while `visit` returns true. `visit` must not use
    /// these tables.
    pub fn scan(&self, from: &[u8], to: &[u8], visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<()> {
        if from >= to {
            return Ok(());
        }
        let (layers, mut sources) = (self.layers.read(), Vec::new());
        for mut rest in layers.in_memory().map(|changes| changes.starting_at(from)) {
            sources.push(Layer::Memory(rest.next(), rest));
        }
        for tier in layers.tiers.iter().rev() {
            sources.push(Layer::File(Cursor::new(tier.clone(), from)?));
        }
        let mut merged = Merged::new(sources);
        while merged.entry().is_some_and(|(key, value)| key < to && value.is_none_or(|value| visit(key, value))) {
            merged.advance()?;
        }
        Ok(())
    }

    /// The last entry that [`Tables::scan`] would visit.
    pub fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
        let (layers, mut to) = (self.layers.read(), to.to_vec());
        while from < &to[..] {
            let in_files = layers.tiers.iter().map(|tier| tier.find_before(&to)).collect::<Result<Vec<_>>>()?;
            let in_files = in_files.iter().rev().flatten().map(|(block, position)| block.entry(*position));
            let in_memory = layers.in_memory().filter_map(|changes| changes.before(&to));
            // Of equal keys the first is kept, which is the newest.
            match in_memory.chain(in_files).reduce(|best, other| if other.0 > best.0 { other } else { best }) {
                Some((key, Some(value))) if key >= from => return Ok(Some((key.to_vec(), value.to_vec()))),
                Some((key, _)) => to = key.to_vec(),
                None => break,
            }
        }
        Ok(None)
    }

    /// The memory of the changes since the last [`Tables::freeze`].
    pub fn changed_bytes(&self) -> usize {
        self.layers.read().active.bytes
    }

    /// Sets the changes so far aside for one call of `Keeper::flush`.
    pub fn freeze(&self) {
        let layers = &mut *self.layers.write();
        layers.frozen.push_back(Arc::new(std::mem::take(&mut layers.active)));
    }

    /// For metrics.
    pub fn sizes(&self) -> TableSizes {
        let layers = self.layers.read();
        TableSizes {
            unwritten_bytes: layers.in_memory().map(|changes| changes.bytes as u64).sum(),
            cached_bytes: self.common.cache.bytes() as u64,
            files: tier::tables(&layers.tiers).count() as u64,
            stored_bytes: stored_bytes(tier::tables(&layers.tiers)),
            tiers: layers.tiers.len() as u64,
            repairs: self.common.repairs.load(Ordering::Relaxed),
        }
    }

    /// Checks and repairs a few megabytes of the files, from `position` on. Returns the next position, which after the
    /// last file is 0 again.
    pub fn scrub(&self, (file, offset): (u64, u64)) -> Result<(u64, u64)> {
        let mut files = self.files();
        files.sort_by_key(|table| table.info.number);
        let Some(table) = files.iter().find(|table| table.info.number >= file) else { return Ok((0, 0)) };
        let number = table.info.number;
        let next = table.scrub(if number == file { offset } else { 0 })?;
        Ok(if next < table.info.size { (number, next) } else { (number.wrapping_add(1), 0) })
    }
}
