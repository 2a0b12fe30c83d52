//! Entries, the bundles in which an operator signs them, and the chain of batches.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use serde::{Deserialize, Serialize};

use crate::codec::{Invalid, Reader, Wire, decode, encode, require, write_list};
use crate::hash::{Hash, Tree};
use crate::roster::{MAX_OPERATORS, Roster, Signature, Signer};
use crate::statement::Certificate;

/// The most bytes of an entry's payload.
pub const MAX_ENTRY: usize = 64 << 10;
/// The most bytes of an entry's id.
pub const MAX_ID: usize = 64;
/// A bundle is at most a quarter of a batch, so that several operators get a share of each.
pub(crate) const BUNDLE_ENTRIES: usize = 250;
pub(crate) const BUNDLE_BYTES: usize = 128 << 10;
pub(crate) const BUNDLE_OVERHEAD: usize = 1 + 8 + 2 + 64;
pub(crate) const BATCH_ENTRIES: usize = 1_000;
pub(crate) const BATCH_BYTES: usize = 512 << 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Chosen by the caller, or by the operator that accepted the entry.
    pub id: String,
    pub payload: Bytes,
}

impl Entry {
    pub(crate) const fn size(&self) -> usize {
        1 + self.id.len() + 4 + self.payload.len()
    }
}

/// An entry's leaf in the Merkle tree, from the operator that accepted it, its id and the hash of its payload.
pub fn leaf(origin: u8, id: &str, payload: Hash) -> Hash {
    Hash::of(&[&[0, origin], &payload.0, id.as_bytes()])
}

impl Wire for Entry {
    fn write(&self, out: &mut Vec<u8>) {
        out.put_u8(self.id.len() as u8);
        out.put_slice(self.id.as_bytes());
        out.put_u32(self.payload.len() as u32);
        out.put_slice(&self.payload);
    }

    fn read(input: &mut Reader) -> Result<Self, Invalid> {
        let length = input.u8()?.into();
        let id = String::from_utf8(input.bytes(length)?.to_vec()).map_err(|_| Invalid("an id is not UTF-8"))?;
        let length = input.u32()? as usize;
        require(id.len() <= MAX_ID && length <= MAX_ENTRY, "an entry is too large")?;
        Ok(Self { id, payload: input.bytes(length)? })
    }
}

/// Entries that one operator has accepted and signed. The ledger takes its bundles in the order of their numbers, so a
/// proposer can neither forge, repeat nor skip one.
#[derive(Debug, PartialEq, Eq)]
pub struct Bundle {
    pub origin: u8,
    pub number: u64,
    pub entries: Vec<Entry>,
    signature: Signature,
    leaves: Vec<Hash>,
    /// The hash of everything but the signature.
    digest: Hash,
    size: usize,
}

impl Bundle {
    pub fn new(signer: &Signer, number: u64, entries: Vec<Entry>) -> Arc<Self> {
        Self::claiming(signer.number(), signer, number, entries)
    }

    /// A forgery, unless `origin` is the signer.
    pub fn claiming(origin: u8, signer: &Signer, number: u64, entries: Vec<Entry>) -> Arc<Self> {
        let bundle = Self::assemble(origin, number, entries, [0; 64]);
        Arc::new(Self { signature: signer.sign("bundle", &bundle.digest.0), ..bundle })
    }

    fn assemble(origin: u8, number: u64, entries: Vec<Entry>, signature: Signature) -> Self {
        let leaves: Vec<_> = entries.iter().map(|entry| leaf(origin, &entry.id, Hash::of(&[&entry.payload]))).collect();
        let (head, number_bytes) = ([2, origin], number.to_be_bytes());
        let parts: Vec<_> = [&head[..], &number_bytes].into_iter().chain(leaves.iter().map(|l| &l.0[..])).collect();
        let (digest, size) = (Hash::of(&parts), BUNDLE_OVERHEAD + entries.iter().map(Entry::size).sum::<usize>());
        Self { origin, number, entries, signature, leaves, digest, size }
    }

    pub(crate) const fn size(&self) -> usize {
        self.size
    }

    pub(crate) fn is_copy_of(&self, other: &Self) -> bool {
        self.digest == other.digest && self.signature == other.signature
    }

    pub(crate) fn verify(&self, roster: &Roster) -> Result<(), Invalid> {
        let genuine = roster.verify(self.origin, "bundle", &self.digest.0, &self.signature);
        require(genuine, "entries are not signed by the operator that they name")
    }
}

impl Wire for Arc<Bundle> {
    fn write(&self, out: &mut Vec<u8>) {
        out.reserve(self.size);
        out.put_u8(self.origin);
        out.put_u64(self.number);
        write_list(&self.entries, out);
        out.put_slice(&self.signature);
    }

    fn read(input: &mut Reader) -> Result<Self, Invalid> {
        let bundle = Bundle::assemble(input.u8()?, input.u64()?, input.list(BUNDLE_ENTRIES)?, input.array()?);
        require(usize::from(bundle.origin) < MAX_OPERATORS, "a bundle names an unknown operator")?;
        require(!bundle.entries.is_empty() && bundle.size <= BUNDLE_BYTES, "a bundle is empty or too large")?;
        Ok(Self::new(bundle))
    }
}

/// What the hash of a batch covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub height: u64,
    /// The hash of the batch before; in the first batch, the ledger's id.
    pub previous: Hash,
    /// The index of its first entry. Indexes start at 1.
    pub first: u64,
    pub count: u32,
    /// The root of the Merkle tree over its entries.
    pub root: Hash,
    /// The hash of its bundles with their signatures.
    pub bundles: Hash,
}

impl Header {
    pub fn hash(&self) -> Hash {
        let (height, first, count) = (self.height.to_be_bytes(), self.first.to_be_bytes(), self.count.to_be_bytes());
        Hash::of(&[&[3], &height, &self.previous.0, &first, &count, &self.root.0, &self.bundles.0])
    }
}

/// The bundles that are decided together. It may be empty.
#[derive(Debug, PartialEq, Eq)]
pub struct Batch {
    pub header: Header,
    pub hash: Hash,
    pub bundles: Vec<Arc<Bundle>>,
}

impl Batch {
    /// The batch that follows `tip`.
    pub fn new(tip: &Tip, bundles: Vec<Arc<Bundle>>) -> Arc<Self> {
        Self::assemble(tip.height, tip.previous, tip.entries + 1, bundles)
    }

    fn assemble(height: u64, previous: Hash, first: u64, bundles: Vec<Arc<Bundle>>) -> Arc<Self> {
        let leaves = leaves_of(&bundles);
        let signed = bundles.iter().flat_map(|bundle| [&bundle.digest.0[..], &bundle.signature]);
        let parts: Vec<_> = [&[4][..]].into_iter().chain(signed).collect();
        let (count, root) = (leaves.len() as u32, Tree::new(leaves).root());
        let header = Header { height, previous, first, count, root, bundles: Hash::of(&parts) };
        Arc::new(Self { header, hash: header.hash(), bundles })
    }

    pub fn leaves(&self) -> Vec<Hash> {
        leaves_of(&self.bundles)
    }

    /// Each entry with its index and the operator that accepted it.
    pub fn entries(&self) -> impl Iterator<Item = (u64, u8, &Entry)> {
        let entries = self.bundles.iter().flat_map(|bundle| bundle.entries.iter().map(|entry| (bundle.origin, entry)));
        (self.header.first..).zip(entries).map(|(index, (origin, entry))| (index, origin, entry))
    }

    pub(crate) fn size(&self) -> usize {
        self.bundles.iter().map(|bundle| bundle.size).sum()
    }
}

fn leaves_of(bundles: &[Arc<Bundle>]) -> Vec<Hash> {
    bundles.iter().flat_map(|bundle| &bundle.leaves).copied().collect()
}

impl Wire for Arc<Batch> {
    fn write(&self, out: &mut Vec<u8>) {
        out.put_u64(self.header.height);
        out.put_slice(&self.header.previous.0);
        out.put_u64(self.header.first);
        write_list(&self.bundles, out);
    }

    fn read(input: &mut Reader) -> Result<Self, Invalid> {
        let batch = Batch::assemble(input.u64()?, Hash(input.array()?), input.u64()?, input.list(BATCH_ENTRIES)?);
        require(batch.header.count as usize <= BATCH_ENTRIES && batch.size() <= BATCH_BYTES, "a batch is too large")?;
        Ok(batch)
    }
}

/// A final batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decided {
    pub batch: Arc<Batch>,
    pub certificate: Certificate,
}

impl Decided {
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    pub fn decode(bytes: Bytes) -> Result<Self, Invalid> {
        decode(bytes)
    }
}

impl Wire for Decided {
    fn write(&self, out: &mut Vec<u8>) {
        self.batch.write(out);
        self.certificate.write(out);
    }

    fn read(input: &mut Reader) -> Result<Self, Invalid> {
        Ok(Self { batch: Wire::read(input)?, certificate: Wire::read(input)? })
    }
}

/// The end of the chain: all that the next batch depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tip {
    /// The height of the next batch.
    pub height: u64,
    pub previous: Hash,
    pub entries: u64,
    /// For each operator, the number of its next bundle.
    pub next_bundle: Vec<u64>,
    /// The operator whose entries opened the last batch.
    last_origin: Option<u8>,
}

impl Tip {
    /// The tip of an empty ledger.
    pub fn new(roster: &Roster) -> Self {
        Self { height: 1, previous: roster.id(), entries: 0, next_bundle: vec![0; roster.size()], last_origin: None }
    }

    /// The tip after `batch`, if that continues the chain. Checks no signature.
    pub fn after(&self, batch: &Batch) -> Result<Self, Invalid> {
        let Header { height, previous, first, count, .. } = batch.header;
        let follows = (height, previous, first) == (self.height, self.previous, self.entries + 1);
        require(follows, "a batch does not follow the one before")?;
        let mut next_bundle = self.next_bundle.clone();
        for bundle in &batch.bundles {
            let next = next_bundle.get_mut(usize::from(bundle.origin)).filter(|next| **next == bundle.number);
            *next.ok_or(Invalid("a batch repeats or skips a bundle"))? += 1;
        }
        let (entries, last_origin) = (self.entries + u64::from(count), batch.bundles.first().map(|first| first.origin));
        Ok(Self { height: height + 1, previous: batch.hash, entries, next_bundle, last_origin })
    }

    /// Even heights go to each operator in turn, so nobody can hold entries back for long. Odd heights go to an operator
    /// that has just had entries: it probably has the next ones too, and then they save the hop to the proposer.
    pub fn proposer(&self, round: u32) -> u8 {
        let first = self.last_origin.filter(|_| self.height % 2 == 1).map_or(self.height / 2, u64::from);
        ((first + u64::from(round)) % self.next_bundle.len() as u64) as u8
    }
}
