//! The blocks that were used last, of all tables of a replica.

use std::sync::Arc;

use lru::LruCache;
use parking_lot::Mutex;

use super::block::Block;

/// Beyond this size the block that was unused for longest is dropped. It holds the filters of about 30 million keys.
const CACHE_BYTES: usize = 64 << 20;

/// The number of a table, and an offset in it.
type Address = (u64, u64);

#[derive(Debug)]
pub(super) struct Cache(Mutex<(LruCache<Address, Arc<Block>>, usize)>);

impl Default for Cache {
    fn default() -> Self {
        Self(Mutex::new((LruCache::unbounded(), 0)))
    }
}

impl Cache {
    pub(super) fn get(&self, address: Address) -> Option<Arc<Block>> {
        self.0.lock().0.get(&address).cloned()
    }

    pub(super) fn insert(&self, address: Address, block: Arc<Block>) {
        let (blocks, bytes) = &mut *self.0.lock();
        *bytes += block.weight();
        *bytes -= blocks.put(address, block).map_or(0, |old| old.weight());
        while *bytes > CACHE_BYTES
            && let Some((_, oldest)) = blocks.pop_lru()
        {
            *bytes -= oldest.weight();
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.lock().1
    }
}
