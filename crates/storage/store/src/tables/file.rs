//! One immutable table: a tree of blocks, stored twice.
//!
//! The log that a table was made from is compacted later, so a lone replica could not rebuild it. A block that is
//! damaged in one copy is read from the other, and written back.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, Bytes};

use super::block::{self, Block};
use super::cache::Cache;
use super::filter;
use crate::directory::{Directory, Handle, TEMPORARY};
use crate::error::{Result, StoreError, if_intact};
use crate::header::{self, Label, Magic};

pub(super) const MAGIC: Magic = b"SINEWTAB";
const EXTENSIONS: [&str; 2] = [".table-a", ".table-b"];
/// How much is read at once when a whole table is copied or checked.
const PART_BYTES: u64 = 4 << 20;

/// What a state file says about one of its tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TableInfo {
    pub(crate) number: u64,
    pub(crate) size: u64,
    /// The offset of the last block, from which all others are found.
    pub(crate) root: u64,
    /// The levels above the blocks with entries.
    pub(crate) height: u64,
    pub(crate) entries: u64,
    pub(crate) tombstones: u64,
}

impl TableInfo {
    /// The length of each copy, in bytes.
    pub const fn size(self) -> u64 {
        self.size
    }

    /// Its fields, in their stored order.
    pub const fn to_numbers(self) -> [u64; 6] {
        [self.number, self.size, self.root, self.height, self.entries, self.tombstones]
    }

    /// The inverse of [`TableInfo::to_numbers`].
    pub const fn from_numbers([number, size, root, height, entries, tombstones]: [u64; 6]) -> Self {
        Self { number, size, root, height, entries, tombstones }
    }
}

pub(crate) fn names(number: u64) -> [String; 2] {
    EXTENSIONS.map(|extension| format!("{number:016x}{extension}"))
}

pub(super) fn remove(directory: &Directory, number: u64) -> Result<()> {
    names(number).iter().try_for_each(|name| directory.remove_if_present(name))
}

/// The size of both copies of these tables.
pub(super) fn stored_bytes<'a>(tables: impl IntoIterator<Item = &'a Arc<Table>>) -> u64 {
    tables.into_iter().map(|table| 2 * table.info.size).sum()
}

pub(crate) fn is_table(name: &str) -> bool {
    EXTENSIONS.iter().any(|extension| name.ends_with(extension))
}

/// Makes a block invalid at any other place.
pub(super) const fn seed(number: u64, offset: u64) -> u32 {
    (number ^ (number >> 32)).wrapping_mul(0x9E37_79B1) as u32 ^ offset as u32
}

/// What the tables of a replica share.
#[derive(Debug, Default)]
pub(crate) struct Common {
    pub(super) cache: Cache,
    /// Blocks and whole copies that were restored from the other copy.
    pub(super) repairs: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) info: TableInfo,
    /// Its first and last key, after [`Table::with_bounds`].
    pub(super) first: Vec<u8>,
    pub(super) last: Vec<u8>,
    label: Label,
    /// Both, unless one is lost and cannot be replaced now.
    copies: Vec<Handle>,
    common: Arc<Common>,
}

impl Table {
    /// Changes no file, so it is safe beside a running replica.
    pub(crate) fn open(directory: &Directory, label: Label, info: TableInfo, common: Arc<Common>) -> Result<Self> {
        let [first, second] = names(info.number).map(|name| directory.open(&name));
        let copies = match if_intact(first)? {
            Some(first) => [first].into_iter().chain(if_intact(second)?).collect(),
            None => vec![second?],
        };
        Ok(Self { info, first: Vec::new(), last: Vec::new(), label, copies, common })
    }

    /// Reads its first and last key.
    pub(super) fn with_bounds(mut self) -> Result<Self> {
        let mut block = self.root()?;
        self.last = block.entry(block.len() - 1).0.to_vec();

        for _ in 0..self.info.height {
            block = self.child(&block, 0, false)?;
        }
        self.first = block.entry(0).0.to_vec();
        Ok(self)
    }

    /// Checks that each block is intact in one copy at least.
    pub(crate) fn verify(&self) -> Result<()> {
        let mut offset = 0;
        while offset < self.info.size {
            offset += self.part(offset)?.len() as u64;
        }
        Ok(())
    }

    /// Opens it, after replacing a copy that is missing or has the wrong length.
    pub(super) fn open_and_repair(
        directory: &Directory,
        label: Label,
        info: TableInfo,
        common: &Arc<Common>,
    ) -> Result<Self> {
        let table = Self::open(directory, label, info, Arc::clone(common))?;
        for name in names(info.number) {
            let copy = if_intact(directory.open(&name))?;
            if copy.map(|copy| copy.size()).transpose()? != Some(info.size) {
                table.copy_to(directory, &name)?;
                common.repairs.fetch_add(1, Ordering::Relaxed);
            }
        }
        Self::open(directory, label, info, Arc::clone(common))?.with_bounds()
    }

    /// Atomically and durably writes a checked copy.
    pub(crate) fn copy_to(&self, directory: &Directory, name: &str) -> Result<()> {
        let (file, mut offset) = (directory.create(&format!("{name}{TEMPORARY}"))?, 0);
        while offset < self.info.size {
            let part = self.part(offset)?;
            file.write(offset, &part)?;
            file.sync()?;
            offset += part.len() as u64;
        }
        directory.rename(&file.name, name)?;
        directory.sync()
    }

    /// The header if `offset` is 0, otherwise some whole blocks with the right checksums. Changes no file.
    pub(crate) fn part(&self, offset: u64) -> Result<Bytes> {
        if offset == 0 {
            return Ok(header::encode(MAGIC, self.label, 0).into());
        }
        let parts = self.copies.iter().map(|copy| self.intact_part(copy, offset));
        parts.flatten().find(|part| !part.is_empty()).ok_or_else(|| self.damaged(offset))
    }

    /// The blocks from `offset` up to the first damaged one.
    fn intact_part(&self, copy: &Handle, offset: u64) -> Result<Bytes> {
        let len = copy.size()?.min(self.info.size).saturating_sub(offset).min(PART_BYTES);
        let (bytes, mut end) = (copy.read(offset, len as usize)?, 0);
        while let Some(stored) = block::stored_len(&bytes[end..]).and_then(|len| bytes.get(end..end + len))
            && block::is_intact(stored, seed(self.info.number, offset + end as u64))
        {
            end += stored.len();
        }
        Ok(bytes.slice(..end))
    }

    /// Makes both copies equal to [`Table::part`], and returns the next offset.
    pub(super) fn scrub(&self, offset: u64) -> Result<u64> {
        let part = self.part(offset)?;
        // The header names the release's minor format, and nothing reads it.
        for copy in self.copies.iter().filter(|_| offset > 0) {
            if !copy.read(offset, part.len()).is_ok_and(|stored| stored == part) {
                self.repair(copy, offset, &part);
            }
        }
        Ok(offset + part.len() as u64)
    }

    fn repair(&self, copy: &Handle, offset: u64, bytes: &[u8]) {
        if copy.write(offset, bytes).and_then(|()| copy.sync()).is_ok() {
            self.common.repairs.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn damaged(&self, offset: u64) -> StoreError {
        self.copies[0].damaged(format!("neither copy has an intact block at offset {offset}"))
    }

    /// With `keep`, the block stays in the cache.
    fn block(&self, offset: u64, len: u64, keep: bool) -> Result<Arc<Block>> {
        let address = (self.info.number, offset);
        if let Some(block) = self.common.cache.get(address) {
            return Ok(block);
        }
        let read = |copy: &Handle| {
            let stored = copy.read(offset, (len as usize).min(block::MAX_BYTES))?;
            block::is_intact(&stored, seed(self.info.number, offset))
                .then_some(stored)
                .ok_or_else(|| self.damaged(offset))
        };
        let stored = match (read(&self.copies[0]), self.copies.get(1)) {
            (Err(_), Some(other)) => read(other).inspect(|stored| self.repair(&self.copies[0], offset, stored))?,
            (stored, _) => stored?,
        };
        let block = Arc::new(Block::decode(&stored).ok_or_else(|| self.damaged(offset))?);
        if keep {
            self.common.cache.insert(address, Arc::clone(&block));
        }
        Ok(block)
    }

    pub(super) fn root(&self) -> Result<Arc<Block>> {
        self.block(self.info.root, self.info.size.saturating_sub(self.info.root), true)
    }

    /// The block that an entry of a higher level points to.
    pub(super) fn child(&self, parent: &Block, position: usize, keep: bool) -> Result<Arc<Block>> {
        let mut pointer =
            parent.entry(position).1.and_then(|value| value.get(..POINTER_LEN)).ok_or_else(|| self.damaged(0))?;
        self.block(pointer.get_u64_le(), pointer.get_u32_le().into(), keep)
    }

    /// The block with exactly this key, and its position there.
    pub(super) fn find(&self, key: &[u8], hash: Option<u64>) -> Result<Option<(Arc<Block>, usize)>> {
        let mut block = self.root()?;
        for level in (0..self.info.height).rev() {
            let position = block.rank(key);
            let filter = || block.entry(position).1.and_then(|value| value.get(POINTER_LEN..)).unwrap_or_default();
            if position == block.len() || (level == 0 && hash.is_some_and(|hash| !filter::may_contain(filter(), hash)))
            {
                return Ok(None);
            }
            block = self.child(&block, position, true)?;
        }
        let position = block.rank(key);
        Ok((position < block.len() && block.entry(position).0 == key).then_some((block, position)))
    }

    /// The block with the greatest key below `key`, and its position there.
    pub(super) fn find_before(&self, key: &[u8]) -> Result<Option<(Arc<Block>, usize)>> {
        self.before(self.root()?, self.info.height, key)
    }

    fn before(&self, block: Arc<Block>, height: u64, key: &[u8]) -> Result<Option<(Arc<Block>, usize)>> {
        let rank = block.rank(key);
        if height == 0 {
            return Ok(rank.checked_sub(1).map(|position| (block, position)));
        }
        for position in (rank.saturating_sub(1)..block.len().min(rank + 1)).rev() {
            if let Some(found) = self.before(self.child(&block, position, true)?, height - 1, key)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}

/// An entry of a higher level has the last key of a block, and as its value that block's offset and length. On the
/// lowest such level, the block's filter follows.
const POINTER_LEN: usize = 12;
