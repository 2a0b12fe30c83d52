//! SHA-256, and the Merkle tree over the entries of a batch.

use std::fmt;

use data_encoding::HEXLOWER;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A SHA-256 hash. It is shown in hexadecimal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Hash(pub [u8; 32]);

impl Hash {
    /// The hash of the parts, joined.
    pub fn of(parts: &[&[u8]]) -> Self {
        let mut context = Context::new(&SHA256);
        parts.iter().for_each(|part| context.update(part));
        Self(context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HEXLOWER.encode_mut_str(&self.0, &mut [0; 64]))
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0[..4]))
    }
}

impl Serialize for Hash {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(HEXLOWER.encode_mut_str(&self.0, &mut [0; 64]))
    }
}

impl<'de> Deserialize<'de> for Hash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = HEXLOWER.decode(String::deserialize(deserializer)?.as_bytes()).ok();
        let hash = bytes.and_then(|bytes| bytes.try_into().ok()).map(Self);
        hash.ok_or_else(|| de::Error::custom("a hash has 64 hexadecimal digits in lower case"))
    }
}

/// A Merkle tree, by levels from the leaves up. A last node without a sibling moves up unchanged.
#[derive(Debug)]
pub struct Tree(Vec<Vec<Hash>>);

/// Leaves start with the byte 0, so no inner node can pass for one.
fn parent(left: &Hash, right: &Hash) -> Hash {
    Hash::of(&[&[1], &left.0, &right.0])
}

impl Tree {
    pub fn new(leaves: Vec<Hash>) -> Self {
        let mut levels = vec![leaves];
        while let Some(top) = levels.last().filter(|top| top.len() > 1) {
            let join = |pair: &[Hash]| pair.get(1).map_or(pair[0], |right| parent(&pair[0], right));
            levels.push(top.chunks(2).map(join).collect());
        }
        Self(levels)
    }

    /// All zeros if there are no leaves.
    pub fn root(&self) -> Hash {
        self.0.last().and_then(|top| top.first()).copied().unwrap_or_default()
    }

    /// The siblings on the way from a leaf to the root.
    pub fn path(&self, position: usize) -> Vec<Hash> {
        self.0.iter().enumerate().filter_map(|(depth, level)| level.get((position >> depth) ^ 1)).copied().collect()
    }

    /// The root to which a path leads, if it fits this position among `count` leaves.
    pub fn climb(leaf: Hash, mut position: u64, mut count: u64, path: &[Hash]) -> Option<Hash> {
        let (mut hash, mut siblings) = ((position < count).then_some(leaf)?, path.iter());
        while count > 1 {
            if position % 2 == 1 {
                hash = parent(siblings.next()?, &hash);
            } else if position + 1 < count {
                hash = parent(&hash, siblings.next()?);
            }
            (position, count) = (position / 2, count.div_ceil(2));
        }
        siblings.next().is_none().then_some(hash)
    }
}
