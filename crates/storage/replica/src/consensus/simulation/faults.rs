//! One run: form a group, disturb it under load, heal it, and compare the replicas.

use rand::RngExt;

use super::checks::Totals;
use super::node::{Node, number_of};
use super::world::{EPOCH, Event, Moment, NODES, World};
use crate::consensus::core::Core;
use crate::consensus::members::{FORMAT, Members, Placement, Replica};

const ROUND_MS: u64 = 50;
const FAULTY_ROUNDS: usize = 240;
const ROUNDS_TO_CONVERGE: usize = 600;

pub(super) fn run(mut world: World) -> Totals {
    let size = [1, 2, 3, 3, 3, 4, 5, 5][world.random.random_range(0..8)];
    world.form_group(size);
    // Damage and a wrong clock are survivable only while at least three replicas vote.
    let resizes = size < 3 || world.random.random();
    if !resizes {
        world.nodes[world.random.random_range(0..size)].clock_ahead = 3_600_000;
    }
    world.loss = [0.0, 0.02, 0.15][world.random.random_range(0..3)];
    for _ in 0..FAULTY_ROUNDS {
        world.random_fault(resizes);
        world.round(true);
    }
    world.loss = 0.0;
    world.nodes.iter().for_each(|node| node.disk.fail_sync_after(None));
    world.converge();
    assert!(world.checks.time <= EPOCH + world.now, "one wrong clock has moved log time");
    for node in &world.nodes {
        node.process.iter().for_each(|process| world.checks.check_stored(process, node.keys.keys()));
    }
    world.checks.totals
}

/// Kills the leader and a follower of five replicas under load. Returns the milliseconds until a new leader commits.
pub(super) fn failover_ms(mut world: World) -> u64 {
    world.form_group(5);
    let (victim, killed_at) = (world.leader().expect("the group has a leader"), world.now);
    for number in [victim, (victim + world.random.random_range(1..5)) % 5] {
        world.nodes[number].process = None;
    }
    while world.leader().is_none() && world.step(killed_at + 10_000) {}
    world.now - killed_at
}

/// A replica misses 4 MB in large batches, and gets them over a slow link. Returns the bytes that were sent.
pub(super) fn catch_up_bytes(mut world: World) -> usize {
    world.form_group(2);
    world.cut_until[0][1] = u64::MAX;
    for _ in 0..4 {
        while !world.nodes[0].core().unwrap().wants_batch() && world.step(u64::MAX) {}
        world.drive(0, |process| process.core.propose(vec![7; 1_000_000].into()));
    }

    world.cut_until[0][1] = 0;
    world.link_free_at = Some(0);
    let end = world.now + 6_000;
    while world.step(end) {}
    assert_eq!(world.nodes[1].core().unwrap().applied().index, world.checks.committed());
    world.link_bytes
}

impl World {
    pub(super) fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|node| node.core().is_some_and(|core| core.is_leading()))
    }

    pub(super) fn form_group(&mut self, size: usize) {
        let placements: Vec<_> = self.nodes[..size].iter().map(Node::placement).collect();
        self.converge();
        self.edit(0, |members| members.placements = placements);
        self.converge();
    }

    /// Runs until all replicas have applied new batches, and match the placements.
    fn converge(&mut self) {
        let goal = self.checks.committed() + 3;
        for _ in 0..ROUNDS_TO_CONVERGE {
            self.round(false);
            let members = &self.checks.members;
            let has_arrived = |replica: &Replica| {
                let core = self.nodes[number_of(replica.node)].core();
                core.is_some_and(|core| core.id() == replica.id && core.applied().index >= goal)
            };
            if self.checks.committed() >= goal && members.is_complete() && members.replicas.iter().all(has_arrived) {
                return;
            }
        }
        let cores = self.nodes.iter().filter_map(Node::core);
        let states = cores.map(|core| {
            let Members { voters, outgoing, .. } = core.members();
            let (id, term, role, applied) = (core.id(), core.term(), core.node.raft.state, core.applied().index);
            format!("{id}: {role:?} in term {term} at {applied}+{} with {voters:?} {outgoing:?}", core.unapplied())
        });
        panic!("the replicas do not converge: {:?}", states.collect::<Vec<_>>());
    }

    pub(super) fn round(&mut self, with_faults: bool) {
        for number in 0..NODES {
            if self.nodes[number].core().is_some_and(|core| core.is_leading()) {
                self.invite(number);
                let data = self.random.random::<[u8; 16]>().to_vec();
                self.drive(number, |process| process.core.wants_batch().then(|| process.core.propose(data.into())));
            }
        }
        let (number, committed) = (self.any_node(), self.checks.committed());
        match self.random.random_range(0..4) {
            _ if with_faults && self.random.random_bool(0.01) => {
                let switch =
                    |core: &mut Core| core.change_members(&Members { format: FORMAT, ..core.members().clone() });
                self.drive(number, |process| switch(&mut process.core));
            }
            0 => match self.nodes[number].maintain(self.random.random_range(0..20)) {
                Ok(true) => self.checks.count("rewrites"),
                Ok(false) => {}
                Err(error) => {
                    assert!(error.to_string().contains("simulated failure"), "{error}");
                    self.crash(number);
                }
            },
            1 => {
                self.drive(number, |process| {
                    process.reads.push(committed);
                    process.core.read(process.reads.len() as u64);
                });
            }
            _ => {}
        }
        let until = self.now + ROUND_MS;
        while self.step(until) {
            for (number, moment) in std::mem::take(&mut self.moments).into_iter().filter(|_| with_faults) {
                self.aimed_fault(number, moment);
            }
        }
    }

    fn any_node(&mut self) -> usize {
        self.random.random_range(0..NODES)
    }

    fn edit(&mut self, number: usize, edit: impl FnOnce(&mut Members)) {
        self.drive(number, |process| {
            let mut members = process.core.members().clone();
            edit(&mut members);
            if members != *process.core.members() && members.eligible().next().is_some() {
                process.core.change_members(&members);
            }
        });
    }

    fn invite(&mut self, leader: usize) {
        let members = self.nodes[leader].core().unwrap().members().clone();
        for &Placement { node, .. } in &members.placements {
            let number = number_of(node);
            if std::mem::take(&mut self.nodes[number].vacant) {
                self.schedule(1..=100, number, Event::Copy { source: leader, at_least: 0 });
            } else if let Some(id) = self.nodes[number].core().map(|core| core.id())
                && members.node_of(id).is_none()
            {
                self.edit(leader, |members| members.admit(Replica { id, node }));
            }
        }
    }

    /// Drops the messages to and from a node, each direction of each link with this probability.
    fn cut(&mut self, number: usize, probability: f64) {
        let until = self.now + self.random.random_range(200..3_000);
        for (from, to) in (0..NODES).flat_map(|other| [(number, other), (other, number)]) {
            if self.random.random_bool(probability) {
                self.cut_until[from][to] = until;
            }
        }
    }

    fn aimed_fault(&mut self, number: usize, moment: Moment) {
        let other = self.any_node();
        match (moment, self.random.random_range(0..100)) {
            (Moment::Voted, 0..20) => self.schedule(0..=2, number, Event::Crash),
            (Moment::Elected, 0..30) | (Moment::ChangedMembers, 0..10) => self.schedule(0..=12, number, Event::Crash),
            (Moment::Elected | Moment::ChangedMembers, 30..45) => self.cut(number, 0.6),
            (Moment::Committed, 0) => {
                self.crash(other);
                self.cut(number, 1.0);
            }
            _ => {}
        }
    }

    fn random_fault(&mut self, resizes: bool) {
        let (number, until) = (self.any_node(), self.now + self.random.random_range(200..3_000));
        match self.random.random_range(0..400) {
            0 => (0..NODES).for_each(|number| self.crash(number)),
            1..5 => self.crash(number),
            5..7 => self.cut(number, 1.0),
            7..9 => self.cut(number, 0.5),
            9..12 => self.nodes[number].slow_until = until,
            12..14 => self.nodes[number].full_until = until,
            14..17 => self.nodes[number].draining_until = until,
            17..22 => self.nodes[number].disk.fail_sync_after(Some(self.random.random_range(0..20))),
            26..36 => self.move_replica(number, resizes),
            36..38 => (0..NODES).for_each(|number| self.stand_for_election(number)),
            38..58 if !resizes => self.nodes[number].old_files = self.nodes[number].disk.copy(),
            58..70 if !resizes => self.damage(number),
            _ => {}
        }
    }

    fn stand_for_election(&mut self, number: usize) {
        self.drive(number, |process| {
            if process.core.members().votes(process.core.id()) && process.core.members().voters.len() > 1 {
                process.core.campaign();
            }
        });
    }

    fn move_replica(&mut self, number: usize, resizes: bool) {
        let (new, choice) = (self.nodes[number].placement(), self.any_node());
        for leader in 0..NODES {
            self.edit(leader, |members| {
                let old = members.placements.get(choice).map(|placement| placement.node);
                match members.placement(new.node) {
                    _ if members.placements.iter().any(|placement| placement.replaces.is_some()) => {}
                    Some(_) if resizes => members.placements.retain(|placement| placement.node != new.node),
                    None if resizes || old.is_some() => {
                        members.placements.push(Placement { replaces: old, ..new.clone() })
                    }
                    _ => {}
                }
            });
        }
    }
}
