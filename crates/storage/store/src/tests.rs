use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::backup::backup;
use crate::compact::{Compaction, Live};
use crate::directory::{Directory, log_name};
use crate::disk::{FileSystem, Space};
use crate::error::{Result, StoreError};
use crate::fuzz::{VOTE, batch, fuzz_files, sample};
use crate::header;
use crate::import::Import;
use crate::memory::{Damage, MemoryDisk};
use crate::record::{Extent, Record, data_offset};
use crate::recovery::{Opened, open};
use crate::salvage::salvage;
use crate::store::Store;
use crate::tables::Tables;
use crate::vote::Condition;
use crate::window::WINDOW;
use crate::writer::Write;

fn in_memory(len: u64) -> (Arc<MemoryDisk>, Directory, Opened) {
    let disk = Arc::new(MemoryDisk::default());
    let directory = Directory::new(disk.clone(), 5);
    let opened = sample(&directory, len).unwrap();
    (disk, directory, opened)
}

fn append(records: &[Record]) -> Write {
    Write { records: records.to_vec(), ..Write::default() }
}

fn stored(store: &Store, index: u64) -> Record {
    store.batches(index..=index, 0).unwrap().remove(0)
}

fn assert_readable(store: &Store, extents: &[Extent]) {
    let expected = extents.iter().map(|at| batch(at.index, 1, at.end().into()).data.slice(at.offset as usize..));
    assert_eq!(store.read(extents).unwrap(), expected.collect::<Vec<_>>());
}

/// Cuts the power at each sync of `work`, and after it. `check` gets the reopened log, and whether `work` succeeded.
fn cut_at_every_sync(work: impl Fn(&mut Opened) -> Result<()>, check: impl Fn(&Opened, bool)) {
    for survivors in [0, u64::MAX, 0xFFFF_FFFF_FFFF_FFEF, 0xAAAA_AAAA_AAAA_AAAA, 0x5555_5555_5555_5555] {
        for syncs in 0.. {
            let (disk, directory, mut opened) = in_memory(500);
            disk.fail_sync_after(Some(syncs));
            let done = work(&mut opened).is_ok();
            disk.fail_sync_after(None);
            let mut bits = (0..64).cycle().map(|bit| (survivors >> bit) & 1 == 1);
            disk.cut_power(|| bits.next().unwrap());
            check(&open(&directory).unwrap(), done);
            if done {
                break;
            }
        }
    }
}

#[test]
fn extents_are_read_across_blocks_and_files() {
    let extents = [(1, 0, 1), (1, 4_090, 10), (1, 4_000, 5_000), (2, 8_192, 1_808), (5, 10_000, 0), (8, 0, 10_000)];
    assert_readable(&in_memory(10_000).2.store, &extents.map(|(index, offset, len)| Extent { index, offset, len }));
}

#[test]
fn an_interrupted_overwrite_never_mixes_two_terms_out_of_order() {
    let write = Write { vote: Some((2, 9)), seal: true, ..append(&[batch(6, 2, 100), batch(7, 2, 100)]) };
    let check = |opened: &Opened, done: bool| {
        let terms: Vec<u64> = (5..=opened.writer.last()).map(|index| stored(&opened.store, index).term).collect();
        assert!(!terms.is_empty() && ([1, 1, 1, 1].starts_with(&terms) || [1, 2, 2].starts_with(&terms)), "{terms:?}");
        assert!(terms.iter().all(|term| *term <= opened.vote.term));
        assert!(!done || terms == [1, 2, 2]);
    };
    cut_at_every_sync(|opened| opened.writer.write(&write), check);
}

#[test]
fn a_batch_whose_fsync_failed_is_durable_after_the_next_start() {
    let (disk, directory, mut opened) = in_memory(20);
    disk.fail_sync_after(Some(0));
    assert!(matches!(opened.writer.write(&append(&[batch(9, 1, 20)])), Err(StoreError::Sync(..))));
    assert_eq!(open(&directory).unwrap().writer.last(), 9);
    disk.cut_power(|| false);
    assert_eq!(stored(&open(&directory).unwrap().store, 9), batch(9, 1, 20));
}

fn compaction(store: &Arc<Store>, extents: &[Extent]) -> Compaction {
    let extents = extents.to_vec();
    let live: Live = Box::new(move |batches, visit| {
        extents.iter().copied().filter(|extent| batches.contains(&extent.index)).for_each(visit);
        Ok(())
    });
    Compaction::new(Arc::clone(store), live)
}

fn compact(store: &Arc<Store>, extents: &[Extent], through: u64) -> Result<()> {
    let mut compaction = compaction(store, extents);
    while compaction.measure_next(through)? {}
    compaction.delete_unused(through)?;
    while compaction.rewrite_next(through, &mut |_| {})? {}
    Ok(())
}

#[test]
fn held_bytes_stay_until_they_are_let_go() {
    let live = Extent { index: 3, offset: 200, len: 5 };
    let held = [(3, 400, 100), (3, 10, 5)].map(|(index, offset, len)| Extent { index, offset, len });
    let action = |opened: &mut Opened| {
        opened.store.write_state(6, "six".into(), Tables::default())?;
        let mut compaction = compaction(&opened.store, &[live]);
        for extents in [&held[..], &[]] {
            compaction.hold(extents.to_vec());
            while compaction.measure_next(8)? {}
            while compaction.rewrite_next(8, &mut |_| {})? {}
            assert_eq!(opened.store.read(&held).is_ok(), !extents.is_empty());
        }
        Ok(())
    };
    cut_at_every_sync(action, |Opened { store, .. }, _| assert_readable(store, &[live]));
}

#[test]
fn an_interrupted_compaction_keeps_the_live_bytes() {
    let live = [(3, 10, 5), (3, 20, 5), (3, 400, 100)].map(|(index, offset, len)| Extent { index, offset, len });
    let action = |opened: &mut Opened| {
        opened.store.write_state(6, "six".into(), Tables::default())?;
        compact(&opened.store, &live, 8)
    };
    cut_at_every_sync(action, |Opened { store, .. }, done| {
        assert_readable(store, &live);
        assert_eq!(stored(store, 7), batch(7, 1, 500));
        if done {
            assert!(matches!(store.sealed()[..], [(6, ..500)]));
            assert!(matches!(store.read(&[Extent { index: 3, offset: 200, len: 1 }]), Err(StoreError::Removed)));
        }
    });
}

#[test]
fn an_interrupted_erasure_keeps_the_live_bytes() {
    let extent = |(index, offset, len)| Extent { index, offset, len };
    let live = [(3, 10, 5), (3, 20, 100), (4, 0, 500)].map(extent);
    let [in_gap, in_live] = [(3, 16, 2), (3, 50, 10)].map(extent);
    let action = |opened: &mut Opened| compaction(&opened.store, &live).erase(&[in_gap, in_live], &mut |_| {});
    cut_at_every_sync(action, |Opened { store, .. }, done| {
        assert_readable(store, &[(3, 10, 5), (3, 20, 30), (3, 60, 60), (4, 0, 500)].map(extent));
        if done {
            assert!(matches!(store.read(&[in_gap]), Err(StoreError::Removed)));
            assert_eq!(store.read(&[in_live]).unwrap()[0], [0; 10][..]);
        }
    });
}

#[test]
fn a_copy_is_atomic_and_reuses_committed_files() {
    let source = in_memory(500).2.store;
    source.write_state(6, "six".into(), Tables::default()).unwrap();
    let export = source.export().unwrap();
    let copy = |opened: &mut Opened| {
        let mut import = Import::begin(opened.store.directory(), export.state.clone())?;
        import.reuse_files(true, &[])?;
        assert_eq!(import.missing(), Some(5..=6));
        let (records, through) = export.records(5..=6)?;
        import.add(&records, through)?;
        import.commit(VOTE)
    };
    cut_at_every_sync(copy, |opened, done| {
        assert!(matches!((opened.state.index, opened.writer.last(), done), (4, 8, false) | (6, 6, _)));
        assert_readable(&opened.store, &[1, 4, 5, 6].map(|index| Extent { index, offset: 0, len: 500 }));
    });
}

#[test]
#[ignore = "slow"]
fn a_flipped_bit_anywhere_is_repaired_or_reported() {
    for (file, bytes) in [300, 300, 300, 270, 60, 60, 80, 90].into_iter().enumerate() {
        for [low, high] in (0..bytes).map(u16::to_le_bytes) {
            fuzz_files(&[file as u8, low, high, 1 << (low % 8)]).unwrap();
            fuzz_files(&[file as u8, low, high, 1, 2, 3, 4]).unwrap();
        }
    }
}

#[test]
fn recovery_finds_records_and_damage_across_the_end_of_a_read() {
    let filling = WINDOW - data_offset(WINDOW);
    let large = batch(9, 1, 3 * WINDOW as u64);
    for len in (filling - 5..=filling + 1).chain([large.data.len()]) {
        let (disk, directory, mut opened) = in_memory(20);
        let record = Record { data: large.data.slice(..len), ..large.clone() };
        for write in [Write { seal: true, ..Write::default() }, append(std::slice::from_ref(&record)), Write::default()]
        {
            opened.writer.write(&write).unwrap();
        }
        assert_eq!(stored(&open(&directory).unwrap().store, 9), record);
        // Only the mark after the batch tells this from a torn write.
        disk.flip_bit(&log_name(9), header::LEN as _).unwrap();
        assert!(matches!(open(&directory), Err(StoreError::Damaged(..))), "{len}");
    }
}

#[test]
fn a_salvage_names_the_lost_batches() {
    let (disk, directory, _) = in_memory(20);
    disk.flip_bit(&log_name(3), 110).unwrap();
    disk.flip_bit(&log_name(7), 110).unwrap();
    directory.remove(&log_name(1)).unwrap();
    assert_eq!(open(&directory).unwrap_err().to_string(), "0000000000000001.log is damaged: the file is missing");
    assert_eq!(salvage(&directory, None).unwrap().lost, [1..=2, 3..=3, 7..=8]);
    assert!(open(&directory).is_err());
    assert_eq!(salvage(&directory, Some(VOTE)).unwrap().last, 6);
    assert_eq!(open(&directory).unwrap().writer.last(), 6);
}

/// The batches that a salvage reports as lost, if the log does not open.
fn lost_at_start(directory: &Directory) -> Option<Vec<RangeInclusive<u64>>> {
    matches!(open(directory), Err(StoreError::Damaged(..))).then(|| salvage(directory, None).unwrap().lost)
}

#[test]
fn a_lost_end_is_damage_also_after_a_kill() {
    let lose = |damage: Damage| {
        let (disk, directory, mut opened) = in_memory(20);
        let start = opened.writer.end;
        opened.writer.write(&append(&[batch(9, 1, 20)])).unwrap();
        let damage = match damage {
            Damage::Truncated(offset) => Damage::Truncated(start + offset),
            Damage::Zeroed(offset) => Damage::Zeroed(start + offset),
            other => other,
        };
        disk.damage(&log_name(7), damage).unwrap();
        lost_at_start(&directory)
    };
    for offset in 0..data_offset(20) as u64 + 20 {
        assert_eq!(lose(Damage::Truncated(offset)), Some(vec![9..=9]));
        assert_eq!(lose(Damage::Zeroed(offset)), Some(vec![9..=9]));
    }
    assert_eq!(lose(Damage::Deleted), Some(vec![7..=9]));
}

#[test]
fn an_older_copy_of_any_file_is_repaired_or_reported() {
    for name in in_memory(20).0.copy().keys() {
        let (disk, directory, mut opened) = in_memory(20);
        let old = disk.copy().remove(name).unwrap();
        opened.writer.write(&Write { vote: Some((2, 9)), ..append(&[batch(8, 2, 20)]) }).unwrap();
        opened.store.write_state(6, "six".into(), Tables::default()).unwrap();
        disk.damage(name, Damage::Replaced(old)).unwrap();
        // These two disagree about batch 8, and either could be the older one.
        if *name == log_name(7) || name == "synced" {
            assert!(open(&directory).unwrap_err().to_string().contains("batch 8 is not the one that was synced"));
            continue;
        }
        let Opened { store, vote, state, .. } = open(&directory).unwrap();
        assert_eq!((vote.term, vote.voted_for, state.index, stored(&store, 8).term), (2, 9, 6, 2), "{name}");
    }
}

#[test]
fn a_backup_reports_the_damage_of_its_original() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let source = Directory::new(Arc::new(FileSystem(from.path().into())), 5);
    sample(&source, 500).unwrap();
    assert_eq!(backup(from.path(), &to.path().join("intact")).unwrap().damage, [""; 0]);
    source.open(&log_name(3)).unwrap().write(200, b"rot").unwrap();
    let damage = backup(from.path(), &to.path().join("rotten")).unwrap().damage;
    assert_eq!(damage, ["0000000000000003.log is damaged: checksum mismatch at batch 3"]);
    source.open(&log_name(7)).unwrap().truncate(700).unwrap();
    assert!(backup(from.path(), &to.path().join("short")).unwrap_err().to_string().contains("synced up to batch 8"));
}

#[test]
fn a_small_disk_gets_small_files() {
    let mebibytes = |total: u64| in_memory(1).1.sized_for(Space { free: 0, total: total << 20 }).file_bytes >> 20;
    assert_eq!([16, 128, 2_048, 1 << 20].map(mebibytes), [1, 4, 64, 64]);
}

#[test]
fn a_later_major_version_is_refused() {
    let directory = in_memory(20).1;
    let file = directory.open("state-a").unwrap();
    let mut bytes = file.read(0, header::LEN - 4).unwrap().to_vec();
    bytes[8] = 3;
    header::append_checksum(&mut bytes, 0);
    file.write(0, &bytes).unwrap();
    assert!(matches!(open(&directory), Err(StoreError::Version(_, 3))));
}

#[test]
fn a_backup_is_independent_of_later_changes() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let to = to.path().join("new");
    let [source, target] = [from.path(), &to].map(|path| Directory::new(Arc::new(FileSystem(path.into())), 5));
    let mut opened = sample(&source, 500).unwrap();
    assert_eq!(backup(from.path(), &to).unwrap().linked, 2);
    assert!(backup(from.path(), &to).is_err());
    opened.writer.write(&append(&[batch(5, 2, 1)])).unwrap();
    compact(&opened.store, &[], 4).unwrap();
    let Opened { store, vote, .. } = open(&target).unwrap();
    assert_eq!(vote.condition, Condition::Backup);
    (1..=8).for_each(|index| assert_eq!(stored(&store, index), batch(index, 1, 500)));
    target.remove(&log_name(7)).unwrap();
    assert_eq!(salvage(&target, None).unwrap().lost, [7..=8]);
}

#[test]
fn the_reserve_is_a_gibibyte_or_a_quarter_of_a_small_disk() {
    let is_low = |free: u64, total: u64| Space { free: free << 20, total: total << 20 }.is_low();
    assert!(is_low(1_023, 1 << 20) && !is_low(1_024, 1 << 20) && is_low(127, 512) && !is_low(128, 512));
}
