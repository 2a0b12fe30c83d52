//! The result of one flush or merge: tables whose keys ascend and do not overlap.
//!
//! A state file lists only tables. A reader that takes each for a layer of its own finds the same map.

use std::sync::Arc;

use super::block::Block;
use super::file::{Table, TableInfo};
use crate::error::Result;

#[derive(Debug, Clone)]
pub(super) struct Tier(pub(super) Arc<[Arc<Table>]>);

impl Tier {
    /// `None` without tables.
    pub(super) fn new(tables: Vec<Arc<Table>>) -> Option<Self> {
        (!tables.is_empty()).then(|| Self(tables.into()))
    }

    /// Finds the tiers in the list of a state file.
    pub(super) fn split(tables: &[Arc<Table>]) -> Vec<Self> {
        tables.chunk_by(|a, b| a.last < b.first).map(|tables| Self(tables.into())).collect()
    }

    /// The number of tables that end before `key`.
    pub(super) fn rank(&self, key: &[u8]) -> usize {
        self.0.partition_point(|table| &table.last[..] < key)
    }

    /// The tables that start before `key`, and the others.
    pub(super) fn split_at(&self, key: &[u8]) -> (&[Arc<Table>], &[Arc<Table>]) {
        self.0.split_at(self.0.partition_point(|table| &table.first[..] < key))
    }

    /// The table that has keys both before `key` and from it on.
    pub(super) fn across(&self, key: &[u8]) -> Option<&Arc<Table>> {
        self.0.get(self.rank(key)).filter(|table| &table.first[..] < key)
    }

    pub(super) fn find(&self, key: &[u8], hash: Option<u64>) -> Result<Option<(Arc<Block>, usize)>> {
        self.0.get(self.rank(key)).map_or(Ok(None), |table| table.find(key, hash))
    }

    pub(super) fn find_before(&self, key: &[u8]) -> Result<Option<(Arc<Block>, usize)>> {
        self.split_at(key).0.last().map_or(Ok(None), |table| table.find_before(key))
    }
}

/// The tables of these tiers, in the order of a state file.
pub(super) fn tables(tiers: &[Tier]) -> impl Iterator<Item = &Arc<Table>> {
    tiers.iter().flat_map(|tier| tier.0.iter())
}

pub(super) fn sum(tiers: &[Tier], field: fn(TableInfo) -> u64) -> u64 {
    tables(tiers).map(|table| field(table.info)).sum()
}
