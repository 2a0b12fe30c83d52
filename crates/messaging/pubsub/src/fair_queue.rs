//! The queue for a node whose link has fallen behind. Each publisher has a *lane*, in which its runs keep their order.
//!
//! Runs leave in the order of their arrival, but a lane that has sent [`TURN_BYTES`] goes to the back. So publishers with
//! little to send keep their order among each other, and wait for one turn of each busy one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hashbrown::HashMap;
use sinew_core::{Batch, Budget, Limits};
use sinew_wire::Headers;

use crate::node_queue::Forwarded;
use crate::run::Slice;

pub(crate) const TURN_BYTES: usize = 64 << 10;

/// A message weighs this much more than its bytes, because the queue limits both.
const MESSAGE_WEIGHT: usize = 64;

/// The instance of a publisher. Two that have the same share a lane, which does no harm.
type LaneId = u64;

/// The value of the header `key`. Policy `latest` keeps one message for each, per topic.
type Key = Box<[u8]>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Droppable,
    Waiting,
}

/// Where a run is: its lane, its kind, and a ticket that rises with each arrival.
type Place = (LaneId, Kind, u64);

#[derive(Debug, Default)]
pub(crate) struct FairQueue {
    runs: BTreeMap<Place, Queued>,
    /// Only the lanes that have runs.
    lanes: HashMap<LaneId, Lane>,
    /// The lanes by [`Lane::turn`].
    turns: BTreeSet<(u64, LaneId)>,
    /// The lanes that have droppable runs, by their weight.
    weights: BTreeSet<(usize, LaneId)>,
    /// Indexed by [`Kind`].
    sizes: [Size; 2],
    last_ticket: u64,
}

#[derive(Debug)]
struct Queued {
    item: Forwarded,
    /// Set for a single message that a newer one may replace.
    key: Option<Key>,
}

#[derive(Debug, Default)]
struct Lane {
    /// The ticket at which it is served next.
    turn: u64,
    /// Bytes sent since it last went to the back.
    sent: usize,
    sizes: [Size; 2],
    /// The tickets of the replaceable messages, by topic.
    latest: HashMap<Box<str>, HashMap<Key, u64>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Size {
    messages: usize,
    bytes: usize,
}

impl Size {
    fn of(item: &Forwarded) -> Self {
        Self { messages: item.messages(), bytes: item.bytes() }
    }

    const fn weight(self) -> usize {
        self.bytes + self.messages * MESSAGE_WEIGHT
    }
}

impl FairQueue {
    /// Queues a run, whatever the limits.
    pub(crate) fn push(&mut self, item: Forwarded, kind: Kind) {
        if let Some(lane) = self.lanes.get_mut(&lane_of(&item)).filter(|lane| !lane.latest.is_empty()) {
            // A later message that replaced an earlier one would overtake this run.
            item.slice.run().names().for_each(|topic| _ = lane.latest.remove(topic));
        }
        self.append(Queued { item, key: None }, kind);
    }

    /// Queues droppable messages, each in the place of its publisher's previous one with the same topic and key.
    pub(crate) fn push_latest(&mut self, item: Forwarded, budget: &Arc<Budget>, mut replaced: impl FnMut(Forwarded)) {
        let Forwarded { slice, to, .. } = item;
        let wrap = |slice: Slice| Forwarded::new(slice, Arc::clone(&to));

        for mut part in slice.unmixed(budget) {
            let earlier = part.messages() - 1;
            if earlier > 0 && !part.run().any_headers {
                replaced(wrap(part.split_front(earlier)));
            }

            for (single, entry) in part.singles() {
                let key = Headers::decode(entry.headers).ok().and_then(|headers| headers.get("key"));
                if let Some(old) = self.replace(wrap(single.unpinned(budget)), key.unwrap_or_default()) {
                    replaced(old);
                }
            }
        }
    }

    fn replace(&mut self, item: Forwarded, key: &[u8]) -> Option<Forwarded> {
        let id = lane_of(&item);
        let topic = item.slice.first_topic();
        let ticket = self.lanes.get(&id).and_then(|lane| lane.latest.get(topic)?.get(key).copied());

        if let Some(queued) = ticket.and_then(|ticket| self.runs.get_mut(&(id, Kind::Droppable, ticket))) {
            let added = Size::of(&item);
            let old = std::mem::replace(&mut queued.item, item);
            self.resize(id, Kind::Droppable, added, Size::of(&old));
            return Some(old);
        }

        let topic = Box::from(topic);
        self.append(Queued { item, key: Some(key.into()) }, Kind::Droppable);
        self.lanes.get_mut(&id)?.latest.entry(topic).or_default().insert(key.into(), self.last_ticket);
        None
    }

    /// Queues as much of a waiting run as fits, and fails with the rest.
    pub(crate) fn push_waiting(&mut self, mut item: Forwarded, limits: Limits) -> Result<(), Forwarded> {
        let fitting = self.fitting(&item, limits);
        if fitting == item.messages() {
            self.push(item, Kind::Waiting);
            return Ok(());
        }

        if fitting > 0 {
            self.push(item.split_front(fitting), Kind::Waiting);
        }
        Err(item)
    }

    /// How many messages of a waiting run fit. The last eighth of the queue is for publishers that have little in it.
    pub(crate) fn fitting(&self, item: &Forwarded, limits: Limits) -> usize {
        let own = self.lanes.get(&lane_of(item)).map_or(0, |lane| lane.sizes[Kind::Waiting as usize].weight());
        let allowed = |limit: usize| if own < TURN_BYTES { limit } else { limit - limit / 8 };

        let used = self.sizes[Kind::Waiting as usize];
        let bytes = allowed(limits.bytes).saturating_sub(used.bytes);
        leading(item, bytes).min(allowed(limits.messages).saturating_sub(used.messages))
    }

    pub(crate) const fn has_room(&self, limits: Limits) -> bool {
        let used = self.sizes[Kind::Waiting as usize];
        used.messages < limits.messages && used.bytes < limits.bytes
    }

    /// If the droppable runs exceed the limits, takes the oldest messages of the publisher that has the most.
    pub(crate) fn evict(&mut self, limits: Limits) -> Option<Forwarded> {
        let used = self.sizes[Kind::Droppable as usize];
        let messages = used.messages.saturating_sub(limits.messages);
        let bytes = used.bytes.saturating_sub(limits.bytes);
        if messages == 0 && bytes == 0 {
            return None;
        }

        let place = self.oldest(self.weights.last()?.1, Kind::Droppable)?;
        self.take(place, |item| leading(item, bytes).max(messages))
    }

    /// Takes up to `bytes` of the next run, but at least one message.
    pub(crate) fn pop(&mut self, bytes: usize) -> Option<Forwarded> {
        let (_, id) = self.turns.pop_first()?;
        let item = self.take(self.front(id)?, |item| leading(item, bytes))?;

        if let Some((_, _, ticket)) = self.front(id)
            && let Some(lane) = self.lanes.get_mut(&id)
        {
            lane.sent += item.bytes();
            lane.turn = lane.turn.max(ticket);
            if lane.sent >= TURN_BYTES {
                self.last_ticket += 1;
                lane.turn = self.last_ticket;
                lane.sent = 0;
            }
            self.turns.insert((lane.turn, id));
        }
        Some(item)
    }

    pub(crate) const fn messages(&self) -> usize {
        self.sizes[0].messages + self.sizes[1].messages
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.sizes[0].bytes + self.sizes[1].bytes
    }

    /// An estimate of the bytes in its own tables, which may be half empty.
    pub(crate) fn memory(&self) -> usize {
        2 * (self.runs.len() * size_of::<(Place, Queued)>() + self.lanes.len() * size_of::<Lane>())
    }

    fn append(&mut self, queued: Queued, kind: Kind) {
        let id = lane_of(&queued.item);
        self.last_ticket += 1;
        self.lanes.entry(id).or_insert_with(|| {
            self.turns.insert((self.last_ticket, id));
            Lane { turn: self.last_ticket, ..Lane::default() }
        });

        self.resize(id, kind, Size::of(&queued.item), Size::default());
        self.runs.insert((id, kind, self.last_ticket), queued);
    }

    fn oldest(&self, id: LaneId, kind: Kind) -> Option<Place> {
        self.runs.range((id, kind, 0)..=(id, kind, u64::MAX)).next().map(|(place, _)| *place)
    }

    fn front(&self, id: LaneId) -> Option<Place> {
        let fronts = [Kind::Droppable, Kind::Waiting].into_iter().filter_map(|kind| self.oldest(id, kind));
        fronts.min_by_key(|(_, _, ticket)| *ticket)
    }

    /// Takes `count` leading messages of a run, but at least one.
    fn take(&mut self, place: Place, count: impl FnOnce(&Forwarded) -> usize) -> Option<Forwarded> {
        let (id, kind, ticket) = place;
        let run = &mut self.runs.get_mut(&place)?.item;
        let count = count(run).max(1);
        let Queued { item, key } = match count < run.messages() {
            true => Queued { item: run.split_front(count), key: None },
            false => self.runs.remove(&place)?,
        };

        if let Some(key) = key
            && let Some(lane) = self.lanes.get_mut(&id)
            && let Some(keys) = lane.latest.get_mut(item.slice.first_topic())
            && keys.get(&key) == Some(&ticket)
        {
            keys.remove(&key);
            if keys.is_empty() {
                lane.latest.remove(item.slice.first_topic());
            }
        }

        self.resize(id, kind, Size::default(), Size::of(&item));
        Some(item)
    }

    /// Counts a change of a lane, and removes the lane if it is empty.
    fn resize(&mut self, id: LaneId, kind: Kind, added: Size, removed: Size) {
        let Some(lane) = self.lanes.get_mut(&id) else { return };
        self.weights.remove(&(lane.sizes[Kind::Droppable as usize].weight(), id));

        for size in [&mut lane.sizes[kind as usize], &mut self.sizes[kind as usize]] {
            size.messages = size.messages + added.messages - removed.messages;
            size.bytes = size.bytes + added.bytes - removed.bytes;
        }

        let [droppable, waiting] = lane.sizes;
        if droppable.messages > 0 {
            self.weights.insert((droppable.weight(), id));
        } else if waiting.messages == 0 {
            self.turns.remove(&(lane.turn, id));
            self.lanes.remove(&id);
        }
    }
}

fn lane_of(item: &Forwarded) -> LaneId {
    item.slice.run().origin.instance
}

/// How many messages of a run fit into `bytes`.
fn leading(item: &Forwarded, bytes: usize) -> usize {
    if item.bytes() <= bytes { item.messages() } else { item.messages_within(bytes) }
}
