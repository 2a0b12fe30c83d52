//! Finds the streams with some property, without looking at the others.
//!
//! It is not in snapshots. Whoever changes a stream's [`Facts`] must call `State::reindex` before the next operation.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use sinew_topic::{Pattern, overlaps};
use sinew_wire::stream::StreamConfig;

use crate::overlap::SortedFilters;
use crate::stream::Stream;

/// All that a stream is found by.
#[derive(Debug, PartialEq, Eq)]
struct Facts {
    patterns: Vec<Pattern>,
    alias: Option<String>,
    origins: Vec<String>,
    /// With the bytes that the stream reserves.
    login: Option<(String, u64)>,
    is_scheduled: bool,
}

impl Facts {
    fn of(stream: &Stream) -> Self {
        Self {
            patterns: stream.patterns.clone(),
            alias: stream.rules().map(|rules| rules.alias.clone()),
            origins: stream.sources().iter().map(|source| source.origin.clone()).collect(),
            login: stream.login.clone().map(|login| (login, reserved(&stream.config))),
            is_scheduled: stream.timetable.is_some() && !stream.rules().is_some_and(|rules| rules.importing),
        }
    }
}

/// The bytes with which a stream counts against a quota.
pub(crate) fn reserved(config: &StreamConfig) -> u64 {
    config.keep_bytes.unwrap_or(u64::MAX)
}

/// The streams of one login.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Holding {
    pub(crate) streams: u64,
    pub(crate) reserved: u128,
}

impl Holding {
    fn without(self, reserved: u64) -> Self {
        Self { streams: self.streams - 1, reserved: self.reserved - u128::from(reserved) }
    }
}

/// It has one entry for each stream, and names streams by their ids.
#[derive(Debug, Default)]
pub(crate) struct Lookup {
    facts: BTreeMap<u64, Facts>,
    patterns: SortedFilters,
    aliases: BTreeSet<(String, u64)>,
    origins: BTreeSet<(String, u64)>,
    logins: BTreeMap<String, Holding>,
    fed: BTreeSet<u64>,
    scheduled: BTreeSet<u64>,
}

impl Lookup {
    /// Adds a stream, or replaces what was known of it.
    pub(crate) fn insert(&mut self, stream: &Stream) {
        let (id, facts) = (stream.id, Facts::of(stream));
        self.remove(id);

        facts.patterns.iter().for_each(|pattern| self.patterns.insert(pattern, id));
        self.aliases.extend(facts.alias.iter().map(|alias| (alias.clone(), id)));
        self.origins.extend(facts.origins.iter().map(|origin| (origin.clone(), id)));
        if let Some((login, reserved)) = &facts.login {
            let holding = self.logins.entry(login.clone()).or_default();
            holding.streams += 1;
            holding.reserved += u128::from(*reserved);
        }
        self.fed.extend((!facts.origins.is_empty()).then_some(id));
        self.scheduled.extend(facts.is_scheduled.then_some(id));
        self.facts.insert(id, facts);
    }

    pub(crate) fn remove(&mut self, id: u64) {
        let Some(facts) = self.facts.remove(&id) else { return };

        facts.patterns.iter().for_each(|pattern| self.patterns.remove(pattern, id));
        if let Some(alias) = facts.alias {
            self.aliases.remove(&(alias, id));
        }
        for origin in facts.origins {
            self.origins.remove(&(origin, id));
        }
        if let Some((login, reserved)) = facts.login
            && let Some(holding) = self.logins.remove(&login).filter(|holding| holding.streams > 1)
        {
            self.logins.insert(login, holding.without(reserved));
        }
        self.fed.remove(&id);
        self.scheduled.remove(&id);
    }

    pub(crate) fn is_current(&self, stream: &Stream) -> bool {
        self.facts.get(&stream.id) == Some(&Facts::of(stream))
    }

    /// The lowest id, apart from `except`, of a stream to which a topic of this pattern is published.
    pub(crate) fn first_overlapping(&self, pattern: &Pattern, except: Option<u64>) -> Option<u64> {
        let first = Cell::new(None::<u64>);
        self.patterns.any_near(pattern, &|id| {
            let is_earlier = Some(id) != except && first.get().is_none_or(|first| id < first);
            if is_earlier && self.facts[&id].patterns.iter().any(|taken| overlaps(taken, pattern)) {
                first.set(Some(id));
            }
            false
        });
        first.get()
    }

    /// The streams whose rules have this alias.
    pub(crate) fn with_alias(&self, alias: &str) -> impl Iterator<Item = u64> {
        ids_under(&self.aliases, alias)
    }

    /// The lowest id of a stream that has a source with this origin.
    pub(crate) fn first_copy_of(&self, origin: &str) -> Option<u64> {
        ids_under(&self.origins, origin).next()
    }

    /// What a login has apart from the stream `except`.
    pub(crate) fn holding(&self, login: &str, except: Option<u64>) -> Holding {
        let all = self.logins.get(login).copied().unwrap_or_default();
        let excepted = except.and_then(|id| self.facts[&id].login.as_ref()).filter(|(owner, _)| owner == login);
        excepted.map_or(all, |(_, reserved)| all.without(*reserved))
    }

    pub(crate) fn fed(&self) -> Vec<u64> {
        self.fed.iter().copied().collect()
    }

    pub(crate) fn scheduled(&self) -> Vec<u64> {
        self.scheduled.iter().copied().collect()
    }
}

fn ids_under(pairs: &BTreeSet<(String, u64)>, name: &str) -> impl Iterator<Item = u64> {
    pairs.range((name.to_owned(), 0)..=(name.to_owned(), u64::MAX)).map(|(_, id)| *id)
}
