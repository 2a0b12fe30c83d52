//! The two formats of the file of retained values. `docs/internals/retained.md` describes them.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};

use bytes::Bytes;
use crc32c::{crc32c, crc32c_append};

const MAGIC: &[u8] = b"SINEWRET";
/// All records under one checksum. Release 0.1.1 reads only this format.
const PLAIN: u32 = 1;
/// Blocks of records, to which more can be appended.
const BLOCKS: u32 = 2;
/// Where a file of blocks states its length.
const LENGTH_AT: u64 = 12;
const FIRST_BLOCK: u64 = 24;
const BLOCK_HEAD: u64 = 8;

/// Passes the records to `restore`, in their order. Returns where to append, if the format allows it.
pub(super) fn read(mut file: impl Read, mut restore: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<Option<u64>> {
    let header: [u8; LENGTH_AT as usize] = take(&mut file).unwrap_or_default();
    let version = header.strip_prefix(MAGIC).and_then(|rest| rest.try_into().ok());
    match u32::from_le_bytes(version.ok_or_else(|| invalid("the file has no valid header"))?) {
        PLAIN => {
            let mut rest = Vec::new();
            file.read_to_end(&mut rest)?;
            let (records, checksum) = rest.split_last_chunk().ok_or_else(wrong_checksum)?;
            restore(checked(records, *checksum)?).map(|()| None)
        }
        BLOCKS => read_blocks(file, restore).map(Some),
        other => Err(invalid(&format!("the file has format {other}, and this release reads formats 1 and 2"))),
    }
}

/// What follows the stated length is an append that a crash has interrupted.
fn read_blocks(mut file: impl Read, mut restore: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<u64> {
    let (length, checksum) = (take(&mut file)?, take(&mut file)?);
    checked(&length, checksum).map_err(|_| invalid("the file has format 2, but its header is damaged"))?;
    let (length, mut at, mut records) = (u64::from_le_bytes(length), FIRST_BLOCK, Vec::new());
    while at < length {
        let (size, checksum) = (u64::from(u32::from_le_bytes(take(&mut file)?)), take(&mut file)?);
        records.clear();
        file.by_ref().take(size).read_to_end(&mut records)?;
        restore(checked(&records, checksum)?)?;
        at += BLOCK_HEAD + size;
    }
    if at == length { Ok(length) } else { Err(invalid("the file is damaged: a block ends after its end")) }
}

/// Writes a whole file that 0.1.1 can read.
pub(super) fn write_plain(file: &mut impl Write, chunks: impl Iterator<Item = Bytes>) -> io::Result<()> {
    file.write_all(&[MAGIC, &PLAIN.to_le_bytes()].concat())?;
    let mut checksum = 0;
    for chunk in chunks {
        checksum = crc32c_append(checksum, &chunk);
        file.write_all(&chunk)?;
    }
    file.write_all(&checksum.to_le_bytes())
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

fn take<const N: usize>(file: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    match file.read_exact(&mut bytes) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(invalid("the file is damaged: it is cut short")),
        read => read.map(|()| bytes),
    }
}

fn checked(bytes: &[u8], checksum: [u8; 4]) -> io::Result<&[u8]> {
    if crc32c(bytes) == u32::from_le_bytes(checksum) { Ok(bytes) } else { Err(wrong_checksum()) }
}

fn wrong_checksum() -> io::Error {
    invalid("the file is damaged: its checksum is wrong")
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    fn content(file: &[u8]) -> io::Result<String> {
        let mut all = Vec::new();
        read(file, |records| all.write_all(records))?;
        Ok(String::from_utf8(all).unwrap())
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
            assert_eq!(content(&file.get_ref()[..crash as usize]).unwrap(), "one two ");
        }
        set_length(&mut file, end).unwrap();
        assert_eq!(content(file.get_ref()).unwrap(), "one two three");
    }

    #[test]
    fn every_cut_and_every_flipped_bit_is_noticed() {
        let good = file_of(["one ", "two "]).0.into_inner();
        for at in 0..good.len() {
            assert!(content(&good[..at]).is_err(), "cut at {at}");
            for bit in 0..8 {
                let mut damaged = good.clone();
                damaged[at] ^= 1 << bit;
                assert!(content(&damaged).is_err(), "bit {bit} of byte {at}");
            }
        }
    }
}
