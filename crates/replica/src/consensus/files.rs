//! Creates, loads and recovers the files of a replica.

use std::sync::Arc;

use sinew_store::{Condition, Directory, Import, Label, Opened, Record, Salvage, State, Store, Vote, Write, Writer};

use super::bugs::Bug;
use super::checkpoint::{Checkpoint, Summary, for_each_record};
use super::members::{Members, Placement};
use crate::error::{LogError, Result};
use crate::machine::Application;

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

/// Creates a log whose only replica is this one.
pub(crate) fn create(directory: &Directory, vote: Vote, own: Placement) -> Result<()> {
    let data = Summary::new(Members::single(vote.replica, own)).encode(&[]);
    Ok(Import::begin(directory, State { label: vote.label, index: 0, data })?.commit(vote)?)
}

/// Opens the files, and brings the application to the last batch that is known to be committed.
pub(crate) fn load(directory: &Directory, application: &dyn Application) -> Result<(Loaded, Arc<Store>, Writer)> {
    let Opened { store, writer, vote, state, committed } = sinew_store::open(directory)?;
    match vote.condition {
        Condition::Intact => {}
        Condition::Damaged => return Err(LogError::Damaged("its files were found damaged earlier".to_owned())),
        Condition::Backup => return Err(LogError::Refused(BACKUP.to_owned())),
    }
    let (mut applied, snapshot) = Summary::decode(&state)?;
    application.restore(snapshot.as_deref()).map_err(LogError::Refused)?;
    applied.replay(&store, committed, |batch| application.apply(batch))?;
    let mut tail = Vec::new();
    for_each_record(&store, committed + 1..=writer.last(), |record| {
        tail.push(record);
        Ok(())
    })?;
    Ok((Loaded { vote, applied, tail, first_complete: store.first_complete() }, store, writer))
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
    let mut import = Import::begin(directory, state)?;
    let Some(own) = own.filter(|own| (own.label, own.generation) == (fresh.label, fresh.generation)) else {
        return Ok((import, fresh));
    };
    let intact = own.condition == Condition::Intact;
    import.reuse_files(!intact)?;
    let keeps_id = intact || Bug::DamagedReplicaKeepsId.is_planted();
    Ok((import, if keeps_id { Vote { condition: Condition::Intact, ..own } } else { fresh }))
}

/// Makes this replica the only one of a new generation. All its intact batches count as committed.
pub(crate) fn recover(
    directory: &Directory,
    application: &dyn Application,
    fresh: Vote,
    own: Placement,
    clock: u64,
) -> Result<Salvage> {
    // After a crash in between, the replica waits for another recovery, and must not supersede the others yet.
    let unfinished = Vote { condition: Condition::Damaged, generation: 0, ..fresh };
    let salvage = sinew_store::salvage(directory, Some(unfinished))?;
    let Opened { store, mut writer, .. } = sinew_store::open(directory)?;
    writer.write(&Write { committed: salvage.last, seal: true, ..Write::default() })?;
    let mut checkpoint = Checkpoint::build(&store, application, salvage.last)?;
    let members = &mut checkpoint.summary.members;
    *members = Members { wanted: members.wanted, ..Members::single(fresh.replica, own) };
    checkpoint.machine.recovered(clock);
    checkpoint.save(&store)?;
    fresh.write(directory)?;
    Ok(Salvage { time: checkpoint.summary.time, ..salvage })
}

/// Refuses the files of another realm. Files too damaged to have a label pass.
pub(crate) fn check_realm(label: Label, realm: &str) -> Result<()> {
    if label == Label::default() || label == Label::new(realm, label.log) {
        return Ok(());
    }
    Err(LogError::Refused(format!(
        "its files belong to another realm than `{realm}`; start the node in that realm, or move the files away"
    )))
}
