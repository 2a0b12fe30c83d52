//! The table of open calls and their timers.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

use crate::calls::alarm::Alarm;
use crate::calls::call::{Call, Step};
use crate::calls::id::{Attempt, CallId, MAX_STRIPES, SLOT_BITS};

/// The result of [`Table::step`].
pub(crate) enum Stepped<R> {
    /// The call does not exist, or the event did not apply.
    Nothing,
    Kept(R),
    Taken(Box<Call>),
}

/// The open calls, split into stripes with a lock each. A task holds at most one stripe's lock.
#[derive(Debug)]
pub(crate) struct Table {
    stripes: Box<[Mutex<Stripe>]>,
    next: AtomicUsize,
    open: AtomicUsize,
    max: usize,
    pub(crate) alarm: Alarm,
}

#[derive(Debug, Default)]
struct Stripe {
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// The timer of each occupied slot, earliest first.
    timers: BTreeSet<(Instant, u32)>,
}

#[derive(Debug)]
struct Slot {
    generation: u32,
    entry: Option<Box<Call>>,
}

impl Table {
    /// Creates a table for at most `max` calls.
    pub(crate) fn new(stripes: usize, max: usize, now: Instant) -> Self {
        let stripes = stripes.clamp(1, MAX_STRIPES);
        Self {
            stripes: (0..stripes).map(|_| Mutex::default()).collect(),
            next: AtomicUsize::new(0),
            open: AtomicUsize::new(0),
            max: max.min(stripes << SLOT_BITS),
            alarm: Alarm::new(now),
        }
    }

    /// The number of calls in the table.
    pub(crate) fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    pub(crate) const fn max(&self) -> usize {
        self.max
    }

    /// Adds a call. Returns `None` if the table is full.
    pub(crate) fn insert(&self, mut entry: Box<Call>) -> Option<CallId> {
        if self.open.fetch_add(1, Ordering::Relaxed) >= self.max {
            self.open.fetch_sub(1, Ordering::Relaxed);
            return None;
        }
        let at = entry.timer();
        let number = self.next.fetch_add(1, Ordering::Relaxed) % self.stripes.len();
        let mut stripe = self.stripes[number].lock();
        let Stripe { slots, free, timers } = &mut *stripe;
        let slot = free.pop().unwrap_or_else(|| {
            slots.push(Slot { generation: 0, entry: None });
            (slots.len() - 1) as u32
        });
        let vacant = &mut slots[slot as usize];
        let id = CallId::new(vacant.generation, slot, number);
        entry.on_inserted(id);
        vacant.entry = Some(entry);
        timers.insert((at, slot));
        drop(stripe);
        self.alarm.set(at);
        Some(id)
    }

    /// Adds a child call unless the table is half full. One call may have thousands of children, which must not crowd
    /// out other callers.
    pub(crate) fn insert_child(&self, entry: Box<Call>) -> Option<CallId> {
        if self.open() < self.max / 2 { self.insert(entry) } else { None }
    }

    /// Applies an event to a call under its stripe's lock, and removes the call if the event ends it.
    pub(crate) fn step<R>(&self, id: CallId, update: impl FnOnce(&mut Call) -> Step<R>) -> Stepped<R> {
        let Some(stripe) = self.stripes.get(id.stripe()) else { return Stepped::Nothing };
        let mut stripe = stripe.lock();
        let Stripe { slots, free, timers } = &mut *stripe;
        let (number, slot) = (id.slot(), slots.get_mut(id.slot() as usize));
        let Some(slot) = slot.filter(|slot| CallId::new(slot.generation, number, id.stripe()) == id) else {
            return Stepped::Nothing;
        };
        let Some(entry) = &mut slot.entry else { return Stepped::Nothing };
        let timer = entry.timer();
        match update(entry) {
            Step::Ignore => Stepped::Nothing,
            Step::Keep(result) => {
                let at = entry.timer();
                if at != timer {
                    timers.remove(&(timer, number));
                    timers.insert((at, number));
                    drop(stripe);
                    self.alarm.set(at);
                }
                Stepped::Kept(result)
            }
            Step::End => {
                timers.remove(&(timer, number));
                slot.generation = slot.generation.wrapping_add(1);
                free.push(number);
                let taken = slot.entry.take();
                drop(stripe);
                self.open.fetch_sub(1, Ordering::Relaxed);
                taken.map_or(Stepped::Nothing, Stepped::Taken)
            }
        }
    }

    /// Applies an event that cannot end the call. `None` if the call has ended, or if the event returns that.
    pub(crate) fn update<R>(&self, id: CallId, event: impl FnOnce(&mut Call) -> Option<R>) -> Option<R> {
        match self.step(id, |call| Step::Keep(event(call))) {
            Stepped::Kept(effect) => effect,
            Stepped::Nothing | Stepped::Taken(_) => None,
        }
    }

    /// Like [`Self::update`], if `attempt` is still the call's current attempt.
    pub(crate) fn with<R>(&self, attempt: Attempt, event: impl FnOnce(&mut Call) -> R) -> Option<R> {
        self.update(attempt.call, |call| (call.attempt().id == attempt).then(|| event(call)))
    }

    /// Removes a call if it satisfies the predicate.
    pub(crate) fn take_if(&self, id: CallId, matches: impl FnOnce(&Call) -> bool) -> Option<Box<Call>> {
        match self.step::<()>(id, |entry| if matches(entry) { Step::End } else { Step::Ignore }) {
            Stepped::Taken(entry) => Some(entry),
            Stepped::Nothing | Stepped::Kept(()) => None,
        }
    }

    /// Appends up to `max` calls of one stripe whose timers have fired, earliest first.
    pub(crate) fn due(&self, stripe: usize, now: Instant, max: usize, due: &mut Vec<CallId>) {
        let Some(locked) = self.stripes.get(stripe) else { return };
        let locked = locked.lock();
        let timers = locked.timers.iter().take_while(|(at, _)| *at <= now).take(max);
        due.extend(timers.filter_map(|(_, slot)| {
            let generation = locked.slots.get(*slot as usize)?.generation;
            Some(CallId::new(generation, *slot, stripe))
        }));
    }

    /// The earliest timer of any call.
    pub(crate) fn earliest(&self) -> Option<Instant> {
        self.stripes.iter().filter_map(|stripe| stripe.lock().timers.first().map(|(at, _)| *at)).min()
    }

    pub(crate) fn stripes(&self) -> usize {
        self.stripes.len()
    }

    /// The current attempts of all calls that satisfy the predicate. Scans the whole table.
    pub(crate) fn find(&self, matches: impl Fn(&Call) -> bool) -> Vec<Attempt> {
        let mut found = Vec::new();
        for stripe in &self.stripes {
            let stripe = stripe.lock();
            let calls = stripe.slots.iter().filter_map(|slot| slot.entry.as_deref());
            found.extend(calls.filter(|call| matches(call)).map(|call| call.attempt().id));
        }
        found
    }
}
