//! Retained values in the order of their topics, and walks through them that hold the lock only for a page.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::RwLock;
use sinew_topic::Pattern;

use super::followers::{Follower, Followers};
use super::value::Value;

/// A page ends after this many values were looked at, or once the selected ones have this many bytes.
const PAGE_VALUES: usize = 1_024;
const PAGE_BYTES: usize = 256 << 10;

/// Changed only under the lock of its shard. Its own lock is the last one taken, so a queue can read under its lock.
#[derive(Debug, Clone, Default)]
pub(crate) struct Values(Arc<RwLock<Sorted>>);

#[derive(Debug, Default)]
struct Sorted {
    values: BTreeSet<ByTopic>,
    last_serial: u64,
    followers: Followers,
}

impl Values {
    pub(crate) fn get(&self, topic: &[u8]) -> Option<Value> {
        self.0.read().values.get(topic).map(|found| found.0.clone())
    }

    /// Gives the value the next serial and stores it. Returns the one that it replaces.
    pub(crate) fn put(&self, value: &mut Value) -> Option<Value> {
        let mut sorted = self.0.write();
        sorted.last_serial += 1;
        value.serial = sorted.last_serial;
        sorted.followers.changed(value.key());
        sorted.values.replace(ByTopic(value.clone())).map(|old| old.0)
    }

    pub(crate) fn remove(&self, topic: &[u8]) -> Option<Value> {
        let mut sorted = self.0.write();
        let old = sorted.values.take(topic)?;
        sorted.followers.changed(topic);
        Some(old.0)
    }

    /// Tells a view of each later change of a matching topic.
    pub(super) fn follow(&self, follower: &Arc<Follower>) {
        self.0.write().followers.add(follower);
    }

    pub(super) fn unfollow(&self, follower: &Follower) {
        self.0.write().followers.remove(follower);
    }

    pub(crate) fn last_serial(&self) -> u64 {
        self.0.read().last_serial
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.read().values.is_empty()
    }

    pub(crate) fn walk(&self) -> Walk {
        Walk { values: self.clone(), prefix: Box::default(), is_exact: false, next: Some(Box::default()) }
    }

    /// A walk through those topics that begin as the pattern does.
    pub(crate) fn walk_for(&self, pattern: &Pattern) -> Walk {
        let prefix: Box<[u8]> = pattern.literal_prefix().as_bytes().into();
        Walk { values: self.clone(), next: Some(prefix.clone()), prefix, is_exact: pattern.is_literal() }
    }
}

/// Visits each topic at most once, and sees the value that it has at that moment.
#[derive(Debug)]
pub(crate) struct Walk {
    values: Values,
    prefix: Box<[u8]>,
    /// Whether the prefix is the only topic.
    is_exact: bool,
    /// Where the next page starts. `None` at the end.
    next: Option<Box<[u8]>>,
}

impl Walk {
    /// The selected values of the next page, which may be none. `None` at the end.
    pub(crate) fn page(&mut self, mut select: impl FnMut(&Value) -> bool) -> Option<Vec<Value>> {
        let from = self.next.take()?;
        let (mut page, mut bytes) = (Vec::new(), 0);
        let sorted = self.values.0.read();
        let rest = sorted.values.range::<[u8], _>((Bound::Included(&*from), Bound::Unbounded));
        for (seen, ByTopic(value)) in rest.enumerate() {
            if !self.includes(value) {
                break;
            }
            if seen == PAGE_VALUES || bytes >= PAGE_BYTES {
                self.next = Some(value.key().into());
                break;
            }
            if select(value) {
                bytes += value.encoded().len();
                page.push(value.clone());
            }
        }
        Some(page)
    }

    /// All selected values.
    pub(crate) fn select(mut self, mut select: impl FnMut(&Value) -> bool) -> impl Iterator<Item = Value> {
        std::iter::from_fn(move || self.page(&mut select)).flatten()
    }

    fn includes(&self, value: &Value) -> bool {
        // Without a prefix the topic is not read, which would be a cache miss.
        self.prefix.is_empty()
            || value.key().strip_prefix(&*self.prefix).is_some_and(|rest| rest.is_empty() || !self.is_exact)
    }

    pub(crate) const fn is_done(&self) -> bool {
        self.next.is_none()
    }

    pub(crate) fn skip_to(&mut self, topic: &[u8]) {
        self.next = Some(topic.into());
    }

    pub(crate) fn rewind(&mut self) {
        self.next = Some(self.prefix.clone());
    }
}

#[derive(Debug)]
struct ByTopic(Value);

impl Borrow<[u8]> for ByTopic {
    fn borrow(&self) -> &[u8] {
        self.0.key()
    }
}

impl Ord for ByTopic {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.key().cmp(other.0.key())
    }
}

impl PartialOrd for ByTopic {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ByTopic {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ByTopic {}
