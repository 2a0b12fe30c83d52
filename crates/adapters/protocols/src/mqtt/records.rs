//! The records of this node's sessions, and what the file and the backup node still lack of them.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_mqtt::Process;
use sinew_mqtt::saved::{Clock, Follower, Past, Rank, Record, Seen, Table};
use sinew_observe::wall_clock_ms;
use tokio::sync::{Notify, oneshot};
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
    /// Signals when a copy has been given all changes.
    caught_up: [Notify; 2],
    process: OnceLock<Process>,
    /// Has a token for each session that may still change its record.
    pub(super) writers: TaskTracker,
}

#[derive(Debug, Default)]
struct State {
    table: Table,
    followers: [Option<Follower>; 2],
    /// Whether there may be other nodes. If not, no copy of a session can return, and the past is of no use.
    is_shared: bool,
    /// How much of the past the file has.
    past_written: u64,
    /// Those who wait for a sync of the file: at most one for each node that sends sessions here.
    syncs: Vec<oneshot::Sender<()>>,
}

impl State {
    fn is_current(&self, place: Place) -> bool {
        let lacks_past = self.has_past_for(place) && self.table.past.has_changes(self.past_written);
        let lacks_sync = matches!(place, Place::File) && !self.syncs.is_empty();
        self.followers[place as usize]
            .as_ref()
            .is_none_or(|follower| follower.is_current() && !lacks_past && !lacks_sync)
    }

    const fn has_past_for(&self, place: Place) -> bool {
        self.is_shared && matches!(place, Place::File)
    }
}

impl Records {
    pub(super) fn process(&self) -> Process {
        *self.process.get_or_init(|| Process { id: rand::random(), clock: clock() })
    }

    /// Notes that there are other nodes.
    pub(super) fn set_shared(&self) {
        self.state.lock().is_shared = true;
    }

    pub(super) fn restore_past(&self, past: Past) {
        let mut state = self.state.lock();
        state.is_shared |= past.iter().len() > 0;
        state.table.past = past;
    }

    /// What the past and the record say of a key.
    pub(super) fn seen(&self, key: &Key) -> Seen {
        let table = &self.state.lock().table;
        let past = table.past.get(&key.0, Instant::now()).unwrap_or_default();
        table.get(&key.0).map_or(past, |(_, record)| past.join(record.status.seen()))
    }

    /// See [`Past::age`].
    pub(super) fn age(&self, key: &Key) -> Duration {
        let now = Instant::now();
        let table = &self.state.lock().table;

        // The record may be of a later connection than the past knows.
        let noted_ms = table.past.get(&key.0, now).unwrap_or_default().connected_ms;
        let is_noted = table.get(&key.0).is_none_or(|(_, record)| record.status.seen().connected_ms <= noted_ms);
        if is_noted { table.past.age(&key.0, now) } else { Duration::ZERO }
    }

    pub(super) fn note(&self, key: &Key, seen: Seen) {
        let now = Instant::now();
        let mut state = self.state.lock();
        if state.is_shared || state.table.past.get(&key.0, now).is_some() {
            state.table.past.note(&key.0, seen, now);
            self.changed[Place::File as usize].notify_one();
        }
    }

    /// See [`Past::set_began`].
    pub(super) fn set_began(&self, key: &Key, connected_ms: u64, began: Instant) {
        self.state.lock().table.past.set_began(&key.0, connected_ms, began);
    }

    /// Makes even a lone node remember the connections after this one.
    pub(super) fn watch(&self, key: &Key, used_ms: u64) {
        self.state.lock().table.past.note(&key.0, Seen::connection(used_ms), Instant::now());
    }

    /// The number of keys in the past.
    pub(super) fn remembered(&self) -> usize {
        self.state.lock().table.past.iter().len()
    }

    pub(super) fn has_sessions(&self) -> bool {
        self.state.lock().table.iter().len() > 0
    }

    pub(super) fn is_empty(&self) -> bool {
        let table = &self.state.lock().table;
        table.iter().len() + table.past.iter().len() == 0
    }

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
        let State { table, followers, .. } = &mut *self.state.lock();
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
        let table = &self.state.lock().table;
        table.iter().map(|(key, record)| key.len() + record.bytes()).sum::<usize>() + table.past.bytes()
    }

    /// From now on [`Self::changes`] fills an empty copy.
    pub(super) fn follow(&self, place: Place) {
        let State { table, followers, past_written, .. } = &mut *self.state.lock();
        followers[place as usize] = Some(Follower::new(table));
        if matches!(place, Place::File) {
            *past_written = 0;
        }
    }

    pub(super) fn unfollow(&self, place: Place) {
        self.state.lock().followers[place as usize] = None;
    }

    /// The next piece of what the copy lacks, if there is any.
    pub(super) fn changes(&self, place: Place) -> Option<Bytes> {
        let state = &mut *self.state.lock();
        let enough = match place {
            Place::File => FILE_PIECE_BYTES,
            Place::Backup => PIECE_BYTES,
        };

        // The past has its own room in a piece, so that busy sessions cannot keep it out.
        let mut changes = state.followers[place as usize].as_mut()?.changes(&state.table, enough, clock());
        if state.has_past_for(place) {
            state.table.past.changes(&mut state.past_written, changes.len() + enough, clock(), &mut changes);
        }
        if changes.is_empty() {
            self.caught_up[place as usize].notify_waiters();
            return None;
        }
        Some(changes.freeze())
    }

    /// Waits until the copy has been given all changes so far. Cancel safe.
    pub(super) async fn caught_up(&self, place: Place) {
        let caught_up = self.caught_up[place as usize].notified();
        if !self.state.lock().is_current(place) {
            caught_up.await;
        }
    }

    /// Asks for a sync of the file at once. The future ends when that has been tried, or if there is no file.
    pub(super) fn sync(&self) -> impl Future<Output = ()> + use<> {
        let (done, tried) = oneshot::channel();
        let mut state = self.state.lock();
        if state.followers[Place::File as usize].is_some() {
            state.syncs.retain(|earlier| !earlier.is_closed());
            state.syncs.push(done);
            self.changed[Place::File as usize].notify_one();
        }
        async move { _ = tried.await }
    }

    /// The calls of [`Self::sync`] so far. Drop them after the sync.
    pub(super) fn take_syncs(&self) -> Vec<oneshot::Sender<()>> {
        std::mem::take(&mut self.state.lock().syncs)
    }

    /// Waits until the copy lacks something, which may be a sync. Cancel safe.
    pub(super) async fn changed(&self, place: Place) {
        while self.state.lock().is_current(place) {
            self.changed[place as usize].notified().await;
        }
    }
}
