//! Remembers message ids for deduplication.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashMap;

#[derive(Debug, Default)]
pub(crate) struct Ids {
    /// The sequence number for each stream and id.
    seqs: HashMap<(u64, Arc<[u8]>), u64>,
    /// The id for each expiry, stream and sequence number.
    pub(crate) by_expiry: BTreeMap<(u64, u64, u64), Arc<[u8]>>,
}

impl Ids {
    pub(crate) fn get(&self, stream: u64, id: &[u8]) -> Option<u64> {
        self.seqs.get(&(stream, Arc::from(id))).copied()
    }

    pub(crate) fn insert(&mut self, expires: u64, stream: u64, seq: u64, id: &[u8]) {
        let id = Arc::from(id);
        self.seqs.insert((stream, Arc::clone(&id)), seq);
        self.by_expiry.insert((expires, stream, seq), id);
    }

    pub(crate) fn expire(&mut self, now: u64) {
        while let Some(first) = self.by_expiry.first_entry()
            && first.key().0 <= now
        {
            let ((_, stream, _), id) = first.remove_entry();
            self.seqs.remove(&(stream, id));
        }
    }
}
