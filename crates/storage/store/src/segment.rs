//! One log file: a header and records, and once it is sealed an index and a trailer.

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut, Bytes};

use crate::directory::{Directory, Handle, Loan, log_name};
use crate::error::{Result, StoreError};
use crate::header::{self, Label, Magic};
use crate::record::{self, BLOCK, Extent, Progress, Record};

pub(crate) const MAGIC: Magic = b"SINEWLOG";
pub(crate) const SLOT_LEN: usize = 24;
const TRAILER_LEN: usize = 5 * 8 + 4;
/// How much is read or written at once when whole files are processed.
pub(crate) const CHUNK: u64 = 4 << 20;

/// An entry of a file's index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slot {
    pub(crate) extent: Extent,
    pub(crate) position: u64,
}

impl Slot {
    pub(crate) const fn data_position(&self) -> u64 {
        self.position + record::data_offset(self.extent.len as usize) as u64
    }

    const fn end(&self) -> u64 {
        self.data_position() + self.extent.len as u64
    }
}

/// Selects the slots of the first batches in `range`, up to about `max_bytes` of records. The result can exceed
/// `max_bytes`, because it always includes the first batch and never splits a batch.
pub(crate) fn select<'a>(slots: &'a [Slot], range: &RangeInclusive<u64>, max_bytes: u64) -> &'a [Slot] {
    let slots = &slots[slots.partition_point(|slot| slot.extent.index < *range.start())..];
    let Some(first) = slots.first() else { return slots };
    let fitting = slots.partition_point(|slot| slot.end() - first.position <= max_bytes);
    let last = slots[fitting.saturating_sub(1)].extent.index.min(*range.end());
    &slots[..slots.partition_point(|slot| slot.extent.index <= last)]
}

/// An open log file, sealed or not.
#[derive(Debug, Clone)]
pub(crate) struct LogFile {
    pub(crate) handle: Handle,
    pub(crate) salt: u32,
    pub(crate) first: u64,
}

impl LogFile {
    pub(crate) fn open(directory: &Directory, label: Label, first: u64) -> Result<Self> {
        let handle = directory.open(&log_name(first))?;
        let bytes = handle.read(0, header::LEN)?;
        if header::decode(MAGIC, &bytes, &handle)? != label {
            return Err(handle.damaged("the file belongs to another log"));
        }
        Ok(Self { handle, salt: header::salt(&bytes), first })
    }

    /// Reads neighbouring records with one call.
    pub(crate) fn records(&self, slots: &[Slot]) -> Result<Vec<Record>> {
        let (Some(first), Some(last)) = (slots.first(), slots.last()) else { return Ok(Vec::new()) };
        let bytes = self.handle.read(first.position, (last.end() - first.position) as usize)?;
        let decode = |slot: &Slot| {
            record::decode(&bytes.slice((slot.position - first.position) as usize..), self.salt, slot.position)
                .map(|found| found.record)
                .filter(|record| record.extent() == slot.extent)
                .ok_or_else(|| self.damaged_batch(slot.extent.index))
        };
        slots.iter().map(decode).collect()
    }

    /// Reads a part of a record, and checks only the blocks that it touches.
    pub(crate) fn part(&self, slot: Slot, part: Extent) -> Result<Bytes> {
        let (from, to) = ((part.offset - slot.extent.offset) as usize, (part.end() - slot.extent.offset) as usize);
        let blocks = from / BLOCK..to.div_ceil(BLOCK);
        let (start, end) = (blocks.start * BLOCK, (blocks.end * BLOCK).min(slot.extent.len as usize));
        let table = slot.position + (record::HEADER_LEN + blocks.start * 4) as u64;
        let checksums = self.handle.read(table, blocks.len() * 4)?;
        let data = self.handle.read(slot.data_position() + start as u64, end - start)?;
        if !record::blocks_match(part.index, &checksums, &data) {
            return Err(self.damaged_batch(part.index));
        }
        Ok(data.slice(from - start..to - start))
    }

    pub(crate) fn damaged_batch(&self, index: u64) -> StoreError {
        self.handle.damaged(format!("checksum mismatch at batch {index}"))
    }

    /// Writes the index and the trailer, and syncs the file.
    pub(crate) fn seal(&self, slots: &[Slot], trailer: Trailer) -> Result<Segment> {
        let mut out = Vec::with_capacity(slots.len() * SLOT_LEN + 4 + TRAILER_LEN);
        for slot in slots {
            out.put_u64_le(slot.extent.index);
            out.put_u32_le(slot.extent.offset);
            out.put_u32_le(slot.extent.len);
            out.put_u64_le(slot.position);
        }
        header::append_checksum(&mut out, 0);
        let start = out.len();
        for field in [self.first, trailer.last, trailer.committed, trailer.records_end, trailer.compacted.into()] {
            out.put_u64_le(field);
        }
        header::append_checksum(&mut out, start);
        let size = trailer.records_end + out.len() as u64;
        self.handle.write(trailer.records_end, &out)?;
        self.handle.truncate(size)?;
        self.handle.sync()?;
        Ok(Segment { file: self.clone(), trailer, size })
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Trailer {
    /// The last batch that the file covers, even if compaction has removed that batch.
    pub(crate) last: u64,
    pub(crate) committed: u64,
    pub(crate) records_end: u64,
    /// The file was rewritten by compaction, so its batches may be incomplete or absent.
    pub(crate) compacted: bool,
}

/// A sealed log file.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) file: LogFile,
    pub(crate) trailer: Trailer,
    pub(crate) size: u64,
}

impl Segment {
    /// Reads only the header and the trailer.
    pub(crate) fn open(directory: &Directory, label: Label, first: u64) -> Result<Self> {
        let file = LogFile::open(directory, label, first)?;
        let size = file.handle.size()?;
        let position = size.saturating_sub(TRAILER_LEN as u64);
        let bytes = file.handle.read(position, TRAILER_LEN)?;
        match header::checked(&bytes).map(|mut fields| std::array::from_fn(|_| fields.get_u64_le())) {
            Some([start, last, committed, records_end, compacted])
                if start == first && (first..u64::MAX).contains(&last) && records_end < position =>
            {
                Ok(Self { file, trailer: Trailer { last, committed, records_end, compacted: compacted != 0 }, size })
            }
            _ => Err(file.handle.damaged("invalid trailer")),
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.trailer.records_end == header::LEN as u64
    }

    /// The size of its records and their slots.
    pub(crate) const fn content_bytes(&self) -> u64 {
        self.size.saturating_sub((header::LEN + 4 + TRAILER_LEN) as u64)
    }

    pub(crate) fn slots(&self) -> Result<Vec<Slot>> {
        let (handle, end) = (&self.file.handle, self.trailer.records_end);
        let bytes = handle.read(end, (self.size - end) as usize - TRAILER_LEN)?;
        let decode = |mut slot: &[u8]| Slot {
            extent: Extent { index: slot.get_u64_le(), offset: slot.get_u32_le(), len: slot.get_u32_le() },
            position: slot.get_u64_le(),
        };
        header::checked(&bytes)
            .map(|index| index.chunks_exact(SLOT_LEN).map(decode).collect::<Vec<_>>())
            .filter(|slots| slots.iter().all(|slot| slot.position < end && slot.end() <= end))
            .filter(|slots| slots.is_sorted_by(|a, b| a.end() <= b.position && a.extent <= b.extent))
            .ok_or_else(|| handle.damaged("invalid index"))
    }

    pub(crate) fn for_each(&self, mut visit: impl FnMut(Record) -> Result<()>) -> Result<()> {
        let slots = self.slots()?;
        let mut rest = &slots[..];
        while !rest.is_empty() {
            let chunk = select(rest, &(0..=u64::MAX), CHUNK);
            self.file.records(chunk)?.into_iter().try_for_each(&mut visit)?;
            rest = &rest[chunk.len()..];
        }
        Ok(())
    }

    /// Checks every checksum.
    pub(crate) fn verify(&self) -> Result<()> {
        self.for_each(|_| Ok(()))
    }
}

/// Writes a complete log file under a temporary name.
#[derive(Debug)]
pub(crate) struct Builder {
    file: LogFile,
    slots: Vec<Slot>,
    buffer: Vec<u8>,
    written: u64,
    /// Grows with the file, if that replaces others.
    pub(crate) loan: Option<Loan>,
}

impl Builder {
    pub(crate) fn new(directory: &Directory, label: Label, first: u64, suffix: &str) -> Result<Self> {
        let file = LogFile { handle: directory.create(&(log_name(first) + suffix))?, salt: directory.salt, first };
        Ok(Self { buffer: header::encode(MAGIC, label, file.salt), file, slots: Vec::new(), written: 0, loan: None })
    }

    pub(crate) fn size(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    pub(crate) fn push(&mut self, record: &Record) -> Result<()> {
        let position = self.size();
        self.slots.push(Slot { extent: record.extent(), position });
        record.encode(self.file.salt, position, Progress::default(), &mut self.buffer);
        // One large fsync at the end would stall the fsyncs that publishers wait for.
        if self.buffer.len() as u64 >= CHUNK { self.flush() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<()> {
        let size = self.size();
        if let Some(loan) = &mut self.loan {
            loan.set(size + (self.slots.len() * SLOT_LEN) as u64);
        }

        self.file.handle.write(self.written, &self.buffer)?;
        self.written = size;
        self.buffer.clear();
        Ok(())
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        self.write()?;
        self.file.handle.sync()
    }

    pub(crate) fn seal(&mut self, last: u64) -> Result<()> {
        self.write()?;
        let trailer = Trailer { last, committed: last, records_end: self.size(), compacted: true };
        self.file.seal(&self.slots, trailer).map(drop)
    }
}
