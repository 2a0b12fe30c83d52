//! Writes the parts of a backup to a directory.

use std::ops::RangeInclusive;
use std::path::Path;

use bytes::{Buf, Bytes};
use sinew_store::{Backup, Condition, Import, Label, Record, State, TableInfo, Vote, Write};

use super::head::{BackupHead, StateHead, malformed};
use crate::consensus::message::decode_records;
use crate::error::Result;
use crate::host;

/// Creates the files of a backup in the empty directory `to`, from the parts that follow `head`. It blocks.
pub fn receive_backup(head: &BackupHead, to: &Path, mut parts: impl Iterator<Item = Bytes>) -> Result<Backup> {
    let directory = host::directory(to, None);
    let label = Label { realm: head.realm, log: head.log };

    let (index, tables): StateHead = serde_json::from_slice(&message(&mut parts)?).map_err(|_| malformed())?;
    let tables = tables.map(|tables| tables.into_iter().map(TableInfo::from_numbers).collect());
    let state = State { label, index, data: message(&mut parts)?, tables };
    let mut import = Import::begin(&directory, state.clone())?;

    for &table in state.tables() {
        let mut offset = 0;
        while offset < table.size() {
            let piece = message(&mut parts)?;
            import.add_table_part(table, offset, &piece)?;
            offset += piece.len() as u64;
        }
    }

    while let Some(missing) = import.missing() {
        let (records, through) = records_in(message(&mut parts)?, &missing).ok_or_else(malformed)?;
        import.add(&records, through)?;
    }
    let vote = Vote::new(label, head.generation, 0);
    import.commit(Vote { condition: Condition::Backup, term: head.term, voted_for: head.last, ..vote })?;

    let mut opened = sinew_store::open(&directory)?;
    while opened.writer.last() < head.last {
        let first = opened.writer.last() + 1;
        let (records, through) = records_in(message(&mut parts)?, &(first..=head.last)).ok_or_else(malformed)?;
        if !records.iter().map(|record| record.index).eq(first..=through) {
            return Err(malformed());
        }
        opened.writer.write(&Write { records, committed: through, ..Write::default() })?;
    }
    Ok(Backup::finish(opened.writer)?)
}

fn message(parts: &mut impl Iterator<Item = Bytes>) -> Result<Bytes> {
    let mut message = Vec::new();
    loop {
        let part = parts.next().ok_or_else(malformed)?;
        let (goes_on, bytes) = part.split_first().ok_or_else(malformed)?;
        message.extend_from_slice(bytes);
        if *goes_on == 0 {
            return Ok(message.into());
        }
    }
}

/// Also returns the last batch that the message covers.
fn records_in(mut message: Bytes, range: &RangeInclusive<u64>) -> Option<(Vec<Record>, u64)> {
    let through = message.try_get_u64_le().ok().filter(|through| *through < u64::MAX)?;
    let records = decode_records(message)?;

    let indexes = records.iter().map(|record| record.index);
    let is_in_order = [*range.start()].into_iter().chain(indexes).chain([through, *range.end()]).is_sorted();
    is_in_order.then_some((records, through))
}
