//! Finds the runs of one stream by number, by time and by topic.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::key::{Fields, Reader, Section};
use crate::references;
use crate::run::Run;
use crate::tables::Tables;

/// The oldest runs that stay in memory. Retention and workers remove these, and then need few lookups.
const FRONT: usize = 16;
/// The most runs that are read from the tables at once.
const CHUNK: usize = 512;

/// The runs of a stream, sorted by sequence number and so by time. A part of the snapshot.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Index {
    /// The owner of the stream's keys in the tables. Unlike the stream's id, it never changes.
    pub(crate) owner: u64,
    pub(crate) runs: u64,
    pub(crate) messages: u64,
    /// The messages that mark a key as deleted.
    pub(crate) markers: u64,
    pub(crate) bytes: u64,
    /// No run ends before this number.
    floor: u64,
    /// No run ends after this number.
    pub(crate) last_seq: u64,
    /// Copies of the first runs. Empty only if there are none.
    #[serde(skip)]
    front: VecDeque<Run>,
}

impl Index {
    pub(crate) fn new(owner: u64) -> Self {
        Self { owner, ..Self::default() }
    }

    fn prefix(&self) -> Fields {
        Fields::of(Section::Runs, self.owner)
    }

    /// What the keys of all topics start with.
    pub(crate) fn topics(&self) -> Fields {
        Fields::of(Section::Topics, self.owner)
    }

    fn run_key(&self, last: u64) -> Fields {
        Fields::build(|key| key.put_section(Section::Runs).put_numbers([self.owner, last]))
    }

    fn topic_key(&self, run: &Run) -> Fields {
        Fields::build(|key| {
            key.put_section(Section::Topics)
                .put_numbers([self.owner])
                .put_text(&run.label.topic)
                .put_numbers([run.last])
        })
    }

    /// Adds a run whose numbers no other one has.
    pub(crate) fn insert(&mut self, run: Run, tables: &mut dyn Tables) {
        tables.insert(&self.run_key(run.last), &run.encode());
        tables.insert(&self.topic_key(&run), Fields::default().put_numbers([run.messages()]));
        if run.span.block.len > 0 {
            tables.insert(&references::key(run.span.block, [self.owner, run.last]), &[]);
        }
        self.markers += u64::from(run.label.deleted);
        self.messages += run.messages();
        self.bytes += run.span.bytes();
        self.floor = if self.runs == 0 { run.last } else { self.floor.min(run.last) };
        self.last_seq = self.last_seq.max(run.last);
        let position = self.front.partition_point(|other| other.last < run.last);
        if position < self.front.len() || self.front.len() as u64 == self.runs {
            self.front.insert(position, run);
            self.front.truncate(FRONT);
        }
        self.runs += 1;
    }

    /// Removes and returns up to `messages` from the front of a stored run.
    pub(crate) fn remove(&mut self, run: &Run, messages: u64, tables: &mut dyn Tables) -> Run {
        let removed = run.part(run.first(), run.first() + messages.clamp(1, run.messages()) - 1);
        self.messages -= removed.messages();
        self.bytes -= removed.span.bytes();
        let key = self.run_key(run.last);
        let topic_key = self.topic_key(run);
        let position = self.front.binary_search_by_key(&run.last, |other| other.last).ok();
        if removed.last < run.last {
            let rest = run.part(removed.last + 1, run.last);
            tables.replace(&key, &rest.encode());
            tables.replace(&topic_key, &Fields::default().number(rest.messages()));
            position.into_iter().for_each(|position| self.front[position].span = rest.span);
            return removed;
        }
        tables.remove(&key);
        tables.remove(&topic_key);
        if run.span.block.len > 0 {
            tables.remove(&references::key(run.span.block, [self.owner, run.last]));
        }
        self.runs -= 1;
        self.markers -= u64::from(run.label.deleted);
        position.and_then(|position| self.front.remove(position));
        self.floor = self.front.front().map_or(run.last + 1, |oldest| oldest.last);
        self.fill_front(tables);
        removed
    }

    /// Call it after decoding the index.
    pub(crate) fn fill_front(&mut self, tables: &dyn Tables) {
        if self.front.is_empty() {
            self.front = self.read(self.floor, FRONT.min(self.runs as usize), tables).into();
            self.floor = self.oldest().map_or(self.floor, |oldest| oldest.last);
        }
    }

    /// The number of topics, if all runs are in memory.
    pub(crate) fn few_topics(&self) -> Option<u64> {
        let topics = || self.front.iter().map(|run| &run.label.topic).collect::<BTreeSet<_>>().len() as u64;
        (self.front.len() as u64 == self.runs).then(topics)
    }

    pub(crate) fn oldest(&self) -> Option<&Run> {
        self.front.front()
    }

    /// Up to `limit` of the runs that end at or after `seq`, from the tables.
    fn read(&self, seq: u64, limit: usize, tables: &dyn Tables) -> Vec<Run> {
        let (mut runs, prefix) = (Vec::new(), self.prefix());
        if limit > 0 && seq <= self.last_seq {
            tables.scan(&prefix.clone().number(seq), &prefix.end(), &mut |key, value| {
                runs.push(Run::decode(Reader::after(&prefix, key).number(), value));
                runs.len() < limit
            });
        }
        runs
    }

    /// The first runs that have a message at or after `seq`: up to `limit`, and none only if there are none.
    pub(crate) fn chunk(&self, seq: u64, limit: usize, tables: &dyn Tables) -> Vec<Run> {
        let position = self.front.partition_point(|run| run.last < seq);
        if position < self.front.len() || self.front.len() as u64 == self.runs {
            self.front.range(position..).take(limit).cloned().collect()
        } else {
            self.read(seq, limit.min(CHUNK), tables)
        }
    }

    /// The runs that have a message at or after `seq`.
    pub(crate) fn from(&self, mut seq: u64, tables: &dyn Tables) -> impl Iterator<Item = Run> {
        let mut limit = 4;
        let next_chunk = move || {
            limit = (4 * limit).min(CHUNK);
            let chunk = self.chunk(seq, limit, tables);
            seq = chunk.last()?.last + 1;
            Some(chunk)
        };
        std::iter::from_fn(next_chunk).flatten()
    }

    /// The run that contains `seq`.
    pub(crate) fn get(&self, seq: u64, tables: &dyn Tables) -> Option<Run> {
        // Most lookups are for the last message of a run, and need no scan.
        let is_behind_front = self.front.back().is_some_and(|run| run.last < seq);
        let exact = is_behind_front.then(|| tables.get(&self.run_key(seq))).flatten();
        exact
            .map(|value| Run::decode(seq, &value))
            .or_else(|| self.chunk(seq, 1, tables).pop())
            .filter(|run| run.first() <= seq)
    }

    /// The last number of the last run that ends before `seq`.
    pub(crate) fn before(&self, seq: u64, tables: &dyn Tables) -> Option<u64> {
        let prefix = self.prefix();
        let (key, _) = tables.last(&prefix.clone().number(self.floor), &prefix.clone().number(seq))?;
        Some(Reader::after(&prefix, &key).number())
    }

    /// The first message from `seq` on that was stored at or after `time`.
    pub(crate) fn first_since(&self, time: u64, seq: u64, tables: &dyn Tables) -> Option<u64> {
        let (mut low, mut high, mut probe, mut found) = (seq, self.last_seq + 1, seq, None);
        while low < high {
            match self.chunk(probe, 1, tables).pop() {
                Some(run) if run.time < time => low = run.last + 1,
                later => (high, found) = (probe, later.map(|run| run.first().max(seq))),
            }
            probe = low.midpoint(high);
        }
        found
    }

    /// Visits the last number and the messages of each run of a topic that ends at or after `seq`.
    pub(crate) fn scan_topic(
        &self,
        topic: &str,
        seq: u64,
        tables: &dyn Tables,
        mut visit: impl FnMut(u64, u64) -> bool,
    ) {
        let prefix = self.topics().text(topic);
        tables.scan(&prefix.clone().number(seq.max(self.floor)), &prefix.end(), &mut |key, value| {
            visit(Reader::after(&prefix, key).number(), Reader(value).number())
        });
    }

    /// The last number of a topic's first run that ends at or after `seq`.
    pub(crate) fn next_on(&self, topic: &str, seq: u64, tables: &dyn Tables) -> Option<u64> {
        let mut found = None;
        self.scan_topic(topic, seq, tables, |last, _| found.replace(last).is_some());
        found
    }

    /// The last number of a topic's last run that ends at or before `seq`.
    pub(crate) fn last_on(&self, topic: &str, seq: u64, tables: &dyn Tables) -> Option<u64> {
        let prefix = self.topics().text(topic);
        let (key, _) = tables.last(&prefix.clone().number(self.floor), &prefix.clone().number(seq).end())?;
        Some(Reader::after(&prefix, &key).number())
    }

    /// The first topic with messages that sorts after `topic`.
    pub(crate) fn topic_after(&self, topic: &str, tables: &dyn Tables) -> Option<String> {
        let (prefix, mut found) = (self.topics(), None);
        tables.scan(&prefix.clone().text(topic).end(), &prefix.end(), &mut |key, _| {
            found.replace(Reader::after(&prefix, key).text().to_owned()).is_some()
        });
        found
    }
}
