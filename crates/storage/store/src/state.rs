//! The state file. It is stored twice, because it cannot be rebuilt once the log before it has been compacted.

use bytes::{Buf, Bytes};

use crate::directory::Directory;
use crate::error::{Result, if_intact};
use crate::header::{self, Label, Magic};
use crate::tables::{self, TableInfo};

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
    /// The tables that belong to it, oldest first. `None` in format 1, where `data` holds everything.
    pub tables: Option<Vec<TableInfo>>,
}

impl State {
    /// Reads the newest intact copy, and changes nothing.
    pub fn read(directory: &Directory) -> Result<Self> {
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
            // After a merge, the same state is saved with other tables. The older copy may name deleted ones.
            (Some(first), Ok(second)) if first.index == second.index && !first.has_its_tables(directory)? => {
                (second, Some(NAMES[0]))
            }
            (Some(first), _) => (first, Some(NAMES[1])),
            (None, second) => (second?, Some(NAMES[0])),
        })
    }

    fn has_its_tables(&self, directory: &Directory) -> Result<bool> {
        let present = directory.list()?;
        Ok(self.tables().iter().all(|table| tables::names(table.number).iter().any(|name| present.contains(name))))
    }

    fn read_copy(directory: &Directory, name: &str) -> Result<Self> {
        let file = directory.open(name)?;
        let bytes = file.read_all()?;
        let (label, [index], mut data) = header::decode_file(MAGIC, &bytes, &file)?;
        let tables = header::is_with_tables(&bytes)
            .then(|| take_tables(&mut data).ok_or_else(|| file.damaged("invalid list of tables")));
        Ok(Self { label, index, tables: tables.transpose()?, data })
    }

    /// Writes both copies, with `suffix` after their names.
    pub(crate) fn write(&self, directory: &Directory, suffix: &str) -> Result<()> {
        let bytes = self.file();
        NAMES.iter().try_for_each(|name| directory.replace(&format!("{name}{suffix}"), &bytes))
    }

    fn file(&self) -> Vec<u8> {
        let Some(tables) = &self.tables else {
            return header::encode_file(MAGIC, self.label, &[self.index], &self.data);
        };
        let list = tables.iter().flat_map(|table| table.to_numbers());
        let numbers: Vec<_> = [self.index, tables.len() as u64].into_iter().chain(list).collect();
        let mut file = header::encode_file(MAGIC, self.label, &numbers, &self.data);
        header::mark_with_tables(&mut file);
        file
    }

    /// Its tables, if it has any.
    pub fn tables(&self) -> &[TableInfo] {
        self.tables.as_deref().unwrap_or_default()
    }
}

fn take_tables(data: &mut Bytes) -> Option<Vec<TableInfo>> {
    let count = data.try_get_u64_le().ok().filter(|count| *count <= data.len() as u64 / 48)?;
    Some((0..count).map(|_| TableInfo::from_numbers(std::array::from_fn(|_| data.get_u64_le()))).collect())
}
