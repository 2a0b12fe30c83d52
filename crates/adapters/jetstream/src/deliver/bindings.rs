//! Matches the subscriptions on this node with the consumers that push to their topics.
//!
//! A client that reconnects only subscribes again, so this is how its consumer finds it.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use sinew_topic::Topic;
use sinew_wire::stream::{CatalogRow, Push};
use tokio_util::sync::DropGuard;

use super::consumers::Consumers;
use super::lead::Candidates;
use super::push::Route;
use crate::catalog::Change;
use crate::format::subject::ConsumerName;
use crate::port::{Address, Port};

/// A consumer that pushes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Target {
    topic: String,
    group: Option<String>,
    name: ConsumerName,
    /// Distinguishes it from earlier consumers of the same name.
    id: u64,
}

#[derive(Debug)]
struct Listener {
    port: Arc<Port>,
    subscription: u32,
    group: Option<Box<str>>,
}

/// What there is on one topic.
#[derive(Debug, Default)]
struct Slot {
    /// In the order in which they have subscribed.
    listeners: BTreeMap<u64, Box<Listener>>,
    targets: HashMap<Target, Served>,
}

#[derive(Debug)]
struct Served {
    /// By listener.
    tasks: HashMap<u64, DropGuard>,
    /// `None` for a queue group, all of whose members take messages.
    candidates: Option<Arc<Candidates>>,
}

#[derive(Debug, Default)]
struct Table {
    slots: HashMap<String, Slot>,
    /// The targets in the log, by the name of their stream.
    stored: HashMap<String, HashSet<Target>>,
    last_listener: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct Bindings {
    table: Arc<Mutex<Table>>,
    consumers: Arc<Consumers>,
}

/// A subscription in the table, until this is dropped.
#[derive(Debug)]
pub(crate) struct Binding {
    bindings: Bindings,
    topic: Box<str>,
    listener: u64,
}

impl Bindings {
    pub(crate) fn new(consumers: Arc<Consumers>) -> Self {
        Self { table: Arc::default(), consumers }
    }

    pub(crate) fn listen(&self, topic: &str, group: Option<&str>, port: &Arc<Port>, subscription: u32) -> Binding {
        let table = &mut *self.table.lock();
        table.last_listener += 1;
        let (listener, new) =
            (table.last_listener, Listener { port: Arc::clone(port), subscription, group: group.map(Into::into) });
        self.change(table, topic, |slot| drop(slot.listeners.insert(listener, Box::new(new))));
        Binding { bindings: self.clone(), topic: topic.into(), listener }
    }

    /// Replaces the consumers that a stream has in the log.
    pub(crate) fn set_stored(&self, stream: &Change<'_>) {
        let targets = stream.rows.iter().filter_map(|row| {
            let CatalogRow::Push { consumer, id, to: Push { topic, group }, .. } = row else { return None };
            let name = ConsumerName::new(&stream.new?.alias, consumer);
            Some(Target { topic: topic.clone(), group: group.clone(), name, id: *id })
        });
        let (new, table): (HashSet<_>, _) = (targets.collect(), &mut *self.table.lock());
        let old = table.stored.remove(stream.name).unwrap_or_default();
        old.difference(&new).for_each(|gone| self.change(table, &gone.topic, |slot| drop(slot.targets.remove(gone))));
        new.difference(&old).for_each(|added| self.add(table, added, Some(added.id)));
        if !new.is_empty() {
            table.stored.insert(stream.name.to_owned(), new);
        }
    }

    /// Adds a reader, until `removed` ends.
    pub(crate) fn add_reader(
        &self,
        name: ConsumerName,
        Push { topic, group }: Push,
        removed: impl Future<Output = ()> + Send + 'static,
    ) {
        let (this, target) = (self.clone(), Target { topic, group, name, id: rand::random() });
        self.add(&mut self.table.lock(), &target, None);
        tokio::spawn(async move {
            removed.await;
            this.change(&mut this.table.lock(), &target.topic, |slot| drop(slot.targets.remove(&target)));
        });
    }

    fn add(&self, table: &mut Table, target: &Target, id_in_log: Option<u64>) {
        let candidates = target.group.is_none().then(|| Arc::new(Candidates::new(id_in_log)));
        let served = Served { tasks: HashMap::new(), candidates };
        self.change(table, &target.topic, |slot| drop(slot.targets.insert(target.clone(), served)));
    }

    /// Edits a slot, and starts and stops its tasks to match.
    fn change(&self, table: &mut Table, topic: &str, edit: impl FnOnce(&mut Slot)) {
        let slot = table.slots.entry(topic.to_owned()).or_default();
        edit(slot);
        for (target, Served { tasks, candidates }) in &mut slot.targets {
            tasks.retain(|listener, _| slot.listeners.contains_key(listener));
            for (id, listener) in slot.listeners.iter().filter(|(_, it)| it.group.as_deref() == target.group.as_deref())
            {
                tasks.entry(*id).or_insert_with(|| self.start(target, listener, candidates.clone()));
            }
        }
        if slot.listeners.is_empty() && slot.targets.is_empty() {
            table.slots.remove(topic);
        }
    }

    fn start(&self, target: &Target, listener: &Listener, candidates: Option<Arc<Candidates>>) -> DropGuard {
        let to = Address {
            subject: sinew_nats::subject_of(&target.topic).into(),
            subscriptions: [listener.subscription].into(),
        };
        let route = Route {
            port: Arc::clone(&listener.port),
            consumers: Arc::clone(&self.consumers),
            name: target.name.clone(),
            topic: Topic::parse(&target.topic).expect("the listener has subscribed to it"),
            to,
            candidates,
        };

        let stop = listener.port.closed.child_token();
        tokio::spawn(route.serve(stop.clone()));
        stop.drop_guard()
    }
}

impl Drop for Binding {
    fn drop(&mut self) {
        let Self { bindings, topic, listener } = self;
        bindings.change(&mut bindings.table.lock(), topic, |slot| drop(slot.listeners.remove(listener)));
    }
}
