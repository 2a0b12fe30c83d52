//! Takes out of a new backup all that its streams no longer have.
//!
//! A replica keeps the bytes of removed messages until it needs their space. So the backup applies its own last batches,
//! writes its tables anew, and rewrites those of its log files that have such bytes. The replica has no work with that.

use std::ops::RangeInclusive;
use std::sync::Arc;

use sinew_store::{
    Backup, Compaction, Directory, Extent, Keeper, Kind, State, Store, StoreError, TableInfo, Tables, Write,
};
use sinew_stream::{Location, entry_bytes, erasures, references};

use super::applied::flush_bytes;
use super::checkpoint::{Checkpoint, compaction};
use super::files::{Files, replay};
use crate::error::{LogError, Result};
use crate::machine::{Application, extent};

/// Above all keys of the tables.
const END: &[u8] = &[0xFF];

/// `empty_trash` removes some entries of removed streams from the application's tables, and says whether more are left.
pub(crate) fn prune(
    directory: &Directory,
    backup: Backup,
    application: &dyn Application,
    mut empty_trash: impl FnMut() -> bool,
) -> Result<Backup> {
    // A restore, too, takes all batches of a backup as committed.
    let mut opened = sinew_store::open(directory)?;
    opened.writer.write(&Write { committed: backup.last, seal: true, ..Write::default() })?;
    let saved = opened.state.clone();
    let Files { store, writer, applied, mut flusher, .. } =
        replay(opened, application, flush_bytes(directory), backup.last)?;

    while empty_trash() {
        if applied.is_full() {
            applied.tables.freeze();
            flusher.write_frozen()?;
        }
    }
    application.check()?;

    let tables = copy_tables(directory, &saved, &applied.tables)?;
    let (summary, snapshot) = (applied.summary.trimmed(), application.snapshot()?);
    let mut compaction = compaction(&store);
    Checkpoint { summary, snapshot, tables, freed: Default::default() }.save(&store, application, &mut compaction)?;

    let (mut linked, mut first) = (backup.linked, 1);
    for (last, _) in store.sealed() {
        let is_linked = linked > 0 && last <= saved.index;
        if prune_file(&store, &mut compaction, first..=last, is_linked)? && is_linked {
            linked -= 1;
        }
        first = last + 1;
    }

    Keeper::remove_all_but(directory, State::read(directory)?.tables())?;
    Ok(Backup { linked, last_term: backup.last_term, ..Backup::finish(writer)? })
}

/// New files with the same contents. The old files also have the entries that were replaced or removed.
fn copy_tables(directory: &Directory, saved: &State, old: &Tables) -> Result<Tables> {
    let existing: Vec<TableInfo> = saved.tables().iter().copied().chain(old.infos()).collect();
    let mut keeper = Keeper::beside(directory, saved.label, &existing)?;
    let new = Arc::clone(keeper.tables());

    let mut next = Some(Vec::new());
    while let Some(from) = next.take() {
        old.scan(&from, END, &mut |key, value| {
            if new.changed_bytes() >= flush_bytes(directory) {
                next = Some(key.to_vec());
                return false;
            }
            new.insert(key, value);
            true
        })?;
        new.freeze();
        keeper.flush(&mut |_| {})?;
    }
    Ok(new.written())
}

/// Rewrites the file with these batches if it has data that no stream refers to. Returns whether it has done so.
fn prune_file(
    store: &Store,
    compaction: &mut Compaction,
    batches: RangeInclusive<u64>,
    is_linked: bool,
) -> Result<bool> {
    // An empty hole names the file, even if all that it loses is outside of the blocks.
    let mut holes = vec![Extent { index: *batches.start(), offset: 0, len: 0 }];
    let (mut gaps, mut live_bytes, mut previous) = (Vec::new(), 0, None::<Extent>);
    for (block, unused) in live_blocks(store, batches.clone())? {
        holes.extend(unused.into_iter().map(extent));

        // A rewrite would keep a small gap between two blocks.
        let block = extent(block);
        let covered = previous.filter(|previous| previous.index == block.index).map(|it| it.offset + it.len);
        if let Some(end) = covered.filter(|end| *end < block.offset) {
            gaps.push(Extent { offset: end, len: block.offset - end, ..block });
        }
        let start = block.offset.max(covered.unwrap_or(0));
        let len = (block.offset + block.len).saturating_sub(start);
        live_bytes += u64::from(len);
        previous = Some(Extent { offset: start, len, ..block });
    }

    if holes.len() == 1 && stored_bytes(store, batches)? == Some(live_bytes) {
        return Ok(false);
    }

    // A file that was a hard link is on the replica's disk, and has taken no space so far.
    if is_linked && !store.directory().space()?.can_spare(live_bytes) {
        let problem = "leaving out the removed messages would fill the replica's disk; back up to another disk";
        return Err(LogError::Refused(problem.to_owned()));
    }

    holes.append(&mut gaps);
    holes.sort_unstable();
    compaction.erase(&holes, &mut |_| {})?;
    Ok(true)
}

/// The blocks of these batches that runs refer to, in their order. Each comes with the messages in it that no run has.
fn live_blocks(store: &Store, batches: RangeInclusive<u64>) -> Result<Vec<(Location, Vec<Location>)>> {
    let (tables, (from, to), mut users) = (store.saved_tables(), references::bounds(batches), Vec::new());
    tables.scan(&from, &to, &mut |key, _| {
        users.extend(references::location(key).map(|block| (block, references::run_key(key))));
        true
    })?;

    let mut blocks = Vec::new();
    for same in users.chunk_by(|a, b| a.0 == b.0) {
        let block = same[0].0;
        let runs: Option<Vec<_>> = same.iter().map(|(_, run)| tables.get(run)).collect::<sinew_store::Result<_>>()?;
        let Some(parts) = runs.filter(|runs| !runs.iter().any(|run| references::is_whole(run))) else {
            blocks.push((block, Vec::new()));
            continue;
        };

        let used: Vec<_> = parts.iter().map(|run| references::entries(run)).collect();
        match store.read(&[extent(block)]) {
            // An earlier recovery has lost it.
            Err(StoreError::Removed) => {}
            bytes => blocks.push((block, erasures::unused_remains(block, &bytes?[0], &used))),
        }
    }
    Ok(blocks)
}

/// The size of the entries that the file with these batches has. `None` if it has other data of users too.
fn stored_bytes(store: &Store, batches: RangeInclusive<u64>) -> Result<Option<u64>> {
    let (export, mut bytes) = (store.export()?, 0);
    let (mut next, last) = batches.into_inner();
    while next <= last {
        let (records, through) = export.records(next..=last)?;
        for record in records.iter().filter(|record| record.kind == Kind::Data) {
            // A batch starts with the head of an item, which compaction never keeps.
            let size = if record.base == 0 { entry_bytes(&record.data) } else { Some(record.data.len() as u64) };
            let Some(size) = size else { return Ok(None) };
            bytes += size;
        }
        next = through + 1;
    }
    Ok(Some(bytes))
}
