//! A sorted set of pairs of numbers in the tables, whose first pair is known without a lookup.

use serde::{Deserialize, Serialize};

use crate::key::{Fields, Reader, Section};
use crate::tables::Tables;

pub(crate) type Pair = (u64, u64);

/// A part of the snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Pairs {
    prefix: Vec<u8>,
    pub(crate) len: u64,
    /// No pair is below it. Scans start here, and so skip what the tables remember of removed pairs.
    floor: Pair,
    /// Whether `floor` is in the set.
    is_exact: bool,
}

impl Pairs {
    pub(crate) fn new(section: Section, owner: u64) -> Self {
        Self { prefix: Fields::of(section, owner).to_vec(), len: 0, floor: (0, 0), is_exact: false }
    }

    fn key(&self, pair: Pair) -> Fields {
        Fields::default().bytes(&self.prefix).numbers(pair.into())
    }

    pub(crate) fn contains(&self, pair: Pair, tables: &dyn Tables) -> bool {
        tables.get(&self.key(pair)).is_some()
    }

    /// The pair must be absent.
    pub(crate) fn insert(&mut self, pair: Pair, tables: &mut dyn Tables) {
        tables.insert(&self.key(pair), &[]);
        if self.len == 0 || pair <= self.floor {
            (self.floor, self.is_exact) = (pair, true);
        }
        self.len += 1;
    }

    /// The pair must be present.
    pub(crate) fn remove(&mut self, pair: Pair, tables: &mut dyn Tables) {
        tables.remove(&self.key(pair));
        self.len = self.len.saturating_sub(1);
        self.is_exact &= pair != self.floor;
    }

    /// Up to `limit` of the first pairs whose first number is at most `through`.
    pub(crate) fn take(&self, through: u64, limit: usize, tables: &dyn Tables) -> Vec<Pair> {
        let (mut pairs, limit) = (Vec::new(), limit.min(self.len as usize));
        if limit > 0 && self.floor.0 <= through {
            let end = Fields::default().bytes(&self.prefix).number(through).end();
            tables.scan(&self.key(self.floor), &end, &mut |key, _| {
                pairs.push(Reader::after(&self.prefix, key).numbers().into());
                pairs.len() < limit
            });
        }
        pairs
    }

    /// The first pair whose first number is above `number`.
    pub(crate) fn after(&self, number: u64, tables: &dyn Tables) -> Option<Pair> {
        self.starting_at((number + 1, 0), 1, tables).pop()
    }

    /// Up to `limit` pairs from `floor` on.
    pub(crate) fn starting_at(&self, floor: Pair, limit: usize, tables: &dyn Tables) -> Vec<Pair> {
        Self { floor, ..self.clone() }.take(u64::MAX, limit, tables)
    }

    /// Like [`Pairs::take`], but only pairs from `start` on.
    pub(crate) fn take_from(&self, start: Pair, through: u64, limit: usize, tables: &dyn Tables) -> Vec<Pair> {
        Self { floor: self.floor.max(start), ..self.clone() }.take(through, limit, tables)
    }

    pub(crate) fn first(&mut self, tables: &dyn Tables) -> Option<Pair> {
        if !self.is_exact {
            self.floor = *self.take(u64::MAX, 1, tables).first()?;
            self.is_exact = true;
        }
        Some(self.floor)
    }
}
