//! The backups that this node keeps of other nodes' sessions: usually of one node, the previous by id.

use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;

use parking_lot::Mutex;
use sinew_core::Budget;
use sinew_mqtt::saved::{Record, Seen, Table};
use sinew_wire::PeerId;

use super::key::Key;
use super::records::clock;

/// Messages are kept while half of the queue memory is free. All else may be as large as this part of it.
const STATE_SHARE: usize = 4;
/// Or it may have this size for each of `max_clients`: a connected and an offline session, with a will and some filters.
const STATE_PER_CLIENT: usize = 2 << 10;

#[derive(Debug)]
pub(super) struct Backups {
    by_node: Mutex<HashMap<PeerId, Backup>>,
    budget: Arc<Budget>,
    max_state_bytes: usize,
}

#[derive(Debug)]
struct Backup {
    /// Tells apart the processes of the node.
    incarnation: u64,
    /// Tells apart its channels.
    channel: u64,
    table: Table,
}

impl Backups {
    pub(super) fn new(budget: &Arc<Budget>, max_clients: usize) -> Self {
        let max_state_bytes = max_clients.saturating_mul(STATE_PER_CLIENT).max(budget.limit() / STATE_SHARE);
        Self { by_node: Mutex::default(), budget: Arc::clone(budget), max_state_bytes }
    }

    /// Starts an empty backup. Returns the one that an earlier process of the node has left, if any.
    pub(super) fn start(&self, of: PeerId, incarnation: u64, channel: u64) -> Option<Table> {
        let earlier = self.by_node.lock().insert(of, Backup { incarnation, channel, table: Table::default() });
        earlier.filter(|earlier| earlier.incarnation != incarnation).map(|earlier| earlier.table)
    }

    /// Fails if a newer channel has replaced this one, or the backups are too large.
    pub(super) fn apply(&self, of: PeerId, channel: u64, changes: &[u8]) -> Result<(), Box<dyn Error + Send + Sync>> {
        let mut backups = self.by_node.lock();
        let size = |Backup { table, .. }: &Backup| table.state_bytes() + table.iter().len() * 2 * size_of::<Record>();
        if backups.values().map(size).sum::<usize>() > self.max_state_bytes {
            return Err("the sessions need more memory than limits.max_clients and limits.queue_memory allow".into());
        }
        let backup = backups.get_mut(&of).filter(|backup| backup.channel == channel).ok_or("it has a newer channel")?;
        Ok(backup.table.apply(changes, &self.budget, clock())?)
    }

    /// Whether no newer channel has replaced this one.
    pub(super) fn is_current(&self, of: PeerId, channel: u64) -> bool {
        self.by_node.lock().get(&of).is_some_and(|backup| backup.channel == channel)
    }

    /// Removes a backup, unless a newer channel has replaced it.
    pub(super) fn take(&self, of: PeerId, channel: u64) -> Option<Table> {
        let mut backups = self.by_node.lock();
        backups.get(&of).filter(|backup| backup.channel == channel)?;
        backups.remove(&of).map(|backup| backup.table)
    }

    pub(super) fn keys(&self, of: PeerId) -> Vec<Key> {
        let backups = self.by_node.lock();
        backups.get(&of).iter().flat_map(|backup| backup.table.iter()).map(|(key, _)| Key(key.clone())).collect()
    }

    /// The node whose persistent session with this key has a backup here.
    pub(super) fn owner(&self, key: &Key) -> Option<PeerId> {
        let has = |backup: &Backup| backup.table.get(&key.0).is_some_and(|(_, record)| record.is_persistent());
        self.by_node.lock().iter().find(|(_, backup)| has(backup)).map(|(of, _)| *of)
    }

    pub(super) fn seen(&self, key: &Key) -> Seen {
        let backups = self.by_node.lock();
        let records = backups.values().filter_map(|backup| backup.table.get(&key.0));
        records.fold(Seen::default(), |seen, (_, record)| seen.join(record.status.seen()))
    }

    /// Takes a session out of the backups of all nodes but `except`, and returns the best of them.
    pub(super) fn remove(&self, key: &Key, except: Option<PeerId>) -> Option<Record> {
        let mut backups = self.by_node.lock();
        let others = backups.iter_mut().filter(|(of, _)| Some(**of) != except);
        others.filter_map(|(_, backup)| backup.table.remove(&key.0)).max_by_key(|record| record.status.rank())
    }

    /// The number of sessions.
    pub(super) fn count(&self) -> usize {
        self.by_node.lock().values().map(|backup| backup.table.iter().len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use sinew_mqtt::saved::Follower;

    use super::*;

    /// How many of 1,000 sessions get a backup, on a node with little queue memory.
    fn kept(max_clients: usize) -> usize {
        let (backups, of) =
            (Backups::new(&Arc::new(Budget::new(64 << 10)), max_clients), PeerId::from_public_key([1; 32]));
        let mut table = Table::default();
        (0..1_000).for_each(|id| _ = table.insert(Key::new(None, &id.to_string()).0, Record::default()));
        let mut follower = Follower::new(&table);
        backups.start(of, 1, 1);
        while !follower.is_current() && backups.apply(of, 1, &follower.changes(&table, 1_000, clock())).is_ok() {}
        backups.count()
    }

    #[test]
    fn the_limit_grows_with_max_clients() {
        assert!(kept(1) < 100);
        assert_eq!((kept(500), kept(usize::MAX)), (1_000, 1_000));
    }
}
