//! A record in a log file: a header, a checksum for each block of the data, and the data.

use bytes::{Buf, BufMut, Bytes};
use crc32c::crc32c_append;

use crate::header;

pub(crate) const HEADER_LEN: usize = 60;
/// The bytes that one checksum covers. A reader of one stream need not read whole batches.
pub(crate) const BLOCK: usize = 4096;
pub(crate) const MAGIC: &[u8; 4] = b"\xF5REC";

/// What a record holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A batch for the state machine.
    Data = 1,
    /// A change of the set of replicas.
    Members = 2,
    /// Only a header, which confirms that the records before it were synced. Readers never see it.
    Mark = 3,
}

impl Kind {
    /// The kind with this number.
    pub fn from_number(number: u32) -> Option<Self> {
        [Self::Data, Self::Members, Self::Mark].into_iter().find(|kind| *kind as u32 == number)
    }
}

/// A batch, or in a compacted file a part of one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// What it holds.
    pub kind: Kind,
    /// The position of the batch in the log, from 1.
    pub index: u64,
    /// The term of the leader that created it.
    pub term: u64,
    /// Log time, in milliseconds since 1970.
    pub time: u64,
    /// The offset of `data` in the original batch.
    pub base: u32,
    /// The contents.
    pub data: Bytes,
}

/// A range of bytes in a batch. Compaction does not change it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extent {
    /// The index of the batch.
    pub index: u64,
    /// The first byte.
    pub offset: u32,
    /// The number of bytes.
    pub len: u32,
}

impl Extent {
    pub(crate) const fn end(&self) -> u32 {
        self.offset.saturating_add(self.len)
    }
}

/// What the writer knew when it wrote a record.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Progress {
    /// The file was synced up to this offset.
    pub(crate) synced: u64,
    /// The log was committed up to this index.
    pub(crate) committed: u64,
}

/// A valid record and its place in a file.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) record: Record,
    pub(crate) progress: Progress,
    pub(crate) position: u64,
    pub(crate) end: u64,
}

/// The distance from the start of a record to its `len` bytes of data.
pub(crate) const fn data_offset(len: usize) -> usize {
    HEADER_LEN + len.div_ceil(BLOCK) * 4
}

pub(crate) fn blocks_match(index: u64, checksums: &[u8], data: &[u8]) -> bool {
    let expected = data.chunks(BLOCK).map(|block| crc32c_append(index as u32, block));
    expected.eq(checksums.chunks_exact(4).map(|mut checksum| checksum.get_u32_le()))
}

impl Record {
    pub(crate) fn extent(&self) -> Extent {
        Extent { index: self.index, offset: self.base, len: self.data.len() as u32 }
    }

    pub(crate) fn encode(&self, salt: u32, position: u64, progress: Progress, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_slice(MAGIC);
        for field in [self.data.len() as u32, self.kind as u32, self.base] {
            out.put_u32_le(field);
        }
        for field in [self.index, self.term, self.time, progress.synced, progress.committed] {
            out.put_u64_le(field);
        }
        out.put_u32_le(crc32c_append(salt ^ position as u32, &out[start..]));
        for block in self.data.chunks(BLOCK) {
            out.put_u32_le(crc32c_append(self.index as u32, block));
        }
        out.put_slice(&self.data);
    }
}

/// The fields of the header at the start of `bytes`, if it is valid.
fn header_fields(bytes: &[u8], salt: u32, position: u64) -> Option<&[u8]> {
    let (head, checksum) = bytes.get(..HEADER_LEN)?.split_last_chunk()?;
    head.strip_prefix(MAGIC).filter(|_| crc32c_append(salt ^ position as u32, head) == u32::from_le_bytes(*checksum))
}

/// The size of the whole record, if `bytes` start with a valid header.
pub(crate) fn encoded_len(bytes: &[u8], salt: u32, position: u64) -> Option<usize> {
    let len = header_fields(bytes, salt, position)?.get_u32_le() as usize;
    Some(data_offset(len) + len)
}

/// Decodes the record at the start of `bytes`, which were read from `position`.
pub(crate) fn decode(bytes: &Bytes, salt: u32, position: u64) -> Option<Found> {
    let mut fields = header_fields(bytes, salt, position)?;
    let [len, kind, base] = std::array::from_fn(|_| fields.get_u32_le());
    let [index, term, time, synced, committed] = std::array::from_fn(|_| fields.get_u64_le());
    let start = data_offset(len as usize);
    let data = bytes.get(start..)?.get(..len as usize)?;
    let record = Record { kind: Kind::from_number(kind)?, index, term, time, base, data: bytes.slice_ref(data) };
    let (progress, end) = (Progress { synced, committed }, position + (start + data.len()) as u64);
    blocks_match(index, &bytes[HEADER_LEN..start], data).then_some(Found { record, progress, position, end })
}

/// All valid records of a file.
#[derive(Debug)]
pub(crate) struct Scan {
    /// The records before the first invalid byte.
    pub(crate) prefix: Vec<Found>,
    /// Where they end.
    pub(crate) end: u64,
    /// The records after it.
    pub(crate) rest: Vec<Found>,
}

impl Scan {
    pub(crate) fn new(file: &Bytes) -> Self {
        let salt = header::salt(file);
        let at = |position: u64| decode(&file.slice(file.len().min(position as usize)..), salt, position);
        let prefix: Vec<Found> = std::iter::successors(at(header::LEN as u64), |found| at(found.end)).collect();
        let end = prefix.last().map_or(header::LEN as u64, |found| found.end);
        let candidates = memchr::memmem::find_iter(file.get(end as usize..).unwrap_or_default(), MAGIC);
        Self { prefix, end, rest: candidates.filter_map(|distance| at(end + distance as u64)).collect() }
    }

    /// Whether the invalid bytes had been synced. Otherwise they are a torn write, which was never acknowledged.
    pub(crate) fn is_damaged(&self) -> bool {
        self.rest.iter().any(|found| found.progress.synced > self.end)
    }
}

/// Skips the marks.
pub(crate) fn batches(records: &[Found]) -> impl Iterator<Item = &Found> {
    records.iter().filter(|found| found.record.kind != Kind::Mark)
}
