//! The logic of the fuzz target, which the tests run too.

use std::sync::Arc;

use crate::directory::Directory;
use crate::disk::Disk;
use crate::error::{Result, if_intact};
use crate::header::Label;
use crate::import::Import;
use crate::memory::MemoryDisk;
use crate::record::{Kind, Record};
use crate::recovery::{Opened, open};
use crate::salvage::salvage;
use crate::state::State;
use crate::tables::Tables;
use crate::vote::Vote;
use crate::writer::Write;

pub(crate) const VOTE: Vote = Vote::new(Label { realm: 1, log: 2 }, 3, 4);

pub(crate) fn batch(index: u64, term: u64, len: u64) -> Record {
    let data = (0..len).map(|byte| ((byte + index * 7 + term) % 251) as u8).collect();
    Record { kind: Kind::Data, index, term, time: index * 10, base: 0, data }
}

/// Batches 1 to 8 of `len` bytes, two per file, with the state at 4.
pub(crate) fn sample(directory: &Directory, len: u64) -> Result<Opened> {
    Import::begin(directory, State { label: VOTE.label, index: 0, data: "empty".into(), tables: None })?
        .commit(VOTE)?;
    let mut opened = open(directory)?;
    for index in 1..=8 {
        let (records, seal) = (vec![batch(index, 1, len)], [2, 4, 6].contains(&index));
        opened.writer.write(&Write { vote: None, records, committed: 4, seal })?;
    }
    opened.writer.write(&Write::default())?;
    opened.store.write_state(4, "four".into(), Tables::default())?;
    Ok(opened)
}

/// Corrupts one file of a small log. The input is the file's number, a 16-bit offset, and bytes to XOR from there.
///
/// Panics if a read returns wrong data, or if a salvage loses a batch without reporting it.
pub fn fuzz_files(input: &[u8]) -> Result<()> {
    let [file, low, high, noise @ ..] = input else { return Ok(()) };
    let disk = Arc::new(MemoryDisk::default());
    let directory = Directory::new(Arc::clone(&disk) as Arc<dyn Disk>, 5);
    let Opened { store, mut keeper, .. } = sample(&directory, 20)?;
    keeper.tables().insert(b"key", b"value");
    keeper.tables().freeze();
    keeper.flush(&mut |_| {})?;
    store.write_state_with_tables(4, "four".into(), keeper.tables().written())?;
    let names = directory.list()?;
    let file = directory.open(&names[usize::from(*file) % names.len()])?;
    let mut bytes = file.read_all()?.to_vec();
    // CRC32C detects every change within four bytes. A longer one could be a valid forgery.
    let changed = bytes.iter_mut().skip(u16::from_le_bytes([*low, *high]).into()).zip(noise).take(4);
    changed.for_each(|(byte, noise)| *byte ^= noise);
    file.write(0, &bytes)?;
    let batches: Vec<_> = (1..=8).map(|index| batch(index, 1, 20)).collect();
    if let Some(Opened { store, vote, state, .. }) = if_intact(open(&directory))? {
        assert_eq!((vote, &state.data[..]), (VOTE, &b"four"[..]));
        for batch in &batches {
            assert!(if_intact(store.read(&[batch.extent()]))?.is_none_or(|read| read[0] == batch.data));
        }
    }
    let lost = salvage(&directory, Some(VOTE))?.lost;
    let store = open(&directory)?.store;
    assert_eq!(store.saved_tables().get(b"key")?.as_deref(), Some(&b"value"[..]));
    for batch in batches.iter().filter(|batch| !lost.iter().any(|range| range.contains(&batch.index))) {
        assert_eq!(store.read(&[batch.extent()])?[0], batch.data);
    }
    Ok(())
}
