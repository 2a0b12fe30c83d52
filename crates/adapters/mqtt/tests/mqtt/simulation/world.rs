//! The mesh, the stream and the faults.

mod messages;

use std::time::{Duration, Instant};

use sinew_mqtt::fill::{Acknowledged, Found};
use sinew_mqtt::saved::{Clock, Link, Seen};

use super::client::{Kind, Published, Publisher, Subscriber};
use super::node::{EPOCH_MS, Node, Records};
use super::{Dice, STEP_MS};
use crate::support::{Server, connect_v3};

const NODES: usize = 3;
/// The others notice after this time that a node is gone.
const DETECTION_MS: u64 = 4_000;
/// Faults begin in this time, and publishers fall silent in it.
const BUSY_MS: u64 = 120_000;

#[derive(Debug, Clone, Copy)]
enum Event {
    Crash(usize),
    Start(usize),
    Cut(usize),
    Heal(usize),
    /// The others notice that the node is gone.
    Detect(usize),
    Leader(bool),
    Compare,
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) faults: u64,
    pub(super) subscribers: Vec<Subscriber>,
    pub(super) published: Vec<Published>,
    /// How many messages their publishers have sent again.
    pub(super) resent: usize,
    pub(super) stream: Vec<Found>,
    pub(super) nodes: Vec<Node>,
    dice: Dice,
    start: Instant,
    time_ms: u64,
    events: Vec<(u64, Event)>,
    publishers: Vec<Publisher>,
    has_leader: bool,
    /// The nodes that are gone, while the others still send messages to them.
    undetected: [bool; NODES],
    /// The messages on their way from a node to its subscribers, with the ids of these copies.
    forwards: Vec<(usize, usize, u64)>,
    is_traced: bool,
}

impl World {
    pub(super) fn run(seed: u64) -> Self {
        let mut world = Self::new(seed);
        (0..world.subscribers.len()).for_each(|subscriber| world.connect(subscriber));

        // A later message would hide an old value, so publishers often fall silent just after an event.
        let mut moments: Vec<_> = world.events.iter().map(|(at, _)| *at).collect();
        moments.push(20_000 + world.dice.below(BUSY_MS));
        let silent_ms = world.dice.pick(&moments).unwrap() + world.dice.below(6_000);
        let last_ms = world.events.iter().map(|(at, _)| *at).fold(silent_ms, u64::max);
        while world.time_ms < last_ms + 60_000 {
            world.step((2_000..silent_ms).contains(&world.time_ms), world.time_ms < last_ms);
        }
        world
    }

    fn new(seed: u64) -> Self {
        let mut dice = Dice(seed);
        let faults = [0, 1, 1, 2, 4, 8][(seed % 6) as usize];
        let mut events = Vec::new();
        for _ in 0..faults {
            let node = dice.below(NODES as u64) as usize;
            let from_ms = 3_000 + dice.below(BUSY_MS);
            let longest_ms = if dice.one_in(3) { 100_000 } else { 15_000 };
            let until_ms = from_ms + 1_000 + dice.below(longest_ms);
            let (begin, end) = match dice.below(5) {
                0 => (Event::Leader(false), Event::Leader(true)),
                1 | 2 => (Event::Cut(node), Event::Heal(node)),
                _ => (Event::Crash(node), Event::Start(node)),
            };
            events.extend([(from_ms, begin), (until_ms, end)]);
        }

        let kinds = [Kind::Qos1, Kind::Qos2, Kind::Bridge, Kind::Shared, Kind::Shared];
        let mut world = Self {
            faults,
            subscribers: kinds.map(Subscriber::new).into(),
            published: Vec::new(),
            resent: 0,
            stream: Vec::new(),
            nodes: Vec::new(),
            dice,
            start: Server::connected(&connect_v3()).now,
            time_ms: 0,
            events,
            publishers: (0..4).map(|_| Publisher::default()).collect(),
            has_leader: true,
            undetected: [false; NODES],
            forwards: Vec::new(),
            is_traced: std::env::var_os("SINEW_TRACE").is_some(),
        };
        for _ in 0..NODES {
            let mut node = world.boot(Records::new());
            node.advance(0, world.start, true);
            world.nodes.push(node);
        }
        world
    }

    fn trace(&self, what: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:>6} {what}", self.time_ms);
        }
    }

    fn now(&self) -> Instant {
        self.start + Duration::from_millis(self.time_ms)
    }

    fn boot(&mut self, file: Records) -> Node {
        let error_ms = self.dice.pick(&[0, 0, 0, 0, 1_000, -60_000, 60_000, -3_600_000, 3_600_000]).unwrap();
        self.trace(format_args!("a node starts with a clock that is off by {error_ms} ms"));
        let clock = Clock { now: self.start, unix_ms: EPOCH_MS.saturating_add_signed(error_ms) };
        Node::start(self.dice.below(u64::MAX), clock, file, self.now())
    }

    fn is_linked(&self, first: usize, second: usize) -> bool {
        let both = [&self.nodes[first], &self.nodes[second]];
        both.iter().all(|node| node.is_up && (first == second || !node.is_cut_off))
    }

    fn linked(&self, node: usize) -> Vec<usize> {
        (0..NODES).filter(|other| self.is_linked(node, *other)).collect()
    }

    fn reaches_store(&self, node: usize) -> bool {
        self.has_leader && (0..NODES).any(|other| other != node && self.is_linked(node, other))
    }

    fn any_node(&mut self) -> Option<usize> {
        let up: Vec<_> = (0..NODES).filter(|node| self.nodes[*node].is_up).collect();
        self.dice.pick(&up)
    }

    fn step(&mut self, is_publishing: bool, is_restless: bool) {
        self.time_ms += STEP_MS;
        for node in 0..NODES {
            let has_leader = self.reaches_store(node);
            self.nodes[node].advance(self.time_ms, self.start, has_leader);
        }

        // A publisher's node can fail between storing a message and forwarding it.
        (0..self.publishers.len()).for_each(|publisher| self.publish(publisher, is_publishing));
        self.events.sort_by_key(|(at, _)| *at);
        while self.events.first().is_some_and(|(at, _)| *at <= self.time_ms) {
            let (_, event) = self.events.remove(0);
            self.apply(event);
        }
        std::mem::take(&mut self.forwards).into_iter().for_each(|(node, number, id)| self.forward(node, number, id));

        for subscriber in 0..self.subscribers.len() {
            match self.subscribers[subscriber].node {
                Some(_) if is_restless && self.dice.one_in(300) => self.disconnect(subscriber),
                Some(node) => self.serve(subscriber, node),
                None if !is_restless || self.subscribers[subscriber].away_until <= self.time_ms => {
                    self.connect(subscriber);
                }
                None => {}
            }
        }

        for node in 0..NODES {
            self.nodes[node].save();
            if self.is_linked(node, (node + 1) % NODES) {
                self.nodes[(node + 1) % NODES].backup = self.nodes[node].file.clone();
            }
        }
    }

    fn apply(&mut self, event: Event) {
        self.trace(format_args!("{event:?}"));
        match event {
            Event::Crash(node) | Event::Cut(node) => {
                self.undetected[node] |= self.nodes[node].is_up && !self.nodes[node].is_cut_off;
                self.events.push((self.time_ms + DETECTION_MS, Event::Detect(node)));
                self.nodes[node].is_cut_off |= matches!(event, Event::Cut(_));
                if matches!(event, Event::Crash(_)) {
                    self.nodes[node].is_up = false;
                    for (index, mut session) in std::mem::take(&mut self.nodes[node].sessions) {
                        let mut unread = Subscriber::new(self.subscribers[index].kind);
                        unread.receive(&mut session.server.output);
                        self.subscribers[index].cut_short.extend(unread.got);
                    }
                    self.nodes[node].backup.clear();
                    self.subscribers.iter_mut().for_each(|subscriber| _ = subscriber.node.take_if(|at| *at == node));
                    self.publishers.iter_mut().for_each(|publisher| _ = publisher.node.take_if(|at| *at == node));
                }
            }
            Event::Start(node) if !self.nodes[node].is_up => {
                let file = std::mem::take(&mut self.nodes[node].file);
                let is_cut_off = self.nodes[node].is_cut_off;
                self.nodes[node] = self.boot(file);
                self.nodes[node].is_cut_off = is_cut_off;
                if !is_cut_off {
                    self.detect(node);
                }
            }
            Event::Heal(node) => {
                self.nodes[node].is_cut_off = false;
                self.undetected[node] = false;
                self.notice_fault();
            }
            Event::Detect(node) if self.undetected[node] => self.detect(node),
            Event::Leader(has_leader) => self.has_leader = has_leader,
            Event::Compare => (0..self.subscribers.len()).for_each(|subscriber| self.compare(subscriber)),
            Event::Start(_) | Event::Detect(_) => {}
        }
    }

    /// The next node takes over the sessions of a process that is gone.
    fn detect(&mut self, node: usize) {
        let now = self.now();
        self.undetected[node] = false;
        let heir = &mut self.nodes[(node + 1) % NODES];
        if heir.is_up && !heir.is_cut_off {
            let backup = std::mem::take(&mut heir.backup);
            heir.recover(&backup, now);
        }
        self.notice_fault();
    }

    fn notice_fault(&mut self) {
        for from in 0..NODES {
            let encoded = self.nodes[from].acknowledged.encode();
            let claims = self.nodes[from].claims.list();
            for to in self.linked(from) {
                claims.iter().for_each(|claim| self.nodes[to].claims.insert(*claim));
                let table = &mut self.nodes[to].acknowledged;
                Acknowledged::decode(&encoded).for_each(|(session, message)| table.insert(session, message));
            }
        }

        self.nodes.iter_mut().for_each(Node::notice_fault);
        self.events.push((self.time_ms + self.dice.below(2_000), Event::Compare));
    }

    fn compare(&mut self, subscriber: usize) {
        let rank = |node: usize| Some((self.nodes[node].sessions.get(&subscriber)?.status.rank(), node));
        let best = (0..NODES).filter(|node| !self.nodes[*node].is_cut_off).filter_map(rank).max();
        best.into_iter().for_each(|(_, node)| self.gather(subscriber, node));
    }

    /// Moves all copies that a node can reach to that node.
    fn gather(&mut self, subscriber: usize, to: usize) {
        for from in self.linked(to).into_iter().filter(|from| *from != to) {
            let Some(record) = self.nodes[from].release(subscriber) else { continue };
            self.trace(format_args!("a copy of {subscriber} moves from node {from} to node {to}"));
            self.subscribers[subscriber].node.take_if(|node| *node == from);

            let session = self.nodes[to].restore(&record, self.now());
            self.nodes[to].admit(subscriber, session);
        }
    }

    fn connect(&mut self, index: usize) {
        // A client waits while a node that may have its session does not answer.
        let Some(node) = self.any_node().filter(|_| !self.undetected.contains(&true)) else { return };
        let now = self.now();
        self.gather(index, node);

        let is_new = !self.nodes[node].sessions.contains_key(&index);
        self.trace(format_args!("{index} connects to node {node}; its session is new: {is_new}"));
        let subscriber = &mut self.subscribers[index];
        let host = &mut self.nodes[node];
        let mut session = host.sessions.remove(&index).unwrap_or_else(|| host.create(&subscriber.connect(), now));

        subscriber.node = Some(node);
        subscriber.unknown_to_a_copy.extend(subscriber.got.iter().filter(|number| !session.delivered.contains(number)));
        session.status.used_ms = Seen::connection(session.status.used_ms).next(host.clock.date(now));
        session.server.resume(&subscriber.connect());
        session.set_link(Link::Connected);

        // Some programs subscribe only when they first start.
        if self.time_ms == 0 || self.dice.one_in(2) {
            session.server.read(&subscriber.subscribe()).unwrap();
        }
        host.sessions.insert(index, session);
        host.save();
    }

    fn disconnect(&mut self, index: usize) {
        self.trace(format_args!("{index} disconnects"));
        let longest_ms = if self.dice.one_in(3) { 60_000 } else { 3_000 };
        let subscriber = &mut self.subscribers[index];
        subscriber.away_until = self.time_ms + self.dice.below(longest_ms);

        let node = subscriber.node.take().unwrap();
        let session = self.nodes[node].sessions.get_mut(&index).unwrap();
        // The client has acknowledged all that it has got.
        let before = subscriber.got.len();
        let answers = subscriber.receive(&mut session.server.output);
        session.note_delivered(&subscriber.got[before..]);
        session.server.read(&answers).unwrap();
        session.set_link(Link::Offline);
        self.announce(index, node);
    }
}
