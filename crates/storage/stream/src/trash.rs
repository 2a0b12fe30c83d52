//! Removes the entries of removed streams and consumers from the tables, in steps.

use std::collections::VecDeque;

use crate::key::{Fields, Reader, Section};
use crate::references;
use crate::run::Run;
use crate::tables::Tables;

/// The most keys that are held in memory.
const CHUNK: usize = 4_096;

/// Ranges of keys. A part of the snapshot.
#[derive(Debug, Default)]
pub(crate) struct Trash(pub(crate) VecDeque<(Vec<u8>, Vec<u8>)>);

impl Trash {
    pub(crate) fn add(&mut self, owner: u64, sections: &[Section]) {
        let prefixes = sections.iter().map(|section| Fields::of(*section, owner));
        self.0.extend(prefixes.map(|prefix| (prefix.to_vec(), prefix.end().to_vec())));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn empty(&mut self, mut steps: usize, tables: &mut dyn Tables) {
        while steps > 0
            && let Some((from, to)) = self.0.front_mut()
        {
            let (mut keys, limit, mut is_done) = (Vec::new(), steps.min(CHUNK), true);
            tables.scan(from, to, &mut |key, value| {
                if let Some(fields) = key.strip_prefix(&[Section::Runs as u8]) {
                    let [owner, last] = Reader(fields).numbers();
                    keys.push(references::key(Run::decode(last, value).span.block, [owner, last]).to_vec());
                }
                keys.push(key.to_vec());
                is_done = keys.len() < limit;
                is_done
            });
            keys.iter().for_each(|key| tables.remove(key));
            steps = steps.saturating_sub(keys.len() + 1);
            match keys.pop().filter(|_| !is_done) {
                Some(last) => *from = last,
                None => drop(self.0.pop_front()),
            }
        }
    }
}
