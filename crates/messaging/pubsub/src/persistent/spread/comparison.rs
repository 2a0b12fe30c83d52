//! A repair from one neighbour that compares stamps first.
//!
//! This node asks for a page of the neighbour's stamps, then for the values on that page that it lacks, and then for the
//! next page. It waits for each answer, and asks only for what the neighbour carries in a second. So little is left in
//! a slow neighbour's queue when a faster one takes over.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use hashbrown::HashMap;
use sinew_topic::Topic;
use sinew_wire::retained::Stamp;
use sinew_wire::spread::{Cause, Note, Place};

use super::flight::{BATCH_TIME, LEAST_BATCH_BYTES};
use super::wanted::PATIENCE;
use crate::node::Remote;
use crate::persistent::digest::Sums;

/// A request may have been lost if the neighbour is silent for this long.
const SILENCE: Duration = Duration::from_secs(5);

/// The most bytes of values that one request asks for, unless a single value is larger.
const MOST_BYTES: usize = 512 << 10;

/// A value that the neighbour has, and that this node lacked when the page arrived.
#[derive(Debug)]
pub(super) struct Newer {
    pub(super) topic: Topic,
    pub(super) stamp: Stamp,
    pub(super) bytes: usize,
}

#[derive(Debug, Clone)]
struct Bookmark {
    walk: u32,
    topic: Box<str>,
}

impl From<Place<'_>> for Bookmark {
    fn from(Place { walk, topic }: Place<'_>) -> Self {
        Self { walk, topic: topic.into() }
    }
}

/// What this node is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Awaits {
    /// The first link. A request has a digest of 2 KiB, whose repeats would pile up during a slow handshake.
    Link,
    /// The page with this number.
    Page(u64),
    Values,
    Turn,
}

/// What a comparison needs of its node to make a request.
pub(super) struct Asker<'a> {
    pub(super) sums: &'a Sums,
    pub(super) last_number: &'a mut u64,
    /// The notes for the neighbour.
    pub(super) notes: BytesMut,
    pub(super) now: Instant,
}

#[derive(Debug)]
pub(super) struct Comparison {
    pub(super) remote: Arc<Remote>,
    pub(super) with_recent: bool,
    pub(super) begun: Instant,
    awaits: Awaits,
    /// Where the current page begins.
    page: Bookmark,
    /// `None` once the last page has arrived.
    next: Option<Bookmark>,
    /// The values of the page that were not asked for yet, and those that were.
    newer: VecDeque<Newer>,
    wanted: HashMap<Topic, Stamp>,
    /// When the last request was made, and the bytes that it should bring.
    pub(super) asked: Instant,
    asked_bytes: usize,
    ask_again_at: Instant,
    /// The bytes that the neighbour has lately sent in [`BATCH_TIME`].
    pace: usize,
    /// The number of the last request for a page.
    last_request: u64,
    /// Whether a page has had a value that is left to a later time.
    pub(super) has_skipped: bool,
    had_newer: bool,
    has_fetched: bool,
    is_silent: bool,
}

impl Comparison {
    pub(super) fn new(remote: Arc<Remote>, with_recent: bool, now: Instant) -> Self {
        Self {
            remote,
            with_recent,
            begun: now,
            awaits: Awaits::Link,
            page: Place::START.into(),
            next: Some(Place::START.into()),
            newer: VecDeque::new(),
            wanted: HashMap::new(),
            asked: now,
            asked_bytes: 0,
            ask_again_at: now,
            pace: LEAST_BATCH_BYTES,
            last_request: 0,
            has_skipped: false,
            had_newer: false,
            has_fetched: false,
            is_silent: false,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.newer.len() + self.wanted.len()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.awaits == Awaits::Turn
    }

    pub(super) const fn is_silent(&self) -> bool {
        self.is_silent
    }

    /// Whether the neighbour answers, and its last page had values for this node.
    pub(super) const fn is_supplying(&self) -> bool {
        self.had_newer && !self.is_silent
    }

    /// Whether the neighbour has values for this node, and has had no chance to show how fast it sends them.
    pub(super) fn is_untried(&self) -> bool {
        !self.has_fetched && !self.newer.is_empty()
    }

    pub(super) fn awaits_page(&self, number: u64) -> bool {
        self.awaits == Awaits::Page(number)
    }

    pub(super) fn wants(&self, value: &Newer) -> bool {
        self.wanted.get(&value.topic).is_some_and(|stamp| *stamp >= value.stamp)
    }

    /// The neighbour's bytes per [`BATCH_TIME`]. It falls while an answer is late.
    pub(super) fn pace(&self, now: Instant) -> usize {
        let is_late = !self.is_idle() && now > self.asked + BATCH_TIME;
        if is_late { self.pace.min(self.pace_of(self.asked_bytes, now)) } else { self.pace }
    }

    /// Whether the neighbour has shown that it has nothing newer. The values may have come from any node.
    pub(super) fn review(&mut self, lacks: &impl Fn(&Topic, Stamp) -> bool) -> bool {
        while self.newer.front().is_some_and(|value| !lacks(&value.topic, value.stamp)) {
            self.newer.pop_front();
        }
        self.next.is_none() && self.newer.is_empty() && !self.wanted.iter().any(|(topic, stamp)| lacks(topic, *stamp))
    }

    /// The note that tells the neighbour that this node has its values, after a [review](Self::review) has shown that.
    pub(super) fn confirmation(&self) -> Option<BytesMut> {
        (!self.has_skipped && self.remote.is_current_release()).then(|| {
            let mut notes = BytesMut::new();
            Note::Compared(self.last_request).encode(&mut notes);
            notes
        })
    }

    /// Takes the page that it [awaits](Self::awaits_page).
    pub(super) fn take_page(&mut self, newer: Vec<Newer>, next: Option<Place<'_>>, bytes: usize, now: Instant) {
        self.had_newer = !newer.is_empty();
        self.newer = newer.into();
        self.wanted.clear();
        self.next = next.map(Bookmark::from);
        self.end_request(bytes, now);
    }

    /// Takes a value that the neighbour has sent. Returns whether it is the last one of a request.
    pub(super) fn take_value(&mut self, topic: &Topic, stamp: Stamp, now: Instant) -> bool {
        if self.wanted.get(topic).is_none_or(|wanted| stamp < *wanted) {
            return false;
        }
        self.wanted.remove(topic);
        self.ask_again_at = now + PATIENCE;
        self.is_silent = false;

        let is_last = self.wanted.is_empty() && self.awaits == Awaits::Values;
        if is_last {
            self.end_request(self.asked_bytes, now);
        }
        is_last
    }

    /// Makes the first request, or repeats one that may have been dropped from a full queue.
    pub(super) fn insist(&mut self, asker: &mut Asker<'_>) {
        let now = asker.now;
        match self.awaits {
            Awaits::Link if self.remote.has_linked.load(Relaxed) => self.ask_for_page(asker),
            Awaits::Turn => {}
            _ if now < self.ask_again_at => {}
            Awaits::Link => {
                // Any note makes this node dial, and the neighbour ignores this one.
                Note::Flushed(0).encode(&mut asker.notes);
                self.ask_again_at = now + SILENCE;
            }
            Awaits::Page(number) => {
                self.is_silent = true;
                self.repeat_page(number, asker);
            }
            // The neighbour may also have forgotten a deletion. The page follows the values that are still on their way.
            Awaits::Values => {
                self.is_silent = true;
                self.ask_for_page(asker);
            }
        }
    }

    /// Asks for some of the page's values that are not `expected` from another node, or else for the next page.
    pub(super) fn take_turn(
        &mut self,
        lacks: &impl Fn(&Topic, Stamp) -> bool,
        is_expected: impl Fn(&Newer) -> bool,
        asker: &mut Asker<'_>,
    ) {
        let (mut bytes, mut expected) = (0, Vec::new());
        while bytes < self.pace
            && let Some(value) = self.newer.pop_front()
        {
            if !lacks(&value.topic, value.stamp) {
                continue;
            }
            if is_expected(&value) {
                expected.push(value);
                continue;
            }

            Note::Want(Cause::Repair, value.topic.as_str()).encode(&mut asker.notes);
            bytes += value.bytes;
            self.wanted.insert(value.topic, value.stamp);
        }
        self.newer.extend(expected);

        if !self.wanted.is_empty() {
            (self.awaits, self.asked, self.asked_bytes) = (Awaits::Values, asker.now, bytes);
            self.ask_again_at = asker.now + PATIENCE;
            self.has_fetched = true;
        } else if let Some(next) = self.next.as_ref().filter(|_| self.newer.is_empty()) {
            self.page = next.clone();
            self.ask_for_page(asker);
        }
    }

    fn ask_for_page(&mut self, asker: &mut Asker<'_>) {
        *asker.last_number += 1;
        self.last_request = *asker.last_number;
        (self.awaits, self.asked, self.asked_bytes) = (Awaits::Page(*asker.last_number), asker.now, self.pace);
        self.repeat_page(*asker.last_number, asker);
    }

    /// Each request has the current digest, so the neighbour leaves out what other nodes have sent meanwhile.
    fn repeat_page(&mut self, number: u64, asker: &mut Asker<'_>) {
        let from = Place { walk: self.page.walk, topic: &self.page.topic };
        Note::List { number, with_recent: self.with_recent, from, sums: &asker.sums.digest() }.encode(&mut asker.notes);
        self.ask_again_at = asker.now + SILENCE;
    }

    fn end_request(&mut self, bytes: usize, now: Instant) {
        // A small answer that was fast says nothing about the link.
        if bytes >= LEAST_BATCH_BYTES || now > self.asked + BATCH_TIME {
            self.pace = self.pace_of(bytes, now);
        }
        self.awaits = Awaits::Turn;
        self.is_silent = false;
    }

    fn pace_of(&self, bytes: usize, now: Instant) -> usize {
        let taken = now.saturating_duration_since(self.asked);
        ((bytes as f64 * BATCH_TIME.div_duration_f64(taken)) as usize).clamp(LEAST_BATCH_BYTES, MOST_BYTES)
    }
}
