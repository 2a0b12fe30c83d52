//! Holds back the copies that may have overtaken their messages.
//!
//! A subscriber must get each message that the publisher's node has queued for it, in order. So a node with subscribers
//! uses a copy only after the publisher's node has *flushed*: it has confirmed that those messages are sent or lost.

use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_core::Reservation;
use sinew_topic::Topic;
use sinew_wire::PeerId;
use sinew_wire::retained::Stamp;
use sinew_wire::spread::{Cause, Note};

use super::flight::Flight;
use crate::retained::value::Value;

/// Nearly all messages arrive within this time, and then no flush is needed.
const GRACE: Duration = Duration::from_millis(500);

/// A request or its answer can be dropped from a full queue.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// A node that has no link to this one after this time is not waited for.
const PATIENCE: Duration = Duration::from_secs(20);

/// The most topics that wait for one flush.
const MAX_TOPICS: usize = 16_384;

/// A version of a value that another node has sent or offered.
#[derive(Debug, Clone)]
pub(super) struct Version {
    pub(super) topic: Topic,
    pub(super) stamp: Stamp,
    pub(super) cause: Cause,
    pub(super) from: PeerId,
    /// `None` for an offer.
    pub(super) value: Option<Value>,
}

/// The copies of the updates that one node has accepted.
#[derive(Debug, Default)]
pub(super) struct Held {
    /// These wait for the current flush.
    current: Option<Round>,
    /// These came later, and need a flush of their own.
    next: HashMap<Topic, (Version, Reservation)>,
}

#[derive(Debug)]
struct Round {
    versions: HashMap<Topic, (Version, Reservation)>,
    number: u64,
    begun: Instant,
    ask_at: Instant,
    is_flushed: bool,
}

impl Held {
    pub(super) fn len(&self) -> usize {
        self.next.len() + self.current.as_ref().map_or(0, |round| round.versions.len())
    }

    /// Returns `false` if it is full.
    pub(super) fn add(&mut self, version: &Version, memory: Reservation) -> bool {
        match self.next.get(&version.topic) {
            Some((old, _)) if (old.stamp, old.value.is_some()) >= (version.stamp, version.value.is_some()) => {}
            None if self.next.len() >= MAX_TOPICS => return false,
            _ => _ = self.next.insert(version.topic.clone(), (version.clone(), memory)),
        }
        true
    }

    pub(super) fn flushed(&mut self, number: u64) {
        if let Some(round) = &mut self.current {
            round.is_flushed |= round.number == number;
        }
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Version> + use<> {
        let Self { current, next } = std::mem::take(self);
        current.into_iter().flat_map(|round| round.versions).chain(next).map(|(_, (version, _))| version)
    }

    /// Asks for a flush, and moves the versions that need not wait any more to `released`. Returns when to call it again.
    pub(super) fn advance(
        &mut self,
        flight: &Flight,
        is_missing: impl Fn(&Version) -> bool,
        last_number: &mut u64,
        released: &mut Vec<Version>,
        now: Instant,
    ) -> Option<Instant> {
        if let Some(round) = self.current.as_mut().filter(|round| !round.is_flushed && round.ask_at <= now) {
            round.versions.retain(|_, (version, _)| is_missing(version));
            let is_unreachable = now >= round.begun + PATIENCE && flight.remote.outgoing().is_none();
            round.is_flushed = round.versions.is_empty() || is_unreachable;
            round.ask_at = now + ASK_AGAIN;
            if !round.is_flushed {
                flight.send_note(&Note::Flush(round.number), now);
            }
        }

        if let Some(round) = self.current.take_if(|round| round.is_flushed) {
            released.extend(round.versions.into_values().map(|(version, _)| version));
        }

        if self.current.is_none() && !self.next.is_empty() {
            *last_number += 1;
            let versions = std::mem::take(&mut self.next);
            self.current =
                Some(Round { versions, number: *last_number, begun: now, ask_at: now + GRACE, is_flushed: false });
        }
        self.current.as_ref().map(|round| round.ask_at)
    }
}
