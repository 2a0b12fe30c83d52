//! 50 nodes in virtual time. Messages take 1 to 50 ms, and 5 % are lost. Processing takes no time.

use std::collections::BTreeMap;
use std::time::Duration;

use sinew_access::Spread;
use sinew_wire::PeerId;

use crate::size::size;
use crate::support::*;

const NODES: usize = 50;

struct Network {
    nodes: Vec<Spread>,
    ids: Vec<PeerId>,
    /// Sender, receiver and message, by time of arrival.
    in_flight: BTreeMap<u64, Vec<(usize, usize, String)>>,
    /// Nodes below this index cannot reach the others.
    cut: usize,
    /// Milliseconds.
    now: u64,
    random: u64,
}

impl Network {
    fn new(seed: u8) -> Self {
        let (first, realm) = (node(""), realm());
        let ids: Vec<_> = (0..NODES)
            .map(|n| PeerId::from_public_key([[n as u8; 16], [seed; 16]].concat().try_into().unwrap()))
            .collect();
        let nodes = ids.iter().map(|id| Spread::new(*id, realm.clone(), Default::default())).collect();
        let mut network = Self { nodes, ids, in_flight: BTreeMap::new(), cut: 0, now: 1000, random: seed.into() };
        for n in 0..NODES {
            // Each node's timer gets its own phase.
            let start = Duration::from_millis(network.below(1000) as u64);
            offer(&mut network.nodes[n], signed(&first));
            network.nodes[n].poll(&[], start);
        }
        network
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) as usize % bound
    }

    fn send(&mut self, from: usize, to: usize, message: String) {
        let arrival = self.now + 1 + self.below(50) as u64;
        if self.below(100) >= 5 && (from < self.cut) == (to < self.cut) {
            self.in_flight.entry(arrival).or_default().push((from, to, message));
        }
    }

    fn poll(&mut self, n: usize) {
        let members = [&self.ids[..n], &self.ids[n + 1..]].concat();
        for (to, message) in self.nodes[n].poll(&members, Duration::from_millis(self.now)) {
            self.send(n, to.public_key()[0].into(), message);
        }
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis {
            self.now += 1;
            for (from, to, message) in self.in_flight.remove(&self.now).unwrap_or_default() {
                if let Some(reply) = self.nodes[to].receive(self.ids[from], &message).unwrap() {
                    self.send(to, from, reply);
                }
                self.poll(to);
            }
            for n in 0..NODES {
                if self.nodes[n].next_poll() <= Duration::from_millis(self.now) {
                    self.poll(n);
                }
            }
        }
    }

    /// Milliseconds until `done` holds on every node.
    fn until_all(&mut self, done: impl Fn(&Spread) -> bool) -> u64 {
        let start = self.now;
        while !self.nodes.iter().all(&done) {
            assert!(self.now - start < 30_000, "the nodes do not converge");
            self.run(10);
        }
        self.now - start
    }

    fn revoke(&mut self, n: usize, key: PeerId) {
        revoke(&mut self.nodes[n], key);
        self.poll(n);
    }
}

#[test]
#[ignore = "slow"]
fn a_revocation_reaches_all_nodes_within_a_second_at_p99() {
    let mut times = Vec::new();
    for seed in 0..40 {
        let mut network = Network::new(seed);
        for key in (1..=5).map(key) {
            let origin = network.below(NODES);
            network.revoke(origin, key);
            times.push(network.until_all(|node| node.access().is_revoked(key)));
        }
    }
    times.sort_unstable();
    println!("revocation: median {} ms, p99 {} ms, worst {} ms", times[100], times[197], times[199]);
    assert!(times[197] < 1000);
}

#[test]
fn two_operators_lose_no_revocation_and_a_partition_heals_within_five_seconds() {
    let mut worst = 0;
    for seed in 0..size(4, 24) {
        let mut network = Network::new(seed);
        network.cut = [1, 10, 25, 49][usize::from(seed % 4)];
        // The operators alternate: only one acts, or their versions tie, or one is ahead.
        let keys: Vec<_> = (0..=seed % 3).map(key).collect();
        for (turn, key) in keys.iter().enumerate() {
            network.revoke(turn % 2 * (NODES - 1), *key);
        }
        network.run(2000);
        assert!(!network.nodes[NODES - 1].access().is_revoked(keys[0]));
        network.cut = 0;
        let has_all = |node: &Spread| keys.iter().all(|key| node.access().is_revoked(*key));
        let healed = network.until_all(has_all);
        assert!(healed <= 5000, "seed {seed}: {healed} ms");
        worst = worst.max(healed);
        assert!(network.nodes.iter().all(|node| node.request() == network.nodes[0].request()), "seed {seed}");

        // The next command writes the carried revocations into the list.
        network.revoke(7, key(9));
        network.until_all(|node| has_all(node) && node.access().carried().len() == 0);
    }
    println!("partition: worst {worst} ms");
}

#[test]
fn an_idle_node_asks_twice_a_minute_until_its_members_or_its_list_change() {
    let mut node = node("");
    let members = [key(1), key(2)];
    let requests = |node: &mut Spread, members: &[PeerId], seconds: std::ops::Range<u64>| {
        let messages = seconds.flat_map(|second| node.poll(members, Duration::from_secs(second)));
        messages.filter(|(_, message)| message.starts_with("request")).count()
    };

    assert_eq!(requests(&mut node, &members, 0..40), 31);
    assert_eq!(requests(&mut node, &members, 40..100), 2);
    assert_eq!(requests(&mut node, &members[..1], 100..110), 6);

    revoke(&mut node, key(3));
    assert_eq!(requests(&mut node, &members[..1], 110..130), 20);
}
