//! The Merkle tree of RFC 6962, section 2.1, with one leaf per line.

use crate::crypto::Hash;

/// All levels of the tree, leaves first. A hash without a sibling moves up unchanged.
#[derive(Debug)]
pub(crate) struct Tree(Vec<Vec<Hash>>);

fn leaf(line: &str) -> Hash {
    Hash::of(&[&[0], line.as_bytes()])
}

fn parent(left: Hash, right: Hash) -> Hash {
    Hash::of(&[&[1], &left.0, &right.0])
}

impl Tree {
    pub(crate) fn new<'a>(lines: impl Iterator<Item = &'a str>) -> Self {
        let mut levels = vec![lines.map(leaf).collect::<Vec<_>>()];
        while let Some(level) = levels.last().filter(|level| level.len() > 1) {
            levels.push(level.chunks(2).filter_map(|pair| pair.iter().copied().reduce(parent)).collect());
        }
        Self(levels)
    }

    pub(crate) fn root(&self) -> Hash {
        self.0.last().and_then(|top| top.first().copied()).unwrap_or_else(|| Hash::of(&[]))
    }

    /// The audit path of the leaf at `index`.
    pub(crate) fn path(&self, index: usize) -> Vec<Hash> {
        self.0.iter().enumerate().filter_map(|(height, level)| level.get((index >> height) ^ 1).copied()).collect()
    }
}

/// The root that `path` leads to from `line`, at `index` of `width` leaves. `None` if the path does not fit there.
pub(crate) fn root_of(line: &str, mut index: usize, mut width: usize, path: &[Hash]) -> Option<Hash> {
    if index >= width {
        return None;
    }
    let (mut hash, mut path) = (leaf(line), path.iter().copied());
    while width > 1 {
        if index % 2 == 1 {
            hash = parent(path.next()?, hash);
        } else if index + 1 < width {
            hash = parent(hash, path.next()?);
        }
        (index, width) = (index / 2, width.div_ceil(2));
    }
    path.next().is_none().then_some(hash)
}
