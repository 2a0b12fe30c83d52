//! The unacknowledged messages of a consumer: leased ones in memory, and waiting ones in the tables.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::key::{Fields, Reader, Section};
use crate::pairs::Pairs;
use crate::tables::Tables;

/// The most leased messages per consumer. At the limit it delivers no new ones. Before the switch of the log's format,
/// delayed and failed messages count too.
pub(crate) const MAX_OPEN: usize = 1_000_000;

/// The sections of the tables that a consumer owns.
pub(crate) const fn sections(has_jobs: bool) -> &'static [Section] {
    use Section::{Delays, Errors, Gaps, GivenUp, LineEnds, Places, Ready, Waiting};
    if has_jobs {
        &[Waiting, Ready, Delays, Gaps, Errors, Places, LineEnds, GivenUp]
    } else {
        &[Waiting, Ready, Delays, Gaps]
    }
}

/// An unacknowledged message that is not in the consumer's backlog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Open {
    pub(crate) deliveries: u32,
    pub(crate) phase: Phase,
}

impl Open {
    pub(crate) const fn is_leased(&self) -> bool {
        matches!(self.phase, Phase::Leased { .. })
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.deliveries > u32::from(self.is_leased())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    Ready,
    Delayed {
        until: u64,
    },
    Leased {
        until: u64,
        worker: u64,
        pull: u64,
    },
    /// It waits for an earlier message with its key.
    Blocked,
}

/// A part of the snapshot, in which the leases have records of their own.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OpenMessages {
    pub(crate) owner: u64,
    pub(crate) ready: Pairs,
    pub(crate) delays: Pairs,
    #[serde(skip)]
    pub(crate) blocked: u64,
    #[serde(skip)]
    pub(crate) leased: BTreeMap<u64, Open>,
    /// Deadline and sequence number of each lease.
    #[serde(skip)]
    pub(crate) deadlines: BTreeSet<(u64, u64)>,
    /// The pull number for each worker and sequence number.
    #[serde(skip)]
    held: BTreeMap<(u64, u64), u64>,
}

impl OpenMessages {
    pub(crate) fn new(owner: u64) -> Self {
        let (leased, deadlines, held) = Default::default();
        let [ready, delays] = [Section::Ready, Section::Delays].map(|section| Pairs::new(section, owner));
        Self { owner, ready, delays, blocked: 0, leased, deadlines, held }
    }

    pub(crate) const fn waiting(&self) -> u64 {
        self.ready.len + self.delays.len + self.blocked
    }

    pub(crate) fn len(&self) -> u64 {
        self.leased.len() as u64 + self.waiting()
    }

    fn prefix(&self) -> Fields {
        Fields::of(Section::Waiting, self.owner)
    }

    pub(crate) fn get(&self, seq: u64, tables: &dyn Tables) -> Option<Open> {
        let waiting = || (self.waiting() > 0).then(|| tables.get(&self.prefix().number(seq))).flatten();
        self.leased.get(&seq).copied().or_else(|| waiting().map(|value| decode(&value)))
    }

    /// Those from `first` to `last`, ascending.
    pub(crate) fn between(&self, first: u64, last: u64, tables: &dyn Tables) -> Vec<(u64, Open)> {
        if first >= last {
            return self.get(first, tables).filter(|_| first == last).map(|open| (first, open)).into_iter().collect();
        }
        let mut found: Vec<_> = self.leased.range(first..=last).map(|(seq, open)| (*seq, *open)).collect();
        if self.waiting() > 0 && found.len() as u64 <= last - first {
            found.extend(self.waiting_between(first, last, MAX_OPEN.saturating_sub(found.len()), tables));
            found.sort_unstable_by_key(|(seq, _)| *seq);
        }
        found
    }

    /// Those from `first` to `last` that no worker holds, ascending: the first one, and more up to `limit`.
    pub(crate) fn waiting_between(&self, first: u64, last: u64, limit: usize, tables: &dyn Tables) -> Vec<(u64, Open)> {
        let prefix = self.prefix();
        let mut found = Vec::new();
        tables.scan(&prefix.clone().number(first), &prefix.clone().number(last).end(), &mut |key, value| {
            found.push((Reader::after(&prefix, key).number(), decode(value)));
            found.len() < limit
        });
        found
    }

    /// Why a message last failed.
    pub(crate) fn error(&self, seq: u64, open: Open, tables: &dyn Tables) -> Option<String> {
        let text = open.has_failed().then(|| tables.get(&self.error_entry(seq)))??;
        String::from_utf8(text).ok()
    }

    pub(crate) fn set_error(&self, seq: u64, error: &str, tables: &mut dyn Tables) {
        tables.replace(&self.error_entry(seq), error.as_bytes());
    }

    pub(crate) fn forget_error(&self, seq: u64, open: Open, tables: &mut dyn Tables) {
        if self.error(seq, open, tables).is_some() {
            tables.remove(&self.error_entry(seq));
        }
    }

    fn error_entry(&self, seq: u64) -> Fields {
        Fields::of(Section::Errors, self.owner).number(seq)
    }

    /// The sequence and pull numbers of the messages that a worker holds.
    pub(crate) fn held_by(&self, worker: u64) -> impl Iterator<Item = (u64, u64)> {
        self.held.range((worker, 0)..=(worker, u64::MAX)).map(|((_, seq), pull)| (*seq, *pull))
    }

    /// The message must not be open.
    pub(crate) fn insert(&mut self, seq: u64, open: Open, tables: &mut dyn Tables) {
        let deliveries = Fields::default().number(open.deliveries.into());
        let value = match open.phase {
            Phase::Ready => {
                self.ready.insert((seq, 0), tables);
                deliveries.number(0)
            }
            Phase::Delayed { until } => {
                self.delays.insert((until, seq), tables);
                deliveries.number(until)
            }
            Phase::Blocked => {
                self.blocked += 1;
                deliveries.numbers([0, 1])
            }
            Phase::Leased { until, worker, pull } => {
                self.leased.insert(seq, open);
                self.deadlines.insert((until, seq));
                self.held.insert((worker, seq), pull);
                return;
            }
        };
        tables.insert(&self.prefix().number(seq), &value);
    }

    /// `open` is what the message is now.
    pub(crate) fn remove(&mut self, seq: u64, open: Open, tables: &mut dyn Tables) {
        match open.phase {
            Phase::Ready => self.ready.remove((seq, 0), tables),
            Phase::Delayed { until } => self.delays.remove((until, seq), tables),
            Phase::Blocked => self.blocked = self.blocked.saturating_sub(1),
            Phase::Leased { until, worker, .. } => {
                self.leased.remove(&seq);
                self.deadlines.remove(&(until, seq));
                self.held.remove(&(worker, seq));
                return;
            }
        }
        tables.remove(&self.prefix().number(seq));
    }

    pub(crate) fn change(&mut self, seq: u64, old: Open, new: Open, tables: &mut dyn Tables) {
        self.remove(seq, old, tables);
        self.insert(seq, new, tables);
    }
}

fn decode(value: &[u8]) -> Open {
    let [deliveries, until, is_blocked] = Reader(value).numbers();
    let phase = match (until, is_blocked) {
        (0, 0) => Phase::Ready,
        (_, 0) => Phase::Delayed { until },
        _ => Phase::Blocked,
    };
    Open { deliveries: deliveries as u32, phase }
}
