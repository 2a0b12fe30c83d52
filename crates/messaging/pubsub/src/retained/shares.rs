//! How much of the local retained values each login holds, so that the limit evicts from the one with most.

use std::collections::BTreeSet;

use hashbrown::HashMap;

/// The start of a login's id.
pub(crate) type Holder = u64;

/// All publishers to which no access list applies. They hold whatever the logins do not, so they are not counted.
pub(crate) const NO_LOGIN: Holder = 0;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Share {
    pub(super) values: usize,
    pub(super) bytes: usize,
}

/// A login is listed only while it has a value, so the limit on values bounds this too.
#[derive(Debug, Default)]
pub(super) struct Shares {
    by_holder: HashMap<Holder, Share>,
    by_values: BTreeSet<(usize, Holder)>,
    by_bytes: BTreeSet<(usize, Holder)>,
    sum: Share,
}

impl Shares {
    pub(super) fn of(&self, holder: Holder) -> Share {
        self.by_holder.get(&holder).copied().unwrap_or_default()
    }

    pub(super) fn add(&mut self, holder: Holder, bytes: usize) {
        self.change(holder, |share| Share { values: share.values + 1, bytes: share.bytes + bytes });
    }

    pub(super) fn remove(&mut self, holder: Holder, bytes: usize) {
        self.change(holder, |share| Share { values: share.values - 1, bytes: share.bytes - bytes });
    }

    /// Who holds most of the node's `total` of values.
    pub(super) fn most_values(&self, total: usize) -> Holder {
        first(&self.by_values, total.saturating_sub(self.sum.values))
    }

    /// Who holds most of the node's `total` of bytes.
    pub(super) fn most_bytes(&self, total: usize) -> Holder {
        first(&self.by_bytes, total.saturating_sub(self.sum.bytes))
    }

    fn change(&mut self, holder: Holder, change: impl Fn(Share) -> Share) {
        let old = self.by_holder.remove(&holder).unwrap_or_default();
        self.by_values.remove(&(old.values, holder));
        self.by_bytes.remove(&(old.bytes, holder));

        let new = change(old);
        self.sum = change(self.sum);
        if new.values > 0 {
            self.by_holder.insert(holder, new);
            self.by_values.insert((new.values, holder));
            self.by_bytes.insert((new.bytes, holder));
        }
    }
}

fn first(ranks: &BTreeSet<(usize, Holder)>, without_login: usize) -> Holder {
    ranks.last().filter(|(held, _)| *held > without_login).map_or(NO_LOGIN, |(_, holder)| *holder)
}
