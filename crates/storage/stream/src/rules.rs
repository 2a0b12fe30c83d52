//! Applies a stream's rules: what it refuses, and what it removes within its limits.

use sinew_topic::Pattern;
use sinew_wire::entry::Entries;
use sinew_wire::stream::{Breach, Put, Rejection, Retention, Rollup, StreamKind};

use crate::common::{Common, STEP};
use crate::filter::Filter;
use crate::leaf_time::{LEAF_TIME_BYTES, has_leaf_time};
use crate::ruled::Chore;
use crate::run::Run;
use crate::select;
use crate::stream::Stream;
use crate::tables::Tables;

/// The steps of a backward search that one condition may take, each through 16,384 messages.
const MAX_SEARCHES: usize = 8;

fn unless(is_broken: bool, breach: Breach) -> Result<(), Rejection> {
    if is_broken { Err(breach.into()) } else { Ok(()) }
}

impl Stream {
    pub(crate) fn retention(&self) -> Retention {
        self.rules().map_or(Retention::Limits, |rules| rules.retention)
    }

    /// Checks an append, before its ids are looked up.
    pub(crate) fn check_rules(&self, put: Option<&Put>, ttl_ms: u64, entries: &[u8]) -> Result<(), Rejection> {
        let (rules, is_imported) = (self.rules(), put.is_some_and(|put| put.original.is_some()));
        if is_imported != rules.is_some_and(|rules| rules.importing) {
            let name = &self.config.name;
            unless(!is_imported, Breach::Importing)?;
            return Err(Rejection::Invalid(format!("{name} is not being imported")));
        }
        let rolls_up = put.is_some_and(|put| put.rollup.is_some());
        let Some(rules) = rules.filter(|_| !is_imported) else { return Ok(()) };
        unless(rules.sealed, Breach::Sealed)?;
        unless(rolls_up && !rules.allow_rollup, Breach::Rollup)?;
        unless(put.is_some() && ttl_ms > 0 && !rules.allow_ttl, Breach::Ttl)?;
        self.check_sizes(entries, false)
    }

    /// If the hub `adds_leaf_time`, that header must not make a message too large.
    pub(crate) fn check_sizes(&self, entries: &[u8], adds_leaf_time: bool) -> Result<(), Rejection> {
        let Some(max) = self.rules().and_then(|rules| rules.max_message_bytes) else { return Ok(()) };
        let exceeds = Entries::new(entries).any(|(_, entry)| {
            let added = if adds_leaf_time && has_leaf_time(entry.headers) { LEAF_TIME_BYTES } else { 0 };
            entry.headers.len() + entry.payload.len() > max as usize + added
        });
        unless(exceeds, Breach::MessageBytes)
    }

    pub(crate) fn check_conditions(&self, put: &Put, tables: &dyn Tables) -> Result<(), Rejection> {
        let check = |expected, current| {
            if expected == current { Ok(()) } else { Err(Rejection::WrongRevision { expected, current }) }
        };
        if let Some((pattern, expected)) = &put.if_last_on {
            check(*expected, self.last_on(pattern, tables)?)?;
        }
        put.if_last.map_or(Ok(()), |expected| check(expected, self.last_seq))?;
        match (&put.rollup, put.original) {
            // The client's node has checked the permission for that name.
            (Some(Rollup::Stream(name)), _) if *name != self.config.name => Err(Rejection::NoSuchStream(name.clone())),
            // Without rules, only a bucket gives up a topic's history to whoever may write it.
            (Some(_), _) if self.ruled.is_none() && self.config.kind != StreamKind::Bucket => {
                Err(Breach::Rollup.into())
            }
            (_, Some((seq, _))) if seq <= self.last_seq || seq > u64::MAX / 4 => {
                check(seq.saturating_sub(1), self.last_seq)
            }
            _ => Ok(()),
        }
    }

    fn last_on(&self, pattern: &String, tables: &dyn Tables) -> Result<u64, Rejection> {
        let (filter, mut through) = (Filter::new(std::slice::from_ref(pattern), true)?, self.index.last_seq);
        if self.keys.is_some() && filter.literal_topics().is_some() {
            return Ok(self.key(pattern, tables).map_or(0, |key| key.newest));
        }
        for _ in 0..MAX_SEARCHES {
            match select::last(&self.index, &filter, through, tables) {
                (_, Some(next)) => through = next,
                (found, None) => return Ok(found.first().map_or(0, |piece| piece.run.last)),
            }
        }
        Err(Rejection::Invalid(format!("none of the last 131,072 messages is on {pattern}; name a single topic")))
    }

    /// Checks a purge, which may be that of a single message.
    pub(crate) fn check_removal(&self, is_single: bool) -> Result<(), Rejection> {
        let Some(rules) = self.rules().filter(|rules| !rules.importing) else { return Ok(()) };
        unless(rules.sealed, Breach::Sealed)?;
        if is_single { unless(rules.deny_delete, Breach::Delete) } else { unless(rules.deny_purge, Breach::Purge) }
    }

    /// Checks a new or changed consumer.
    pub(crate) fn check_consumer(&self, name: &str, patterns: &[Pattern]) -> Result<(), Rejection> {
        let Some(rules) = self.rules() else { return Ok(()) };
        let count = self.consumers.len() - usize::from(self.consumers.contains_key(name));
        unless(rules.max_consumers.is_some_and(|max| count >= max as usize), Breach::Consumers)?;
        unless(
            rules.retention == Retention::WorkQueue
                && patterns.iter().any(|pattern| self.consumers.another_wants(name, pattern)),
            Breach::SharedTopics,
        )
    }

    /// Makes `seq` the next number. Returns the time that is nearest to `date` and keeps the runs in order.
    pub(crate) fn skip_to(&mut self, seq: u64, date: u64, common: &Common) -> u64 {
        self.last_seq = self.last_seq.max(seq.saturating_sub(1));
        common.calendar.time(date).min(common.now).max(self.newest(&*common.tables).map_or(0, |run| run.time))
    }

    pub(crate) fn newest(&self, tables: &dyn Tables) -> Option<Run> {
        let last = self.index.last_seq;
        self.index.get(last, tables).or_else(|| self.index.get(self.index.before(last, tables)?, tables))
    }

    /// Whether a message on this topic would only get a number, and so needs no room.
    pub(crate) fn lacks_interest(&self, topic: &str) -> bool {
        self.retention() == Retention::Interest && self.consumers.matching(topic).next().is_none()
    }

    pub(crate) fn is_needed(&self, run: &Run, seq: u64, tables: &dyn Tables) -> bool {
        self.consumers.matching(&run.label.topic).any(|consumer| consumer.needs(run, seq, tables))
    }

    pub(crate) fn remove_if_unneeded(&mut self, seq: u64, common: &mut Common) {
        let Some(run) = self.index.get(seq, &*common.tables) else { return };
        if !self.is_needed(&run, seq, &*common.tables) {
            if run.first() < seq {
                self.split(&run, seq, common);
            }
            self.retire(seq, 1, common);
        }
    }

    /// Call it when a consumer no longer needs some messages.
    pub(crate) fn drop_unneeded(&mut self, common: &mut Common) {
        if self.retention() == Retention::Interest {
            self.start(Chore::Unneeded { from: 0 }, common);
        }
    }

    /// Call it when the retention has changed. What no consumer has been for stays, since one may yet be created.
    pub(crate) fn drop_passed(&mut self, common: &mut Common) {
        if self.retention() == Retention::Interest {
            self.start(if common.has_jobs { Chore::Passed { from: 0 } } else { Chore::Unneeded { from: 0 } }, common);
        }
    }

    /// Removes what the message `seq` on `topic` replaces.
    pub(crate) fn roll_up(&mut self, rollup: &Rollup, topic: &str, seq: u64, common: &mut Common) {
        self.start(Chore::Rollup { topic: (*rollup == Rollup::Topic).then(|| topic.to_owned()), before: seq }, common);
    }

    fn start(&mut self, chore: Chore, common: &mut Common) {
        // Without rules there is no place to keep the rest.
        let steps = if self.ruled.is_some() { STEP } else { usize::MAX };
        self.ruled.iter_mut().for_each(|ruled| ruled.chores.retain(|earlier| !chore.replaces(earlier)));
        self.work_on(chore, steps, common);
    }

    pub(crate) fn do_chores(&mut self, steps: usize, common: &mut Common) {
        if let Some(chore) = self.ruled.as_mut().and_then(|ruled| ruled.chores.pop_front()) {
            self.work_on(chore, steps, common);
        }
    }

    fn work_on(&mut self, mut chore: Chore, steps: usize, common: &mut Common) {
        if (0..steps).all(|_| self.step(&mut chore, common).is_some()) {
            self.ruled.iter_mut().for_each(|ruled| ruled.chores.push_back(chore.clone()));
        }
    }

    /// Returns `None` if nothing was left to do.
    fn step(&mut self, chore: &mut Chore, common: &mut Common) -> Option<()> {
        let tables = &*common.tables;
        let keeps_unwanted = matches!(chore, Chore::Passed { .. });
        match chore {
            Chore::Rollup { topic, before } => {
                let run = match topic {
                    Some(topic) => self.index.get(self.index.next_on(topic, 0, tables)?, tables),
                    None => self.index.oldest().cloned(),
                };
                self.remove(&run.filter(|run| run.last < *before)?, u64::MAX, common);
            }
            Chore::Unneeded { from } | Chore::Passed { from } => {
                let run =
                    self.index.chunk(*from, 1, tables).pop().filter(|_| self.retention() == Retention::Interest)?;
                let seq = run.first().max(*from);
                *from = seq + 1;
                if !keeps_unwanted || self.consumers.matching(&run.label.topic).next().is_some() {
                    self.remove_if_unneeded(seq, common);
                }
            }
        }
        Some(())
    }
}
