//! The two formats of the file of retained values. `docs/internals/retained.md` describes them.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};

use bytes::Bytes;
use crc32c::crc32c;
use sinew_store::journal::{self, Damage, Layout};

const MAGIC: &[u8] = b"SINEWRET";
/// All records under one checksum. It is only read: releases up to 0.1.7 have written it.
const PLAIN: u32 = 1;
/// Blocks of records, to which more can be appended.
const BLOCKS: u32 = 2;
/// Where a file of blocks states its length.
const LENGTH_AT: u64 = 12;
const FIRST_BLOCK: u64 = 24;

/// Passes the records to `restore`, in their order, which returns whether they were well-formed. Adds what was wrong to
/// `damage`. Returns where to append, if the format allows it.
pub(super) fn read(
    mut file: impl Read,
    damage: &mut Damage,
    mut restore: impl FnMut(&[u8]) -> bool,
) -> io::Result<Option<u64>> {
    let mut start = Vec::new();
    file.by_ref().take(FIRST_BLOCK).read_to_end(&mut start)?;
    let Some((version, after_version)) = start.get(MAGIC.len()..).and_then(<[u8]>::split_first_chunk) else {
        damage.lost_bytes += LENGTH_AT;
        return Ok(None);
    };

    // A later format must differ from both in two bits or more, or this release takes it for damage.
    let version = u32::from_le_bytes(*version);
    let has_magic = start.starts_with(MAGIC);
    if has_magic && [PLAIN, BLOCKS].iter().all(|known| (version ^ known).count_ones() > 1) {
        let text = format!("the file has format {version}, and this release reads formats 1 and 2");
        return Err(io::Error::new(ErrorKind::InvalidData, text));
    }
    damage.mended += u64::from(!has_magic || !matches!(version, PLAIN | BLOCKS));

    let length = if version == PLAIN { None } else { stated_length(after_version, damage) };
    if version == BLOCKS || length.is_some() || (!has_magic && version != PLAIN) {
        return read_blocks(file, length, damage, restore).map(|()| length);
    }

    let mut rest = after_version.to_vec();
    file.read_to_end(&mut rest)?;
    let is_restored = rest
        .split_last_chunk_mut()
        .is_some_and(|(records, checksum)| damage.check(records, u32::from_le_bytes(*checksum)) && restore(records));
    if !is_restored {
        damage.lost_bytes += LENGTH_AT + rest.len() as u64;
    }
    Ok(None)
}

fn stated_length(bytes: &[u8], damage: &mut Damage) -> Option<u64> {
    let mut length = *bytes.first_chunk::<8>()?;
    let checksum = u32::from_le_bytes(*bytes[length.len()..].first_chunk()?);
    damage.check(&mut length, checksum).then(|| u64::from_le_bytes(length))
}

/// What follows the stated length is an append that a crash has interrupted.
fn read_blocks(
    file: impl Read,
    length: Option<u64>,
    damage: &mut Damage,
    restore: impl FnMut(&[u8]) -> bool,
) -> io::Result<()> {
    let mut blocks = file.take(length.unwrap_or(u64::MAX).saturating_sub(FIRST_BLOCK));
    let layout = Layout { number: u32::from_le_bytes, may_be_torn: length.is_none() };
    journal::read(&mut blocks, layout, damage, restore)?;

    damage.lost_bytes += if length.is_some() { blocks.limit() } else { FIRST_BLOCK - LENGTH_AT };
    Ok(())
}

/// Writes a whole file of blocks. Returns its length.
pub(super) fn write_blocks(file: &mut (impl Write + Seek), chunks: impl Iterator<Item = Bytes>) -> io::Result<u64> {
    file.write_all(&[MAGIC, &BLOCKS.to_le_bytes()].concat())?;
    let length = append(file, FIRST_BLOCK, chunks)?;
    set_length(file, length).map(|()| length)
}

/// Writes blocks from `at` on, and returns their end. They count only after [`set_length`].
pub(super) fn append(file: &mut (impl Write + Seek), at: u64, chunks: impl Iterator<Item = Bytes>) -> io::Result<u64> {
    file.seek(SeekFrom::Start(at))?;
    for chunk in chunks {
        file.write_all([(chunk.len() as u32).to_le_bytes(), crc32c(&chunk).to_le_bytes()].as_flattened())?;
        file.write_all(&chunk)?;
    }
    file.stream_position()
}

/// One write within the first sector, which a disk does whole or not at all.
pub(super) fn set_length(file: &mut (impl Write + Seek), length: u64) -> io::Result<()> {
    let length = length.to_le_bytes();
    file.seek(SeekFrom::Start(LENGTH_AT))?;
    file.write_all(&[&length[..], &crc32c(&length).to_le_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    fn content(file: &[u8]) -> (String, Damage) {
        let mut all = Vec::new();
        let mut damage = Damage::default();
        read(file, &mut damage, |records| all.write_all(records).is_ok()).unwrap();
        (String::from_utf8(all).unwrap(), damage)
    }

    fn file_of(chunks: [&'static str; 2]) -> (Cursor<Vec<u8>>, u64) {
        let mut file = Cursor::default();
        let length = write_blocks(&mut file, chunks.map(Bytes::from).into_iter()).unwrap();
        (file, length)
    }

    #[test]
    fn an_append_counts_whole_or_not_at_all() {
        let (mut file, length) = file_of(["one ", "two "]);
        let end = append(&mut file, length, [Bytes::from("three")].into_iter()).unwrap();
        for crash in length..=end {
            assert_eq!(content(&file.get_ref()[..crash as usize]), ("one two ".to_owned(), Damage::default()));
        }
        set_length(&mut file, end).unwrap();
        assert_eq!(content(file.get_ref()), ("one two three".to_owned(), Damage::default()));
    }

    #[test]
    fn every_cut_is_noticed_and_every_flipped_bit_is_mended() {
        let records = b"one and two";
        let plain = [MAGIC, &PLAIN.to_le_bytes(), records, &crc32c(records).to_le_bytes()].concat();

        for good in [plain, file_of(["one ", "and two"]).0.into_inner()] {
            for at in 0..good.len() {
                assert!(content(&good[..at]).1.lost_bytes > 0, "cut at {at}");
                for bit in 0..8 {
                    let mut damaged = good.clone();
                    damaged[at] ^= 1 << bit;
                    let mended = ("one and two".to_owned(), Damage { mended: 1, lost_bytes: 0 });
                    assert_eq!(content(&damaged), mended, "bit {bit} of byte {at}");
                }
            }
        }
    }
}
