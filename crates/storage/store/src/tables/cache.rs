//! The blocks that were used last, of all tables of a replica.

use std::sync::Arc;

use lru::LruCache;
use parking_lot::Mutex;

use super::block::Block;
use crate::directory::CACHE_BYTES;

/// The number of a table, and an offset in it.
type Address = (u64, u64);

#[derive(Debug)]
pub(super) struct Cache {
    /// With their weight.
    blocks: Mutex<(LruCache<Address, Arc<Block>>, usize)>,
    /// Beyond this size the block that was unused for longest is dropped. A MiB holds the filters of 500,000 keys.
    max_bytes: usize,
}

impl Default for Cache {
    fn default() -> Self {
        Self::new(CACHE_BYTES)
    }
}

impl Cache {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { blocks: Mutex::new((LruCache::unbounded(), 0)), max_bytes }
    }

    pub(super) fn get(&self, address: Address) -> Option<Arc<Block>> {
        self.blocks.lock().0.get(&address).cloned()
    }

    pub(super) fn insert(&self, address: Address, block: Arc<Block>) {
        let (blocks, bytes) = &mut *self.blocks.lock();
        *bytes += block.weight();
        *bytes -= blocks.put(address, block).map_or(0, |old| old.weight());
        while *bytes > self.max_bytes
            && let Some((_, oldest)) = blocks.pop_lru()
        {
            *bytes -= oldest.weight();
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.blocks.lock().1
    }
}
