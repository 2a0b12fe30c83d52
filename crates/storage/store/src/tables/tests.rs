//! Compares the tables with a map in memory, through flushes, merges, power cuts and damage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::block::{Block, Draft};
use super::file::is_table;
use super::{FILTERED, Tables};
use crate::directory::Directory;
use crate::disk::Disk;
use crate::error::StoreError;
use crate::fuzz::sample;
use crate::memory::{Damage, MemoryDisk};
use crate::recovery::{Opened, open};
use crate::size::size;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn in_memory() -> (Arc<MemoryDisk>, Directory, Opened) {
    let disk = Arc::new(MemoryDisk::default());
    let directory = Directory::new(Arc::clone(&disk) as Arc<dyn Disk>, 5);
    let opened = sample(&directory, 20).unwrap();
    (disk, directory, opened)
}

/// Long keys make a tree of several levels from few entries.
fn key(number: u16) -> Vec<u8> {
    [&[[1, FILTERED][usize::from(number % 2)]][..], &number.to_be_bytes(), &vec![7; usize::from(number % 5) * 200]]
        .concat()
}

fn contents(tables: &Tables, from: &[u8], to: &[u8]) -> Result<Model, StoreError> {
    let mut found = Vec::new();
    tables.scan(from, to, &mut |key, value| {
        found.push((key.to_vec(), value.to_vec()));
        true
    })?;
    assert!(found.is_sorted_by(|a, b| a.0 < b.0));
    Ok(found.into_iter().collect())
}

fn save(opened: &mut Opened) -> Result<(), StoreError> {
    let tables = Arc::clone(opened.keeper.tables());
    tables.freeze();
    while !tables.layers.read().frozen.is_empty() {
        opened.keeper.flush(&mut |_| {})?;
    }
    opened.store.write_state_with_tables(6, "six".into(), tables.written())
}

#[test]
fn tables_are_an_ordered_map_that_a_power_cut_sets_back_to_the_last_state_file() {
    for seed in 0..size(2, 30) {
        let (mut random, (disk, directory, mut opened)) = (SmallRng::seed_from_u64(seed), in_memory());
        let (mut model, mut saved) = (Model::new(), Model::new());
        for step in 0..150_u32 {
            let tables = Arc::clone(opened.keeper.tables());
            for key in (0..random.random_range(0..40)).map(|_| key(random.random_range(0..600))).collect::<Vec<_>>() {
                let value = vec![step as u8; random.random_range(0..9)];
                if random.random_bool(0.35) {
                    tables.remove(&key);
                    model.remove(&key);
                } else if model.insert(key.clone(), value.clone()).is_some() {
                    tables.replace(&key, &value);
                } else {
                    tables.insert(&key, &value);
                }
            }
            match random.random_range(0..20) {
                0..5 => tables.freeze(),
                5..11 => opened.keeper.flush(&mut |_| {}).unwrap(),
                11..17 => drop(opened.keeper.merge().unwrap()),
                17 | 18 => {
                    save(&mut opened).unwrap();
                    saved.clone_from(&model);
                }
                _ => {
                    disk.fail_sync_after(Some(random.random_range(0..14)));
                    let is_saved = opened.keeper.merge().and_then(|_| save(&mut opened)).is_ok();
                    disk.fail_sync_after(None);
                    disk.cut_power(|| random.random());
                    opened = open(&directory).unwrap();
                    let found = contents(opened.keeper.tables(), &[], &[255]).unwrap();
                    assert!(found == model || (found == saved && !is_saved), "seed {seed}");
                    let files = disk.list().unwrap().iter().filter(|name| is_table(name)).count();
                    assert_eq!(files as u64, 2 * opened.keeper.tables().sizes().files, "unused files are removed");
                    (model, saved) = (found.clone(), found);
                }
            }
            let (tables, [from, to]) = (opened.keeper.tables(), [(); 2].map(|()| key(random.random_range(0..600))));
            let expected: Model = model.clone().into_iter().filter(|(key, _)| (&from..&to).contains(&key)).collect();
            assert_eq!(tables.get(&from).unwrap().as_ref(), model.get(&from), "seed {seed}");
            assert_eq!(tables.last(&from, &to).unwrap(), expected.clone().pop_last(), "seed {seed}");
            assert!(contents(tables, &from, &to).unwrap() == expected, "seed {seed}");
        }
    }
}

#[test]
fn merging_keeps_the_tables_few_and_drops_what_was_removed() {
    let (disk, _, mut opened) = in_memory();
    let tables = Arc::clone(opened.keeper.tables());
    for removes in [false, true] {
        for round in 0..200_u32 {
            for key in (round * 300..(round + 1) * 300).map(u32::to_be_bytes) {
                if removes { tables.remove(&key) } else { tables.insert(&key, b"value") }
            }
            save(&mut opened).unwrap();
            // One step per flush, so that small merges start while a large one runs.
            opened.keeper.merge().unwrap();
            assert!(tables.sizes().files <= 16, "{:?}", tables.sizes());
        }
        while opened.keeper.merge().unwrap() {}
        assert_eq!(contents(&tables, &[], &[255]).unwrap().len(), if removes { 0 } else { 60_000 });
    }
    save(&mut opened).unwrap();
    opened.keeper.merge().unwrap();
    assert!(!disk.list().unwrap().iter().any(|name| is_table(name)));
}

fn with_one_table() -> (Arc<MemoryDisk>, Directory, Model, Vec<String>) {
    let (disk, directory, mut opened) = in_memory();
    let model: Model = (0..600).map(|number| (key(number), number.to_le_bytes().into())).collect();
    model.iter().for_each(|(key, value)| opened.keeper.tables().insert(key, value));
    save(&mut opened).unwrap();
    let names = disk.list().unwrap().into_iter().filter(|name| is_table(name)).collect();
    (disk, directory, model, names)
}

#[test]
fn damage_to_one_copy_loses_nothing_and_is_repaired() {
    for case in 0..40_u64 {
        let (disk, directory, model, names) = with_one_table();
        let (intact, name) = (disk.copy(), &names[case as usize % 2]);
        let offset = 36 + case * 7_919 % (intact[name].len() as u64 - 40);
        match case / 2 % 4 {
            0 => disk.damage(name, Damage::Deleted),
            1 => disk.damage(name, Damage::Truncated(offset)),
            2 => disk.damage(name, Damage::Zeroed(offset)),
            _ => disk.flip_bit(name, offset),
        }
        .unwrap();
        let tables = Arc::clone(open(&directory).unwrap().keeper.tables());
        assert!(contents(&tables, &[], &[255]).unwrap() == model);
        let mut position = tables.scrub((0, 0)).unwrap();
        while position != (0, 0) {
            position = tables.scrub(position).unwrap();
        }
        assert!(disk.copy()[name] == intact[name] && tables.sizes().repairs > 0, "case {case}");
    }
}

#[test]
fn a_block_that_is_damaged_in_both_copies_is_an_error() {
    let (disk, directory, _, names) = with_one_table();
    names.iter().for_each(|name| disk.flip_bit(name, 100).unwrap());
    let found = open(&directory).and_then(|opened| contents(opened.keeper.tables(), &[], &[255]));
    assert!(matches!(found, Err(StoreError::Damaged(..))));
}

#[test]
fn a_block_ranks_keys_that_differ_late_or_only_in_zeros() {
    let mut random = SmallRng::seed_from_u64(1);
    let mut some_key = |prefix: &[u8]| -> Vec<u8> {
        prefix.iter().copied().chain((0..random.random_range(0..8)).map(|_| random.random_range(0..2))).collect()
    };
    for count in 1..200 {
        let prefix = some_key(&[]);
        let keys: BTreeSet<_> = (0..count).map(|_| some_key(&prefix)).collect();
        let (mut draft, mut stored) = (Draft::default(), Vec::new());
        keys.iter().for_each(|key| draft.push((key, None)));
        draft.finish(0, &mut stored);
        let block = Block::decode(&stored).unwrap();
        for key in (0..50).flat_map(|_| [some_key(&[]), some_key(&prefix)]) {
            assert_eq!(block.rank(&key), keys.iter().filter(|other| **other < key).count(), "{key:?} in {keys:?}");
        }
    }
}

#[test]
fn changes_in_memory_order_keys_that_differ_late_or_only_in_zeros() {
    for seed in 0..10 {
        let mut random = SmallRng::seed_from_u64(seed);
        let tables = Tables::default();
        let mut model = Model::new();

        for step in 0..10_000_u32 {
            let mut key = vec![1_u8; [0, 10, 20, 45][random.random_range(0..4_usize)]];
            key.extend((0..random.random_range(0..9)).map(|_| random.random_range(0..2_u8)));
            assert_eq!(tables.get(&key).unwrap().as_ref(), model.get(&key), "seed {seed}");

            let value = vec![step as u8; random.random_range(0..3)];
            if random.random_bool(if step % 5_000 < 2_000 { 0.1 } else { 0.95 }) {
                if model.remove(&key).is_some() {
                    tables.remove(&key);
                }
            } else if model.insert(key.clone(), value.clone()).is_some() {
                tables.replace(&key, &value);
            } else {
                tables.insert(&key, &value);
            }

            if step % 500 == 499 {
                assert!(contents(&tables, &[], &[255]).unwrap() == model, "seed {seed}");
            }
        }
    }
}
