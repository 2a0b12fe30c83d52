//! Opens a log after a clean stop, a crash or a power cut.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::directory::{Directory, log_name, missing};
use crate::error::{Result, StoreError, if_intact};
use crate::record::Kind;
use crate::segment::{LogFile, Segment, Slot};
use crate::state::{self, State};
use crate::store::{Files, Saved, Store};
use crate::synced::{self, End, Synced};
use crate::tables::{Keeper, Tables};
use crate::vote::{Condition, Vote};
use crate::window::Window;
use crate::writer::Writer;
use crate::{header, import, vote};

/// An open log. Everything in it is synced.
#[derive(Debug)]
pub struct Opened {
    /// Reads it.
    pub store: Arc<Store>,
    /// Appends to it.
    pub writer: Writer,
    /// Has the tables of `state`.
    pub keeper: Keeper,
    /// The replica's identity and vote.
    pub vote: Vote,
    /// The state to replay the log from.
    pub state: State,
    /// The highest index that the files record as committed.
    pub committed: u64,
}

/// The vote of the replica in a directory that is not open, or `None` if it holds no replica. If the vote file is
/// unreadable, the result is [`Condition::Damaged`] with generation 0.
pub fn inspect(directory: &Directory) -> Result<Option<Vote>> {
    if directory.list()?.is_empty() {
        return Ok(None);
    }
    import::finish(directory)?;
    if let Some(vote) = if_intact(Vote::read(directory))? {
        return Ok(Some(vote));
    }
    let is_ours = |name: &String| name == vote::NAME || state::NAMES.contains(&name.as_str());
    if directory.log_files()?.is_empty() && !directory.list()?.iter().any(is_ours) {
        return Ok(None);
    }
    let label = if_intact(State::read(directory))?.map(|state| state.label).unwrap_or_default();
    Ok(Some(Vote { condition: Condition::Damaged, ..Vote::new(label, 0, 0) }))
}

/// Opens the log. It reads the active file, and only the header and trailer of each sealed file.
pub fn open(directory: &Directory) -> Result<Opened> {
    import::finish(directory)?;
    let mut vote = Vote::read(directory)?;
    let synced = Synced::read(directory)?.filter(|_| vote.condition != Condition::Backup);
    if let Some(synced) = synced {
        if synced.replica != vote.replica {
            let problem = format!("it belongs to another replica than the file {}; one is an older copy", synced::NAME);
            return Err(StoreError::Damaged(vote::NAME.to_owned(), problem));
        }
        // Repairs a vote that was set back.
        (vote.term, vote.voted_for) = (vote.term, vote.voted_for).max(synced.vote);
    }
    // After a crash, the vote that was just read may be in the page cache only.
    vote.write(directory)?;
    let state = State::read_and_repair(directory)?;
    let (sealed, file) = open_files(directory, &state)?;
    let tables = Arc::new(open_tables(directory, &state)?);
    let mut window = Window::new(&file)?;
    let Active { slots, unconfirmed, committed } = read_active(&file, &mut window)?;
    let last = file.first - 1 + slots.len() as u64;
    let committed = sealed.iter().map(|segment| segment.trailer.committed).fold(committed.max(state.index), u64::max);
    let store = Arc::new(Store {
        directory: directory.clone(),
        label: state.label,
        files: Mutex::new(Files { sealed, active: file.clone(), slots }),
        indexes: Mutex::default(),
        saved: Mutex::new(Saved::new(&state, tables.written())),
    });
    // Before the end is cut off, so that a salvage still finds it.
    synced.map_or(Ok(()), |synced| check_end(&store, &file, last, synced.end))?;
    let end = unconfirmed.end;
    // A failed fsync marks the pages as clean. Another fsync alone would skip them, so they are written again.
    file.handle.write(unconfirmed.start, &window.checked(unconfirmed.start, end)?)?;
    file.handle.truncate(end)?;
    file.handle.sync()?;
    let last = End { index: last, term: term_at(&store, last)?.unwrap_or(0) };
    let synced = synced::reset(directory, &vote, last)?;
    let writer = Writer { store: Arc::clone(&store), vote, file, end, last, synced, buffer: Vec::new() };
    writer.preallocate();
    let keeper = Keeper::new(tables, directory, state.label, state.tables());
    Ok(Opened { store, writer, keeper, vote, state, committed: committed.min(last.index) })
}

/// Fails unless the log, which ends with batch `last` in `active`, has the batch that was once `synced`.
pub(crate) fn check_end(store: &Store, active: &LogFile, last: u64, synced: End) -> Result<()> {
    let End { index, term } = synced;
    if last < index {
        Err(active.handle.damaged(format!("the log ends at batch {last}, but it was synced up to batch {index}")))
    } else if term != 0 && term_at(store, index)?.is_some_and(|stored| stored != term) {
        Err(active.handle.damaged(format!("batch {index} is not the one that was synced; a file is an older copy")))
    } else {
        Ok(())
    }
}

/// The term of a batch that the state does not include yet.
fn term_at(store: &Store, index: u64) -> Result<Option<u64>> {
    if index <= store.state_index() {
        return Ok(None);
    }
    Ok(store.batches(index..=index, 0)?.first().map(|record| record.term))
}

/// Also removes the tables that the state does not name.
fn open_tables(directory: &Directory, state: &State) -> Result<Tables> {
    let opened = Tables::open(directory, state.label, state.tables())?;
    Keeper::remove_all_but(directory, state.tables())?;
    Ok(opened)
}

fn open_files(directory: &Directory, state: &State) -> Result<(Vec<Arc<Segment>>, LogFile)> {
    let mut firsts = directory.log_files()?;
    let active = firsts.pop_if(|first| *first > state.index);
    let (mut sealed, mut next) = (Vec::new(), 1);
    for first in firsts {
        if first < next {
            // A compaction merged it into the previous file, and was interrupted.
            directory.remove(&log_name(first))?;
            continue;
        }
        let segment = Segment::open(directory, state.label, next)?;
        if segment.trailer.compacted && segment.trailer.last > state.index {
            return Err(segment.file.handle.damaged("the file is newer than the state file"));
        }
        next = segment.trailer.last + 1;
        sealed.push(Arc::new(segment));
    }
    if active != Some(next) {
        return Err(missing(&log_name(next)));
    }
    Ok((sealed, LogFile::open(directory, state.label, next)?))
}

/// The valid records of the active file. Anything after them is a torn write.
struct Active {
    slots: Vec<Slot>,
    /// The last records, which no later one confirms as synced.
    unconfirmed: Range<u64>,
    committed: u64,
}

fn read_active(file: &LogFile, window: &mut Window<'_>) -> Result<Active> {
    let mut slots = Vec::new();
    let (mut end, mut synced, mut committed) = (header::LEN as u64, 0, 0);
    while let Some(found) = window.record(end)? {
        if found.record.kind != Kind::Mark {
            slots.push(Slot { extent: found.record.extent(), position: found.position });
        }
        (end, synced, committed) = (found.end, found.progress.synced, found.progress.committed.max(committed));
    }
    let in_order = slots.iter().zip(file.first..).take_while(|(slot, index)| slot.extent.index == *index).count();
    if window.is_damaged_at(end)? || in_order < slots.len() {
        return Err(file.damaged_batch(file.first + in_order as u64));
    }
    Ok(Active { slots, unconfirmed: synced.clamp(header::LEN as u64, end)..end, committed })
}
