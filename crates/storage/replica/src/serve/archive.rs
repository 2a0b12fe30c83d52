//! Works on the streams in the files of a replica or a backup, without a node.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use sinew_store::{Backup, Condition, Directory, Store, StoreError, Tables, Vote, Write};
use sinew_stream::{Piece, State};
use sinew_wire::stream::StoredRun;

use crate::channel::Channel;
use crate::consensus::files;
use crate::consensus::prune::prune;
use crate::error::{LogError, Result};
use crate::host;
use crate::machine::{Application, Batch, extent};
use crate::tables::Failure;

/// The changes of the tables that stay in memory while the log is replayed.
const FLUSH_BYTES: usize = 16 << 20;

/// The streams after the last batch in some files. All calls block.
#[derive(Debug)]
pub struct Archive {
    log: u64,
    store: Arc<Store>,
    replayed: Replayed,
}

impl Archive {
    /// Replays the log. This writes to `directory`, which must therefore be a copy that no node will use.
    pub fn open(directory: &Directory) -> Result<Self> {
        let mut opened = sinew_store::open(directory)?;
        let vote = opened.vote;
        let last = opened.writer.last();
        if vote.condition == Condition::Damaged {
            return Err(LogError::Damaged("its files were found damaged earlier".to_owned()));
        } else if vote.condition == Condition::Backup && vote.replica == 0 && last < vote.voted_for {
            return Err(LogError::Damaged(format!("the backup ends at batch {last} of {}", vote.voted_for)));
        }

        // The last batches may have been acknowledged, although the files do not say so yet.
        opened.writer.write(&Write { committed: last, ..Write::default() })?;
        drop(opened);
        Vote { condition: Condition::Intact, ..vote }.write(directory)?;

        let replayed = Replayed::default();
        let (_, files) = files::load(directory, &replayed, FLUSH_BYTES)?;
        Ok(Self { log: vote.label.log, store: files.store, replayed })
    }

    /// The id of the log.
    pub const fn log(&self) -> u64 {
        self.log
    }

    /// Reads from the state. Fails if its tables are damaged.
    pub fn state<T>(&self, read: impl FnOnce(&State) -> T) -> Result<T> {
        let result = read(&self.replayed.state.lock());
        self.replayed.failure.check().map(|()| result)
    }

    /// Selected messages with their entries. `None` if an earlier recovery has lost them.
    pub fn read(&self, piece: &Piece) -> Result<Option<(StoredRun, Vec<u8>)>> {
        let block = match self.store.read(piece.location().map(extent).as_slice()) {
            Err(StoreError::Removed) => return Ok(None),
            blocks => blocks?.pop().unwrap_or_default(),
        };

        let mut entries = Vec::new();
        let mut run = piece.extract(&block, &mut entries);
        run.time_ms = self.replayed.state.lock().calendar().date(run.time_ms);
        Ok(Some((run, entries)))
    }
}

/// Takes all removed messages out of the new backup in the directory `files`. It blocks. A damaged backup stays as it is,
/// because a recovery may need every batch that is left.
pub fn prune_backup(files: &Path, backup: Backup) -> Result<Backup> {
    if !backup.damage.is_empty() {
        return Ok(backup);
    }

    let replayed = Replayed::default();
    prune(&host::directory(files, None), backup, &replayed, || replayed.state.lock().empty_trash())
}

#[derive(Debug, Default)]
struct Replayed {
    state: Mutex<State>,
    failure: Failure,
}

impl Application for Replayed {
    fn restore(&self, snapshot: Option<&[u8]>, tables: Arc<Tables>, pause: &mut dyn FnMut()) -> Result<()> {
        let tables = self.failure.watch(tables);
        let state = match snapshot {
            Some(snapshot) => State::restore(snapshot, tables, pause),
            None => Ok(State::new(tables)),
        };
        self.failure.check()?;

        *self.state.lock() = state.map_err(|error| LogError::Refused(error.to_string()))?;
        Ok(())
    }

    fn apply(&self, batch: &Batch) -> Result<()> {
        let applied = self.state.lock().apply(batch.index, batch.time, &batch.data);
        self.failure.check()?;
        applied.map(drop).map_err(|error| LogError::Refused(error.to_string()))
    }

    fn switch_format(&self, format: u8) {
        self.state.lock().switch_format(format);
    }

    fn snapshot(&self) -> Result<Vec<u8>> {
        Ok(self.state.lock().snapshot())
    }

    fn whole_snapshot(&self, snapshot: &[u8], tables: Arc<Tables>) -> Result<Vec<u8>> {
        let earlier = Self::default();
        earlier.restore(Some(snapshot), tables, &mut || {})?;
        let whole = earlier.state.lock().whole_snapshot();
        earlier.check().map(|()| whole)
    }

    fn check(&self) -> Result<()> {
        self.failure.check()
    }

    fn next_due(&self) -> Option<u64> {
        None
    }

    fn accept(&self, _: Channel) {}
}
