//! The state file. It is stored twice, because it cannot be rebuilt once the log before it has been compacted.

use bytes::Bytes;

use crate::directory::Directory;
use crate::error::{Result, if_intact};
use crate::header::{self, Label, Magic};

/// In the order in which they are written.
pub(crate) const NAMES: [&str; 2] = ["state-a", "state-b"];
const MAGIC: Magic = b"SINEWSTA";

/// The result of applying the log up to the end of a sealed file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// The log.
    pub label: Label,
    /// The last batch that it includes.
    pub index: u64,
    /// The encoded state.
    pub data: Bytes,
}

impl State {
    pub(crate) fn read(directory: &Directory) -> Result<Self> {
        Self::read_newest(directory).map(|(state, _)| state)
    }

    /// Reads the state, and replaces a copy that is damaged or out of date.
    pub(crate) fn read_and_repair(directory: &Directory) -> Result<Self> {
        let (state, stale) = Self::read_newest(directory)?;
        stale.map_or(Ok(()), |name| directory.replace(name, &state.file()))?;
        Ok(state)
    }

    /// The newest intact copy, and the name of the other one if it differs.
    fn read_newest(directory: &Directory) -> Result<(Self, Option<&'static str>)> {
        let [first, second] = NAMES.map(|name| Self::read_copy(directory, name));
        Ok(match (if_intact(first)?, second) {
            (Some(first), Ok(second)) if first == second => (first, None),
            (Some(first), Ok(second)) if first.index < second.index => (second, Some(NAMES[0])),
            (Some(first), _) => (first, Some(NAMES[1])),
            (None, second) => (second?, Some(NAMES[0])),
        })
    }

    fn read_copy(directory: &Directory, name: &str) -> Result<Self> {
        let file = directory.open(name)?;
        let (label, [index], data) = header::decode_file(MAGIC, &file.read_all()?, &file)?;
        Ok(Self { label, index, data })
    }

    /// Writes both copies, with `suffix` after their names.
    pub(crate) fn write(&self, directory: &Directory, suffix: &str) -> Result<()> {
        let bytes = self.file();
        NAMES.iter().try_for_each(|name| directory.replace(&format!("{name}{suffix}"), &bytes))
    }

    fn file(&self) -> Vec<u8> {
        header::encode_file(MAGIC, self.label, &[self.index], &self.data)
    }
}
