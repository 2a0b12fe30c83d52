//! Merges what a session reads from streams with what it gets live.

use std::time::Instant;

use sinew_core::session::Session;

use super::delivered::Passed;
use super::exact::Exact;
use super::fingerprints::{Recent, SKEW_MS, fingerprint};
use super::held::{Held, Live};
use super::reading::{Lane, Reading, Takers};
use super::store::Found;
use crate::names;

/// The shortest pause between two reads at the end of a stream, and the longest while a live message waits.
const MIN_PAUSE_MS: u64 = 20;
const MAX_PAUSE_MS: u64 = 1_000;
/// How long after a fault its messages may still reach the store: they wait for an election, or for a new link. A live
/// message that is not in its stream after this time is sent anyway.
pub(crate) const AFTER_FAULT_MS: u64 = 15_000;

/// The dates in which a session may have missed messages. Until it has read past them, the streams set the order.
#[derive(Debug, Default)]
pub(crate) struct Gap {
    pub(super) from_ms: u64,
    pub(super) until_ms: u64,
    /// If not, only the offline queue was full, and the store has had a leader all the time.
    pub(super) is_fault: bool,
    /// The messages that have arrived earlier are older than the missing ones.
    pub(super) hold_from_ms: u64,
    /// Dropped messages that no stream has replaced yet.
    pub(super) owed: u64,
    /// When the last fault was noticed.
    pub(super) noticed_ms: u64,
    /// When the store has last lost or found its leader.
    pub(super) outage_ms: u64,
    /// When the gap was last noticed, or a live message came.
    pub(super) active_ms: u64,
    /// The store has failed, and is asked again at this date. Meanwhile nothing waits for it.
    pub(super) retry_ms: Option<u64>,
    pub(crate) held: Held,
    pub(super) reading: Option<Box<Reading>>,
}

/// What to do next.
#[derive(Debug)]
pub(crate) enum Step {
    /// Send a live message that was not met in its stream.
    Release(Live),
    /// Send one that was.
    Pass(Live),
    /// Drop one that a member of its shared subscription has acknowledged, or gets from the stream.
    Cede(Live),
    /// Send a stored message for these subscriptions, in place of its live copy.
    Fill(Found, Vec<u32>, Option<Live>),
    /// The client has got the stored message with this fingerprint in its turn, and it has arrived at this date.
    Met(u64, u64),
    Skip,
}

impl Gap {
    /// The session has had all that was stored before this date.
    pub(super) fn reached_ms(&self) -> u64 {
        let Some(reading) = self.reading.as_ref().filter(|reading| reading.version.is_some()) else { return 0 };
        reading.lanes.values().map(|lane| lane.reached_ms).min().unwrap_or(u64::MAX)
    }

    /// Whether the replay has passed messages that it should have sent.
    pub(super) fn must_start_over(&self) -> bool {
        let is_unclaimed = |reading: &Reading| reading.is_past_claims && reading.claimed_ms < self.until_ms;
        self.reading.as_deref().is_some_and(|reading| is_unclaimed(reading) || !reading.delivered.is_in_order())
    }

    pub(super) fn is_read(&self) -> bool {
        let is_at_end = |reading: &Reading| reading.turn.is_none() && reading.lanes.values().all(|lane| lane.at_end);
        self.reading.as_deref().is_some_and(is_at_end) && self.reached_ms() >= self.until_ms
    }

    pub(crate) fn is_holding(&self) -> bool {
        self.retry_ms.is_none() && !self.is_read()
    }

    /// What arrives until this date is stored before the last read.
    pub(super) const fn covered_ms(&self) -> u64 {
        self.until_ms.saturating_sub(SKEW_MS)
    }

    /// When to read a stream again. The pauses grow while nothing happens.
    pub(super) fn due_ms(&self, lane: &Lane) -> Option<u64> {
        if lane.at_end && lane.reached_ms >= self.until_ms {
            return None;
        }

        let idle = lane.reached_ms.saturating_sub(self.active_ms);
        let pause = match self.held.oldest_ms() {
            Some(_) => idle.clamp(MIN_PAUSE_MS, MAX_PAUSE_MS),
            None => idle.max(MAX_PAUSE_MS),
        };
        let due = if lane.at_end { self.until_ms.min(lane.reached_ms + pause) } else { lane.paused_until_ms };

        // Nodes that have just met must first tell each other of their claims and acknowledgements.
        let must_claim =
            self.reading.as_ref().is_some_and(|reading| reading.is_shared() && reading.claimed_ms < self.until_ms);
        let earliest = if must_claim && self.noticed_ms > 0 { self.noticed_ms + SKEW_MS } else { 0 };
        Some(self.retry_ms.unwrap_or(due).max(earliest))
    }

    /// `None` if it has to wait for a read.
    pub(super) fn step(
        &mut self,
        recent: &mut Recent,
        exact: &mut Exact,
        session: &impl Session,
        now: Instant,
    ) -> Option<Step> {
        if let Some(step) = self.next_stored(recent, exact, session, now) {
            return Some(step);
        }
        self.end_turn();

        let oldest = self.held.oldest_ms()?;
        if self.is_holding() && !self.lacks(oldest, AFTER_FAULT_MS) {
            return None;
        }

        let is_extra = self.retry_ms.is_some() || self.lacks(oldest, SKEW_MS);
        self.release(0, is_extra, recent)
    }

    /// Gives up waiting for a held message. The stream's later messages on the topic must follow it if the stream lacks
    /// it (`is_extra`), or if it may be the second copy of a stored message.
    fn release(&mut self, place: usize, is_extra: bool, recent: &Recent) -> Option<Step> {
        let live = self.held.remove(place)?;
        // The limit lets the gap close on a busy topic whose payloads repeat.
        let may_be_resent = self.is_fault && live.arrived_ms <= self.until_ms.saturating_add(SKEW_MS);
        if let Some(reading) = self.reading.as_mut().filter(|_| is_extra || may_be_resent) {
            let topic = live.copy.message().topic;
            let last = reading.delivered.last_on(topic);
            let is_near = last.stored_ms.saturating_add(SKEW_MS) > live.arrived_ms;
            let is_older = match is_extra {
                true if last.stored_ms > live.arrived_ms || recent.contains(live.print, 0) => true,
                _ => is_near && reading.delivered.has_passed(live.print),
            };
            if is_older && last.stored_ms > 0 && last.print != live.print {
                reading.delivered.note_overtaken(topic);
            }
        }
        Some(Step::Release(live))
    }

    /// Whether the streams are read to their end, this long after a message has arrived.
    fn lacks(&self, arrived_ms: u64, wait_ms: u64) -> bool {
        let date = arrived_ms.max(self.outage_ms).saturating_add(wait_ms);
        let is_past = |lane: &Lane| lane.at_end && date <= lane.reached_ms;
        self.reading.as_ref().is_some_and(|reading| reading.lanes.values().all(is_past))
    }

    fn end_turn(&mut self) {
        if let Some(reading) = &mut self.reading
            && let Some(turn) = reading.turn.take_if(|turn| turn.page.is_some())
            && let Some((page, lane)) = turn.page.zip(reading.lanes.get_mut(&turn.stream))
        {
            lane.cursor = page.next;
            lane.at_end = page.at_end;
            if page.at_end {
                lane.reached_ms = turn.asked_ms;
            }
        }
    }

    fn next_stored(
        &mut self,
        recent: &mut Recent,
        exact: &mut Exact,
        session: &impl Session,
        now: Instant,
    ) -> Option<Step> {
        let reading = self.reading.as_deref()?;
        let turn = reading.turn.as_ref()?;
        let page = turn.page.as_ref()?;
        let found = page.messages.front()?;

        let mut topic = String::new();
        names::to_mqtt(&found.topic, &mut topic);
        let print = fingerprint(&topic, &found.payload);

        let is_valid = !found.is_marker && found.expires.is_none_or(|at| at > now);
        let is_due = is_valid && found.stored_ms >= self.from_ms && session.may_read(&turn.stream, &found.topic);
        let takers = reading.takers(found);
        let is_exact = takers.is_exact;
        let place_in_stream = (found.stored_ms, found.seq);

        // The read may have begun early for the messages of QoS 2.
        let is_early = found.stored_ms.saturating_add(2 * SKEW_MS) < self.from_ms;
        if (is_exact && exact.meet(print, place_in_stream)) || is_early {
            return self.pop_stored().map(|_| Step::Skip);
        }

        let is_due = is_due && (!is_exact || exact.covers(found.stored_ms));
        let takers = if is_due { takers } else { Takers::default() };
        let is_taken = !takers.numbers.is_empty();

        // A delivered message that the stream has removed must not stand for a later one with the same payload.
        let earliest = if page.is_whole { 0 } else { found.stored_ms.saturating_sub(SKEW_MS) };
        let near = found.stored_ms.saturating_add(SKEW_MS);
        // A shared subscription must pick the same one of several equal messages as the acknowledgements do.
        let dates = earliest..=if takers.is_exclusive { u64::MAX } else { near };
        let stored_ms = found.stored_ms;
        let is_recent = stored_ms.saturating_add(AFTER_FAULT_MS) >= turn.asked_ms;
        let is_young = near > turn.asked_ms;

        // After a fault, the client must have got the messages of a topic in the order of the stream.
        let delivered = &mut self.reading.as_mut()?.delivered;
        let last_turn = delivered.last_on(&topic).turn;
        let after = if self.is_fault && takers.is_exclusive { last_turn } else { 0 };
        if !is_exact && let Some((turn, date)) = delivered.take(print, after, &dates) {
            delivered.pass(&topic, Passed { turn: turn.max(last_turn), print, stored_ms });
            if is_recent && self.is_fault {
                recent.insert(print, stored_ms, false);
            }
            return self.pop_stored().map(|_| Step::Met(print, date));
        }

        let page = self.reading.as_ref()?.turn.as_ref()?.page.as_ref()?;
        // Taking the wrong one of two equal messages does no harm, as long as the right one is read too.
        let certain = if recent.contains(print, stored_ms) { stored_ms } else { near };
        let place = self.held.find(print, if takers.is_exclusive { certain.max(self.covered_ms()) } else { certain });

        // Older live messages may have left the stream, or have been passed by the fill.
        let older = match place {
            Some(place) if !page.is_whole || !is_taken => self.held.first_on(&topic, place, u64::MAX),
            None if is_taken && self.is_fault && !page.is_whole => self.held.first_on(&topic, usize::MAX, stored_ms),
            _ => None,
        };
        if let Some(place) = older {
            return self.release(place, false, recent);
        }

        // Another member may have got the message, and its acknowledgement is still on the way.
        if self.is_fault && is_taken && !takers.is_exclusive && place.is_none() && is_young {
            return self.pause_lane(near);
        }

        let found = self.pop_stored()?;
        let live = place.and_then(|place| self.held.remove(place));
        if !is_taken {
            self.owed = self.owed.saturating_sub((takers.is_ceded && live.is_none()).into());
            return Some(live.map_or(Step::Skip, if takers.is_ceded { Step::Cede } else { Step::Pass }));
        }

        if is_exact {
            exact.list_stored(print, place_in_stream, live.is_some());
            self.owed = self.owed.saturating_sub(live.is_none().into());
            return Some(Step::Fill(found, takers.numbers, live));
        }

        let delivered = &mut self.reading.as_mut()?.delivered;
        let is_repeat = delivered.take(print, 0, &dates).is_some();
        let turn = delivered.next_turn();
        delivered.pass(&topic, Passed { turn, print, stored_ms });

        let is_new = live.is_none() && !is_repeat;
        if is_recent {
            recent.insert(print, stored_ms, is_new);
        }
        self.owed = self.owed.saturating_sub(is_new.into());
        Some(Step::Fill(found, takers.numbers, live))
    }

    /// Leaves the rest of the page to a later read.
    fn pause_lane(&mut self, until_ms: u64) -> Option<Step> {
        let reading = self.reading.as_mut()?;
        let turn = reading.turn.take()?;
        let lane = reading.lanes.get_mut(&turn.stream)?;
        lane.at_end = false;
        lane.paused_until_ms = until_ms;
        Some(Step::Skip)
    }

    fn pop_stored(&mut self) -> Option<Found> {
        let reading = self.reading.as_mut()?;
        let is_shared = reading.is_shared();
        let turn = reading.turn.as_mut()?;
        let page = turn.page.as_mut()?;
        let found = page.messages.pop_front()?;
        reading.is_past_claims |= is_shared && found.stored_ms >= reading.claimed_ms;

        if let Some(lane) = reading.lanes.get_mut(&turn.stream) {
            lane.cursor.stream_id = page.next.stream_id;
            lane.cursor.seq = found.seq.saturating_add(1);
            lane.reached_ms = found.stored_ms;
            lane.at_end = false;
        }
        Some(found)
    }
}
