//! Chooses what a full table gives up: the oldest entry of the login that has most. So no login can push out one that
//! has fewer entries.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use sinew_wire::PeerId;

/// All clients without a login count as one.
type Login = Option<PeerId>;

/// A login's number of entries, and the serial number of its oldest.
type Rank = (usize, Reverse<u64>);

/// Entries by their serial numbers, which are unique and rise with time. Its owner bounds it.
#[derive(Debug)]
pub(crate) struct Shares<T> {
    entries: BTreeMap<u64, (Login, T)>,
    by_login: HashMap<Login, BTreeSet<u64>>,
    ranks: BTreeSet<Rank>,
}

impl<T> Default for Shares<T> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), by_login: HashMap::new(), ranks: BTreeSet::new() }
    }
}

impl<T> Shares<T> {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn insert(&mut self, serial: u64, login: Login, value: T) {
        self.entries.insert(serial, (login, value));
        self.update(login, |serials| serials.insert(serial));
    }

    pub(crate) fn remove(&mut self, serial: u64) -> Option<T> {
        let (login, value) = self.entries.remove(&serial)?;
        self.update(login, |serials| serials.remove(&serial));
        Some(value)
    }

    pub(crate) fn oldest(&self) -> Option<(u64, &T)> {
        self.entries.first_key_value().map(|(serial, (_, value))| (*serial, value))
    }

    /// Removes one entry if there are more than `max`.
    pub(crate) fn evict_beyond(&mut self, max: usize) -> Option<T> {
        let &(_, Reverse(serial)) = self.ranks.last().filter(|_| self.entries.len() > max)?;
        self.remove(serial)
    }

    fn update(&mut self, login: Login, change: impl FnOnce(&mut BTreeSet<u64>) -> bool) {
        let mut serials = self.by_login.remove(&login).unwrap_or_default();
        if let Some(old) = rank(&serials) {
            self.ranks.remove(&old);
        }

        change(&mut serials);

        if let Some(new) = rank(&serials) {
            self.ranks.insert(new);
            self.by_login.insert(login, serials);
        }
    }
}

fn rank(serials: &BTreeSet<u64>) -> Option<Rank> {
    Some((serials.len(), Reverse(*serials.first()?)))
}

#[test]
fn the_login_with_most_entries_loses_its_oldest() {
    let mut shares = Shares::default();
    for (serial, login) in (0..).zip([1, 2, 2, 3, 2]) {
        shares.insert(serial, Some(PeerId::from_public_key([login; 32])), serial);
    }

    assert_eq!(shares.evict_beyond(5), None);
    assert_eq!(std::iter::from_fn(|| shares.evict_beyond(0)).collect::<Vec<_>>(), [1, 2, 0, 3, 4]);
    assert!(shares.by_login.is_empty() && shares.ranks.is_empty());
}
