//! The contents of the state file.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sinew_store::{Compaction, Extent, Kind, Record, State, Store, Tables};
use sinew_stream::references;

use super::fields::{put_bytes, take_bytes};
use super::members::Members;
use crate::channel::json;
use crate::error::{LogError, Result};
use crate::machine::{Application, extent};

/// How much of the log is read at once.
pub(crate) const READ_BYTES: u64 = 4 << 20;
/// A follower that is further behind than this many terms copies files.
const KEPT_TERMS: usize = 256;

/// What consensus needs to know about the log up to an index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) index: u64,
    pub(crate) time: u64,
    /// The first index and the number of each recent term. Never empty.
    pub(super) terms: Vec<(u64, u64)>,
    /// For each of those terms, the time of its second batch; the first has none. It tells two leaders apart that had
    /// the same term, because a replica has forgotten its vote. State files of format 1.0 lack it.
    #[serde(default)]
    pub(super) stamps: BTreeMap<u64, u64>,
    pub(crate) members: Members,
    /// Inclusive ranges of batches in which messages were erased, and which the tables therefore no longer name. A
    /// replica that copies this state must not reuse its own files for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) erased: Vec<(u64, u64)>,
}

impl Summary {
    pub(super) fn new(members: Members) -> Self {
        Self { index: 0, time: 0, terms: vec![(0, 0)], stamps: BTreeMap::new(), members, erased: Vec::new() }
    }

    /// Also returns the application's snapshot, which a new log does not have.
    pub(crate) fn decode(state: &State) -> Result<(Self, Option<Bytes>)> {
        let mut rest = state.data.clone();
        let summary = take_bytes(&mut rest)
            .and_then(|summary| serde_json::from_slice::<Self>(&summary).ok())
            .filter(|summary| summary.index == state.index && !summary.terms.is_empty())
            .ok_or_else(|| LogError::Refused("this release cannot read the state file".to_owned()))?;
        summary.members.check_format()?;
        Ok((summary, (!rest.is_empty()).then_some(rest)))
    }

    pub(super) fn encode(&self, snapshot: &[u8]) -> Bytes {
        let mut out = Vec::new();
        put_bytes(&json(self), &mut out);
        out.extend_from_slice(snapshot);
        out.into()
    }

    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        self.terms.iter().rfind(|(first, _)| *first <= index).map(|(_, term)| *term)
    }

    pub(super) fn apply(&mut self, record: &Record) -> Result<()> {
        if self.term_at(record.index) != Some(record.term) {
            self.terms.push((record.index, record.term));
        } else if self.terms.last() == Some(&(record.index - 1, record.term)) {
            self.stamps.insert(record.term, record.time);
        }
        if record.kind == Kind::Members {
            self.members = Members::decode(&record.data)?;
        }
        (self.index, self.time) = (record.index, self.time.max(record.time));
        Ok(())
    }

    /// Without old terms. Only a state file may forget them, because followers copy up to its index.
    pub(super) fn trimmed(&self) -> Self {
        let terms = self.terms[self.terms.len().saturating_sub(KEPT_TERMS)..].to_vec();
        Self { stamps: self.stamps.clone().split_off(&terms[0].1), terms, ..self.clone() }
    }
}

pub(super) fn for_each_record(
    store: &Store,
    range: RangeInclusive<u64>,
    mut visit: impl FnMut(Record) -> Result<()>,
) -> Result<()> {
    let (mut next, last) = range.into_inner();
    while next <= last {
        for record in store.batches(next..=last, READ_BYTES)? {
            next = record.index + 1;
            visit(record)?;
        }
    }
    Ok(())
}

/// The state at the end of a log file, whose tables are on the disk. It takes effect when it is saved.
#[derive(Debug)]
pub(crate) struct Checkpoint {
    pub(crate) summary: Summary,
    pub(super) snapshot: Vec<u8>,
    pub(super) tables: Tables,
    /// The bytes that have become unused since the last saved checkpoint, by the last batch of their file.
    pub(super) freed: BTreeMap<u64, u64>,
}

impl Checkpoint {
    /// Replaces the state file, and returns its size.
    pub(crate) fn save(self, store: &Store, application: &dyn Application, compaction: &mut Compaction) -> Result<u64> {
        let Self { summary, mut snapshot, tables, freed } = self;
        if !summary.members.has_switched() {
            snapshot = application.whole_snapshot(&snapshot, Arc::new(tables.written()))?;
        }
        let data = summary.encode(&snapshot);
        let size = data.len() as u64;
        if summary.members.has_switched() {
            store.write_state_with_tables(summary.index, data, tables)?;
        } else {
            store.write_state(summary.index, data, tables)?;
        }
        freed.into_iter().for_each(|(file, bytes)| compaction.freed(file, bytes));
        Ok(size)
    }
}

/// Keeps what the tables of the state file refer to.
pub(crate) fn compaction(store: &Arc<Store>) -> Compaction {
    let owner = Arc::clone(store);
    let live = move |batches, visit: &mut dyn FnMut(Extent)| {
        let (from, to) = references::bounds(batches);
        owner.saved_tables().scan(&from, &to, &mut |key, _| {
            references::location(key).map(extent).into_iter().for_each(&mut *visit);
            true
        })
    };
    Compaction::new(Arc::clone(store), Box::new(live))
}
