//! Walks through several layers at once, in the order of their keys.

use std::sync::Arc;

use super::block::{Block, Entry};
use super::changes::Rest;
use super::tier::Tier;
use crate::error::Result;

/// A position in one tier.
pub(super) struct Cursor {
    tier: Tier,
    /// The position of the current table.
    table: usize,
    /// From its root down. Empty at the end.
    path: Vec<(Arc<Block>, usize)>,
}

impl Cursor {
    /// At the first key that is not below `from`.
    pub(super) fn new(tier: Tier, from: &[u8]) -> Result<Self> {
        let mut cursor = Self { table: tier.rank(from), tier, path: Vec::new() };
        cursor.descend(from, true)?;
        Ok(cursor)
    }

    fn descend(&mut self, from: &[u8], keep: bool) -> Result<()> {
        let Some(table) = self.tier.0.get(self.table) else { return Ok(()) };
        while self.path.len() as u64 <= table.info.height {
            let block = match self.path.last() {
                Some((parent, position)) => table.child(parent, *position, keep)?,
                None => table.root()?,
            };
            let position = block.rank(from).min(block.len() - 1);
            self.path.push((block, position));
        }
        Ok(())
    }

    fn advance(&mut self) -> Result<()> {
        while let Some((block, position)) = self.path.last_mut() {
            *position += 1;
            if *position < block.len() {
                break;
            }
            self.path.pop();
        }
        self.table += usize::from(self.path.is_empty());

        // A long scan must not push everything else out of the cache.
        self.descend(&[], false)
    }
}

pub(super) enum Layer<'a> {
    Memory(Option<Entry<'a>>, Rest<'a>),
    File(Cursor),
}

impl Layer<'_> {
    fn entry(&self) -> Option<Entry<'_>> {
        match self {
            Self::Memory(entry, _) => *entry,
            Self::File(cursor) => cursor.path.last().map(|(block, position)| block.entry(*position)),
        }
    }

    fn advance(&mut self) -> Result<()> {
        match self {
            Self::Memory(entry, rest) => *entry = rest.next(),
            Self::File(cursor) => cursor.advance()?,
        }
        Ok(())
    }
}

/// Each key once, with the entry of the newest layer that has it.
pub(super) struct Merged<'a> {
    /// With their age, sorted by their current key and then by that age. Layers that are at their end are gone.
    layers: Vec<(Layer<'a>, usize)>,
    previous: Vec<u8>,
}

impl<'a> Merged<'a> {
    pub(super) fn new(newest_first: Vec<Layer<'a>>) -> Self {
        let mut layers: Vec<_> =
            newest_first.into_iter().zip(0..).filter(|(layer, _)| layer.entry().is_some()).collect();
        layers.sort_by(|a, b| order(a).cmp(&order(b)));
        Self { layers, previous: Vec::new() }
    }

    pub(super) fn entry(&self) -> Option<Entry<'_>> {
        self.layers.first()?.0.entry()
    }

    pub(super) fn advance(&mut self) -> Result<()> {
        let Some((key, _)) = self.layers.first().and_then(|(layer, _)| layer.entry()) else { return Ok(()) };
        self.previous.clear();
        self.previous.extend_from_slice(key);
        loop {
            self.layers[0].0.advance()?;
            if self.layers[0].0.entry().is_none() {
                self.layers.remove(0);
            } else {
                let first = order(&self.layers[0]);
                let ahead = self.layers[1..].iter().take_while(|other| order(other) < first).count();
                if ahead == 0 {
                    return Ok(());
                }
                self.layers[..=ahead].rotate_left(1);
            }
            if self.entry().is_none_or(|(key, _)| key != self.previous) {
                return Ok(());
            }
        }
    }
}

fn order<'a>((layer, age): &'a (Layer<'_>, usize)) -> (Option<&'a [u8]>, usize) {
    (layer.entry().map(|(key, _)| key), *age)
}
