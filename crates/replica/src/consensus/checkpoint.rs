//! The contents of the state file, and the replay of the log on top of it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sinew_store::{Extent, Kind, Record, State, Store};

use super::fields::{put_bytes, take_bytes};
use super::members::Members;
use crate::channel::json;
use crate::error::{LogError, Result};
use crate::machine::{Application, Batch, Machine, extent};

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
}

impl Summary {
    pub(super) fn new(members: Members) -> Self {
        Self { index: 0, time: 0, terms: vec![(0, 0)], stamps: BTreeMap::new(), members }
    }

    /// Also returns the application's snapshot, which a new log does not have.
    pub(crate) fn decode(state: &State) -> Result<(Self, Option<Bytes>)> {
        let mut rest = state.data.clone();
        let summary = take_bytes(&mut rest)
            .and_then(|summary| serde_json::from_slice::<Self>(&summary).ok())
            .filter(|summary| summary.index == state.index && !summary.terms.is_empty())
            .ok_or_else(|| LogError::Refused("this release cannot read the state file".to_owned()))?;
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

    /// Forgets old terms. Only a state file may do so, because followers copy up to its index.
    fn trim_terms(&mut self) {
        self.terms.drain(..self.terms.len().saturating_sub(KEPT_TERMS));
        self.stamps = self.stamps.split_off(&self.terms[0].1);
    }

    pub(super) fn replay(
        &mut self,
        store: &Store,
        through: u64,
        mut apply: impl FnMut(&Batch) -> std::result::Result<(), String>,
    ) -> Result<()> {
        for_each_record(store, self.index + 1..=through, |record| {
            self.apply(&record)?;
            Batch::of(&record).map_or(Ok(()), |batch| apply(&batch).map_err(LogError::Refused))
        })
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

/// A state rebuilt from the files, independently of the live one.
pub(crate) struct Checkpoint {
    pub(super) summary: Summary,
    pub(super) machine: Box<dyn Machine>,
}

impl Checkpoint {
    /// Loads the state file and replays the log up to `through`, which must be committed and end a sealed file.
    pub(crate) fn build(store: &Store, application: &dyn Application, through: u64) -> Result<Self> {
        let (mut summary, snapshot) = Summary::decode(&store.export()?.state)?;
        let mut machine = application.load(snapshot.as_deref()).map_err(LogError::Refused)?;
        drop(snapshot);
        summary.replay(store, through, |batch| machine.apply(batch))?;
        summary.trim_terms();
        Ok(Self { summary, machine })
    }

    /// Replaces the state file, and returns its size.
    pub(crate) fn save(&self, store: &Store) -> Result<u64> {
        let data = self.summary.encode(&self.machine.snapshot());
        let size = data.len() as u64;
        store.write_state(self.summary.index, data)?;
        Ok(size)
    }

    pub(crate) fn into_live(self) -> Vec<Extent> {
        let mut live = Vec::new();
        self.machine.live(&mut |location| live.push(extent(location)));
        live
    }
}
