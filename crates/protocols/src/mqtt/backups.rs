//! The backups that this node keeps of other nodes' sessions: usually of one node, the previous by id.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use sinew_core::Budget;
use sinew_mqtt::saved::{Record, Table};
use sinew_wire::PeerId;

use super::channel::Failure;
use super::key::Key;
use super::records::clock;

/// Messages are kept while half of the queue memory is free. All else may be as large as this part of it.
const STATE_SHARE: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Backups(Mutex<HashMap<PeerId, Backup>>);

#[derive(Debug)]
struct Backup {
    /// Tells apart the processes of the node.
    incarnation: u64,
    /// Tells apart its channels.
    channel: u64,
    table: Table,
}

impl Backups {
    /// Starts an empty backup. Returns the one that an earlier process of the node has left, if any.
    pub(super) fn start(&self, of: PeerId, incarnation: u64, channel: u64) -> Option<Table> {
        let earlier = self.0.lock().insert(of, Backup { incarnation, channel, table: Table::default() });
        earlier.filter(|earlier| earlier.incarnation != incarnation).map(|earlier| earlier.table)
    }

    /// Fails if a newer channel has replaced this one, or the backups are too large.
    pub(super) fn apply(&self, of: PeerId, channel: u64, changes: &[u8], budget: &Arc<Budget>) -> Result<(), Failure> {
        let mut backups = self.0.lock();
        let size = |Backup { table, .. }: &Backup| table.state_bytes() + table.iter().len() * 2 * size_of::<Record>();
        if backups.values().map(size).sum::<usize>() > budget.limit() / STATE_SHARE {
            return Err("the sessions need more than a quarter of limits.queue_memory".into());
        }
        let backup = backups.get_mut(&of).filter(|backup| backup.channel == channel).ok_or("it has a newer channel")?;
        Ok(backup.table.apply(changes, budget, clock())?)
    }

    /// Whether no newer channel has replaced this one.
    pub(super) fn is_current(&self, of: PeerId, channel: u64) -> bool {
        self.0.lock().get(&of).is_some_and(|backup| backup.channel == channel)
    }

    /// Removes a backup, unless a newer channel has replaced it.
    pub(super) fn take(&self, of: PeerId, channel: u64) -> Option<Table> {
        let mut backups = self.0.lock();
        backups.get(&of).filter(|backup| backup.channel == channel)?;
        backups.remove(&of).map(|backup| backup.table)
    }

    pub(super) fn keys(&self, of: PeerId) -> Vec<Key> {
        let backups = self.0.lock();
        backups.get(&of).iter().flat_map(|backup| backup.table.iter()).map(|(key, _)| Key(key.clone())).collect()
    }

    /// The node whose persistent session with this key has a backup here.
    pub(super) fn owner(&self, key: &Key) -> Option<PeerId> {
        let has = |backup: &Backup| backup.table.get(&key.0).is_some_and(|(_, record)| record.is_persistent());
        self.0.lock().iter().find(|(_, backup)| has(backup)).map(|(of, _)| *of)
    }

    /// Takes a session out of the backups of all nodes but `except`, and returns the best of them.
    pub(super) fn remove(&self, key: &Key, except: Option<PeerId>) -> Option<Record> {
        let mut backups = self.0.lock();
        let others = backups.iter_mut().filter(|(of, _)| Some(**of) != except);
        others.filter_map(|(_, backup)| backup.table.remove(&key.0)).max_by_key(|record| record.status.rank())
    }

    /// The number of sessions.
    pub(super) fn count(&self) -> usize {
        self.0.lock().values().map(|backup| backup.table.iter().len()).sum()
    }
}
