//! Neighbours compare stamps before they send persistent values. Links have a rate, and time is virtual.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use proptest::prelude::*;
use sinew_access::Permit;
use sinew_connection::clock;
use sinew_core::Progress;
use sinew_pubsub::{RealmInterest, Replicas, RetainedMark, RetainedView};
use sinew_wire::entry::{Entries, Entry};
use sinew_wire::retained::{Record, Stamp};

use super::pattern;
use crate::support::Options;
use crate::support::mesh::{Mesh, node_id};

const TICK: Duration = Duration::from_millis(50);

/// Bytes per tick: 128 kbit/s, and 160 Mbit/s.
const THIN: usize = 800;
const FAST: usize = 1_000_000;

/// Nodes that are all neighbours. Two nodes get a link when one of them has something to send.
struct Realm {
    mesh: Mesh,
    /// The bytes per tick of each node's link, in each direction.
    rates: Vec<usize>,
    /// The bytes of the next frame that have crossed already, by sender and receiver.
    crossed: BTreeMap<(usize, usize), usize>,
    bytes: BTreeMap<(usize, usize), usize>,
}

impl Realm {
    fn new(rates: &[usize]) -> Self {
        let mut mesh = Mesh::new(rates.len());
        mesh.now = clock::now();
        for (node, this) in mesh.nodes.iter().enumerate() {
            let members = (0..rates.len()).filter(|other| *other != node).map(node_id).collect();
            this.service.hub.set_replicas(&Replicas { members, ..Replicas::default() }, mesh.now);
            this.service.hub.set_realm_interest(RealmInterest::Known);
            this.service.hub.persist_sdk_values();
        }
        Self { mesh, rates: rates.to_vec(), crossed: BTreeMap::new(), bytes: BTreeMap::new() }
    }

    /// Gives one node a value without spreading it. An empty one is a deletion.
    fn set(&self, node: usize, number: usize, time: u64, bytes: usize) {
        let (mut entry, mut record) = (BytesMut::new(), BytesMut::new());
        Entry { id: &[], headers: &[], payload: &vec![b'x'; bytes] }.encode(&mut entry);

        // Several shards have values.
        let topic = &format!("group{}.k{number}", number % 3);
        let stamp = Stamp { time, node: node_id(50 + number % 2) };
        Record { stamp, publisher: stamp.node, instance: 0, seq: 0, expires: 0, topic, entry: &entry }
            .encode(&mut record);
        self.mesh.nodes[node].service.hub.restore_retained(&record, self.mesh.now).expect("is valid");
    }

    fn fill(&self, node: usize, count: usize, time: u64, bytes: usize) {
        (0..count).for_each(|number| self.set(node, number, time + 977 * number as u64, bytes));
    }

    /// The time of each value and deletion of a node, and whether it is a value.
    fn records(&self, node: usize) -> BTreeMap<String, (u64, bool)> {
        let mut all = BTreeMap::new();
        for chunk in self.mesh.nodes[node].service.hub.retained_since(&RetainedMark::default()) {
            let mut rest = &chunk[..];
            while !rest.is_empty() {
                let record = Record::decode(&mut rest).expect("is valid");
                let is_value = Entries::new(record.entry).any(|(_, entry)| !entry.payload.is_empty());
                all.insert(record.topic.to_owned(), (record.stamp.time, is_value));
            }
        }
        all
    }

    fn values(&self, node: usize) -> BTreeMap<String, (u64, bool)> {
        self.records(node).into_iter().filter(|(_, (_, is_value))| *is_value).collect()
    }

    /// The values that the nodes have together.
    fn newest(&self) -> BTreeMap<String, (u64, bool)> {
        let mut all = BTreeMap::new();
        for (topic, record) in (0..self.rates.len()).flat_map(|node| self.records(node)) {
            all.entry(topic).and_modify(|known| *known = record.max(*known)).or_insert(record);
        }
        all.retain(|_, (_, is_value)| *is_value);
        all
    }

    fn view(&self, node: usize) -> RetainedView {
        let hub = &self.mesh.nodes[node].service.hub;
        hub.retained_view(&Permit::unrestricted(), &pattern(">"), self.mesh.now).expect("is allowed")
    }

    fn offer(&self, from: usize, to: usize) {
        self.mesh.nodes[from].service.hub.offer_retained_repair(node_id(to), true, self.mesh.now);
    }

    fn sent(&self, from: usize, to: usize) -> usize {
        self.bytes.get(&(from, to)).copied().unwrap_or(0)
    }

    fn is_complete(&self, view: &mut RetainedView) -> bool {
        loop {
            let (events, progress) = view.take(self.mesh.now).expect("has missed nothing");
            if progress == Progress::Complete || (events.is_empty() && progress != Progress::Listing) {
                return progress == Progress::Complete;
            }
        }
    }

    fn advance(&self) {
        for node in &self.mesh.nodes {
            while node.service.hub.advance_retained(self.mesh.now).is_some_and(|at| at <= self.mesh.now) {}
        }
    }

    fn dial(&mut self, a: usize, b: usize) {
        self.mesh.inbound(a, b).note_link();
        self.mesh.inbound(b, a).note_link();
        self.mesh.connect(a, b);
        self.crossed.retain(|pair, _| *pair != (a, b) && *pair != (b, a));
    }

    async fn tick(&mut self) {
        self.advance();

        let (nodes, now) = (self.rates.len(), self.mesh.now);
        let mut busy = Vec::new();
        for (a, b) in (0..nodes).flat_map(|a| (0..nodes).map(move |b| (a, b))).filter(|(a, b)| a != b) {
            if self.mesh.remote(a, b).outgoing().is_none() && !self.mesh.remote(a, b).is_idle() {
                self.dial(a, b);
            }
            self.mesh.inbound(a, b).advance(now);
            while self.mesh.write(a, b, 64 << 10) {}
            if self.mesh.on_the_way(a, b) > 0 {
                busy.push((a, b));
            }
        }

        for &(a, b) in &busy {
            let up = self.rates[a] / busy.iter().filter(|(from, _)| *from == a).count();
            let down = self.rates[b] / busy.iter().filter(|(_, to)| *to == b).count();
            let mut room = self.crossed.remove(&(a, b)).unwrap_or(0) + up.min(down);
            while let Some(bytes) = self.mesh.next_frame_bytes(a, b) {
                if bytes > room {
                    self.crossed.insert((a, b), room);
                    break;
                }
                room -= bytes;
                *self.bytes.entry((a, b)).or_default() += bytes;
                self.mesh.read(a, b, 1);
            }
        }

        tokio::time::advance(TICK).await;
        self.mesh.now = clock::now();
    }

    async fn run(&mut self, seconds: u64) {
        let until = self.mesh.now + Duration::from_secs(seconds);
        while self.mesh.now < until {
            self.tick().await;
        }
    }

    async fn complete_within(&mut self, view: &mut RetainedView, seconds: u64) {
        let until = self.mesh.now + Duration::from_secs(seconds);
        while !self.is_complete(view) {
            assert!(self.mesh.now < until, "incomplete after {seconds} s, with these bytes: {:?}", self.bytes);
            self.tick().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_neighbour_keeps_its_outdated_values_to_itself() {
    let (dispatcher, slow, fast) = (0, 1, 2);
    for first in [dispatcher, slow] {
        let mut realm = Realm::new(&[FAST, THIN, FAST]);
        realm.fill(dispatcher, 2_000, 1 << 40, 1_000);
        realm.fill(slow, 2_000, 1, 1_000);

        // The slow node's downlink is full throughout.
        realm.offer(dispatcher, slow);
        realm.run(3).await;

        realm.offer(first, fast);
        realm.run(1).await;
        realm.offer(1 - first, fast);
        realm.offer(fast, slow);
        realm.complete_within(&mut realm.view(fast), 10).await;

        assert_eq!(realm.values(fast), realm.values(dispatcher));
        assert!(realm.sent(slow, fast) < 80_000, "{:?}", realm.bytes);
        assert!(realm.sent(dispatcher, fast) < 2_400_000, "{:?}", realm.bytes);
    }
}

#[tokio::test(start_paused = true)]
async fn a_fast_neighbour_takes_over_from_slow_ones_that_have_the_same_values() {
    for (count, bytes) in [(3_000, 300), (8, 200_000)] {
        let mut realm = Realm::new(&[THIN, THIN, THIN, FAST, FAST]);
        for node in 0..4 {
            realm.fill(node, count, 1, bytes);
            realm.offer(node, 4);
            realm.tick().await;
        }
        realm.run(8).await;
        assert_eq!(realm.values(4), realm.values(3));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_on_a_thin_link_gets_each_value_once() {
    let mut realm = Realm::new(&[THIN, FAST, FAST, FAST, FAST]);
    (1..5).for_each(|node| realm.fill(node, 3_000, 1, 100));
    let bytes = realm.mesh.nodes[1].service.hub.retained_stats().record_bytes;

    realm.complete_within(&mut realm.view(0), 60).await;
    assert_eq!(realm.values(0), realm.values(1));
    assert!((1..5).map(|node| realm.sent(node, 0)).sum::<usize>() < bytes * 5 / 4, "{:?} for {bytes}", realm.bytes);
}

#[tokio::test(start_paused = true)]
async fn a_view_waits_for_a_silent_neighbour_however_long_that_takes() {
    let mut realm = Realm::new(&[FAST, 0, FAST]);
    realm.fill(1, 10, 1, 10);
    realm.fill(2, 10, 1, 10);
    realm.set(1, 7, 1 << 40, 10);

    let mut view = realm.view(0);
    for _ in 0..120 {
        realm.run(1).await;
        assert!(!realm.is_complete(&mut view));
    }
    assert_eq!(realm.values(0), realm.values(2));

    realm.rates[1] = THIN;
    realm.complete_within(&mut view, 10).await;
    assert_eq!(realm.values(0), realm.values(1));
}

#[tokio::test(start_paused = true)]
async fn a_view_is_not_complete_with_a_value_that_an_earlier_neighbour_has_deleted() {
    let mut realm = Realm::new(&[FAST, FAST, THIN]);
    realm.set(1, 0, 2, 0);
    realm.set(2, 0, 1, 5_000);

    // Both have no values, so their digests are equal.
    realm.offer(1, 0);
    realm.run(1).await;

    realm.complete_within(&mut realm.view(0), 5).await;
    assert!(realm.values(0).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_node_on_a_thin_link_passes_on_stamps_instead_of_values() {
    let mut realm = Realm::new(&[FAST, THIN, FAST]);
    for (node, this) in realm.mesh.nodes.iter().enumerate() {
        let members: Vec<_> = (0..3).filter(|other| *other != node).map(node_id).collect();
        let replicas = Replicas { neighbours: Some(members.clone()), members, heirs: Vec::new() };
        this.service.hub.set_replicas(&replicas, realm.mesh.now);
    }

    let mut publisher = realm.mesh.nodes[0].service.client(1);
    for number in 0..300 {
        let options = Options { retain: true, ..Options::default() };
        publisher.publish_at(&format!("v.{number}"), &[&"x".repeat(900)], options, realm.mesh.now);
    }
    realm.run(60).await;

    assert_eq!(realm.values(1), realm.values(0));
    assert!(realm.sent(1, 0) + realm.sent(1, 2) < 100_000, "{:?}", realm.bytes);
}

/// What goes wrong between the first node and another one.
#[derive(Debug, Clone, Copy)]
enum Fault {
    BrokenLink,
    LostRequests,
    LostAnswers,
    Doubt,
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_view_is_never_complete_early_and_the_nodes_converge(
        rates in prop::collection::vec(prop::sample::select(vec![4 * THIN, FAST]), 2..=4),
        updates in prop::collection::vec((0..4_usize, 0..16_usize, 1..9_u64), 0..60),
        // A node with several pages of stamps.
        bulk in prop::option::weighted(0.15, 0..4_usize),
        faults in prop::collection::vec(
            (0..40_u32, 1..4_usize, prop::sample::select(vec![
                Fault::BrokenLink, Fault::LostRequests, Fault::LostAnswers, Fault::Doubt,
            ])),
            0..12,
        ),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("starts").block_on(async {
            let nodes = rates.len();
            let mut realm = Realm::new(&rates);
            if let Some(node) = bulk {
                (16..3_000).for_each(|number| realm.set(node % nodes, number, 1 + 977 * number as u64, 1));
            }
            for (node, number, time) in updates {
                realm.set(node % nodes, number, time, [0, 10, 900, 20_000][(number + time as usize) % 4]);
            }

            let newest = realm.newest();
            let mut view = realm.view(0);
            for tick in 0.. {
                realm.advance();
                if realm.is_complete(&mut view) {
                    break;
                }
                assert!(tick < 6_000, "the view stays incomplete");

                for &(_, other, fault) in faults.iter().filter(|(at, other, _)| *at == tick && *other < nodes) {
                    match fault {
                        Fault::BrokenLink => realm.mesh.disconnect(0, other),
                        Fault::LostRequests => realm.mesh.remote(0, other).discard_queue(),
                        Fault::LostAnswers => realm.mesh.remote(other, 0).discard_queue(),
                        Fault::Doubt => realm.mesh.nodes[0].service.hub.doubt_retained(),
                    }
                }
                realm.tick().await;
            }
            assert_eq!(realm.values(0), newest);

            for node in 1..nodes {
                realm.complete_within(&mut realm.view(node), 120).await;
                assert_eq!(realm.values(node), newest);
            }
        });
    }
}
