//! Frees space by replacing neighbouring log files with one that holds only their live bytes.
//!
//! Files without live bytes leave an empty file behind. So the files always cover the log without gaps, and recovery
//! notices a missing one.

use std::sync::Arc;

use crate::directory::{TEMPORARY, log_name};
use crate::error::Result;
use crate::record::{self, Extent, Record};
use crate::segment::{Builder, SLOT_LEN, Segment};
use crate::store::Store;

/// The cost of one more record. Smaller gaps between live extents are kept.
const OVERHEAD: u32 = (record::data_offset(1) + SLOT_LEN) as u32;
/// This many small files are merged even if that frees nothing.
const MERGE: usize = 8;

/// One pass over the files. Only one may exist at a time.
#[derive(Debug)]
pub struct Compaction<'a> {
    store: &'a Store,
    /// Sorted and disjoint.
    live: Vec<Extent>,
    through: u64,
}

impl<'a> Compaction<'a> {
    /// `live` is all that the state file refers to. Files with batches after `through` are left alone.
    pub fn new(store: &'a Store, mut live: Vec<Extent>, through: u64) -> Self {
        live.sort_unstable();
        live.dedup_by(|next, kept| {
            let near = next.index == kept.index && next.offset <= kept.end().saturating_add(OVERHEAD);
            if near {
                kept.len = kept.len.max(next.end() - kept.offset);
            }
            near
        });
        Self { store, live, through: through.min(store.state_index()) }
    }

    /// Deletes the files without live bytes.
    pub fn delete_unused(&self) -> Result<()> {
        let segments = self.store.sealed_through(self.through);
        let unused = segments.split(|segment| !self.live_in(segment.file.first, segment.trailer.last).is_empty());
        unused
            .filter(|group| group.iter().any(|segment| !segment.is_empty()))
            .try_for_each(|group| self.replace(group, &mut |_| {}))
    }

    /// Rewrites the first group of files that is worth it, and returns whether there was one. `pace` is called with
    /// the bytes written, and may sleep.
    pub fn rewrite_next(&self, pace: &mut dyn FnMut(usize)) -> Result<bool> {
        let segments = self.store.sealed_through(self.through);
        let file_bytes = self.store.directory.file_bytes;
        let room = file_bytes.min(self.store.directory.space()?.free / 2);
        let sizes: Vec<_> = segments.iter().map(|segment| self.sizes(segment)).collect();
        for start in 0..segments.len() {
            let (mut live, mut stored, mut best) = (0, 0, None);
            for (end, &(file_live, file_stored)) in sizes.iter().enumerate().skip(start) {
                (live, stored) = (live + file_live, stored + file_stored);
                if live > room || (file_live * 2 > file_stored && file_stored > file_bytes / MERGE as u64) {
                    break;
                }
                if live * 2 < stored || end - start + 1 >= MERGE {
                    best = Some(end);
                }
            }
            if let Some(end) = best {
                return self.replace(&segments[start..=end], pace).map(|()| true);
            }
        }
        Ok(false)
    }

    /// The size of a file's records after and before a rewrite.
    fn sizes(&self, segment: &Segment) -> (u64, u64) {
        let live = self.live_in(segment.file.first, segment.trailer.last);
        let stored = if segment.is_empty() { 0 } else { segment.trailer.records_end };
        (live.iter().map(|extent| u64::from(extent.len) + u64::from(OVERHEAD)).sum(), stored)
    }

    fn live_in(&self, first: u64, last: u64) -> &[Extent] {
        let live = &self.live[self.live.partition_point(|extent| extent.index < first)..];
        &live[..live.partition_point(|extent| extent.index <= last)]
    }

    fn live_parts(&self, record: &Record) -> impl Iterator<Item = Record> {
        let (stored, live) = (record.extent(), self.live_in(record.index, record.index));
        let live = &live[live.partition_point(|extent| extent.end() < stored.offset)..];
        live.iter().take_while(move |extent| extent.offset <= stored.end()).map(move |extent| {
            let (base, end) = (extent.offset.max(stored.offset), extent.end().min(stored.end()));
            let data = record.data.slice((base - stored.offset) as usize..(end - stored.offset) as usize);
            Record { base, data, ..*record }
        })
    }

    fn replace(&self, group: &[Arc<Segment>], pace: &mut dyn FnMut(usize)) -> Result<()> {
        let Store { directory, label, files, indexes, .. } = self.store;
        let (first, last) = (group[0].file.first, group[group.len() - 1].trailer.last);
        let mut builder = Builder::new(directory, *label, first, TEMPORARY)?;
        for segment in group.iter().filter(|segment| self.sizes(segment).0 > 0) {
            segment.for_each(|record| {
                self.live_parts(&record).try_for_each(|part| builder.push(&part).map(|()| pace(part.data.len())))
            })?;
        }
        builder.seal(last)?;
        directory.rename(&(log_name(first) + TEMPORARY), &log_name(first))?;
        directory.sync()?;
        let merged = Arc::new(Segment::open(directory, *label, first)?);
        {
            let (mut indexes, mut files) = (indexes.lock(), files.lock());
            indexes.retain(|(cached, _)| !(first..=last).contains(cached));
            let start = files.sealed.partition_point(|segment| segment.file.first < first);
            files.sealed.splice(start..start + group.len(), [merged]);
        }
        group[1..].iter().try_for_each(|segment| directory.remove(&segment.file.handle.name))
    }
}
