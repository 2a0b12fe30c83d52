//! Frees space by replacing neighbouring log files with one that holds only their live bytes.
//!
//! Files without live bytes leave an empty file behind. So the files always cover the log without gaps, and recovery
//! notices a missing one.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use crate::directory::{TEMPORARY, log_name};
use crate::disk::PARTS;
use crate::error::{Result, StoreError};
use crate::record::{self, Extent, Record};
use crate::segment::{Builder, SLOT_LEN, Segment};
use crate::store::Store;

/// The cost of one more record. Smaller gaps between live extents are kept.
const OVERHEAD: u32 = (record::data_offset(1) + SLOT_LEN) as u32;
/// This many small files are merged even if that frees nothing.
const MERGE: usize = 8;
/// Live bytes for which no disk has room.
const TOO_LARGE: u64 = u64::MAX / 2;

/// Visits the extents in a range of batches that the state file refers to, in ascending order.
pub type Live = Box<dyn Fn(RangeInclusive<u64>, &mut dyn FnMut(Extent)) -> Result<()> + Send>;

/// Compacts the files of one log. Only one may exist at a time.
///
/// It measures each file once, and again when an eighth of what was live has been freed, or less on a tight disk. Its
/// methods leave the files with batches after `through` alone.
pub struct Compaction {
    store: Arc<Store>,
    live: Live,
    /// Kept as if they were live, in ascending order.
    held: Vec<Extent>,
    /// By the first batch of the file.
    measures: BTreeMap<u64, Measure>,
}

/// What was live in a file. That never grows, so an old measure errs on the safe side.
#[derive(Debug, Clone, Copy, Default)]
struct Measure {
    /// The size of its records after a rewrite.
    rewritten: u64,
    /// The lengths of the live extents, which may overlap.
    referenced: u64,
    /// The part of that which has been freed since.
    freed: u64,
}

impl fmt::Debug for Compaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Compaction").field("measures", &self.measures).finish_non_exhaustive()
    }
}

impl Compaction {
    /// Knows nothing about the files yet.
    pub const fn new(store: Arc<Store>, live: Live) -> Self {
        Self { store, live, held: Vec::new(), measures: BTreeMap::new() }
    }

    /// Also keeps these extents, in place of those of the last call. An extent must be named before the first
    /// compaction with a state file that lacks it.
    pub fn hold(&mut self, mut extents: Vec<Extent>) {
        extents.sort_unstable_by_key(place);
        for former in std::mem::replace(&mut self.held, extents) {
            if self.held.binary_search_by_key(&place(&former), place).is_err() {
                self.freed(former.index, former.len.into());
            }
        }
    }

    /// Notes that the state file has stopped referring to this many bytes in the file with this batch.
    pub fn freed(&mut self, index: u64, bytes: u64) {
        if let Some((_, measure)) = self.measures.range_mut(..=index).next_back() {
            measure.freed += bytes;
        }
    }

    /// Measures the file that needs it most, and returns whether there was one.
    pub fn measure_next(&mut self, through: u64) -> Result<bool> {
        let segments = self.segments(through);
        let measure = |segment: &Segment| self.measures.get(&segment.file.first);
        let waste = self.store.directory.lasting_space()?.tolerated_waste();
        let is_outdated = |measure: &Measure| measure.freed * 4 * PARTS > measure.referenced * waste;
        let outdated = segments.iter().find(|segment| measure(segment).is_some_and(is_outdated));
        let Some(segment) = outdated.or_else(|| segments.iter().find(|segment| measure(segment).is_none())) else {
            return Ok(false);
        };
        let (_, measure) = self.live_in(segment, &[])?;
        self.measures.insert(segment.file.first, measure);
        Ok(true)
    }

    /// Deletes the files without live bytes.
    pub fn delete_unused(&mut self, through: u64) -> Result<()> {
        let segments = self.segments(through);
        let unused: Vec<_> = segments.split(|segment| self.sizes(segment).0 > 0).collect();
        unused
            .into_iter()
            .filter(|group| group.iter().any(|segment| !segment.is_empty()))
            .try_for_each(|group| self.replace(group, &[], &mut |_| {}))
    }

    /// Rewrites a group of files that is worth it, and returns whether there was one. `pace` is called with
    /// the bytes written, and may sleep.
    pub fn rewrite_next(&mut self, through: u64, pace: &mut dyn FnMut(usize)) -> Result<bool> {
        let segments = self.segments(through);
        let directory = &self.store.directory;
        let room = directory.space()?.free / 2;
        let space = directory.lasting_space()?;
        let tolerated = space.tolerated_waste();

        // While a backup or an export holds on to a file, rewriting it takes space and frees none.
        let is_held = |segment: &Arc<Segment>| Arc::strong_count(segment) > 2 || segment.file.handle.file.is_linked();
        let sizes = |segment| if space.is_tight() && is_held(segment) { (TOO_LARGE, 0) } else { self.sizes(segment) };
        let sizes: Vec<_> = segments.iter().map(sizes).collect();

        // The emptiest files go first, because the space that they free may spare the others.
        let mut wastes =
            std::iter::successors(Some(PARTS / 2), |waste| (*waste > tolerated).then(|| tolerated.max(waste * 3 / 4)));
        let Some(group) = wastes.find_map(|waste| choose(&sizes, waste, directory.file_bytes, room)) else {
            return Ok(false);
        };
        self.replace(&segments[group], &[], pace).map(|()| true)
    }

    /// Whether the state file includes this batch, and the disk has room to rewrite its file.
    pub fn can_erase(&self, index: u64) -> Result<bool> {
        let room = self.store.directory.space()?.free / 2;
        Ok(self.file_with(index).is_some_and(|segment| segment.size <= room))
    }

    /// Rewrites a file without the bytes of `holes`, which are sorted and all in that file. Inside a live extent, they
    /// become zeros. `pace` is as for [`Compaction::rewrite_next`].
    pub fn erase(&mut self, holes: &[Extent], pace: &mut dyn FnMut(usize)) -> Result<()> {
        let Some(hole) = holes.first() else { return Ok(()) };
        self.replace(&[self.file_with(hole.index).ok_or(StoreError::Removed)?], holes, pace)
    }

    fn file_with(&self, index: u64) -> Option<Arc<Segment>> {
        self.segments(u64::MAX).into_iter().find(|segment| segment.trailer.last >= index)
    }

    fn segments(&self, through: u64) -> Vec<Arc<Segment>> {
        self.store.sealed_through(through.min(self.store.state_index()))
    }

    /// The size of a file's records after and before a rewrite. A file that was not measured counts as too large.
    fn sizes(&self, segment: &Segment) -> (u64, u64) {
        let stored = segment.content_bytes();
        (self.measures.get(&segment.file.first).map_or(TOO_LARGE, |measure| measure.rewritten), stored)
    }

    /// Visits the live and the held extents of these batches, in ascending order.
    fn visit_kept(&self, batches: RangeInclusive<u64>, visit: &mut dyn FnMut(Extent)) -> Result<()> {
        let start = self.held.partition_point(|extent| extent.index < *batches.start());
        let end = self.held.partition_point(|extent| extent.index <= *batches.end());
        let mut held = self.held[start..end.max(start)].iter().copied().peekable();

        (self.live)(batches, &mut |live| {
            while let Some(earlier) = held.next_if(|extent| place(extent) <= place(&live)) {
                visit(earlier);
            }
            visit(live);
        })?;
        held.for_each(visit);
        Ok(())
    }

    /// The extents of a file that a rewrite keeps, sorted and disjoint. They span no gap with a hole.
    fn live_in(&self, segment: &Segment, holes: &[Extent]) -> Result<(Vec<Extent>, Measure)> {
        let (mut extents, mut referenced) = (Vec::<Extent>::new(), 0);
        self.visit_kept(segment.file.first..=segment.trailer.last, &mut |next| {
            referenced += u64::from(next.len);
            let is_near = |kept: &Extent| {
                let gap = Extent { offset: kept.end(), len: next.offset.saturating_sub(kept.end()), ..next };
                next.index == kept.index && gap.len <= OVERHEAD && overlaps(holes, gap).all(|hole| hole.is_empty())
            };
            match extents.last_mut() {
                Some(kept) if is_near(kept) => {
                    kept.len = kept.len.max(next.end() - kept.offset);
                }
                _ => extents.push(next),
            }
        })?;
        let rewritten = extents.iter().map(|extent| u64::from(extent.len) + u64::from(OVERHEAD)).sum();
        Ok((extents, Measure { rewritten, referenced, freed: 0 }))
    }

    fn replace(&mut self, group: &[Arc<Segment>], holes: &[Extent], pace: &mut dyn FnMut(usize)) -> Result<()> {
        let Store { directory, label, files, indexes, .. } = &*self.store;
        let (first, last) = (group[0].file.first, group[group.len() - 1].trailer.last);
        let mut builder = Builder::new(directory, *label, first, TEMPORARY)?;
        builder.loan = Some(directory.loan());
        let mut total = Measure::default();
        for segment in group.iter().filter(|segment| self.sizes(segment).0 > 0) {
            let (live, measure) = self.live_in(segment, holes)?;
            (total.rewritten, total.referenced) =
                (total.rewritten + measure.rewritten, total.referenced + measure.referenced);
            segment.for_each(|record| {
                let mut parts = live_parts(&live, &record).map(|part| zeroed(part, holes));
                parts.try_for_each(|part| builder.push(&part).map(|()| pace(part.data.len())))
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
        self.measures.retain(|measured, _| !(first..=last).contains(measured));
        self.measures.insert(first, total);
        group[1..].iter().try_for_each(|segment| directory.remove(&segment.file.handle.name))
    }
}

const fn place(extent: &Extent) -> (u64, u32) {
    (extent.index, extent.offset)
}

/// The first neighbouring files with more than `waste` [`PARTS`] unused, or that are many and small. `sizes` has the
/// live and the stored bytes of each file. The result has at most `room` live bytes.
fn choose(sizes: &[(u64, u64)], waste: u64, file_bytes: u64, room: u64) -> Option<RangeInclusive<usize>> {
    let is_wasteful = |live: u64, stored: u64| stored.saturating_sub(live) * PARTS > stored * waste;
    (0..sizes.len()).find_map(|start| {
        let mut live = 0;
        let mut stored = 0;
        let mut best = None;
        for (end, &(file_live, file_stored)) in sizes.iter().enumerate().skip(start) {
            live += file_live;
            stored += file_stored;

            // A single file may be oversized, because of a large batch or since it comes from a larger disk.
            let fits = live < room && (end == start || live <= file_bytes);
            if !fits || (!is_wasteful(file_live, file_stored) && file_stored > file_bytes / MERGE as u64) {
                break;
            }
            if is_wasteful(live, stored) || end - start + 1 >= MERGE {
                best = Some(start..=end);
            }
        }
        best
    })
}

/// The parts of `within` that the sorted `extents` cover, counted from its start.
fn overlaps(extents: &[Extent], within: Extent) -> impl Iterator<Item = Range<usize>> {
    let start = extents.partition_point(|extent| (extent.index, extent.end()) <= (within.index, within.offset));
    let from_start = move |offset: u32| (offset.clamp(within.offset, within.end()) - within.offset) as usize;
    extents[start..]
        .iter()
        .take_while(move |extent| extent.index == within.index && extent.offset < within.end())
        .map(move |extent| from_start(extent.offset)..from_start(extent.end()))
}

fn live_parts(live: &[Extent], record: &Record) -> impl Iterator<Item = Record> {
    let part = |range: Range<usize>| Record {
        base: record.base + range.start as u32,
        data: record.data.slice(range),
        ..*record
    };
    overlaps(live, record.extent()).map(part)
}

fn zeroed(record: Record, holes: &[Extent]) -> Record {
    let mut copy = None;
    for hole in overlaps(holes, record.extent()) {
        copy.get_or_insert_with(|| record.data.to_vec())[hole].fill(0);
    }
    Record { data: copy.map_or(record.data, Into::into), ..record }
}
