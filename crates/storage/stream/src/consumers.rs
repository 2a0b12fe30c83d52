//! The consumers of one stream, found by name, by topic and by deadline, so that an idle one costs a write nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Index};
use std::sync::Arc;

use sinew_topic::{Pattern, PatternTrie, overlaps};
use smallvec::SmallVec;

use crate::common::Common;
use crate::consumer::{Consumer, Progress};
use crate::overlap::SortedFilters;
use crate::run::Run;
use crate::tables::Tables;

/// A consumer's place in [`Consumers::slots`]. It differs between replicas, so no result may depend on it.
type Id = usize;

#[derive(Debug)]
struct Slot {
    name: Arc<str>,
    consumer: Consumer,
    /// Its entries in `timers` and `pauses`.
    due: Option<u64>,
    paused_until: Option<u64>,
    /// Whether it is in `edited`.
    is_edited: bool,
    /// Whether it is in `unusual`.
    is_unusual: bool,
}

/// A consumer without a backlog moves past the messages that it does not want. That is done only when it is next
/// edited, so read its position with [`Self::progress`].
#[derive(Debug, Default)]
pub(crate) struct Consumers {
    slots: Vec<Option<Box<Slot>>>,
    free: Vec<Id>,
    names: BTreeMap<Arc<str>, Id>,
    /// Made for the first filter, because most streams have none.
    filters: Option<Box<PatternTrie<Id>>>,
    sorted_filters: SortedFilters,
    unfiltered: BTreeSet<Id>,
    /// How many count against the quota of each login.
    logins: BTreeMap<String, u64>,
    /// See [`Self::unusual`].
    unusual: BTreeMap<Arc<str>, Id>,
    /// By the time of the log.
    timers: BTreeSet<(u64, Id)>,
    /// By date.
    pauses: BTreeSet<(u64, Id)>,
    /// Those whose entries in `unusual`, `timers` and `pauses` may be out of date.
    edited: Vec<Id>,
    /// Those that the current batch has edited or removed.
    changed: Vec<Arc<str>>,
    /// The runs that were stored since this replica loaded the stream, and the number after the last of them.
    stored_runs: u64,
    end: u64,
}

impl Consumers {
    pub(crate) fn len(&self) -> usize {
        self.names.len()
    }

    pub(crate) fn contains_key(&self, name: &str) -> bool {
        self.names.contains_key(name)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Consumer> {
        self.names.get(name).map(|id| &self.slot(*id).consumer)
    }

    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut Consumer> {
        let id = *self.names.get(name)?;
        Some(self.edit(id))
    }

    /// The one whose name sorts last.
    pub(crate) fn last_mut(&mut self) -> Option<&mut Consumer> {
        let id = *self.names.values().next_back()?;
        Some(self.edit(id))
    }

    /// Sorted by name.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Consumer> {
        self.range((Bound::Unbounded, Bound::Unbounded))
    }

    pub(crate) fn range<'a>(
        &'a self,
        names: (Bound<&str>, Bound<&str>),
    ) -> impl Iterator<Item = &'a Consumer> + use<'a> {
        self.names.range::<str, _>(names).map(|(_, id)| &self.slot(*id).consumer)
    }

    /// Those that want this topic, in no particular order.
    pub(crate) fn matching<'a>(&'a self, topic: &str) -> impl Iterator<Item = &'a Consumer> + use<'a> {
        self.ids_for(topic).into_iter().map(|id| &self.slot(id).consumer)
    }

    /// Those that push, have given up a message or have a requeued one, sorted by name.
    pub(crate) fn unusual(&self) -> impl Iterator<Item = &Consumer> {
        let slots = self.unusual.values().chain(&self.edited).filter_map(|id| self.slots[*id].as_deref());
        let mut slots: Vec<_> = slots.filter(|slot| is_unusual(&slot.consumer)).collect();
        slots.sort_by(|a, b| a.name.cmp(&b.name));
        slots.dedup_by(|a, b| a.name == b.name);
        slots.into_iter().map(|slot| &slot.consumer)
    }

    /// Whether one with another name wants a topic of this pattern.
    pub(crate) fn another_wants(&self, name: &str, pattern: &Pattern) -> bool {
        let is_another = |id: Id| &*self.slot(id).name != name;
        let wants = |id: Id| self.slot(id).consumer.filter.iter().any(|other| overlaps(other, pattern));
        self.unfiltered.iter().any(|id| is_another(*id))
            || self.sorted_filters.any_near(pattern, &|id| is_another(id as Id) && wants(id as Id))
    }

    pub(crate) fn count_of(&self, login: &str) -> u64 {
        self.logins.get(login).copied().unwrap_or(0)
    }

    /// Counts a consumer against a login's quota, unless it has a login.
    pub(crate) fn assign(&mut self, name: &str, login: String) {
        if let Some(consumer) = self.get_mut(name).filter(|consumer| consumer.login.is_none()) {
            consumer.login = Some(login.clone());
            *self.logins.entry(login).or_default() += 1;
        }
    }

    pub(crate) fn edit_matching(&mut self, topic: &str, mut edit: impl FnMut(&mut Consumer)) {
        for id in self.ids_for(topic) {
            edit(self.edit(id));
        }
    }

    /// In the order of their names.
    pub(crate) fn edit_all(&mut self, mut edit: impl FnMut(&mut Consumer)) {
        let all: Vec<Id> = self.names.values().copied().collect();
        for id in all {
            edit(self.edit(id));
        }
    }

    pub(crate) fn progress(&self, consumer: &Consumer) -> Progress {
        let mut progress = consumer.progress;
        if consumer.seen_runs < self.stored_runs && consumer.has_no_backlog() {
            progress.next = progress.next.max(self.end);
        }
        progress
    }

    pub(crate) fn on_stored(&mut self, run: &Run, common: &mut Common) {
        // The numbers of a copy can start again.
        if run.last < self.end {
            self.edit_all(|_| {});
        }

        self.edit_matching(&run.label.topic, |consumer| {
            consumer.on_stored(run, common);
            consumer.seen_runs += 1;
        });
        self.stored_runs += 1;
        self.end = run.last + 1;
    }

    /// Its filter must not change until it is removed.
    pub(crate) fn insert(&mut self, mut consumer: Consumer) {
        let name: Arc<str> = consumer.config.name.as_str().into();
        self.remove(&name);

        let id = self.free.pop().unwrap_or(self.slots.len());
        if id == self.slots.len() {
            self.slots.push(None);
        }

        if consumer.filter.is_empty() {
            self.unfiltered.insert(id);
        }
        for pattern in &consumer.filter {
            self.filters.get_or_insert_default().insert(pattern, id);
            self.sorted_filters.insert(pattern, id as u64);
        }
        if let Some(login) = &consumer.login {
            *self.logins.entry(login.clone()).or_default() += 1;
        }

        consumer.seen_runs = self.stored_runs;
        self.names.insert(Arc::clone(&name), id);
        self.edited.push(id);
        self.slots[id] =
            Some(Box::new(Slot { name, consumer, due: None, paused_until: None, is_edited: true, is_unusual: false }));
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Consumer> {
        let id = self.names.remove(name)?;
        let mut slot = self.slots[id].take()?;
        slot.consumer.progress = self.progress(&slot.consumer);

        self.unfiltered.remove(&id);
        for pattern in &slot.consumer.filter {
            self.filters.get_or_insert_default().remove(pattern, &id);
            self.sorted_filters.remove(pattern, id as u64);
        }
        if let Some(login) = &slot.consumer.login
            && let Some((login, count @ 2..)) = self.logins.remove_entry(login)
        {
            self.logins.insert(login, count - 1);
        }

        self.unusual.remove(name);
        relist(&mut self.timers, id, &mut slot.due, None);
        relist(&mut self.pauses, id, &mut slot.paused_until, None);

        self.free.push(id);
        self.changed.push(slot.name);
        Some(slot.consumer)
    }

    /// Takes note of the edited consumers' deadlines. The methods below tell how it was at this call.
    pub(crate) fn reschedule(&mut self, tables: &dyn Tables) {
        for id in self.edited.drain(..) {
            let Some(slot) = self.slots[id].as_deref_mut() else { continue };
            relist(&mut self.timers, id, &mut slot.due, slot.consumer.next_due(tables));
            relist(&mut self.pauses, id, &mut slot.paused_until, slot.consumer.paused_until());

            let was_unusual = std::mem::replace(&mut slot.is_unusual, is_unusual(&slot.consumer));
            if slot.is_unusual && !was_unusual {
                self.unusual.insert(Arc::clone(&slot.name), id);
            } else if was_unusual && !slot.is_unusual {
                self.unusual.remove(&slot.name);
            }

            slot.is_edited = false;
            self.changed.push(Arc::clone(&slot.name));
        }
    }

    pub(crate) fn next_due(&self) -> Option<u64> {
        self.timers.first().map(|(due, _)| *due)
    }

    /// The date at which the first of the paused consumers goes on.
    pub(crate) fn first_pause_end(&self) -> Option<u64> {
        self.pauses.first().map(|(until, _)| *until)
    }

    /// How many have something to do, other than to end a pause.
    pub(crate) fn busy(&self, now: u64) -> usize {
        self.timers.range(..=(now, Id::MAX)).count()
    }

    /// The names of those that have something to do.
    pub(crate) fn due(&self, now: u64, date: u64) -> BTreeSet<Arc<str>> {
        let due = self.timers.range(..=(now, Id::MAX)).chain(self.pauses.range(..=(date, Id::MAX)));
        due.map(|(_, id)| Arc::clone(&self.slot(*id).name)).collect()
    }

    /// The sorted names of those that were edited or removed since the last call.
    pub(crate) fn take_changed(&mut self) -> Vec<Arc<str>> {
        let mut names = std::mem::take(&mut self.changed);
        names.sort_unstable();
        names.dedup();
        names
    }

    fn ids_for(&self, topic: &str) -> SmallVec<[Id; 8]> {
        let mut ids = SmallVec::<[Id; 8]>::new();
        if let Some(filters) = &self.filters {
            filters.for_each_match(topic, |id| ids.push(id));
            // The patterns of one filter may overlap.
            ids.sort_unstable();
            ids.dedup();
        }
        ids.extend(self.unfiltered.iter().copied());
        ids
    }

    fn slot(&self, id: Id) -> &Slot {
        self.slots[id].as_deref().expect("a removed consumer is listed nowhere")
    }

    fn edit(&mut self, id: Id) -> &mut Consumer {
        let progress = self.progress(&self.slot(id).consumer);
        let slot = self.slots[id].as_deref_mut().expect("was looked up above");
        slot.consumer.progress = progress;
        slot.consumer.seen_runs = self.stored_runs;

        if !std::mem::replace(&mut slot.is_edited, true) {
            self.edited.push(id);
        }
        &mut slot.consumer
    }
}

impl Index<&String> for Consumers {
    type Output = Consumer;

    fn index(&self, name: &String) -> &Consumer {
        self.get(name).expect("the caller has looked the consumer up")
    }
}

fn is_unusual(consumer: &Consumer) -> bool {
    consumer.pushes() || consumer.progress.dead > 0 || consumer.requeued.is_some()
}

fn relist(list: &mut BTreeSet<(u64, Id)>, id: Id, listed: &mut Option<u64>, new: Option<u64>) {
    if *listed == new {
        return;
    }

    if let Some(old) = std::mem::replace(listed, new) {
        list.remove(&(old, id));
    }
    list.extend(new.map(|new| (new, id)));
}
