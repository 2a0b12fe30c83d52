//! Opens a log after a clean stop, a crash or a power cut.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::directory::{Directory, log_name, missing};
use crate::error::{Result, if_intact};
use crate::record::Kind;
use crate::segment::{LogFile, Segment, Slot};
use crate::state::{self, State};
use crate::store::{Files, Store};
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
    let vote = Vote::read(directory)?;
    // After a crash, the vote that was just read may be in the page cache only.
    vote.write(directory)?;
    let state = State::read_and_repair(directory)?;
    let (sealed, file) = open_files(directory, &state)?;
    let (slots, end, committed) = recover_active(&file)?;
    let last = file.first - 1 + slots.len() as u64;
    let committed = sealed.iter().map(|segment| segment.trailer.committed).fold(committed.max(state.index), u64::max);
    let store = Arc::new(Store {
        directory: directory.clone(),
        label: state.label,
        files: Mutex::new(Files { sealed, active: file.clone(), slots }),
        indexes: Mutex::default(),
        state_index: Mutex::new(state.index),
    });
    let writer = Writer { store: Arc::clone(&store), vote, file, end, last, buffer: Vec::new() };
    writer.preallocate();
    Ok(Opened { store, writer, vote, state, committed: committed.min(last) })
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

/// Cuts off a torn write. Returns the file's index, the end of its records and the committed index.
fn recover_active(file: &LogFile) -> Result<(Vec<Slot>, u64, u64)> {
    let (mut window, mut slots) = (Window::new(file)?, Vec::new());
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
    // A failed fsync marks the pages as clean. Another fsync alone would skip them, so they are written again.
    let synced = synced.clamp(header::LEN as u64, end);
    file.handle.write(synced, &window.checked(synced, end)?)?;
    file.handle.truncate(end)?;
    file.handle.sync()?;
    Ok((slots, end, committed))
}
