//! Merges and rewrites on a disk that is nearly full, through power cuts, and the memory of unwritten changes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use sinew_store::{
    Compaction, Damage, Directory, Extent, FILTERED, Import, Kind, Label, Live, MemoryDisk, Opened, Record, Result,
    State, Tables, Vote, Write, open, salvage,
};

const VOTE: Vote = Vote::new(Label { realm: 1, log: 2 }, 3, 4);
const TABLE_BYTES: u64 = 4 << 10;

struct Replica {
    disk: Arc<MemoryDisk>,
    directory: Directory,
    opened: Opened,
    model: BTreeMap<Vec<u8>, Vec<u8>>,
    random: SmallRng,
}

/// Consecutive numbers are spread over all keys.
fn key(number: u32) -> Vec<u8> {
    [&[FILTERED][..], &number.wrapping_mul(0x9E37_79B1).to_be_bytes()].concat()
}

impl Replica {
    fn new(seed: u64, table_bytes: u64) -> Self {
        let disk = Arc::new(MemoryDisk::default());
        let mut directory = Directory::new(disk.clone(), 5);
        directory.file_bytes = 8 * TABLE_BYTES;
        directory.table_bytes = table_bytes;

        let state = State { label: VOTE.label, index: 0, data: "state".into(), tables: Some(Vec::new()) };
        Import::begin(&directory, state).unwrap().commit(VOTE).unwrap();
        let opened = open(&directory).unwrap();
        Self { disk, directory, opened, model: BTreeMap::new(), random: SmallRng::seed_from_u64(seed) }
    }

    fn used(&self) -> u64 {
        let space = self.directory.space().unwrap();
        space.total - space.free
    }

    fn leave_free(&self, bytes: u64) {
        self.disk.set_capacity(u64::MAX);
        self.disk.set_capacity(self.used() + bytes);
    }

    fn change(&mut self, written: Range<u32>, removed: Range<u32>) {
        let tables = Arc::clone(self.opened.keeper.tables());
        for key in written.map(key) {
            let value = self.random.random::<[u128; 6]>().map(u128::to_le_bytes).concat();
            tables.replace(&key, &value);
            self.model.insert(key, value);
        }
        for key in removed.map(key) {
            tables.remove(&key);
            self.model.remove(&key);
        }

        tables.freeze();
        self.opened.keeper.flush(&mut |_| {}).unwrap();
        self.opened.store.write_state_with_tables(0, "state".into(), tables.written()).unwrap();
    }

    /// Returns whether all is merged.
    fn merge(&mut self, steps: usize) -> Result<bool> {
        let Opened { store, keeper, .. } = &mut self.opened;
        for _ in 0..steps {
            if !keeper.merge()? && !store.save_merged(0, keeper.tables().written())? {
                return Ok(true);
            }
            assert!(self.directory.space()?.free > 0, "a merge has filled the disk");
        }
        Ok(false)
    }

    fn settle(&mut self) {
        assert!(self.merge(10_000).unwrap(), "the merges do not end");
    }

    fn cut_power(&mut self) {
        self.disk.fail_sync_after(None);
        self.disk.cut_power(|| self.random.random());
        self.opened = open(&self.directory).unwrap();
    }

    fn check(&mut self) {
        let tables = self.opened.keeper.tables();
        let mut expected = self.model.iter();
        let mut compare = |key: &[u8], value: &[u8]| {
            assert_eq!(Some((key, value)), expected.next().map(|(key, value)| (&key[..], &value[..])));
            true
        };
        tables.scan(&[], &[0xFF], &mut compare).unwrap();
        assert_eq!(expected.next(), None);

        for _ in 0..20 {
            let key = key(self.random.random_range(0..3_000));
            assert_eq!(tables.get(&key).unwrap().as_ref(), self.model.get(&key));

            let before = tables.last(&[], &key).unwrap().map(|(key, _)| key);
            assert_eq!(before.as_ref(), self.model.range(..key).next_back().map(|(key, _)| key));
        }
    }
}

#[test]
fn removing_a_tenth_frees_it_with_room_for_a_twentieth_of_the_index() {
    let mut replica = Replica::new(0, TABLE_BYTES);
    replica.change(0..10_000, 0..0);
    let before = replica.used();

    replica.change(0..0, 0..1_000);
    replica.leave_free(before / 20);
    replica.settle();

    replica.check();
    assert!(replica.used() < before * 91 / 100, "{} of {before}", replica.used());
}

#[test]
fn a_power_cut_at_any_sync_of_a_sliced_merge_loses_nothing_and_brings_nothing_back() {
    for syncs in 0.. {
        let mut replica = Replica::new(syncs, TABLE_BYTES);
        replica.change(0..500, 0..0);
        replica.change(400..600, 0..50);
        replica.change(0..20, 450..550);
        replica.leave_free(90 << 10);

        replica.disk.fail_sync_after(Some(syncs));
        let is_done = replica.merge(10_000).is_ok();
        replica.cut_power();
        replica.check();

        replica.settle();
        replica.check();
        if is_done {
            assert!(syncs > 50 && replica.opened.keeper.tables().sizes().tiers == 1, "{syncs} syncs");
            return;
        }
    }
}

#[test]
#[ignore = "slow"]
fn slices_keep_the_map_among_flushes_other_merges_and_a_lack_of_room() {
    for seed in 0..8 {
        let mut replica = Replica::new(seed, TABLE_BYTES);
        for _ in 0..80 {
            let written = replica.random.random_range(0..2_800);
            let removed = replica.random.random_range(0..2_800);
            replica.change(written..written + written % 200, removed..removed + removed % 100);

            let free = replica.random.random_range(30 << 10..300 << 10);
            let steps = replica.random.random_range(0..40);
            replica.leave_free(free);
            replica.merge(steps).unwrap();
            if replica.random.random_bool(0.1) {
                replica.cut_power();
            }
            replica.check();
        }
    }
}

#[test]
fn a_table_that_is_too_large_to_merge_holds_up_nothing_and_goes_with_its_entries() {
    let mut replica = Replica::new(0, u64::MAX);
    replica.change(0..5_000, 0..0);
    replica.directory.table_bytes = TABLE_BYTES;
    replica.cut_power();
    let before = replica.used();
    replica.leave_free(before / 3);

    replica.change(0..0, 0..100);
    for first in (6_000..16_000).step_by(100) {
        replica.change(first..first + 100, first - 100..first);
        replica.settle();
    }
    replica.check();
    assert!(replica.used() < before * 11 / 10);

    replica.change(0..0, 0..4_600);
    replica.settle();
    replica.check();
    assert!(replica.used() < before / 8);
}

#[test]
fn a_copy_of_the_state_from_before_a_merge_is_repaired() {
    for name in ["state-a", "state-b"] {
        let mut replica = Replica::new(0, TABLE_BYTES);
        replica.change(0..100, 0..0);
        replica.change(0..0, 0..50);
        let old = replica.disk.copy().remove(name).unwrap();
        replica.settle();

        replica.disk.damage(name, Damage::Replaced(old)).unwrap();
        replica.cut_power();
        replica.check();
    }
}

#[test]
fn tables_that_a_half_written_state_names_are_not_deleted() {
    let mut replica = Replica::new(0, TABLE_BYTES);
    replica.change(0..1, 0..0);
    let Opened { store, keeper, .. } = &mut replica.opened;
    keeper.tables().remove(&key(0));
    keeper.tables().freeze();
    keeper.flush(&mut |_| {}).unwrap();

    replica.disk.fail_sync_after(Some(2));
    store.write_state_with_tables(0, "later".into(), keeper.tables().written()).unwrap_err();
    replica.settle();
    assert_eq!(open(&replica.directory).unwrap().state.data, "later");
}

#[test]
fn a_salvage_reports_a_block_that_both_copies_have_lost() {
    let mut replica = Replica::new(0, u64::MAX);
    replica.change(0..500, 0..0);
    for name in replica.disk.copy().keys().filter(|name| name.contains(".table")) {
        assert!(!salvage(&replica.directory, None).unwrap().is_index_lost);
        replica.disk.flip_bit(name, 20_000).unwrap();
    }
    assert!(salvage(&replica.directory, None).unwrap().is_index_lost);
}

#[test]
fn log_files_that_are_mostly_in_use_are_rewritten_once_and_only_on_a_tight_disk() {
    let mut replica = Replica::new(0, TABLE_BYTES);
    for index in 1..=100 {
        let record = Record { kind: Kind::Data, index, term: 1, time: 1, base: 0, data: vec![7; 10_000].into() };
        replica.opened.writer.write(&Write { records: vec![record], committed: index, ..Write::default() }).unwrap();
    }
    let Opened { store, keeper, .. } = &replica.opened;
    store.write_state_with_tables(100, "state".into(), keeper.tables().written()).unwrap();

    let kept = |index| Extent { index, offset: 1_000, len: 9_000 };
    let live: Live = Box::new(move |batches, visit| {
        batches.map(kept).for_each(visit);
        Ok(())
    });
    let mut compaction = Compaction::new(Arc::clone(store), live);
    while compaction.measure_next(100).unwrap() {}
    let mut rewrites = || (0..100).take_while(|_| compaction.rewrite_next(100, &mut |_| {}).unwrap()).count();
    assert_eq!(rewrites(), 0);

    replica.leave_free(100_000);
    let export = store.export().unwrap();
    assert_eq!(rewrites(), 0);

    drop(export);
    assert_eq!(rewrites(), 25);
    assert!(store.bytes() < 920_000);
    assert_eq!(store.read(&(1..=100).map(kept).collect::<Vec<_>>()).unwrap().concat(), vec![7; 900_000]);
}

#[test]
fn a_flipped_bit_in_any_record_of_the_newest_file_is_found_while_it_is_open() {
    const NAME: &str = "0000000000000001.log";

    let mut replica = Replica::new(0, TABLE_BYTES);
    replica.opened.store.verify_active().unwrap();
    let start = replica.disk.copy()[NAME].len() as u64;

    // Each follows a mark, and the last one replaces two others.
    for index in [1, 2, 3, 2] {
        let record = Record { kind: Kind::Data, index, term: 1, time: 1, base: 0, data: vec![7; 20].into() };
        replica.opened.writer.write(&Write::default()).unwrap();
        replica.opened.writer.write(&Write { records: vec![record], ..Write::default() }).unwrap();
    }

    let store = &replica.opened.store;
    assert!(start < store.bytes());
    for offset in start..store.bytes() {
        store.verify_active().unwrap();
        replica.disk.flip_bit(NAME, offset).unwrap();
        assert!(store.verify_active().unwrap_err().to_string().contains("is damaged"));
        replica.disk.flip_bit(NAME, offset).unwrap();
    }
}

#[test]
fn changes_in_memory_are_an_ordered_map_that_gives_its_memory_back() {
    for seed in 0..8 {
        let mut random = SmallRng::seed_from_u64(seed);
        let tables = Tables::default();
        let mut model = BTreeMap::<Vec<u8>, Vec<u8>>::new();
        for step in 0..12_000_u16 {
            let section = random.random_range(0..4_u8);
            let number = [step, step / 8, !step, random.random_range(0..2_000)][usize::from(section)];
            let prefix = vec![section * 0x41; [1, 23, 50][seed as usize % 3]];
            let key = [&prefix[..], &number.to_be_bytes()].concat();
            let value = vec![step as u8; random.random_range(0..4_usize << seed)];
            match model.insert(key.clone(), value.clone()) {
                Some(_) => tables.replace(&key, &value),
                None => tables.insert(&key, &value),
            }

            let other = [&prefix[..], &random.random_range(0..=number).to_be_bytes()].concat();
            let before = model.range(..other.clone()).next_back().map(|(key, value)| (key.clone(), value.clone()));
            assert_eq!(tables.last(&[], &other).unwrap(), before);
            assert_eq!(tables.get(&other).unwrap().as_ref(), model.get(&other));

            if step % 200 == 0 {
                let mut found = Vec::new();
                let mut visit = |key: &[u8], _: &[u8]| {
                    found.push(key.to_vec());
                    true
                };
                tables.scan(&other, &[255], &mut visit).unwrap();
                assert!(found.iter().eq(model.range(other..).map(|(key, _)| key)));

                for key in found.iter().take(random.random_range(0..200)) {
                    tables.remove(key);
                    model.remove(key);
                }
            }
        }

        model.keys().for_each(|key| tables.remove(key));
        assert_eq!(tables.changed_bytes(), 0);
    }
}
