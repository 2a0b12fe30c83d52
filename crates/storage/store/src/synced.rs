//! The file `synced`, which says how far the other files had come.
//!
//! A log that has lost its end looks like one whose last write was torn, and an older copy of `vote` looks like a
//! current one. Only a note in another file can tell them apart. It is written after each sync of those files, and
//! before the replica acknowledges anything. To save a second fsync per batch, it is itself synced only now and then.
//! So after a power cut it may say too little, but it never says too much.

use crate::directory::{Directory, Handle};
use crate::error::{Result, if_intact};
use crate::header::{self, Magic};
use crate::vote::Vote;

pub(crate) const NAME: &str = "synced";
const MAGIC: Magic = b"SINEWSYN";

/// The last batch of a log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct End {
    pub(crate) index: u64,
    /// 0 if it is not known.
    pub(crate) term: u64,
}

/// What a replica had synced, at least.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Synced {
    pub(crate) replica: u64,
    /// The term, and the replica voted for in it.
    pub(crate) vote: (u64, u64),
    pub(crate) end: End,
}

impl Synced {
    /// `None` if the file is torn or missing, as it is in format 1.0.
    pub(crate) fn read(directory: &Directory) -> Result<Option<Self>> {
        let decoded = directory.open(NAME).and_then(|file| header::decode_file(MAGIC, &file.read_all()?, &file));
        Ok(if_intact(decoded)?.map(|(_, [replica, vote_term, voted_for, index, term], _)| Self {
            replica,
            vote: (vote_term, voted_for),
            end: End { index, term },
        }))
    }
}

/// The contents of the file.
pub(crate) fn encode(vote: &Vote, end: End) -> Vec<u8> {
    header::encode_file(MAGIC, vote.label, &[vote.replica, vote.term, vote.voted_for, end.index, end.term], &[])
}

/// Opens or creates the file, and durably sets its contents. Overwriting it needs no free space.
pub(crate) fn reset(directory: &Directory, vote: &Vote, end: End) -> Result<Handle> {
    let file = if_intact(directory.open(NAME))?.map_or_else(|| directory.create(NAME), Ok)?;
    let bytes = encode(vote, end);
    file.write(0, &bytes)?;
    file.truncate(bytes.len() as u64)?;
    file.sync()?;
    directory.sync().map(|()| file)
}
