//! The records of this node's sessions, and what the file and the backup node still lack of them.

use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_mqtt::saved::{Clock, Follower, Rank, Record, Table};
use sinew_observe::wall_clock_ms;
use tokio::sync::Notify;
use tokio_util::task::TaskTracker;

use super::key::Key;

/// Changes are sent in pieces of about this size.
pub(super) const PIECE_BYTES: usize = 256 << 10;

/// The pieces in the file are small, because a damaged one is lost with all its sessions.
pub(super) const FILE_PIECE_BYTES: usize = 4 << 10;

pub(super) fn clock() -> Clock {
    Clock { now: Instant::now(), unix_ms: wall_clock_ms() }
}

/// Where the records are copied to.
#[derive(Debug, Clone, Copy)]
pub(super) enum Place {
    File,
    Backup,
}

/// One record per session, so the limits on clients and offline sessions bound it.
#[derive(Debug, Default)]
pub(super) struct Records {
    state: Mutex<State>,
    changed: [Notify; 2],
    /// Has a token for each session that may still change its record.
    pub(super) writers: TaskTracker,
}

#[derive(Debug, Default)]
struct State {
    table: Table,
    followers: [Option<Follower>; 2],
}

impl Records {
    /// Returns the serial number for later changes.
    pub(super) fn insert(&self, key: &Key, record: Record) -> u64 {
        self.change(key, |table| table.insert(key.0.clone(), record))
    }

    pub(super) fn update(&self, key: &Key, serial: u64, change: impl FnOnce(&mut Record)) {
        self.change(key, |table| table.update(&key.0, serial, change));
    }

    /// Leaves the record of a later session with this key alone.
    pub(super) fn remove(&self, key: &Key, serial: u64) {
        self.change(key, |table| {
            if table.get(&key.0).is_some_and(|(current, _)| current == serial) {
                table.remove(&key.0);
            }
        });
    }

    fn change<T>(&self, key: &Key, change: impl FnOnce(&mut Table) -> T) -> T {
        let State { table, followers } = &mut *self.state.lock();
        let result = change(table);
        for (follower, changed) in followers.iter_mut().zip(&self.changed) {
            let Some(follower) = follower else { continue };
            if follower.is_current() {
                changed.notify_one();
            }
            follower.note(&key.0);
            follower.prune(table);
        }
        result
    }

    pub(super) fn rank(&self, key: &Key) -> Option<Rank> {
        self.state.lock().table.get(&key.0).map(|(_, record)| record.status.rank())
    }

    pub(super) fn ranks(&self) -> Vec<(Key, Rank)> {
        self.state.lock().table.iter().map(|(key, record)| (Key(key.clone()), record.status.rank())).collect()
    }

    /// An upper estimate of their encoded size.
    pub(super) fn bytes(&self) -> usize {
        self.state.lock().table.iter().map(|(key, record)| key.len() + record.bytes()).sum()
    }

    /// From now on [`Self::changes`] fills an empty copy.
    pub(super) fn follow(&self, place: Place) {
        let State { table, followers } = &mut *self.state.lock();
        followers[place as usize] = Some(Follower::new(table));
    }

    pub(super) fn unfollow(&self, place: Place) {
        self.state.lock().followers[place as usize] = None;
    }

    /// The next piece of what the copy lacks, if there is any.
    pub(super) fn changes(&self, place: Place) -> Option<Bytes> {
        let State { table, followers } = &mut *self.state.lock();
        let enough = match place {
            Place::File => FILE_PIECE_BYTES,
            Place::Backup => PIECE_BYTES,
        };
        let changes = followers[place as usize].as_mut()?.changes(table, enough, clock());
        (!changes.is_empty()).then(|| changes.freeze())
    }

    /// Waits until the copy lacks something. Cancel safe.
    pub(super) async fn changed(&self, place: Place) {
        while self.state.lock().followers[place as usize].as_ref().is_none_or(Follower::is_current) {
            self.changed[place as usize].notified().await;
        }
    }
}
