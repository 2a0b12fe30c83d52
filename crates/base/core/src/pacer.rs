use std::collections::BTreeMap;
use std::hash::Hash;
use std::time::Instant;

use hashbrown::HashMap;

use crate::batch::Batch;
use crate::interval::Interval;

/// Thins a stream of messages to one per key and interval.
///
/// The first message of a key passes at once. Later ones replace each other until the interval is over, and then the
/// newest is released. Intervals follow each other without a gap, so the rate is exact and the last value is never
/// lost. A key is forgotten after one interval without messages.
///
/// Changing the interval takes constant time, and the other operations logarithmic time. The caller enforces a bound
/// with [`Pacer::evict`].
#[derive(Debug)]
pub struct Pacer<K, B> {
    every: Interval,
    slots: HashMap<K, Slot<B>>,
    /// All keys have the same interval, so the order of their starts is the order of their deadlines.
    schedule: BTreeMap<Start, K>,
    serial: u64,
    held_bytes: usize,
}

/// When a key's current interval began, and a tie-breaker. `None` if no message of the key has passed yet.
type Start = (Option<Instant>, u64);

#[derive(Debug)]
struct Slot<B> {
    start: Start,
    held: Option<B>,
    arrived: Instant,
    /// The interval for which the slot was last [aligned](Slot::aligned_start).
    aligned: Interval,
}

/// The result of [`Pacer::offer`].
#[derive(Debug, PartialEq, Eq)]
pub enum Paced<B> {
    /// Send the message now.
    Pass(B),
    /// The message waits for the end of the interval.
    Held,
    /// The message waits, and an older one was discarded.
    Replaced,
}

impl<K: Clone + Eq + Hash, B: Batch> Pacer<K, B> {
    /// An empty pacer. Allocates nothing.
    pub fn new(every: Interval) -> Self {
        Self { every, slots: HashMap::new(), schedule: BTreeMap::new(), serial: 0, held_bytes: 0 }
    }

    /// The interval.
    pub const fn every(&self) -> Interval {
        self.every
    }

    /// Changes the interval, also for the messages that are waiting.
    pub const fn set_every(&mut self, every: Interval) {
        self.every = every;
    }

    /// Passes or holds one message.
    pub fn offer(&mut self, key: K, message: B, now: Instant) -> Paced<B> {
        let Some(slot) = self.slots.get_mut(&key) else { return self.insert(key, message, now) };
        if let Some(start) = slot.aligned_start(self.every, now) {
            self.schedule.remove(&slot.start);
            (slot.start.0, slot.aligned) = (Some(start), self.every);
            self.schedule.insert(slot.start, key);
        }
        if now.saturating_duration_since(slot.arrived) < self.every.duration() / 2 {
            // Nothing upstream paces the source now. If that starts again, it will have another phase.
            slot.aligned = Interval::ZERO;
        }
        slot.arrived = now;
        self.held_bytes += message.bytes();
        let Some(older) = slot.held.replace(message) else { return Paced::Held };
        self.held_bytes -= older.bytes();
        Paced::Replaced
    }

    fn insert(&mut self, key: K, message: B, now: Instant) -> Paced<B> {
        let (began, held, paced) = match self.every {
            Interval::PAUSED => (None, Some(message), Paced::Held),
            _ => (Some(now), None, Paced::Pass(message)),
        };
        self.serial += 1;
        let start = (began, self.serial);
        self.held_bytes += held.as_ref().map_or(0, Batch::bytes);
        self.schedule.insert(start, key.clone());
        self.slots.insert(key, Slot { start, held, arrived: now, aligned: Interval::ZERO });
        paced
    }

    /// When to call [`Pacer::pop_due`]. `None` if it is empty or paused.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        let ((began, _), _) = self.schedule.first_key_value().filter(|_| self.every != Interval::PAUSED)?;
        began.map_or(Some(now), |began| began.checked_add(self.every.duration()))
    }

    /// Takes the next message whose interval is over.
    pub fn pop_due(&mut self, now: Instant) -> Option<B> {
        loop {
            let due = self.deadline(now).filter(|due| *due <= now)?;
            let (_, key) = self.schedule.pop_first()?;
            let slot = self.slots.get_mut(&key)?;
            let Some(message) = slot.held.take() else {
                self.forget(&key);
                continue;
            };
            // A timer that is a little late must not lower the rate, and one that is very late must not cause a burst.
            slot.start.0 = Some(if now - due <= self.every.duration() / 2 { due } else { now });
            self.schedule.insert(slot.start, key);
            self.held_bytes -= message.bytes();
            return Some(message);
        }
    }

    /// Takes the waiting message of a key. Its interval keeps running.
    pub fn take(&mut self, key: &K) -> Option<B> {
        self.slots.get_mut(key)?.held.take().inspect(|message| self.held_bytes -= message.bytes())
    }

    /// Forgets the key that is due next. Returns its waiting message, if it has one.
    pub fn evict(&mut self) -> Option<B> {
        let (_, key) = self.schedule.pop_first()?;
        let message = self.take(&key);
        self.forget(&key);
        message
    }

    fn forget(&mut self, key: &K) {
        self.slots.remove(key);
        if self.slots.len() < self.slots.capacity() / 8 {
            self.slots.shrink_to(self.slots.len() * 2);
        }
    }

    /// The number of keys.
    pub fn keys(&self) -> usize {
        self.slots.len()
    }

    /// The total of [`Batch::bytes`] that is waiting.
    pub const fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// An estimate of the bytes allocated for its own tables.
    pub fn memory(&self) -> usize {
        self.slots.allocation_size() + self.slots.capacity() * size_of::<(Start, K)>()
    }
}

impl<B> Slot<B> {
    /// Detects a source that already sends at the wanted rate, but out of phase, as another pacer upstream does. Each
    /// of its messages would wait for much of an interval. So one interval is stretched, to end just after the next
    /// message is expected. This costs one message, so it happens again only after the interval or the rate changes.
    fn aligned_start(&self, every: Interval, now: Instant) -> Option<Instant> {
        if self.aligned == every || self.held.is_some() || every == Interval::PAUSED {
            return None;
        }
        let (length, slack) = (every.duration(), every.duration() / 16);
        let is_steady = now.saturating_duration_since(self.arrived).abs_diff(length) <= slack;
        let wait = length.saturating_sub(now.saturating_duration_since(self.start.0?));
        (is_steady && wait > slack * 2).then(|| now + slack)
    }
}
