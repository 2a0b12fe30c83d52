//! The nodes of a hub, and the processes of one leaf that dial them. News between the nodes is late, but in order.

use std::collections::{BTreeSet, VecDeque};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sinew_uplink::{Bid, Claimant};

const NODES: usize = 3;

/// The looks after which a new session gives up.
const PATIENCE: u32 = 40;

#[derive(Clone, Copy)]
enum News {
    Subscribed(u64),
    Unsubscribed(u64),
    /// The answer to `Subscribed`.
    Known(u64),
    Announced(Claimant),
}

struct Session {
    node: usize,
    own: Claimant,
    /// The nodes that have yet to answer its subscription.
    unsettled: usize,
    announced: Vec<Claimant>,
    looks: u32,
    is_started: bool,
    is_connected: bool,
}

#[derive(Default)]
struct Hub {
    sessions: Vec<Session>,
    /// The sessions whose subscriptions each node knows.
    known: [BTreeSet<u64>; NODES],
    /// By sender and receiver.
    flying: [[VecDeque<News>; NODES]; NODES],
    /// A planted bug: a session does not wait until the realm knows its subscription.
    skips_settling: bool,
}

impl Hub {
    fn tell(&mut self, from: usize, news: News) {
        self.receive(from, from, news);
        (0..NODES).filter(|to| *to != from).for_each(|to| self.flying[from][to].push_back(news));
    }

    fn receive(&mut self, from: usize, to: usize, news: News) {
        let here = self.sessions.iter_mut().filter(|session| session.node == to);
        match news {
            News::Subscribed(number) => {
                self.known[to].insert(number);
                self.flying[to][from].push_back(News::Known(number));
            }
            News::Unsubscribed(number) => _ = self.known[to].remove(&number),
            News::Known(number) => here.filter(|one| one.own.session == number).for_each(|one| one.unsettled -= 1),
            News::Announced(other) => here.filter(|one| one.own != other).for_each(|one| one.announced.push(other)),
        }
    }

    fn dial(&mut self, node: usize, own: Claimant) {
        let (announced, looks, is_started) = Default::default();
        self.sessions.push(Session { node, own, unsettled: NODES, announced, looks, is_started, is_connected: true });
        self.tell(node, News::Subscribed(own.session));
    }

    fn end(&mut self, at: usize) {
        let Session { node, own, .. } = self.sessions.swap_remove(at);
        self.tell(node, News::Unsubscribed(own.session));
    }

    fn look(&mut self, at: usize) {
        let session = &mut self.sessions[at];
        if session.unsettled > 0 && !self.skips_settling {
            return;
        }
        let (node, own, announced) = (session.node, session.own, std::mem::take(&mut session.announced));
        if session.is_started {
            if !announced.is_empty() && own.gives_way(&announced, session.is_connected) {
                self.end(at);
            }
            return;
        }
        session.looks += 1;
        match own.bid(self.known[node].len() as u64 - 1, &announced) {
            Bid::Start => session.is_started = true,
            Bid::Announce if session.looks < PATIENCE => self.tell(node, News::Announced(own)),
            Bid::Announce | Bid::GiveUp => self.end(at),
        }
    }

    fn step(&mut self, random: &mut StdRng) -> Result<(), &'static str> {
        for _ in 0..8 {
            let (from, to) = (random.random_range(0..NODES), random.random_range(0..NODES));
            self.flying[from][to].pop_front().into_iter().for_each(|news| self.receive(from, to, news));
        }
        if !self.sessions.is_empty() {
            self.look(random.random_range(0..self.sessions.len()));
        }
        let started = self.sessions.iter().filter(|session| session.is_started).count();
        if started > 1 { Err("the leaf has two sessions") } else { Ok(()) }
    }
}

fn simulate(seed: u64, skips_settling: bool) -> Result<(), &'static str> {
    let (mut random, mut hub) = (StdRng::seed_from_u64(seed), Hub { skips_settling, ..Hub::default() });
    let dial = |hub: &mut Hub, random: &mut StdRng| {
        let own = Claimant { session: random.random(), process: random.random_range(0..3) };
        hub.dial(random.random_range(0..NODES), own);
        own
    };
    for _ in 0..500 {
        let at = random.random_range(0..4);
        match random.random_range(0..30) {
            0 => (0..=at % 2).for_each(|_| _ = dial(&mut hub, &mut random)),
            1 if at < hub.sessions.len() => hub.end(at),
            2 if at < hub.sessions.len() => hub.sessions[at].is_connected = false,
            _ => hub.step(&mut random)?,
        }
    }
    (0..1_000).try_for_each(|_| hub.step(&mut random))?;
    hub.sessions.iter_mut().for_each(|session| session.is_connected = false);
    let last = dial(&mut hub, &mut random);
    (0..1_000).try_for_each(|_| hub.step(&mut random))?;
    match &hub.sessions[..] {
        [only] if only.own == last && only.is_started => Ok(()),
        _ => Err("a session without a connection keeps the leaf out"),
    }
}

#[test]
fn a_leaf_has_at_most_one_session_and_can_replace_a_dead_one() {
    (0..200).for_each(|seed| assert_eq!(simulate(seed, false), Ok(()), "seed {seed}"));
}

#[test]
fn the_simulation_finds_a_session_that_starts_before_settling() {
    assert!((0..200).any(|seed| simulate(seed, true) == Err("the leaf has two sessions")));
}
