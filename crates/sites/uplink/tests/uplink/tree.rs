//! A tree of realms on the real `Wanted` and `Pipe`, with cut links and killed nodes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sinew_core::Interval;
use sinew_topic::Pattern;
use sinew_uplink::message::{Message, decode, encode};
use sinew_uplink::{Filters, Lane, Pipe, Received, Wanted};

use crate::size::size;

/// The owner of a realm's own subscriptions.
const LOCAL: usize = usize::MAX;

/// The realms that subscribe to the ticks from start to end.
const STEADY: [usize; 2] = [3, 19];

#[derive(Default)]
struct Realm {
    /// The ends, or [`LOCAL`], that subscribe to each pattern.
    listeners: BTreeMap<Pattern, BTreeSet<usize>>,
    ends: Vec<usize>,
    delivered: Vec<String>,
}

/// Its other end has the index `own ^ 1`.
struct End {
    realm: usize,
    inbound: Filters,
    wanted: Wanted,
    pipe: Pipe,
    flying: VecDeque<Bytes>,
    is_cut: bool,
    /// The frames that the last connection has lost.
    lost: usize,
}

/// A fault that is planted to show that the simulation would find it.
#[derive(Clone, Copy, PartialEq)]
enum Bug {
    /// An end counts its own subscriptions as the realm's.
    Echo,
    /// A wide pattern ends before the narrow ones that replace it begin.
    EarlyWithdrawal,
    /// A new connection sends the queue before it repeats what was lost.
    QueueFirst,
}

struct World {
    realms: Vec<Realm>,
    ends: Vec<End>,
    now: Instant,
    bug: Option<Bug>,
}

fn pattern(text: &str) -> Pattern {
    Pattern::parse(text).unwrap()
}

impl World {
    fn new() -> Self {
        Self { realms: vec![Realm::default()], ends: Vec::new(), now: Instant::now(), bug: None }
    }

    fn add_leaf(&mut self, hub: usize, send: &str, receive: &str) -> usize {
        self.realms.push(Realm::default());
        for (realm, inbound) in [(hub, send), (self.realms.len() - 1, receive)] {
            let inbound = Filters::parse(&[inbound.to_owned()]).unwrap();
            let (wanted, (pipe, flying, is_cut, lost)) = (Wanted::new(&inbound), Default::default());
            self.realms[realm].ends.push(self.ends.len());
            self.ends.push(End { realm, inbound, wanted, pipe, flying, is_cut, lost });
        }
        self.realms.len() - 1
    }

    fn listen(&mut self, realm: usize, owner: usize, pattern: &Pattern, is_on: bool) {
        let Realm { listeners, ends, .. } = &mut self.realms[realm];
        let owners = listeners.entry(pattern.clone()).or_default();
        let before = owners.len();
        if is_on {
            owners.insert(owner)
        } else {
            owners.remove(&owner)
        };
        for &end in ends.iter().filter(|_| before.min(owners.len()) < 2) {
            let has_others = owners.iter().any(|owner| *owner != end || self.bug == Some(Bug::Echo));
            self.ends[end].wanted.set(pattern, has_others.then_some(Interval::ZERO), &[]);
        }
    }

    fn publish(&mut self, realm: usize, from: usize, topic: &str) {
        let matching = self.realms[realm].listeners.iter().filter(|(pattern, _)| pattern.matches(topic));
        for owner in matching.flat_map(|(_, owners)| owners).copied().collect::<BTreeSet<_>>() {
            if owner == LOCAL {
                self.realms[realm].delivered.push(topic.to_owned());
            } else if owner != from {
                self.ends[owner].pipe.send(Lane::Topics, encode(&Message::Call, topic.as_bytes()));
            }
        }
    }

    /// Moves up to `frames` over each link. Returns whether anything has moved.
    fn step(&mut self, frames: usize) -> bool {
        self.now += Duration::from_millis(250);
        let mut has_moved = false;
        for own in 0..self.ends.len() {
            let End { wanted, pipe, flying, is_cut: false, lost, .. } = &mut self.ends[own] else { continue };
            let mut changes = wanted.take(self.now);
            if self.bug == Some(Bug::EarlyWithdrawal) {
                changes.splice(..0, wanted.take(self.now + Duration::from_secs(61)));
            }
            for ((pattern, _), every) in changes {
                let change = ((pattern.to_string(), None), every.map(Interval::millis));
                pipe.send(Lane::Control, encode(&Message::Wants(vec![change]), &[]));
            }
            flying.extend(std::iter::from_fn(|| pipe.next_frame(self.now)));
            if self.bug == Some(Bug::QueueFirst) {
                flying.rotate_left(std::mem::take(lost).min(flying.len()));
            }
            for frame in flying.drain(..frames.min(flying.len())).collect::<Vec<_>>() {
                has_moved = true;
                let End { pipe, realm, .. } = &mut self.ends[own ^ 1];
                let (realm, Received::Message(message)) = (*realm, pipe.receive(&frame, self.now).unwrap()) else {
                    continue;
                };
                match decode(&message).unwrap() {
                    (Message::Wants(wants), _) => {
                        self.listen(realm, own ^ 1, &pattern(&wants[0].0.0), wants[0].1.is_some())
                    }
                    (_, topic) => self.publish(realm, own ^ 1, str::from_utf8(&topic).unwrap()),
                }
            }
        }
        has_moved
    }

    fn settle(&mut self) {
        while self.step(usize::MAX) | self.step(usize::MAX) {}
    }

    fn set_cut(&mut self, link: usize, is_cut: bool) {
        for own in [link * 2, link * 2 + 1] {
            let count = self.ends[own ^ 1].pipe.received();
            let end = &mut self.ends[own];
            (end.lost, end.is_cut) = (end.lost + std::mem::take(&mut end.flying).len(), is_cut);
            end.pipe.resume(count).unwrap();
        }
    }

    /// Replaces a session, as after the kill of a node.
    fn kill(&mut self, link: usize) {
        for own in [link * 2, link * 2 + 1] {
            let end = &mut self.ends[own];
            (end.wanted, end.pipe, end.flying) = (Wanted::new(&end.inbound), Pipe::default(), VecDeque::new());
            let realm = end.realm;
            for (pattern, owners) in self.realms[realm].listeners.clone() {
                self.listen(realm, own, &pattern, false);
                let has_others = owners.iter().any(|owner| *owner != own);
                self.ends[own].wanted.set(&pattern, has_others.then_some(Interval::ZERO), &[]);
            }
        }
    }

    fn wants_across_links(&self) -> usize {
        self.realms.iter().flat_map(|realm| realm.listeners.values().flatten()).filter(|owner| **owner != LOCAL).count()
    }
}

/// Changes subscriptions, publishes and cuts links at random. `ticks` has the numbers that one realm publishes meanwhile.
fn disturb(
    world: &mut World,
    random: &mut StdRng,
    subscriptions: &mut BTreeSet<(usize, Pattern)>,
    ticks: std::ops::Range<usize>,
    with_kills: bool,
) {
    let (ticker, crowded) = (random.random_range(0..20), random.random_range(0..2));
    let mut toggle = |world: &mut World, realm: usize, subject: Pattern| {
        let is_on = subscriptions.insert((realm, subject.clone())) || !subscriptions.remove(&(realm, subject.clone()));
        world.listen(realm, LOCAL, &subject, is_on);
    };
    for tick in ticks {
        let (realm, link) = (random.random_range(0..20), random.random_range(0..19));
        match random.random_range(0..24) {
            0 | 1 if with_kills => world.kill(link),
            2..=5 => world.set_cut(link, random.random()),
            6..=10 => {
                toggle(world, realm, pattern(["t.>", "t.a.*", "t.b.*", "*.c.>", "other"][random.random_range(0..5)]))
            }
            // So many that the filter's own pattern replaces them.
            11 => (0..300).for_each(|number| toggle(world, STEADY[crowded], pattern(&format!("t.many.{number}")))),
            12 => world.now += Duration::from_secs(61),
            _ => world.publish(realm, LOCAL, &format!("t.{}.{tick}", ["a", "b", "c"][link % 3])),
        }
        world.publish(ticker, LOCAL, &format!("t.tick.{tick}"));
        world.step(random.random_range(0..4));
    }
    (0..19).for_each(|link| world.set_cut(link, false));
    world.settle();
}

fn simulate(seed: u64, bug: Option<Bug>) -> Result<(), String> {
    let (mut random, mut world) = (StdRng::seed_from_u64(seed), World { bug, ..World::new() });
    (1..20).for_each(|count| _ = world.add_leaf(random.random_range(0..count), "t.>", "t.>"));
    let mut subscriptions = BTreeSet::from(STEADY.map(|realm| (realm, pattern("t.tick.*"))));
    subscriptions.iter().for_each(|(realm, subject)| world.listen(*realm, LOCAL, subject, true));
    disturb(&mut world, &mut random, &mut subscriptions, 0..50, true);
    disturb(&mut world, &mut random, &mut subscriptions, 50..100, false);
    for realm in STEADY {
        let numbers =
            world.realms[realm].delivered.iter().filter_map(|topic| topic.strip_prefix("t.tick.")?.parse().ok());
        let numbers: Vec<usize> = numbers.collect();
        if !numbers.is_sorted() {
            return Err(format!("realm {realm} got messages out of order"));
        } else if !numbers.ends_with(&Vec::from_iter(50..100)) {
            return Err(format!("realm {realm} has lost messages without a kill"));
        }
    }
    let last = ["t.a.last", "t.b.last", "t.c.last", "t.d.last"];
    last.iter().for_each(|topic| world.publish(random.random_range(0..20), LOCAL, topic));
    world.settle();
    for (number, Realm { delivered, .. }) in world.realms.iter().enumerate() {
        let is_due =
            |topic: &&str| subscriptions.iter().any(|(realm, subject)| *realm == number && subject.matches(topic));
        if delivered.iter().collect::<BTreeSet<_>>().len() < delivered.len() {
            return Err(format!("realm {number} got a message twice"));
        } else if let Some(lost) =
            last.into_iter().filter(is_due).find(|topic| !delivered.iter().any(|got| got == topic))
        {
            return Err(format!("realm {number} did not get {lost}"));
        }
    }
    subscriptions.iter().for_each(|(realm, subject)| world.listen(*realm, LOCAL, subject, false));
    for _ in 0..20 {
        world.settle();
        world.now += Duration::from_secs(61);
    }
    if world.wants_across_links() == 0 { Ok(()) } else { Err("a want has outlived all subscriptions".to_owned()) }
}

#[test]
fn subscribers_get_each_message_once_and_in_order_and_wants_end_with_them() {
    (0..size(10, 200)).for_each(|seed| assert_eq!(simulate(seed, None), Ok(()), "seed {seed}"));
}

#[test]
fn the_simulation_finds_planted_bugs() {
    for (bug, symptom) in [(Bug::Echo, "outlived"), (Bug::EarlyWithdrawal, "lost"), (Bug::QueueFirst, "out of order")] {
        assert!(
            (0..200).any(|seed| simulate(seed, Some(bug)).is_err_and(|error| error.contains(symptom))),
            "{symptom}"
        );
    }
}

#[test]
fn many_patterns_become_one_and_return_without_a_gap() {
    let mut world = World::new();
    let leaf = world.add_leaf(0, "up.>", "down.>");
    let all: Vec<_> = (0..300).map(|number| pattern(&format!("down.{number}"))).collect();
    all.iter().for_each(|one| world.listen(leaf, LOCAL, one, true));
    world.settle();
    assert_eq!(world.wants_across_links(), 1);
    all[10..].iter().for_each(|one| world.listen(leaf, LOCAL, one, false));
    for sent in 1..=400 {
        world.publish(0, LOCAL, "down.9");
        world.step(2);
        assert!(world.realms[leaf].delivered.len() + 10 >= sent);
    }
    world.settle();
    assert_eq!((world.wants_across_links(), world.realms[leaf].delivered.len()), (10, 400));
}

/// Takes 620 MiB.
#[test]
#[ignore = "slow"]
fn a_hundred_thousand_leaves() {
    let (mut world, mut leaves) = (World::new(), Vec::new());
    for region in 0..10 {
        let hub = world.add_leaf(0, &format!("up.{region}.>"), "down.>");
        for node in 0..5 {
            let node = (world.add_leaf(hub, &format!("up.{region}.{node}.>"), "down.>"), format!("{region}.{node}"));
            for leaf in 0..2_000 {
                let name = format!("{}.{leaf}", node.1);
                leaves.push((world.add_leaf(node.0, &format!("up.{name}"), "down.>"), name));
            }
        }
    }
    world.listen(0, LOCAL, &pattern("up.>"), true);
    leaves.iter().for_each(|(leaf, _)| world.listen(*leaf, LOCAL, &pattern("down.all"), true));
    world.settle();
    world.publish(0, LOCAL, "down.all");
    leaves.iter().for_each(|(leaf, name)| world.publish(*leaf, LOCAL, &format!("up.{name}")));
    world.settle();
    assert_eq!(world.realms[0].delivered.iter().collect::<BTreeSet<_>>().len(), 100_000);
    assert_eq!(world.realms.iter().map(|realm| realm.delivered.len()).sum::<usize>(), 200_000);
}
