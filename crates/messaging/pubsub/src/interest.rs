//! Sums up the local subscriptions by pattern, for the other nodes.

pub(crate) mod awaited;
pub(crate) mod roamers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use sinew_core::Interval;
use sinew_topic::Pattern;
use sinew_wire::Policy;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::facts::Fact;
use crate::interest::awaited::{Awaited, HERE};
use crate::interest::roamers::Roamers;
use crate::marks::Marks;
use crate::reach::NodeInterest;
use crate::stored::capture::{Acknowledge, Mark};
use crate::subscription::Subscription;
use crate::subscription::spec::{Kind, Owner};

/// An inbox without a wildcard usually serves one request, and replies find it without a claim. So its claim waits up
/// to this long, and most are never announced.
const CLAIM_DELAY: Duration = Duration::from_millis(50);

/// The most queue groups that the announcement of a pattern can name.
pub const MAX_ANNOUNCED_GROUPS: usize = 1_024;

/// Why other nodes could not learn of a new subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoRoom {
    Groups,
    Patterns,
}

/// The node's *interest*: its subscriptions summed up by pattern. Tracks which changes are not announced yet.
///
/// It has a single consumer. A pattern that is added and removed between two takes is never announced.
#[derive(Debug, Default)]
pub struct InterestFeed {
    state: Mutex<State>,
    changed: Notify,
    version: AtomicU64,
    pub(crate) awaited: Awaited,
}

#[derive(Debug, Default)]
struct State {
    patterns: HashMap<Pattern, PatternEntry>,
    /// Patterns that changed since they were taken.
    dirty: HashSet<Pattern>,
    /// Changed claims that are not in `dirty` yet, and when they move there.
    delayed: HashSet<Pattern>,
    due: Option<Instant>,
    /// The patterns for which the node's record has had no room. They are taken again whenever another one has ended.
    unannounced: HashSet<Pattern>,
    watched: Marks,
    latest: Marks,
    roaming: Marks,
}

/// Kept while the pattern has subscriptions, and until its removal is announced.
#[derive(Debug, Default)]
struct PatternEntry {
    direct: u32,
    blocking: u32,
    /// How many of the direct subscriptions have the policy `latest`.
    latest: u32,
    /// Set if one of the direct subscriptions is a capture.
    capture: Option<Acknowledge>,
    groups: HashMap<Arc<str>, GroupSize>,
    /// How many subscriptions only watch, and how many may answer a request. A capture does neither.
    watchers: u32,
    responders: u32,
    announced: Option<NodeInterest>,
    /// How many of the direct subscriptions have an interval, in all and by interval.
    thinning: u32,
    intervals: BTreeMap<Interval, u32>,
    roamers: Roamers,
}

#[derive(Debug, Default)]
struct GroupSize {
    all: u32,
    /// Members whose clients are not responding.
    silent: u32,
}

impl PatternEntry {
    /// Counts a subscription under another interval.
    fn recount(&mut self, before: Interval, after: Interval) {
        if let Some(count) = self.intervals.get_mut(&before) {
            self.thinning -= 1;
            *count -= 1;
            if *count == 0 {
                self.intervals.remove(&before);
            }
        }
        if !after.is_zero() {
            self.thinning += 1;
            *self.intervals.entry(after).or_default() += 1;
        }
    }

    fn count_role(&mut self, subscription: &Subscription, change: i32) {
        if subscription.spec.policy == Policy::Latest && subscription.group().is_none() {
            self.latest = self.latest.saturating_add_signed(change);
        }

        if subscription.may_answer() {
            self.responders = self.responders.saturating_add_signed(change);
        } else if subscription.is_watcher() {
            self.watchers = self.watchers.saturating_add_signed(change);
        }
    }

    fn list(&mut self, subscription: &Subscription) {
        if let Some(client) = subscription.client.roams_as.get() {
            subscription.is_listed.store(true, Ordering::Relaxed);
            self.roamers.add(*client, subscription.group().map(|group| &**group));
        }
    }

    fn unlist(&mut self, subscription: &Subscription, is_sent_away: bool) {
        if let Some(client) = subscription.client.roams_as.get()
            && subscription.is_listed.swap(false, Ordering::Relaxed)
        {
            self.roamers.remove(*client, subscription.group().map(|group| &**group), is_sent_away);
        }
    }

    /// Whether it has no subscriptions and no announcement to withdraw.
    fn is_unused(&self) -> bool {
        self.direct == 0 && self.groups.is_empty() && self.announced.is_none()
    }

    fn current(&self) -> Option<NodeInterest> {
        let answering = |members: &GroupSize| members.all - members.silent;
        let mut groups: Vec<_> =
            self.groups.iter().map(|(name, members)| (Arc::clone(name), answering(members))).collect();
        groups.sort_unstable();
        let now = NodeInterest { direct: self.direct, blocking: self.blocking, groups };
        (!now.is_empty()).then_some(now)
    }
}

impl InterestFeed {
    /// Waits until there may be something to take. Cancel safe.
    pub async fn changed(&self) {
        loop {
            let notified = self.changed.notified();
            let due = match &*self.state.lock() {
                state if !state.dirty.is_empty() && state.due.is_none_or(|due| due > Instant::now()) => return,
                state => state.due,
            };
            match due {
                Some(due) if due <= Instant::now() => self.hurry(),
                Some(due) => _ = timeout_at(due, notified).await,
                None => notified.await,
            }
        }
    }

    /// Lets [`take`](Self::take) return the claims that are delayed.
    pub fn hurry(&self) {
        let State { dirty, delayed, due, .. } = &mut *self.state.lock();
        dirty.extend(std::mem::take(delayed));
        *due = None;
    }

    /// Takes up to `max` changed patterns with their current interest, or `None` for a pattern without subscriptions.
    /// Reverted changes are skipped, so a short or empty result does not mean that the feed is empty.
    pub fn take(&self, max: usize) -> Vec<(Pattern, Option<NodeInterest>)> {
        let mut state = self.state.lock();
        let State { patterns, dirty, unannounced, watched, latest, roaming, .. } = &mut *state;
        let taken: Vec<Pattern> = dirty.iter().take(max).cloned().collect();
        let mut announced = Vec::with_capacity(taken.len());
        let mut has_made_room = false;
        for pattern in taken {
            dirty.remove(&pattern);
            let Some(entry) = patterns.get_mut(&pattern) else { continue };
            let now = entry.current();
            let has_ended = now.is_none();

            // Before the pattern's own change, so that a new subscriber that wants every message loses none.
            if entry.latest > 0 && entry.latest == entry.direct {
                latest.add(Fact::Latest, &pattern, &mut announced);
            } else {
                latest.remove(Fact::Latest, &pattern, &mut announced);
            }

            // The mark comes first and goes last, so that no node takes a watcher for a responder in between.
            if entry.watchers > 0 && entry.responders == 0 {
                watched.add(Fact::Watched, &pattern, &mut announced);
            }

            // A roamer must count at every moment: through the mark when it leaves, and through the pattern when it is back.
            let has_departed = entry.roamers.has_departed;
            let mut roamers = entry.roamers.take_change();
            if let Some(value) = roamers.take_if(|_| has_departed) {
                roaming.set(Fact::Roamers, &pattern, value, &mut announced);
            }
            if now != entry.announced || unannounced.contains(&pattern) {
                entry.announced.clone_from(&now);
                announced.push((pattern.clone(), now));
            }
            if let Some(value) = roamers {
                roaming.set(Fact::Roamers, &pattern, value, &mut announced);
            }
            if has_ended || entry.responders > 0 {
                watched.remove(Fact::Watched, &pattern, &mut announced);
            }

            if has_ended {
                patterns.remove(&pattern);
                has_made_room |= !unannounced.remove(&pattern);
            }
        }
        if has_made_room {
            dirty.extend(unannounced.iter().cloned());
        }
        if dirty.is_empty() && dirty.capacity() > 1024 {
            dirty.shrink_to_fit();
        }
        drop(state);

        for (name, value) in &announced {
            if let Some((Fact::Roamers, pattern)) = Fact::read(name) {
                self.awaited.set_mark(HERE, &pattern, value.as_ref());
            }
        }
        announced
    }

    /// Records whether a pattern that was taken has found room. Returns whether its subscribers may miss messages, or
    /// may have missed some until now.
    pub(crate) fn note_announced(&self, pattern: &Pattern, has_room: bool) -> bool {
        let State { patterns, unannounced, .. } = &mut *self.state.lock();
        if has_room {
            return unannounced.remove(pattern);
        }
        patterns.contains_key(pattern) && unannounced.insert(pattern.clone())
    }

    /// Checks that a new subscription can be announced, as far as that is known beforehand.
    pub(crate) fn check_room(&self, pattern: &Pattern, group: Option<&str>) -> Result<(), NoRoom> {
        let state = self.state.lock();
        let Some(entry) = state.patterns.get(pattern).filter(|_| !state.unannounced.contains(pattern)) else {
            return if state.unannounced.is_empty() { Ok(()) } else { Err(NoRoom::Patterns) };
        };

        let is_new_group = group.is_some_and(|group| !entry.groups.contains_key(group));
        if is_new_group && entry.groups.len() >= MAX_ANNOUNCED_GROUPS { Err(NoRoom::Groups) } else { Ok(()) }
    }

    /// Records the version number under which the last changes were announced.
    pub fn published(&self, version: u64) {
        self.version.fetch_max(version, Ordering::Relaxed);
    }

    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Relaxed)
    }

    /// The complete current interest, for a consumer that starts over.
    pub fn snapshot(&self) -> Vec<(Pattern, NodeInterest)> {
        let state = self.state.lock();
        let now = |(pattern, entry): (&Pattern, &PatternEntry)| Some((pattern.clone(), entry.current()?));
        state.patterns.iter().filter_map(now).collect()
    }

    pub(crate) fn add(&self, subscription: &Subscription) {
        self.count(subscription, 1, |entry, blocking| {
            entry.list(subscription);
            match subscription.group() {
                Some(group) => entry.groups.entry(Arc::clone(group)).or_default().all += 1,
                None => {
                    entry.direct += 1;
                    entry.recount(Interval::ZERO, subscription.every());
                    entry.blocking += u32::from(blocking);
                    entry.capture = subscription.client.capture.get().copied().or(entry.capture);
                }
            }
        });
    }

    /// Says that a subscription's client is no longer here. One that `is_sent_away` counts until it is back on any node.
    pub(crate) fn unlist(&self, subscription: &Subscription, is_sent_away: bool) {
        if subscription.is_listed.load(Ordering::Relaxed) {
            self.change(subscription, |entry, _| entry.unlist(subscription, is_sent_away));
        }
    }

    pub(crate) fn remove(&self, subscription: &Subscription) {
        self.unlist(subscription, false);
        self.count(subscription, -1, |entry, blocking| match subscription.group() {
            Some(group) => {
                if let Some(members) = entry.groups.get_mut(group) {
                    members.all -= 1;
                    members.silent -= u32::from(subscription.counted_silent.swap(false, Ordering::Relaxed));
                    if members.all == 0 {
                        entry.groups.remove(group);
                    }
                }
            }
            None => {
                entry.direct -= 1;
                entry.recount(subscription.every(), Interval::ZERO);
                entry.blocking -= u32::from(blocking);
                entry.capture.take_if(|_| subscription.client.capture.get().is_some());
            }
        });
    }

    /// Counts a subscription to an inbox.
    pub(crate) fn add_claim(&self, pattern: &Pattern, owner: Owner) {
        if let Some(claim) = Fact::Claim(owner).name(pattern) {
            self.update(&claim, claim.is_literal(), |entry| entry.direct += 1);
        }
    }

    pub(crate) fn remove_claim(&self, pattern: &Pattern, owner: Owner) {
        if let Some(claim) = Fact::Claim(owner).name(pattern) {
            self.update(&claim, false, |entry| entry.direct -= 1);
        }
    }

    /// Records a change of a subscription's interval. Intervals are not part of the announced interest.
    pub(crate) fn set_every(&self, subscription: &Subscription, before: Interval) {
        if subscription.kind() == Kind::Topics
            && let Some(entry) = self.state.lock().patterns.get_mut(subscription.pattern())
        {
            entry.recount(before, subscription.every());
        }
    }

    /// The shortest interval of the direct subscriptions to a pattern, or `None` if it has none.
    pub(crate) fn shortest(&self, pattern: &Pattern) -> Option<Interval> {
        let state = self.state.lock();
        let entry = state.patterns.get(pattern)?;
        if entry.direct > entry.thinning { Some(Interval::ZERO) } else { entry.intervals.keys().next().copied() }
    }

    /// Marks a member of a queue group as silent, or clears the mark.
    pub(crate) fn set_silent(&self, member: &Subscription, silent: bool) {
        self.change(member, |entry, _| {
            if let Some(members) = member.group().and_then(|group| entry.groups.get_mut(group))
                && member.counted_silent.swap(silent, Ordering::Relaxed) != silent
            {
                if silent { members.silent += 1 } else { members.silent -= 1 }
            }
        });
    }

    pub(crate) fn set_watcher(&self, subscription: &Subscription, is_watcher: bool) {
        self.count(subscription, 1, |entry, _| {
            entry.count_role(subscription, -1);
            subscription.watches.store(is_watcher, Ordering::Relaxed);
        });
    }

    fn count(&self, subscription: &Subscription, by: i32, change: impl FnOnce(&mut PatternEntry, bool)) {
        self.change(subscription, |entry, blocking| {
            change(entry, blocking);
            entry.count_role(subscription, by);
        });
    }

    fn change(&self, subscription: &Subscription, change: impl FnOnce(&mut PatternEntry, bool)) {
        if subscription.kind() == Kind::Topics {
            self.update(subscription.pattern(), false, |entry| {
                change(entry, subscription.spec.policy == Policy::Block)
            });
        }
    }

    /// Takes constant time, because the list of groups is built only in [`Self::take`].
    fn update(&self, pattern: &Pattern, is_delayed: bool, change: impl FnOnce(&mut PatternEntry)) {
        let is_news = self.state.lock().update(pattern, is_delayed, change);
        if is_news {
            self.changed.notify_one();
        }
    }
}

impl State {
    /// Changes a pattern, and with it the mark of its capture. Returns whether the consumer must be woken.
    fn update(&mut self, pattern: &Pattern, is_delayed: bool, change: impl FnOnce(&mut PatternEntry)) -> bool {
        let mut mark = None;
        let is_news = self.update_one(pattern, is_delayed, |entry| {
            let had_capture = entry.capture.is_some();
            change(entry);
            mark = match entry.capture {
                Some(acknowledge) => Some(Mark { direct: entry.direct, acknowledge }.encode()),
                None => had_capture.then(NodeInterest::default),
            };
        });

        let Some((mark, name)) = mark.and_then(|mark| Some((mark, Fact::Stored.name(pattern)?))) else {
            return is_news;
        };
        let is_mark_news = self.update_one(&name, false, |entry| {
            entry.direct = mark.direct;
            entry.blocking = mark.blocking;
        });
        is_news || is_mark_news
    }

    fn update_one(&mut self, pattern: &Pattern, is_delayed: bool, change: impl FnOnce(&mut PatternEntry)) -> bool {
        let Self { patterns, dirty, delayed, due, .. } = self;
        let entry = patterns.entry(pattern.clone()).or_default();
        change(entry);
        if entry.is_unused() {
            patterns.remove(pattern);
            dirty.remove(pattern);
            delayed.remove(pattern);
            false
        } else if is_delayed {
            delayed.insert(pattern.clone());
            let is_first = due.is_none();
            due.get_or_insert_with(|| Instant::now() + CLAIM_DELAY);
            is_first
        } else {
            dirty.insert(pattern.clone())
        }
    }
}
