use std::collections::BTreeSet;
use std::time::Instant;

use hashbrown::HashMap;
use sinew_wire::ProviderHealth;

use crate::choice::breaker::{Permit, State};
use crate::choice::stats::{InstanceStats, List, Position};
use crate::choice::{Candidate, InstanceId, Pick};

const LISTS: usize = 5;

/// The instances, indexed by availability so that a choice needs no search.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    slots: Vec<Option<InstanceStats>>,
    free: Vec<u32>,
    by_id: HashMap<InstanceId, u32>,
    lists: [Vec<u32>; LISTS],
    waiting: BTreeSet<(Instant, u32)>,
    serial: u64,
}

impl Pool {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn get(&self, slot: u32) -> Option<&InstanceStats> {
        self.slots.get(slot as usize)?.as_ref()
    }

    fn get_mut(&mut self, slot: u32) -> Option<&mut InstanceStats> {
        self.slots.get_mut(slot as usize)?.as_mut()
    }

    pub(crate) fn slot(&self, id: &InstanceId) -> Option<u32> {
        self.by_id.get(id).copied()
    }

    pub(crate) fn list(&self, list: List) -> &[u32] {
        self.lists.get(list as usize).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn instances(&self) -> impl Iterator<Item = (u32, &InstanceStats)> {
        self.slots.iter().enumerate().filter_map(|(slot, instance)| Some((slot as u32, instance.as_ref()?)))
    }

    pub(crate) fn first_waiting(&self) -> Option<Instant> {
        self.waiting.first().map(|(until, _)| *until)
    }

    /// Adds an instance and returns its slot. `since` begins its slow start.
    pub(crate) fn insert(&mut self, candidate: Candidate, since: Option<Instant>, now: Instant) -> u32 {
        self.serial = self.serial.wrapping_add(1);
        let instance = InstanceStats::new(candidate, self.serial, since, now);
        let slot = self.free.pop().unwrap_or(self.slots.len() as u32);
        match self.slots.get_mut(slot as usize) {
            Some(empty) => *empty = Some(instance),
            None => self.slots.push(Some(instance)),
        }
        self.by_id.insert(candidate.id, slot);
        self.index(slot);
        slot
    }

    pub(crate) fn remove(&mut self, slot: u32) {
        self.unindex(slot);
        if let Some(instance) = self.slots.get_mut(slot as usize).and_then(Option::take) {
            self.by_id.remove(&instance.candidate.id);
            self.free.push(slot);
        }
    }

    /// Changes an instance and updates the index.
    pub(crate) fn change<T>(&mut self, slot: u32, change: impl FnOnce(&mut InstanceStats) -> T) -> Option<T> {
        let done = change(self.get_mut(slot)?);
        self.index(slot);
        Some(done)
    }

    /// Like [`Pool::change`], unless the picked instance has been removed.
    pub(crate) fn change_picked<T>(&mut self, pick: &Pick, change: impl FnOnce(&mut InstanceStats) -> T) -> Option<T> {
        let serial = self.get(pick.slot)?.serial;
        (serial == pick.serial).then(|| self.change(pick.slot, change))?
    }

    /// Half-opens the breakers whose wait is over.
    pub(crate) fn wake(&mut self, now: Instant) {
        while let Some((until, slot)) = self.waiting.first().copied()
            && until <= now
        {
            self.change(slot, |instance| instance.breaker.half_open());
        }
    }

    /// Half-opens the breakers of matching instances early.
    pub(crate) fn wake_those(&mut self, are_back: impl Fn(&InstanceId) -> bool) {
        let slots = self.waiting.iter().map(|(_, slot)| *slot);
        let is_back = |slot: &u32| self.get(*slot).is_some_and(|instance| are_back(&instance.candidate.id));
        let back: Vec<u32> = slots.filter(is_back).collect();
        for slot in back {
            self.change(slot, |instance| instance.breaker.half_open());
        }
    }

    /// Indexes an instance according to its health and its breaker.
    fn index(&mut self, slot: u32) {
        let Some(instance) = self.get(slot) else { return };
        let mut wanted = wanted(instance);
        let is_indexed = match (wanted, instance.position) {
            (Position::Listed(list, _), Position::Listed(current, _)) => list == current,
            (wanted, current) => wanted == current,
        };
        if is_indexed {
            return;
        }
        self.unindex(slot);
        match &mut wanted {
            Position::Listed(list, at) => {
                let Some(slots) = self.lists.get_mut(*list as usize) else { return };
                *at = slots.len();
                slots.push(slot);
            }
            Position::Waiting(until) => _ = self.waiting.insert((*until, slot)),
            Position::Nowhere => {}
        }
        if let Some(instance) = self.get_mut(slot) {
            instance.position = wanted;
        }
    }

    fn unindex(&mut self, slot: u32) {
        let Some(instance) = self.get_mut(slot) else { return };
        match std::mem::replace(&mut instance.position, Position::Nowhere) {
            Position::Nowhere => {}
            Position::Waiting(until) => {
                self.waiting.remove(&(until, slot));
            }
            Position::Listed(list, at) => {
                let Some(slots) = self.lists.get_mut(list as usize) else { return };
                slots.swap_remove(at);
                // `swap_remove` moved the last instance to this index.
                if let Some(moved) = slots.get(at).copied()
                    && let Some(instance) = self.get_mut(moved)
                {
                    instance.position = Position::Listed(list, at);
                }
            }
        }
    }
}

/// Where an instance belongs. The index within a list is left at 0.
const fn wanted(instance: &InstanceStats) -> Position {
    let list = match (instance.breaker.state, instance.health, instance.candidate.local) {
        (_, ProviderHealth::Down, _) | (State::HalfOpen { probing: true, .. }, ..) => return Position::Nowhere,
        (State::Open { until }, ..) => return Position::Waiting(until),
        _ if instance.candidate.weight == 0 => return Position::Nowhere,
        (State::HalfOpen { .. }, ..) => List::Due,
        (State::Closed, ProviderHealth::Degraded, true) => List::LocalDegraded,
        (State::Closed, ProviderHealth::Degraded, false) => List::RemoteDegraded,
        (State::Closed, _, true) => List::Local,
        (State::Closed, _, false) => List::Remote,
    };
    Position::Listed(list, 0)
}

/// What may be sent to an instance now.
pub(crate) fn permit(instance: &InstanceStats, now: Instant) -> Option<Permit> {
    if instance.health == ProviderHealth::Down { None } else { instance.breaker.permit(now) }
}
