//! What a connected session reads, and for which of its subscriptions.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use sinew_topic::{Pattern, PatternTrie, overlaps};

use super::delivered::Delivered;
use super::store::{Cursor, Found, Page, Share, Sources};
use crate::headers::qos_of;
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
    /// It is not read before this date.
    pub(super) paused_until_ms: u64,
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
    from_ms: u64,
    share: Option<(Box<str>, Pattern)>,
}

/// Whom a stored message is for.
#[derive(Debug, Default)]
pub(super) struct Takers {
    /// The subscriptions that this session fills with it.
    pub(super) numbers: Vec<u32>,
    /// Whether one of them is not shared.
    pub(super) is_exclusive: bool,
    /// Whether all its subscriptions are shared, and a member has acknowledged it or another member fills it.
    pub(super) is_ceded: bool,
    /// Whether the client gets it at QoS 2.
    pub(super) is_exact: bool,
}

#[derive(Debug, Default)]
pub(super) struct Reading {
    /// By the name of the stream.
    pub(super) lanes: BTreeMap<String, Lane>,
    pub(super) turn: Option<Turn>,
    /// Whether it has had a page, and has taken the session's fingerprints.
    pub(super) has_begun: bool,
    pub(super) delivered: Delivered,
    /// The dates that it fills for each shared subscription, of those before `claimed_ms`.
    pub(super) shares: BTreeMap<Box<str>, Vec<Range<u64>>>,
    pub(super) claimed_ms: u64,
    /// It has passed a message that a shared subscription would need if the gap grew.
    pub(super) is_past_claims: bool,
    /// The version of the subscriptions that the next fields are made from.
    pub(super) version: Option<u64>,
    /// Those of the shared subscriptions that are filled.
    pub(super) groups: Vec<u64>,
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
        self.groups.clear();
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
            self.groups.extend(share.as_ref().map(|_| options.group));
            let from_ms = subscriptions.replayed_from_ms(options);
            self.wanted.push(Wanted { number, options, from_ms, share });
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
            let dates = gap.start.max(wanted.from_ms).max(self.claimed_ms)..gap.end;
            (!dates.is_empty()).then(|| Share { filter, pattern, dates: vec![dates] })
        };
        self.wanted.iter().filter_map(share_of).collect()
    }

    /// The fingerprints that it has not met, if they still count. They do where there is no order to keep.
    pub(super) fn unordered(&self) -> impl Iterator<Item = (u64, u64)> {
        let is_exclusive = |wanted: &Wanted| wanted.options.is_filled && wanted.share.is_none();
        let has_no_order = self.is_shared() && !self.wanted.iter().any(is_exclusive);
        self.delivered.iter().take_while(move |_| has_no_order)
    }

    pub(super) fn is_shared(&self) -> bool {
        !self.groups.is_empty()
    }

    pub(super) fn takers(&self, found: &Found) -> Takers {
        let mut takers = Takers::default();
        let mut is_needed = false;
        for index in self.by_topic.matches(&found.topic) {
            let Wanted { number, options, from_ms, share } = &self.wanted[index];
            let is_echo = options.is_no_local() && found.may_be_own;
            let is_replayed = options.is_filled && found.stored_ms >= *from_ms && !is_echo;
            if options.qos == Qos::Two && qos_of(&found.headers) == Some(Qos::Two) {
                // The client must never get it twice, and no member knows all that a shared subscription has got.
                if share.is_some() || !is_replayed {
                    return Takers::default();
                }
                takers.is_exact = true;
            }

            let claimed = share.as_ref().and_then(|(filter, _)| self.shares.get(filter));
            let is_own = claimed.is_some_and(|own| own.iter().any(|dates| dates.contains(&found.stored_ms)));
            let is_of_other = is_replayed && claimed.is_some() && !is_own && found.stored_ms < self.claimed_ms;
            if is_of_other || found.acknowledged_for.contains(&options.group) {
                takers.is_ceded = true;
                continue;
            }

            is_needed = true;
            takers.numbers.extend((is_replayed && (share.is_none() || is_own)).then_some(*number));
            takers.is_exclusive |= is_replayed && share.is_none();
        }

        takers.is_ceded &= !is_needed;
        takers
    }
}
