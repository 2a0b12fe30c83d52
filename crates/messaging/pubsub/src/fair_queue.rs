//! The queue for a node whose link has fallen behind. Each publisher has a *lane* for each class of priority, in which
//! its runs keep their order.
//!
//! The highest class goes first. Within a class, runs leave in the order of their arrival, but a lane that has sent
//! [`TURN_BYTES`] or a piece goes to the back. So publishers with little to send keep their order among each other, and
//! wait for one turn of each busy one.

mod topic_order;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use hashbrown::HashMap;
use sinew_core::{Batch, Budget, Limits};
use sinew_wire::Headers;
use sinew_wire::piece::SLOTS;

use self::topic_order::TopicOrder;
use crate::node_queue::Forwarded;
use crate::run::{Priority, Slice};

pub(crate) const TURN_BYTES: usize = 64 << 10;

/// A message weighs this much more than its bytes, because the queue limits both.
const MESSAGE_WEIGHT: usize = 64;

/// A class may send one byte for this many that higher classes send while it waits.
const SHARE: i64 = 15;

/// A lower class gets its first turn after this many bytes of higher ones.
const PATIENCE: i64 = 32 << 10;

/// Higher classes do not evict a class from its last `1 / KEPT` of the queue, so that it has runs for its share.
const KEPT: usize = 8;

/// The most runs of one class that are partly sent, and their most bytes. The receiver needs memory for all of them.
/// A single run, and runs of up to [`TURN_BYTES`], may exceed the bytes.
const MAX_STARTED: usize = SLOTS / Priority::ALL.len();
const MAX_STARTED_BYTES: usize = 8 << 20;

/// A class and a client's [number](crate::Run::lane). Two that have the same number share a lane, which does no harm.
type LaneId = (Priority, u32);

/// The value of the header `key`. Policy `latest` keeps one message for each, per topic.
type Key = Box<[u8]>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Droppable,
    Waiting,
    /// Partly sent, and so neither evicted nor replaced. It has the ticket 0, ahead of all other runs of its lane.
    Started,
}

/// Where a run is: its lane, its kind, and a ticket that rises with each arrival.
type Place = (LaneId, Kind, u64);

#[derive(Debug, Default)]
pub(crate) struct FairQueue {
    runs: BTreeMap<Place, Queued>,
    /// Only the lanes that have runs.
    lanes: HashMap<LaneId, Lane>,
    /// Indexed by [`Priority`].
    classes: [Class; 4],
    /// Indexed by [`Kind`].
    sizes: [Size; 3],
    /// Built when a publisher first has runs in two classes.
    order: Option<TopicOrder>,
    last_ticket: u64,
}

#[derive(Debug, Default)]
struct Class {
    /// The lanes by [`Lane::turn`].
    turns: BTreeSet<(u64, LaneId)>,
    /// The lanes that have droppable runs, by their weight.
    weights: BTreeSet<(usize, LaneId)>,
    /// The lanes that have a started run.
    started: BTreeSet<LaneId>,
    sizes: [Size; 3],
    /// The bytes that have overtaken it, less [`SHARE`] times those that it has sent in return.
    overtaken: i64,
}

#[derive(Debug)]
struct Queued {
    item: Forwarded,
    /// Set for a single message that a newer one may replace.
    key: Option<Key>,
    /// When the first run in this place was published. The runs behind it may be older than its replacement.
    since: Instant,
}

#[derive(Debug, Default)]
struct Lane {
    /// The ticket at which it is served next.
    turn: u64,
    /// Bytes sent since it last went to the back.
    sent: usize,
    sizes: [Size; 3],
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
        for id in lanes_of_publisher(&item) {
            if let Some(lane) = self.lanes.get_mut(&id).filter(|lane| !lane.latest.is_empty()) {
                // A later message that replaced an earlier one would overtake this run.
                item.slice.run().names().for_each(|topic| _ = lane.latest.remove(topic));
            }
        }
        self.append(item, None, kind);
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
        let previous = lanes_of_publisher(&item)
            .find_map(|id| Some((id, Kind::Droppable, *self.lanes.get(&id)?.latest.get(topic)?.get(key)?)));

        if let Some(queued) = previous.filter(|place| place.0 == id).and_then(|place| self.runs.get_mut(&place)) {
            let added = Size::of(&item);
            let old = std::mem::replace(&mut queued.item, item);
            self.resize(id, Kind::Droppable, added, Size::of(&old));
            return Some(old);
        }

        let topic = Box::from(topic);
        let of_other_class = previous.and_then(|place| self.take(place, |_| 1));
        self.append(item, Some(key.into()), Kind::Droppable);
        if let Some(lane) = self.lanes.get_mut(&id) {
            lane.latest.entry(topic).or_default().insert(key.into(), self.last_ticket);
        }
        of_other_class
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

    /// If the droppable runs exceed the limits, takes the oldest messages of the publisher that has the most in the
    /// lowest class.
    pub(crate) fn evict(&mut self, limits: Limits) -> Option<Forwarded> {
        let used = self.sizes[Kind::Droppable as usize];
        let messages = used.messages.saturating_sub(limits.messages);
        let bytes = used.bytes.saturating_sub(limits.bytes);
        if messages == 0 && bytes == 0 {
            return None;
        }

        let class = self.classes.iter().find(|class| {
            let used = class.sizes[Kind::Droppable as usize];
            (messages > 0 && used.messages > limits.messages / KEPT) || (bytes > 0 && used.bytes > limits.bytes / KEPT)
        })?;
        let place = self.oldest(class.weights.last()?.1, Kind::Droppable)?;
        self.take(place, |item| leading(item, bytes).max(messages))
    }

    /// Takes up to `bytes` of the next run, but at least one message, and all of a started run. The caller sends at most
    /// `piece` bytes of it.
    pub(crate) fn pop(&mut self, bytes: usize, piece: usize) -> Option<Forwarded> {
        let waiting = || self.classes.iter().filter(|class| !class.turns.is_empty());
        let class = waiting().find(|class| class.overtaken >= PATIENCE).or_else(|| waiting().next_back())?;
        let (_, id) = *class.turns.first()?;

        let place = self.first_needed(self.front(id)?, piece);
        let item = self.take(place, |item| if place.1 == Kind::Started { usize::MAX } else { leading(item, bytes) })?;
        self.count_overtaking(id.0, item.bytes().min(piece) as i64);

        if let Some((_, _, ticket)) = self.front(id)
            && let Some(lane) = self.lanes.get_mut(&id)
        {
            let turns = &mut self.classes[id.0 as usize].turns;
            turns.remove(&(lane.turn, id));
            lane.sent += item.bytes();
            lane.turn = lane.turn.max(ticket);
            if lane.sent >= TURN_BYTES || item.bytes() > piece {
                self.last_ticket += 1;
                lane.turn = self.last_ticket;
                lane.sent = 0;
            }
            turns.insert((lane.turn, id));
        }
        Some(item)
    }

    /// The run that gets the turn of the run at `place`: that run itself, or one that it has to wait for.
    fn first_needed(&self, mut place: Place, piece: usize) -> Place {
        while let Some(Queued { item, .. }) = self.runs.get(&place) {
            let ((priority, publisher), _, ticket) = place;
            let class = &self.classes[priority as usize];
            let started_bytes = class.sizes[Kind::Started as usize].bytes + item.bytes();
            let is_crowded =
                class.started.len() >= MAX_STARTED || (item.bytes() > TURN_BYTES && started_bytes > MAX_STARTED_BYTES);

            let lane = match self.order.as_ref().and_then(|order| order.earlier(item.slice.run(), ticket)) {
                Some(other) => Some((other, publisher)),
                None => class.started.first().copied().filter(|_| is_crowded && item.bytes() > piece),
            };
            match lane.and_then(|lane| self.front(lane)) {
                Some(earlier) if earlier.2 < ticket => place = earlier,
                _ => break,
            }
        }
        place
    }

    fn count_overtaking(&mut self, sender: Priority, bytes: i64) {
        for lower in self.classes[..sender as usize].iter_mut().filter(|class| !class.turns.is_empty()) {
            lower.overtaken += bytes;
        }

        let own = &mut self.classes[sender as usize];
        own.overtaken = if own.overtaken >= PATIENCE { own.overtaken - SHARE * bytes } else { own.overtaken.min(0) };
    }

    /// Takes back the run that has just left, at the front of its lane.
    pub(crate) fn put_back(&mut self, item: Forwarded) {
        self.append(item, None, Kind::Started);
    }

    pub(crate) fn forget_pieces(&mut self) {
        self.runs.values_mut().for_each(|queued| queued.item.sent = 0);
    }

    /// Removes the runs that are unwanted, and returns them in the order of their arrival.
    pub(crate) fn remove(&mut self, is_unwanted: impl Fn(&Forwarded) -> bool) -> Vec<Forwarded> {
        let unwanted = self.runs.iter().filter(|(_, queued)| is_unwanted(&queued.item));
        let mut places: Vec<Place> = unwanted.map(|(place, _)| *place).collect();
        places.sort_unstable_by_key(|(_, _, ticket)| *ticket);
        places.into_iter().filter_map(|place| self.take(place, |_| usize::MAX)).collect()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Forwarded> {
        self.runs.values().map(|queued| &queued.item)
    }

    /// Since when the lanes have waited, not counting those in the background.
    pub(crate) fn waiting_since(&self) -> Option<Instant> {
        let lanes = self.lanes.keys().filter(|id| id.0 != Priority::Background);
        let kinds = lanes.flat_map(|id| [Kind::Droppable, Kind::Waiting, Kind::Started].map(|kind| (*id, kind)));
        kinds.filter_map(|(id, kind)| Some(self.runs.get(&self.oldest(id, kind)?)?.since)).min()
    }

    /// The last run in the lane of `item`.
    pub(crate) fn newest_beside(&self, item: &Forwarded) -> Option<&Forwarded> {
        let id = lane_of(item);
        let last = |kind| self.runs.range((id, kind, 0)..=(id, kind, u64::MAX)).next_back();
        let lasts = [Kind::Droppable, Kind::Waiting].into_iter().filter_map(last);
        lasts.max_by_key(|(place, _)| place.2).map(|(_, queued)| &queued.item)
    }

    /// The number of started runs in the class of `item`.
    pub(crate) fn started_beside(&self, item: &Forwarded) -> usize {
        self.classes[item.slice.run().priority as usize].started.len()
    }

    pub(crate) fn messages(&self) -> usize {
        self.sizes.iter().map(|size| size.messages).sum()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.sizes.iter().map(|size| size.bytes).sum()
    }

    /// An estimate of the bytes in its own tables, which may be half empty.
    pub(crate) fn memory(&self) -> usize {
        let order = self.order.as_ref().map_or(0, TopicOrder::memory);
        2 * (self.runs.len() * size_of::<(Place, Queued)>() + self.lanes.len() * size_of::<Lane>() + order)
    }

    fn append(&mut self, item: Forwarded, key: Option<Key>, kind: Kind) {
        let queued = Queued { since: item.slice.run().received, item, key };
        let id = lane_of(&queued.item);
        self.last_ticket += 1;
        let ticket = if kind == Kind::Started { 0 } else { self.last_ticket };

        if !self.lanes.contains_key(&id) {
            if self.order.is_none() && lanes_of_publisher(&queued.item).any(|other| self.lanes.contains_key(&other)) {
                let order = self.order.insert(TopicOrder::default());
                self.runs.iter().for_each(|(place, queued)| order.insert(queued.item.slice.run(), place.2));
            }
            self.classes[id.0 as usize].turns.insert((self.last_ticket, id));
            self.lanes.insert(id, Lane { turn: self.last_ticket, ..Lane::default() });
        }

        if let Some(order) = &mut self.order {
            order.insert(queued.item.slice.run(), ticket);
        }
        self.resize(id, kind, Size::of(&queued.item), Size::default());
        self.runs.insert((id, kind, ticket), queued);
    }

    fn oldest(&self, id: LaneId, kind: Kind) -> Option<Place> {
        self.runs.range((id, kind, 0)..=(id, kind, u64::MAX)).next().map(|(place, _)| *place)
    }

    fn front(&self, id: LaneId) -> Option<Place> {
        let fronts =
            [Kind::Droppable, Kind::Waiting, Kind::Started].into_iter().filter_map(|kind| self.oldest(id, kind));
        fronts.min_by_key(|(_, _, ticket)| *ticket)
    }

    /// Takes `count` leading messages of a run, but at least one.
    fn take(&mut self, place: Place, count: impl FnOnce(&Forwarded) -> usize) -> Option<Forwarded> {
        let (id, kind, ticket) = place;
        let run = &mut self.runs.get_mut(&place)?.item;
        let count = count(run).max(1);
        if let Some(order) = self.order.as_mut().filter(|_| count >= run.messages()) {
            order.remove(run.slice.run(), ticket);
        }

        let (item, key) = match count < run.messages() {
            true => (run.split_front(count), None),
            false => self.runs.remove(&place).map(|queued| (queued.item, queued.key))?,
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
        let class = &mut self.classes[id.0 as usize];
        class.weights.remove(&(lane.sizes[Kind::Droppable as usize].weight(), id));

        for sizes in [&mut lane.sizes, &mut class.sizes, &mut self.sizes] {
            let size = &mut sizes[kind as usize];
            size.messages = size.messages + added.messages - removed.messages;
            size.bytes = size.bytes + added.bytes - removed.bytes;
        }

        let [droppable, waiting, started] = lane.sizes;
        if started.messages > 0 {
            class.started.insert(id);
        } else {
            class.started.remove(&id);
        }

        if droppable.messages > 0 {
            class.weights.insert((droppable.weight(), id));
        } else if waiting.messages + started.messages == 0 {
            class.turns.remove(&(lane.turn, id));
            self.lanes.remove(&id);
        }
    }
}

fn lane_of(item: &Forwarded) -> LaneId {
    (item.slice.run().priority, item.slice.run().lane)
}

fn lanes_of_publisher(item: &Forwarded) -> impl Iterator<Item = LaneId> + use<> {
    Priority::ALL.map(|priority| (priority, item.slice.run().lane)).into_iter()
}

/// How many messages of a run fit into `bytes`.
fn leading(item: &Forwarded, bytes: usize) -> usize {
    if item.bytes() <= bytes { item.messages() } else { item.messages_within(bytes) }
}
