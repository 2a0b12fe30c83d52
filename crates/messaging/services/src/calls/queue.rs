//! The order in which the waiting calls of one provider start.
//!
//! Calls start in their order of arrival. A call that would then miss its deadline is *urgent*. While an urgent call
//! waits, the calls of lower priority are passed over, with two exceptions: calls with the same sticky key keep their
//! order, and the oldest call gets a slot after [`MAX_STREAK`] calls of higher priority.

use std::collections::BTreeMap;
use std::time::Instant;

use sinew_core::Overflow;

use crate::calls::id::Attempt;
use crate::calls::service_time::Forecast;
use crate::calls::sticky::KeyHash;

/// How many calls of higher priority start in a row before a lower priority gets its share.
const MAX_STREAK: usize = 9;

/// A call in the queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Waiting {
    pub(crate) call: Attempt,
    pub(crate) priority: u8,
    pub(crate) key: Option<KeyHash>,
    pub(crate) since: Instant,
    pub(crate) deadline: Instant,
    pub(crate) is_endless: bool,
}

/// Where a call joins the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Last,
    /// Ahead of the calls of lower priority.
    Urgent,
    First,
}

/// Sorts calls by arrival. It is negative for [`Place::First`].
type Rank = i64;

/// Bounded like its [`Overflow`]. When it is full, a call of the lowest priority is evicted.
#[derive(Debug)]
pub(crate) struct Queue {
    calls: Overflow<(Rank, Waiting)>,
    /// The same calls by priority. No level is empty.
    levels: BTreeMap<u8, Level>,
    /// The ticket and priority of each sticky call.
    sticky: BTreeMap<(KeyHash, Rank), (u64, u8)>,
    arrivals: Rank,
    /// A later call has overtaken the calls below this rank.
    overtaken: Rank,
    /// The priorities of the latest calls that have started, newest first.
    recent: [u8; MAX_STREAK],
}

/// The calls of one priority.
#[derive(Debug, Default)]
struct Level {
    calls: BTreeMap<Rank, Ticket>,
    urgent: usize,
}

#[derive(Debug, Clone, Copy)]
struct Ticket {
    number: u64,
    key: Option<KeyHash>,
    is_urgent: bool,
}

/// The calls of one priority, as seen from a position in the queue.
struct Neighbours {
    priority: u8,
    before: usize,
    urgent_behind: usize,
}

impl Queue {
    pub(crate) fn new(in_order: usize, more: usize) -> Self {
        Self {
            calls: Overflow::new(in_order, more),
            levels: BTreeMap::new(),
            sticky: BTreeMap::new(),
            arrivals: 0,
            overtaken: Rank::MIN,
            recent: [0; MAX_STREAK],
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.calls.len()
    }

    /// Whether waiting calls may have to overtake others, or have been overtaken.
    pub(crate) fn is_contested(&self) -> bool {
        self.levels.len() > 1 || self.oldest(0).is_some_and(|(rank, ..)| rank < self.overtaken)
    }

    /// The place at which a new call would meet its deadline, if there is one.
    pub(crate) fn place_for(&self, call: &Waiting, forecast: &Forecast) -> Option<Place> {
        if forecast.is_safe(self.len(), call.deadline) {
            return Some(Place::Last);
        }

        let lower: usize = self.levels.range(..call.priority).map(|(_, level)| level.calls.len()).sum();
        if lower == 0 {
            return None;
        }

        let same_key = self.with_key(call.key).filter(|(_, priority)| *priority < call.priority).count();
        let passed = lower - same_key;
        let ahead = self.len() - passed;
        let shares = (ahead + streak(self.recent, call.priority - 1)) / MAX_STREAK;
        forecast.is_safe(ahead + shares.min(passed), call.deadline).then_some(Place::Urgent)
    }

    /// Returns the call's ticket and the evicted call, if any, which may be the new one.
    pub(crate) fn push(&mut self, call: Waiting, place: Place) -> (u64, Option<Attempt>) {
        let displaced = self.make_room(call.priority);

        self.arrivals += 1;
        let rank = if place == Place::First { -self.arrivals } else { self.arrivals };
        let (number, evicted) = if place == Place::First {
            self.overtaken = self.arrivals;
            self.calls.push_first(call.priority, (rank, call))
        } else {
            self.calls.push(call.priority, (rank, call))
        };

        let is_urgent = place == Place::Urgent;
        let level = self.levels.entry(call.priority).or_default();
        level.calls.insert(rank, Ticket { number, key: call.key, is_urgent });
        level.urgent += usize::from(is_urgent);
        if let Some(key) = call.key {
            self.sticky.insert((key, rank), (number, call.priority));
        }

        let evicted = evicted.map(|evicted| self.unlist(evicted));
        (number, evicted.or(displaced).map(|waiting| waiting.call))
    }

    /// If the queue is full, removes the newest call of the lowest priority below this one.
    fn make_room(&mut self, priority: u8) -> Option<Waiting> {
        if self.len() < self.calls.capacity() {
            return None;
        }

        let mut lower = self.levels.range(..priority);
        let (_, level) = lower.find(|(lower, level)| level.calls.len() > 1 || !self.is_owed_share(**lower))?;
        let (_, ticket) = level.calls.last_key_value()?;
        self.remove(ticket.number)
    }

    /// Takes the call that is to start next.
    pub(crate) fn pop(&mut self) -> Option<Waiting> {
        let Some((&floor, _)) = self.levels.iter().rfind(|(_, level)| level.urgent > 0) else {
            return self.calls.pop().map(|next| self.unlist(next));
        };

        let (_, priority, oldest) = self.oldest(0)?;
        if self.is_owed_share(priority) {
            return self.remove(oldest.number);
        }

        let (rank, _, next) = self.oldest(floor)?;
        self.overtaken = self.overtaken.max(rank);
        let number = self.with_key(next.key).next().map_or(next.number, |(first, _)| first);
        self.remove(number)
    }

    /// Records the start of a call, whether or not it has waited.
    pub(crate) fn started(&mut self, priority: u8) {
        self.recent.copy_within(..MAX_STREAK - 1, 1);
        self.recent[0] = priority;
    }

    pub(crate) fn remove(&mut self, ticket: u64) -> Option<Waiting> {
        self.calls.remove(ticket).map(|removed| self.unlist(removed))
    }

    /// Removes the calls that match, oldest first.
    pub(crate) fn extract(&mut self, matches: impl Fn(&Waiting) -> bool) -> Vec<Attempt> {
        let removed = self.calls.extract(|_, (_, call)| matches(call));
        removed.into_iter().map(|removed| self.unlist(removed).call).collect()
    }

    /// Marks the calls that have become urgent, and removes those that would miss their deadlines even so.
    pub(crate) fn take_late(&mut self, forecast: &Forecast) -> Vec<Attempt> {
        let Self { calls, levels, overtaken, recent, .. } = self;
        let at_start =
            |(&priority, level): (_, &Level)| Neighbours { priority, before: 0, urgent_behind: level.urgent };
        let mut neighbours: Vec<_> = levels.iter().map(at_start).collect();

        let late = calls.extract(|before, (rank, call)| {
            let Some(level) = levels.get_mut(&call.priority) else { return false };
            let Some(ticket) = level.calls.get_mut(rank) else { return false };
            let own = neighbours.partition_point(|other| other.priority < call.priority);
            neighbours[own].urgent_behind -= usize::from(ticket.is_urgent);

            // Urgent calls overtake this one only until it gets its share.
            let lower: usize = neighbours[..own].iter().map(|other| other.before).sum();
            let until_share = MAX_STREAK * (lower + neighbours[own].before + 1) - streak(*recent, call.priority);
            let urgent: usize = neighbours[own + 1..].iter().map(|other| other.urgent_behind).sum();
            let ahead = before + urgent.min(until_share);

            if lower > 0 && !ticket.is_urgent && !forecast.is_safe(ahead, call.deadline) {
                ticket.is_urgent = true;
                level.urgent += 1;
            }

            // A call whose turn has come gets its chance, like a new call that finds a free slot.
            let has_turn = ahead == 0 && forecast.has_free_slot && *rank >= *overtaken;
            let is_late = !has_turn && forecast.is_late(ahead - lower, call.deadline);
            neighbours[own].before += usize::from(!is_late);
            is_late
        });
        late.into_iter().map(|late| self.unlist(late).call).collect()
    }

    /// The oldest call of at least this priority, with its rank and priority.
    fn oldest(&self, floor: u8) -> Option<(Rank, u8, Ticket)> {
        let firsts = self.levels.range(floor..).filter_map(|(priority, level)| {
            level.calls.first_key_value().map(|(rank, ticket)| (*rank, *priority, *ticket))
        });
        firsts.min_by_key(|(rank, ..)| *rank)
    }

    /// The tickets and priorities of the calls with this key, oldest first.
    fn with_key(&self, key: Option<KeyHash>) -> impl Iterator<Item = (u64, u8)> {
        key.into_iter().flat_map(|key| self.sticky.range((key, Rank::MIN)..=(key, Rank::MAX))).map(|(_, call)| *call)
    }

    fn is_owed_share(&self, priority: u8) -> bool {
        streak(self.recent, priority) == MAX_STREAK
    }

    /// Removes a call that has left `calls` from the indexes.
    fn unlist(&mut self, (rank, call): (Rank, Waiting)) -> Waiting {
        if let Some(level) = self.levels.get_mut(&call.priority) {
            level.urgent -= usize::from(level.calls.remove(&rank).is_some_and(|ticket| ticket.is_urgent));
            if level.calls.is_empty() {
                self.levels.remove(&call.priority);
            }
        }
        if let Some(key) = call.key {
            self.sticky.remove(&(key, rank));
        }
        call
    }
}

/// How many calls above this priority have just started in a row.
fn streak(recent: [u8; MAX_STREAK], priority: u8) -> usize {
    recent.iter().take_while(|other| **other > priority).count()
}

#[cfg(test)]
mod tests;
