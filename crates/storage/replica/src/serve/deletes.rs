//! Says what a full disk still takes: all that stores no message, and the messages by which clients delete.

use serde::Deserialize;
use sinew_stream::Item;
use sinew_topic::OBJECT_PREFIX;
use sinew_wire::entry::Entries;
use sinew_wire::stream::Operation;

use crate::proposals::Proposal;

#[derive(Deserialize)]
struct Description {
    deleted: bool,
}

pub(super) fn kind_of(item: &Item, entries: &[u8]) -> Proposal {
    // Its payload is in its head.
    if matches!(item.operation(), Some(Operation::Schedule { schedule: Some(_), .. })) {
        return Proposal::Data;
    }

    let is_delete = match item {
        Item::Copy(_, step) => !step.runs().is_empty() && step.runs().iter().all(|run| run.deleted),
        _ => item.operation().is_some_and(|operation| deletes(operation, entries)),
    };
    if entries.is_empty() || is_delete { Proposal::Control } else { Proposal::Data }
}

/// Whether it is a series with a write that a full disk would take alone.
pub(super) fn hides_delete(item: &Item, entries: &[u8]) -> bool {
    let Item::Series { series, .. } = item else { return false };
    series.parts().any(|(operation, range)| entries.get(range).is_some_and(|entries| deletes(operation, entries)))
}

/// A key's marker, an empty message in the place of earlier ones, or the description of a removed object.
fn deletes(operation: &Operation, entries: &[u8]) -> bool {
    match operation {
        Operation::Append(append) | Operation::Put(append, _) if append.delete => true,
        Operation::Put(append, put) if put.rollup.is_some() => Entries::new(entries).all(|(_, entry)| {
            let is_removed = || serde_json::from_slice::<Description>(entry.payload).is_ok_and(|it| it.deleted);
            entry.payload.is_empty() || (append.topic.starts_with(OBJECT_PREFIX) && is_removed())
        }),
        Operation::Commit(transaction) => transaction.parts.iter().all(|part| part.append.delete),
        _ => false,
    }
}
