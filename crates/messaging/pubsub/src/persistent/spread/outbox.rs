//! The topics whose values one other node has yet to get. A value is read when it is sent, so it is always the newest.

use std::time::{Duration, Instant};

use bytes::BytesMut;
use lru::LruCache;
use sinew_topic::Topic;
use sinew_wire::retained::Stamp;
use sinew_wire::spread::{Cause, Note};

use super::flight::Flight;
use super::listing::Listing;
use crate::persistent::digest::Differences;
use crate::persistent::history::History;
use crate::retained::value::Value;

/// A larger value is offered first, because the node may get it from several neighbours.
const SMALL_VALUE: usize = 1 << 10;

/// The same on a slow link. Its node would otherwise fill the link with values that its faster neighbours have already.
const TINY_VALUE: usize = 256;

/// Updates are passed on at most this often, so the number of frames does not grow with the number of updates.
const PASS_ON_EVERY: Duration = Duration::from_secs(1);

/// Why a topic is in the outbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    /// This node has accepted the update, and the other node does not get the message.
    Own(Stamp),
    /// The other node gets the message, unless that is dropped or held back by an interval.
    Forwarded(Stamp),
    /// This node has got the update from a third node.
    PassOn(Stamp),
    Wanted(Cause),
}

impl Reason {
    /// The version that it applies to. `None` for any.
    const fn stamp(self) -> Option<Stamp> {
        match self {
            Self::Own(stamp) | Self::Forwarded(stamp) | Self::PassOn(stamp) => Some(stamp),
            Self::Wanted(_) => None,
        }
    }

    fn replaces(self, old: Self) -> bool {
        self.stamp().is_none_or(|new| old.stamp().is_some_and(|old| old < new))
    }

    fn note(self, value: &Value, is_link_slow: bool) -> Note<'_> {
        let most_bytes = if is_link_slow { TINY_VALUE } else { SMALL_VALUE };
        match self {
            Self::Own(_) => Note::Value(Cause::Own, value.exported()),
            Self::Forwarded(stamp) => Note::Offer(Cause::Update, stamp, value.topic()),
            Self::PassOn(_) if value.entry_bytes() <= most_bytes => Note::Value(Cause::Update, value.exported()),
            Self::PassOn(_) => Note::Offer(Cause::Update, value.stamp(), value.topic()),
            Self::Wanted(cause) => Note::Value(cause, value.exported()),
        }
    }
}

#[derive(Debug)]
pub(super) struct Outbox {
    pub(super) flight: Flight,
    /// Both are in the order of arrival. An update keeps its topic's place, so a busy topic is not starved.
    due: LruCache<Topic, Reason>,
    later: LruCache<Topic, Reason>,
    /// When the topics of `later` become due.
    later_at: Instant,
    /// The bound of each list. Further topics are left to a repair.
    max_topics: usize,
    /// The page of stamps that the node has asked for, and the number of its last request.
    listing: Option<Listing>,
    last_listed: Option<u64>,
    /// Bytes sent for repairs.
    pub(super) repair_bytes: u64,
}

impl Outbox {
    pub(super) fn new(flight: Flight, max_topics: usize, now: Instant) -> Self {
        Self {
            flight,
            due: LruCache::unbounded(),
            later: LruCache::unbounded(),
            later_at: now,
            max_topics,
            listing: None,
            last_listed: None,
            repair_bytes: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.due.len() + self.later.len()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.len() == 0 && self.listing.is_none() && self.flight.is_empty()
    }

    /// Returns whether [`Self::advance`] must be called.
    pub(super) fn add(&mut self, topic: &Topic, reason: Reason) -> bool {
        let can_wait = matches!(reason, Reason::Forwarded(_) | Reason::PassOn(_));
        let list = if can_wait { &mut self.later } else { &mut self.due };
        let was_empty = list.is_empty();

        insert(list, topic, reason, self.max_topics);
        was_empty
    }

    /// As [`Self::add`] with [`Reason::Own`]. On an idle link, a small value stays ahead of its publisher's next message.
    pub(super) fn add_own(&mut self, topic: &Topic, value: &Value, now: Instant) -> bool {
        let value = self.flight.remote.readable(value);
        let record = value.record();
        if self.due.is_empty() && self.flight.may_send_promptly(value.encoded().len()) {
            self.flight.send_promptly(&Note::Value(Cause::Own, record), record.instance, now);
            return false;
        }
        self.add(topic, Reason::Own(record.stamp))
    }

    /// The other node has this version.
    pub(super) fn has(&mut self, topic: &Topic, stamp: Stamp) {
        if self.later.peek(topic).is_some_and(|reason| reason.stamp() <= Some(stamp)) {
            self.later.pop(topic);
        }
    }

    /// Begins a page of stamps, unless the node has repeated a request whose answer is on its way.
    pub(super) fn list(&mut self, number: u64, differences: Differences) {
        let is_repeated = self.last_listed.replace(number) == Some(number);
        if !is_repeated || (self.listing.is_none() && !self.flight.has_stamps()) {
            self.listing = Some(Listing::new(number, differences));
        }
    }

    /// Goes on with the page of stamps, ahead of all that is due. Returns when to call this again.
    pub(super) fn advance_listing(&mut self, history: &History, now: Instant) -> Option<Instant> {
        let Some(bytes) = self.listing.as_mut()?.advance(&self.flight, history, now) else { return Some(now) };
        self.repair_bytes += bytes as u64;
        self.listing = None;
        None
    }

    /// Sends what there is room for. Returns when to call this again, if that does not depend on the link.
    pub(super) fn advance(&mut self, read: &impl Fn(&Topic) -> Option<Value>, now: Instant) -> Option<Instant> {
        if self.later_at <= now && !self.later.is_empty() {
            self.later_at = now + PASS_ON_EVERY;
            self.make_all_due();
        }

        if !self.flight.has_room() || self.due.is_empty() {
            return (!self.later.is_empty()).then_some(self.later_at);
        }

        self.send_due(read, now);
        Some(now)
    }

    /// Queues all that is due, whether or not there is room.
    pub(super) fn hand_over(&mut self, read: &impl Fn(&Topic) -> Option<Value>, now: Instant) {
        self.later.clear();
        while !self.due.is_empty() {
            self.send_due(read, now);
        }
    }

    fn make_all_due(&mut self) {
        while let Some((topic, reason)) = self.later.pop_lru() {
            insert(&mut self.due, &topic, reason, self.max_topics);
        }
    }

    fn send_due(&mut self, read: &impl Fn(&Topic) -> Option<Value>, now: Instant) {
        let mut batch = BytesMut::new();
        let mut own_updates = 0;
        while let Some((topic, &listed)) = self.due.peek_lru() {
            // A newer version takes this turn. Otherwise a busy topic would be out of date whenever the link has room.
            let newer = self.later.peek(topic).copied().filter(|newer| newer.replaces(listed));
            let reason = newer.unwrap_or(listed);

            // A version that has replaced this one has a reason of its own, if this node has to send it.
            if let Some(value) = read(topic).filter(|value| reason.stamp().is_none_or(|stamp| stamp == value.stamp())) {
                let value = self.flight.remote.readable(&value);
                if !batch.is_empty() && batch.len() + value.encoded().len() > self.flight.batch_bytes() {
                    break;
                }
                if reason == Reason::Wanted(Cause::Repair) {
                    self.repair_bytes += value.encoded().len() as u64;
                }
                own_updates += usize::from(matches!(reason, Reason::Own(_)));
                reason.note(&value, self.flight.is_slow()).encode(&mut batch);
            }

            if newer.is_some() {
                self.later.pop(topic);
            }
            self.due.pop_lru();
        }

        if !batch.is_empty() {
            self.flight.send_batch(&batch, own_updates, now);
        }
    }
}

fn insert(list: &mut LruCache<Topic, Reason>, topic: &Topic, reason: Reason, max_topics: usize) {
    let has_room = list.len() < max_topics;
    match list.peek_mut(topic) {
        Some(old) if reason.replaces(*old) => *old = reason,
        None if has_room => _ = list.put(topic.clone(), reason),
        _ => {}
    }
}
