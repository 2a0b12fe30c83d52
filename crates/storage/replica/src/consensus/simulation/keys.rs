//! A small state machine for the simulation.

use std::sync::Arc;

use parking_lot::Mutex;
use sinew_store::{FILTERED, Tables};
use sinew_stream::references;

use crate::channel::Channel;
use crate::consensus::fields::{put_numbers, take_numbers};
use crate::error::Result;
use crate::machine::{Application, Batch, Location};

const KEYS: usize = 8;

/// A digest of all batches, and for each of a few keys the last batch that wrote it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Keys {
    digest: u64,
    batches: [u64; KEYS],
}

impl Keys {
    pub(super) fn apply(&mut self, batch: &Batch) {
        let key = mix(&mut self.digest, batch);
        self.batches[key] = batch.index;
    }

    pub(super) fn live(&self) -> impl Iterator<Item = Location> {
        self.batches.into_iter().filter(|batch| *batch > 0).map(location)
    }

    fn read(digest: u64, tables: &Tables) -> Result<Self> {
        let batches: Vec<_> = (0..KEYS).map(|key| batch_of(key, tables)).collect::<Result<_>>()?;
        Ok(Self { digest, batches: batches.try_into().unwrap() })
    }
}

/// Returns the key that the batch writes. Some keys are rarely written, and so keep parts of old files alive.
fn mix(digest: &mut u64, batch: &Batch) -> usize {
    let [value] = take_numbers(&mut &batch.data[..]).unwrap();
    *digest = digest.rotate_left(7) ^ value ^ batch.time;
    (value.trailing_zeros() as usize).min(KEYS - 1)
}

const fn location(batch: u64) -> Location {
    Location { batch, offset: 2, len: 4 }
}

fn batch_of(key: usize, tables: &Tables) -> Result<u64> {
    Ok(tables.get(&[FILTERED, key as u8])?.map_or(0, |value| u64::from_le_bytes(value.try_into().unwrap())))
}

fn set(key: usize, batch: u64, tables: &Tables) -> Result<()> {
    match batch_of(key, tables)? {
        0 => {}
        old => tables.remove(&references::key(location(old), [0, 0])),
    }
    tables.insert(&references::key(location(batch), [0, 0]), &[]);
    tables.replace(&[FILTERED, key as u8], &batch.to_le_bytes());
    Ok(())
}

/// [`Keys`] as a replica holds them: the digest in memory, and the batches in the tables.
#[derive(Debug, Default)]
pub(super) struct StoredKeys(Mutex<(u64, Arc<Tables>)>);

impl StoredKeys {
    pub(super) fn keys(&self) -> Keys {
        let (digest, tables) = &*self.0.lock();
        Keys::read(*digest, tables).unwrap()
    }
}

impl Application for StoredKeys {
    fn restore(&self, snapshot: Option<&[u8]>, tables: Arc<Tables>, pause: &mut dyn FnMut()) -> Result<()> {
        let mut bytes = snapshot.unwrap_or(&[0; 8]);
        let ([digest], batches) = (take_numbers(&mut bytes).unwrap(), take_numbers::<KEYS>(&mut bytes));
        for (key, batch) in batches.into_iter().flatten().enumerate().filter(|(_, batch)| *batch > 0) {
            set(key, batch, &tables)?;
            pause();
        }
        *self.0.lock() = (digest, tables);
        Ok(())
    }

    fn apply(&self, batch: &Batch) -> Result<()> {
        let (digest, tables) = &mut *self.0.lock();
        set(mix(digest, batch), batch.index, tables)
    }

    fn switch_format(&self, _: u8) {}

    fn snapshot(&self) -> Result<Vec<u8>> {
        Ok(self.0.lock().0.to_le_bytes().into())
    }

    fn whole_snapshot(&self, snapshot: &[u8], tables: Arc<Tables>) -> Result<Vec<u8>> {
        let mut whole = snapshot.to_vec();
        put_numbers(&Keys::read(0, &tables)?.batches, &mut whole);
        Ok(whole)
    }

    fn next_due(&self) -> Option<u64> {
        None
    }

    fn accept(&self, _: Channel) {}
}
