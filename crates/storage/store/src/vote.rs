//! The file with a replica's identity, term and vote.
//!
//! It holds two copies, which are overwritten in place one after the other. So a torn write or a flipped bit leaves a
//! valid copy, and voting needs no free space.

use crate::directory::Directory;
use crate::error::{Result, if_intact};
use crate::header::{self, Label, Magic};

pub(crate) const NAME: &str = "vote";
const MAGIC: Magic = b"SINEWVOT";
const LEN: usize = header::LEN + 5 * 8 + 4;
/// The offset of the second copy, in a disk block of its own.
const SECOND: u64 = 4096;

/// Whether a replica may run under its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// It has everything that it has acknowledged.
    Intact = 0,
    /// It has lost synced data.
    Damaged = 1,
    /// The files are a backup.
    Backup = 2,
}

/// What a replica must remember besides the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vote {
    /// The log.
    pub label: Label,
    /// Rises with each forced recovery. Replicas of different generations may have different histories.
    pub generation: u64,
    /// The id of this replica.
    pub replica: u64,
    /// The highest term that it has seen.
    pub term: u64,
    /// The replica that it voted for in that term, or 0. A backup with replica 0 has its last batch here, to reveal
    /// an incomplete copy.
    pub voted_for: u64,
    /// Whether it may run.
    pub condition: Condition,
}

impl Vote {
    /// The vote of a new replica.
    pub const fn new(label: Label, generation: u64, replica: u64) -> Self {
        Self { label, generation, replica, term: 1, voted_for: 0, condition: Condition::Intact }
    }

    pub(crate) fn read(directory: &Directory) -> Result<Self> {
        let file = directory.open(NAME)?;
        let copy = |offset| header::decode_file(MAGIC, &file.read(offset, LEN)?, &file);
        let (label, numbers, _) = if_intact(copy(0))?.map_or_else(|| copy(SECOND), Ok)?;
        let [generation, replica, term, voted_for, condition] = numbers;
        let condition = match condition {
            0 => Condition::Intact,
            2 => Condition::Backup,
            _ => Condition::Damaged,
        };
        Ok(Self { label, generation, replica, term, voted_for, condition })
    }

    /// Durably overwrites the existing file.
    pub fn write(&self, directory: &Directory) -> Result<()> {
        let (file, copy) = (directory.open(NAME)?, self.encode());
        [0, SECOND].into_iter().try_for_each(|offset| file.write(offset, &copy).and_then(|()| file.sync()))
    }

    /// The contents of a new file.
    pub(crate) fn file(&self) -> Vec<u8> {
        let copy = self.encode();
        [&copy[..], &[0; SECOND as usize - LEN], &copy].concat()
    }

    fn encode(&self) -> Vec<u8> {
        let numbers = [self.generation, self.replica, self.term, self.voted_for, self.condition as u64];
        header::encode_file(MAGIC, self.label, &numbers, &[])
    }
}
