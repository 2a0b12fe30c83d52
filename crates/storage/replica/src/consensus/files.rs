//! Creates, loads and recovers the files of a replica.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_store::{Condition, Directory, Import, Keeper, Label, Opened, Record, State, Store, Vote, Write, Writer};

use super::applied::{Applied, Flusher, flush_bytes};
use super::checkpoint::{Checkpoint, Summary, compaction, for_each_record};
use super::members::{Members, Placement};
use super::rebuild::rebuild;
use crate::bugs::Bug;
use crate::error::{LogError, Result};
use crate::machine::Application;
use crate::status::{Recovery, RecoveryMode};

const BACKUP: &str = "its files are a backup. To restore it, stop all other replicas and run `sinew store recover`. \
    To only read it, start this node with `--mesh off` before that command";

/// What the consensus core starts from.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) vote: Vote,
    pub(crate) applied: Summary,
    /// The batches that are not known to be committed.
    pub(super) tail: Vec<Record>,
    pub(super) first_complete: u64,
}

/// The open files of a replica.
#[derive(Debug)]
pub(crate) struct Files {
    pub(crate) store: Arc<Store>,
    pub(crate) writer: Writer,
    pub(crate) applied: Applied,
    pub(crate) flusher: Flusher,
    /// The newest checkpoint, until it is in the state file.
    pub(crate) unsaved: Arc<Mutex<Option<Checkpoint>>>,
}

/// Creates a log whose only replica is this one.
pub(crate) fn create(directory: &Directory, vote: Vote, members: Members) -> Result<()> {
    let (tables, data) = (members.has_switched().then(Vec::new), Summary::new(members).encode(&[]));
    Ok(Import::begin(directory, State { label: vote.label, index: 0, data, tables })?.commit(vote)?)
}

/// Opens the files, and brings the application to the last batch that is known to be committed. The changes of its
/// tables go to a file whenever they reach `flush_bytes`.
pub(crate) fn load(
    directory: &Directory,
    application: &dyn Application,
    flush_bytes: usize,
) -> Result<(Loaded, Files)> {
    let opened = sinew_store::open(directory)?;
    let (vote, committed) = (opened.vote, opened.committed);
    match vote.condition {
        Condition::Intact => {}
        Condition::Damaged => return Err(LogError::Damaged("its files were found damaged earlier".to_owned())),
        Condition::Backup => return Err(LogError::Refused(BACKUP.to_owned())),
    }
    let (files, mut tail) = (replay(opened, application, flush_bytes, committed)?, Vec::new());
    for_each_record(&files.store, committed + 1..=files.writer.last(), |record| {
        tail.push(record);
        Ok(())
    })?;
    let (applied, first_complete) = (files.applied.summary.clone(), files.store.first_complete());
    Ok((Loaded { vote, applied, tail, first_complete }, files))
}

pub(super) fn replay(opened: Opened, application: &dyn Application, flush_bytes: usize, through: u64) -> Result<Files> {
    let Opened { store, writer, keeper, state, .. } = opened;
    let ((summary, snapshot), tables) = (Summary::decode(&state)?, Arc::clone(keeper.tables()));
    let (mut flusher, unsaved) = (Flusher::new(keeper, Arc::clone(&store)), Arc::default());
    let mut applied = Applied { checkpointed: summary.index, summary, store: Arc::clone(&store), tables, flush_bytes };
    restore(snapshot, &applied, &mut flusher, application)?;
    drop(state);
    for_each_record(&store, applied.summary.index + 1..=through, |record| {
        applied.apply(&record, application)?;
        applied.freeze(application, true)?.map_or(Ok(()), |flush| flusher.flush(flush, &unsaved))
    })?;
    Ok(Files { store, writer, applied, flusher, unsaved })
}

fn restore(
    snapshot: Option<Bytes>,
    applied: &Applied,
    flusher: &mut Flusher,
    application: &dyn Application,
) -> Result<()> {
    let (mut flushed, tables) = (Ok(()), &applied.tables);
    let mut flush = || {
        tables.freeze();
        flusher.write_frozen()
    };
    application.restore(snapshot.as_deref(), Arc::clone(tables), &mut || {
        if applied.is_full() && flushed.is_ok() {
            flushed = flush();
        }
    })?;
    if applied.summary.members.has_switched() {
        application.switch_format(applied.summary.members.format);
        return Ok(());
    }
    // The snapshot included the tables. Compaction needs them as they are now.
    flushed.and_then(|()| flush())?;
    applied.store.loaded_into(tables.written());
    Ok(())
}

/// Ensures that the replica never runs under its id again, even if the damage is not found at the next start.
pub(crate) fn mark_damaged(directory: &Directory) -> Result<()> {
    match sinew_store::inspect(directory)?.filter(|vote| vote.condition == Condition::Intact) {
        Some(vote) => Ok(Vote { condition: Condition::Damaged, ..vote }.write(directory)?),
        None => Ok(()),
    }
}

/// Prepares to copy another replica's files. Returns the vote to commit with: the present one if this replica is only
/// behind, otherwise `fresh`.
pub(crate) fn begin_copy(directory: &Directory, state: State, fresh: Vote) -> Result<(Import, Vote)> {
    let own = sinew_store::inspect(directory)?;
    let erased = Summary::decode(&state)?.0.erased;
    let mut import = Import::begin(directory, state)?;
    let Some(own) = own.filter(|own| (own.label, own.generation) == (fresh.label, fresh.generation)) else {
        return Ok((import, fresh));
    };
    let intact = own.condition == Condition::Intact;
    // The state of a backup may include batches that the log has never committed.
    if own.condition != Condition::Backup {
        import.reuse_files(!intact, &erased)?;
    }
    let keeps_id = intact || Bug::DamagedReplicaKeepsId.is_planted();
    Ok((import, if keeps_id { Vote { condition: Condition::Intact, ..own } } else { fresh }))
}

/// Makes this replica the only one of a new generation. All its intact batches count as committed.
///
/// A preview does the same work up to the first change, so that it reports what the recovery will.
pub(crate) fn recover(
    directory: &Directory,
    application: &dyn Application,
    fresh: Vote,
    own: Placement,
    clock: u64,
    mode: RecoveryMode,
) -> Result<Recovery> {
    let salvage = sinew_store::salvage(directory, None)?;
    let saved = State::read(directory)?;
    let (rebuilt, index) =
        salvage.is_index_lost.then(|| rebuild(directory, &saved, salvage.last, clock)).transpose()?.unzip();

    let lost = salvage.lost.iter().map(|range| (*range.start(), *range.end())).collect();
    // The last batches may be left only in the state.
    let time = salvage.time.max(Summary::decode(&saved).map_or(0, |(summary, _)| summary.time));
    let last_time = if time > 0 { application.calendar().date(time) } else { 0 };
    let recovery = Recovery { last_batch: salvage.last, last_time, lost, index, ..Recovery::default() };
    let RecoveryMode::Force { format: newest } = mode else {
        if rebuilt.is_some() {
            Keeper::remove_all_but(directory, saved.tables())?;
        }
        return Ok(recovery);
    };

    // After a crash in between, the replica waits for another recovery, and must not supersede the others yet.
    let unfinished = Vote { condition: Condition::Damaged, generation: 0, ..fresh };
    let salvage = sinew_store::salvage_with(directory, rebuilt.unwrap_or(saved), Some(unfinished))?;
    let mut opened = sinew_store::open(directory)?;
    opened.writer.write(&Write { committed: salvage.last, seal: true, ..Write::default() })?;
    let Files { store, mut applied, mut flusher, unsaved, .. } =
        replay(opened, application, flush_bytes(directory), salvage.last)?;
    let members = &mut applied.summary.members;
    let Members { wanted, automatic, format, .. } = *members;
    // Only from format 9 on do the streams that this replica lacks skip ahead too.
    let format = format.max(newest);
    *members = Members { wanted, automatic, format, ..Members::single(fresh.replica, own) };
    application.recovered(format, clock);
    flusher.flush(applied.checkpoint(application)?, &unsaved)?;
    let checkpoint = unsaved.lock().take();
    checkpoint.map(|checkpoint| checkpoint.save(&store, application, &mut compaction(&store))).transpose()?;
    fresh.write(directory)?;
    Ok(Recovery { done: true, last_time: application.calendar().date(applied.summary.time), ..recovery })
}

/// Refuses the files of another realm. Files too damaged to have a label pass.
pub(crate) fn check_realm(label: Label, realm: &str) -> Result<()> {
    if label == Label::default() || label == Label::new(realm, label.log) {
        return Ok(());
    }
    Err(LogError::Refused(format!(
        "its files belong to another realm than `{realm}`; start the node in that realm or with another --data-dir, or \
         move them out of `store/0`, restart it, and add them to this realm with `sinew stream import DIRECTORY`"
    )))
}
