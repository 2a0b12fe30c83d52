//! What a connected session reads, and for which of its subscriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use sinew_topic::{Pattern, PatternTrie, overlaps};

use super::fingerprints::Unmet;
use super::store::{Cursor, Found, Page, Share, Sources};
use crate::names::Filter;
use crate::packet::Qos;
use crate::subscriptions::{Options, Subscriptions};

/// A session's way through one stream.
#[derive(Debug, Default)]
pub(super) struct Lane {
    pub(super) patterns: Arc<[Pattern]>,
    pub(super) cursor: Cursor,
    /// It has had all that was stored before this date.
    pub(super) reached_ms: u64,
    pub(super) at_end: bool,
}

/// A read, from the request until its last message is sent.
#[derive(Debug)]
pub(super) struct Turn {
    pub(super) stream: String,
    pub(super) asked_ms: u64,
    /// The end of the gap at that time.
    pub(super) until_ms: u64,
    pub(super) page: Option<Page>,
}

#[derive(Debug)]
struct Wanted {
    number: u32,
    options: Options,
    share: Option<(Box<str>, Pattern)>,
}

/// Whom a stored message is for.
#[derive(Debug, Default)]
pub(super) struct Takers {
    /// The subscriptions that this session fills with it.
    pub(super) numbers: Vec<u32>,
    /// Whether one of them is not shared.
    pub(super) is_exclusive: bool,
    /// Whether another member of a shared subscription fills it.
    pub(super) is_ceded: bool,
}

#[derive(Debug, Default)]
pub(super) struct Reading {
    /// By the name of the stream.
    pub(super) lanes: BTreeMap<String, Lane>,
    pub(super) turn: Option<Turn>,
    /// What the client has had live.
    pub(super) delivered: Unmet,
    /// The hashes of the topics on which it has since got an older message.
    pub(super) rewound: BTreeSet<u64>,
    /// The dates that it fills for each shared subscription, of those before `claimed_ms`.
    pub(super) shares: BTreeMap<Box<str>, Vec<Range<u64>>>,
    pub(super) claimed_ms: u64,
    /// The version of the subscriptions that the next two fields are made from.
    pub(super) version: Option<u64>,
    wanted: Vec<Wanted>,
    by_topic: PatternTrie<usize>,
}

impl Reading {
    /// Adapts to the present subscriptions and streams.
    pub(super) fn follow(&mut self, subscriptions: &Subscriptions, sources: &Sources) {
        if self.version.replace(subscriptions.changes) == Some(subscriptions.changes) {
            return;
        }

        self.wanted.clear();
        self.by_topic = PatternTrie::new();
        let mut filled = Vec::new();
        for (text, number, options) in subscriptions.iter() {
            let Ok(filter) = Filter::parse(text) else { continue };
            let Ok(pattern) = Pattern::parse(&filter.pattern) else { continue };
            let share = filter.group.filter(|_| options.is_filled).map(|_| (text.into(), pattern.clone()));

            let parent = filter.parent().and_then(|parent| Pattern::parse(parent).ok());
            for pattern in parent.into_iter().chain([pattern]) {
                self.by_topic.insert(&pattern, self.wanted.len());
                filled.extend(options.is_filled.then_some(pattern));
            }
            self.wanted.push(Wanted { number, options, share });
        }

        let mut before = std::mem::take(&mut self.lanes);
        for (name, topics) in &sources.streams {
            let is_stored = |pattern: &&Pattern| topics.iter().any(|stored| overlaps(pattern, stored));
            let patterns: Arc<[_]> = filled.iter().filter(is_stored).cloned().collect();
            if !patterns.is_empty() {
                self.lanes.insert(name.clone(), Lane { patterns, ..before.remove(name).unwrap_or_default() });
            }
        }
    }

    /// What the shared subscriptions lack of a gap.
    pub(super) fn unclaimed(&self, gap: Range<u64>) -> Vec<Share> {
        let share_of = |wanted: &Wanted| {
            let (filter, pattern) = wanted.share.clone()?;
            let dates = gap.start.max(wanted.options.since_ms).max(self.claimed_ms)..gap.end;
            (!dates.is_empty()).then(|| Share { filter, pattern, dates: vec![dates] })
        };
        self.wanted.iter().filter_map(share_of).collect()
    }

    pub(super) fn takers(&self, found: &Found) -> Takers {
        let mut takers = Takers::default();
        for index in self.by_topic.matches(&found.topic) {
            let Wanted { number, options, share } = &self.wanted[index];
            if options.qos == Qos::Two {
                // It must never get a message twice.
                return Takers::default();
            } else if !options.is_filled || found.stored_ms < options.since_ms {
                continue;
            }

            let is_own = share.as_ref().is_none_or(|(filter, _)| {
                self.shares.get(filter).into_iter().flatten().any(|dates| dates.contains(&found.stored_ms))
            });
            takers.numbers.extend(is_own.then_some(*number));
            takers.is_exclusive |= share.is_none();
            takers.is_ceded |= !is_own && share.as_ref().is_some_and(|(filter, _)| self.shares.contains_key(filter));
        }

        takers.is_ceded &= takers.numbers.is_empty() && found.stored_ms < self.claimed_ms;
        takers
    }
}
