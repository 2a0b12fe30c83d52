use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use hashbrown::{HashMap, HashSet};
use parking_lot::{Mutex, RwLock};
use sinew_membership::{Record, Tag};
use sinew_wire::PeerId;
use tokio::sync::{Notify, watch};

use crate::realm::member::Member;

/// Up to this many members, watchers learn of each change at once.
const FEW_MEMBERS: usize = 16;

/// With more, the least time between two signals to the watchers grows by this much for each member.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(2);

/// The members that are up. Only the membership task writes it.
#[derive(Debug, Default)]
pub(crate) struct Members {
    up: RwLock<HashMap<PeerId, Arc<Member>>>,
    /// The members that have a tag, for each tag that has been asked for. Locked before `up`.
    by_tag: Mutex<HashMap<Tag, HashSet<PeerId>>>,
    /// Wakes the callers of [`Self::known`].
    changed: Notify,
    pending: Mutex<MemberChanges>,
    has_changes: Notify,
    /// Signals changes to watchers outside the pool.
    pub(crate) watchers: watch::Sender<()>,
    /// Wakes [`Self::signal_watchers`].
    is_signal_due: Notify,
    /// Counts the failures of members, and their returns.
    pub(crate) faults: AtomicU64,
}

/// Changes that the pool has not handled yet. At most one per member and kind.
#[derive(Debug, Default)]
pub(crate) struct MemberChanges {
    /// Members that came up, went down or have new addresses.
    pub(crate) changed: HashSet<PeerId>,
    /// Members to which the overlay has a new path.
    pub(crate) paths: HashSet<PeerId>,
}

impl Members {
    pub(crate) fn get(&self, peer: &PeerId) -> Option<Arc<Member>> {
        self.up.read().get(peer).cloned()
    }

    pub(crate) fn len(&self) -> usize {
        self.up.read().len()
    }

    pub(crate) fn list(&self) -> Vec<Arc<Member>> {
        self.up.read().values().cloned().collect()
    }

    pub(crate) fn records(&self) -> Vec<Arc<Record>> {
        self.up.read().values().map(|member| member.record.load_full()).collect()
    }

    /// Any members, at most so many.
    pub(crate) fn some(&self, limit: usize) -> Vec<Arc<Member>> {
        self.up.read().values().take(limit).cloned().collect()
    }

    /// The members that have this tag.
    pub(crate) fn with_tag(&self, tag: Tag) -> Vec<Arc<Member>> {
        self.read_tagged(tag, |tagged| tagged.iter().filter_map(|peer| self.get(peer)).collect())
    }

    /// Reads the ids of the members that have this tag. Only the first call for a tag reads all members.
    pub(crate) fn read_tagged<T>(&self, tag: Tag, read: impl FnOnce(&HashSet<PeerId>) -> T) -> T {
        let mut by_tag = self.by_tag.lock();

        let scan = || self.up.read().values().filter(|member| has_tag(member, tag)).map(|member| member.peer).collect();
        read(by_tag.entry(tag).or_insert_with(scan))
    }

    /// Adds a member, replacing one with the same id.
    pub(crate) fn insert(&self, member: Arc<Member>) {
        let peer = member.peer;
        self.edit(peer, |up| _ = up.insert(peer, member));
        self.mark_changed(peer);
        self.changed.notify_waiters();
    }

    pub(crate) fn remove(&self, peer: &PeerId) {
        self.edit(*peer, |up| _ = up.remove(peer));
        self.mark_changed(*peer);
    }

    /// Gives a member its newer record, and returns the previous one.
    pub(crate) fn set_record(&self, member: &Member, record: Arc<Record>) -> Arc<Record> {
        self.edit(member.peer, |_| member.record.swap(record))
    }

    /// Changes one member, and its places in the index of tags in the same step.
    fn edit<T>(&self, peer: PeerId, change: impl FnOnce(&mut HashMap<PeerId, Arc<Member>>) -> T) -> T {
        let mut by_tag = self.by_tag.lock();
        let mut up = self.up.write();
        let outcome = change(&mut up);

        for (&tag, tagged) in by_tag.iter_mut() {
            if up.get(&peer).is_some_and(|member| has_tag(member, tag)) {
                tagged.insert(peer);
            } else {
                tagged.remove(&peer);
            }
        }
        outcome
    }

    /// Notifies the pool and the watchers that a member has changed.
    pub(crate) fn mark_changed(&self, peer: PeerId) {
        self.pending.lock().changed.insert(peer);
        self.has_changes.notify_one();

        if self.len() <= FEW_MEMBERS {
            self.watchers.send_replace(());
        } else {
            self.is_signal_due.notify_one();
        }
    }

    /// Signals the changes of a large realm in batches. Never returns.
    ///
    /// Some watchers read all members at a signal. While many nodes join, a signal for each change would therefore cost
    /// every node time in the square of their number.
    pub(crate) async fn signal_watchers(&self) {
        loop {
            self.is_signal_due.notified().await;
            self.watchers.send_replace(());

            tokio::time::sleep(PAUSE_PER_MEMBER * self.len() as u32).await;
        }
    }

    /// Notifies the pool that the overlay has a new path to a member.
    pub(crate) fn mark_path(&self, peer: PeerId) {
        if self.up.read().contains_key(&peer) {
            self.pending.lock().paths.insert(peer);
            self.has_changes.notify_one();
        }
    }

    /// Waits until there are changes to take. Cancel safe.
    pub(crate) async fn has_changes(&self) {
        self.has_changes.notified().await;
    }

    pub(crate) fn take_changes(&self) -> MemberChanges {
        std::mem::take(&mut self.pending.lock())
    }

    /// Waits up to `limit` for the incarnation of `peer` that has this epoch. An earlier one than the member's never comes.
    pub(crate) async fn known(&self, peer: &PeerId, epoch: u64, limit: Duration) -> Option<Arc<Member>> {
        let waiting = async {
            loop {
                // Created before the check, so that a change in between is not missed.
                let changed = self.changed.notified();
                match self.get(peer) {
                    Some(member) if member.epoch >= epoch => return (member.epoch == epoch).then_some(member),
                    _ => changed.await,
                }
            }
        };
        tokio::time::timeout(limit, waiting).await.ok().flatten()
    }
}

fn has_tag(member: &Member, tag: Tag) -> bool {
    tag.is_in(&member.record.load().info)
}
